"""The same mounts in Vault and the agent, and a call to each endpoint that leaves them as the other calls need them.

`NEW` in a path stands for a name that nothing has yet, and `$NAME` for a value that each server has chosen.
"""

from typing import Any, NamedTuple

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from acl_support import Caller, in_parallel
from harness import wait_for
from postgres_server import CREATE, PLUGIN, SUPERUSER, Postgres
from x509_support import WWW, request


class Call(NamedTuple):
    method: str
    path: str
    body: Any = None
    # Whether it fails for whoever may make it, since its success would disturb the other calls or take long.
    fails: bool = False
    namespace: str = ""


MOUNTS = {
    "secret": "kv-v2",
    "team/kv": "kv-v2",
    "old": "kv",
    "transit": "transit",
    "team/cards": "transit",
    "pki": "pki",
    "spare-pki": "pki",
    "ssh": "ssh",
    "spare-ssh": "ssh",
    "db": "database",
}
TEXT = "Y2FyZCA0MjQy"
DATA = {"data": {"n": 1}}
VERSIONS = {"versions": [999]}
CSR = {"csr": request(), "common_name": WWW, "ttl": "1h"}
PKI_ROLE = {"allow_any_name": True, "key_type": "ec", "no_store": True, "ttl": "1h"}
SSH_ROLE = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*"}
SSH_KEY = ed25519.Ed25519PrivateKey.generate().public_key()
SSH_TEXT = SSH_KEY.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()
DB_ROLE = {"db_name": "shop", "creation_statements": CREATE}
CONNECTION = {"plugin_name": PLUGIN, "connection_url": "$URL", "allowed_roles": "*", **SUPERUSER}
NO_LEASE = "db/creds/web/" + "0" * 32
NO_KEY = {"key_type": "none"}


def versioned(mount: str) -> list[Call]:
    return [
        *(Call("GET", f"{mount}/{word}/app/db") for word in ("data", "metadata", "subkeys")),
        *(Call("POST", f"{mount}/data/{path}", DATA) for path in ("app/web", "app/NEW", "labelled")),
        Call("PATCH", f"{mount}/data/app/web", DATA),
        *(Call("POST", f"{mount}/metadata/app/{name}", {"max_versions": 5}) for name in ("web", "NEW")),
        Call("PATCH", f"{mount}/metadata/app/web", {"max_versions": 5}),
        *(Call("DELETE", f"{mount}/{word}/app/absent") for word in ("data", "metadata")),
        *(
            Call("POST", f"{mount}/{word}/app/{name}", VERSIONS)
            for word in ("delete", "undelete", "destroy")
            for name in ("web", "absent")
        ),
        *(Call("LIST", f"{mount}/metadata{folder}") for folder in ("", "/app", "/app/deep")),
        Call("GET", f"{mount}/config"),
        Call("POST", f"{mount}/config", {"cas_required": False}),
    ]


def transit(mount: str) -> list[Call]:
    return [
        Call("LIST", f"{mount}/keys"),
        Call("GET", f"{mount}/keys/orders"),
        Call("POST", f"{mount}/keys/orders"),
        Call("POST", f"{mount}/keys/NEW", {"type": "none"}, fails=True),
        Call("DELETE", f"{mount}/keys/orders", fails=True),
        Call("POST", f"{mount}/keys/orders/config", {"min_decryption_version": 1}),
        Call("POST", f"{mount}/keys/absent/rotate", fails=True),
        Call("POST", f"{mount}/keys/orders/trim", {"min_available_version": 9}, fails=True),
        Call("POST", f"{mount}/encrypt/orders", {"plaintext": TEXT}),
        Call("POST", f"{mount}/encrypt/NEW", {"plaintext": TEXT, "type": "ed25519"}, fails=True),
        *(Call("POST", f"{mount}/{word}/orders", {"ciphertext": f"$CIPHER:{mount}"}) for word in ("decrypt", "rewrap")),
        *(Call("POST", f"{mount}/datakey/{kind}/orders") for kind in ("plaintext", "wrapped")),
        *(Call("POST", f"{mount}/{path}", {"input": TEXT}) for path in ("hash", "hash/sha2-512")),
        *(Call("POST", f"{mount}/{path}") for path in ("random", "random/8")),
        Call("GET", f"{mount}/config/keys"),
        Call("POST", f"{mount}/config/keys", {"disable_upsert": False}),
    ]


CALLS = [
    *versioned("secret"),
    *versioned("team/kv"),
    *(Call("GET", f"old/{path}") for path in ("app/db", "data/app")),
    *(Call("POST", f"old/{path}", {"n": 1}) for path in ("app/web", "app/NEW", "config")),
    Call("DELETE", "old/app/absent"),
    *(Call("LIST", f"old{folder}") for folder in ("", "/app", "/app/deep")),
    *transit("transit"),
    *transit("team/cards"),
    *(Call("POST", f"transit/{path}", {"input": TEXT}) for path in ("sign/mail", "sign/mail/sha2-256", "hmac/orders")),
    Call("POST", "transit/verify/mail", {"input": TEXT, "signature": "$SIGNATURE"}),
    *(Call("GET", f"transit/export/public-key/mail{version}") for version in ("", "/1")),
    *(Call("GET", f"pki/{path}") for path in ("ca/pem", "cert/ca", "crl/pem", "issuer/default/json", "issuer/default")),
    *(Call("GET", f"pki/{path}") for path in ("roles/web", "config/urls", "config/crl", "crl/rotate")),
    Call("LIST", "pki/roles"),
    Call("LIST", "pki/certs/revoked", fails=True),
    *(Call("POST", f"pki/roles/{name}", PKI_ROLE) for name in ("web", "NEW")),
    Call("PATCH", "pki/roles/web", {"ttl": "1h"}),
    Call("DELETE", "pki/roles/absent"),
    *(Call("POST", f"pki/{issuer}issue/web", {"common_name": WWW}) for issuer in ("", "issuer/default/")),
    *(
        Call("POST", f"pki/{issuer}{path}", CSR)
        for issuer in ("", "issuer/default/")
        for path in ("sign/web", "sign-verbatim", "sign-verbatim/web")
    ),
    *(Call("POST", f"pki/{path}/sign-intermediate", {"csr": "x"}, fails=True) for path in ("root", "issuer/default")),
    Call("POST", "pki/revoke", fails=True),
    Call("POST", "pki/tidy", {"safety_buffer": "soon"}, fails=True),
    Call("POST", "pki/config/urls", {"ocsp_servers": []}),
    Call("POST", "pki/config/crl", {"expiry": "72h"}),
    *(
        Call("POST", f"spare-pki/{path}/internal", NO_KEY, fails=True)
        for path in ("root/generate", "intermediate/generate", "issuers/generate/root", "issuers/generate/intermediate")
    ),
    *(Call("POST", f"spare-pki/{path}", fails=True) for path in ("intermediate/set-signed", "config/ca")),
    Call("DELETE", "spare-pki/root"),
    *(Call("GET", f"ssh/{path}") for path in ("public_key", "config/ca", "roles/web")),
    Call("LIST", "ssh/roles"),
    *(Call("POST", f"ssh/roles/{name}", SSH_ROLE) for name in ("web", "NEW")),
    Call("DELETE", "ssh/roles/absent"),
    Call("POST", "ssh/sign/web", {"public_key": SSH_TEXT, "valid_principals": "ann"}),
    Call("POST", "spare-ssh/config/ca", NO_KEY, fails=True),
    Call("DELETE", "spare-ssh/config/ca"),
    *(Call("GET", f"db/{path}") for path in ("config/shop", "roles/web", "creds/web")),
    *(Call("LIST", f"db/{folder}") for folder in ("config", "roles")),
    *(Call("DELETE", f"db/{folder}/absent") for folder in ("config", "roles")),
    *(Call("POST", f"db/roles/{name}", DB_ROLE) for name in ("web", "NEW")),
    Call("POST", "db/config/shop", CONNECTION),
    Call("POST", "db/config/NEW", fails=True),
    Call("POST", "db/reset/shop"),
    Call("POST", "db/rotate-root/absent", fails=True),
    *(Call("PUT", f"sys/{path}", {"lease_id": "$LEASE"}) for path in ("leases/lookup", "leases/renew", "renew")),
    *(Call("PUT", f"sys/{path}/$LEASE") for path in ("leases/renew", "renew")),
    *(Call("PUT", f"sys/{path}", {"lease_id": NO_LEASE}) for path in ("leases/revoke", "revoke")),
    *(Call("PUT", f"sys/{path}/{NO_LEASE}") for path in ("leases/revoke", "revoke")),
    *(Call("PUT", f"sys/{old}revoke-{how}/db/creds/idle") for old in ("leases/", "") for how in ("prefix", "force")),
    *(Call("LIST", f"sys/leases/lookup/{prefix}") for prefix in ("db", "db/creds/web")),
    *(Call("GET", f"sys/mounts{path}") for path in ("", "/old", "/team/kv", "/old/tune")),
    Call("POST", "sys/mounts/old/tune", {"description": "Old"}),
    Call("POST", "sys/mounts/old", {"type": "kv", "description": "Older"}, fails=True),
    Call("POST", "sys/mounts/NEW", {"type": "none"}, fails=True),
    *(Call("GET", f"sys/internal/ui/mounts/{path}") for path in ("secret/app/db", "team/kv", "old/app", "transit")),
    Call("GET", "sys/internal/ui/mounts/absent", fails=True),
    *(Call("POST", f"sys/tools/{path}", {"input": TEXT}) for path in ("hash", "hash/sha2-512")),
    *(Call("POST", f"sys/tools/{path}") for path in ("random", "random/8")),
    Call("POST", "sys/capabilities-self", {"paths": ["old/app"]}),
    Call("POST", "sys/capabilities", {"paths": ["old/app"], "token": "$TOKEN"}),
    Call("POST", "sys/capabilities-accessor", {"paths": ["old/app"], "accessor": "$ACCESSOR"}),
    *(Call(method, "auth/token/lookup-self") for method in ("GET", "POST")),
    Call("POST", "auth/token/renew-self"),
    *(Call("POST", f"auth/token/{action}", {"token": "$TOKEN"}) for action in ("lookup", "renew")),
    Call("POST", "auth/token/revoke", {"token": "absent"}),
    Call("POST", "auth/token/lookup-accessor", {"accessor": "$ACCESSOR"}),
    Call("LIST", "auth/token/accessors"),
    *(Call("POST", f"auth/token/{action}", {"ttl": "1m"}) for action in ("create", "create-orphan")),
    Call("POST", "auth/token/create", {"ttl": "1m", "policies": ["foreign"]}),
    Call("POST", "auth/token/create", {"period": "1m"}),
    Call("GET", "sys/auth"),
    Call("GET", "sys/policies/acl/default"),
    Call("PUT", "sys/policies/acl/NEW", {"policy": "# Nothing."}),
]


def mount_all(root: Caller) -> None:
    present = root.ok("GET", "sys/mounts")["data"]
    for path, engine in MOUNTS.items():
        if f"{path}/" not in present:
            root.ok("POST", f"sys/mounts/{path}", {"type": engine})
    # Vault refuses requests during an upgrade that runs in the background.
    wait_for("the mounts", lambda: all(root.call("GET", f"{mount}/config").ok for mount in ("secret", "team/kv")))


def populate(root: Caller, postgres: Postgres) -> dict[str, str]:
    """Returns the values of the variables."""
    mount_all(root)
    url = "postgresql://{{username}}:{{password}}@" + f"127.0.0.1:{postgres.port}/postgres"
    paths = ("app/db", "app/web", "app/deep/db")
    scripts: list[list[tuple[str, Any]]] = [
        [
            *((f"{mount}/data/{path}", DATA) for mount in ("secret", "team/kv") for path in paths),
            *((f"{mount}/metadata/labelled", {"max_versions": 5}) for mount in ("secret", "team/kv")),
            *((f"old/{path}", {"n": 1}) for path in (*paths, "data/app", "config")),
        ],
        [("transit/keys/orders", {}), ("transit/keys/mail", {"type": "ed25519"}), ("team/cards/keys/orders", {})],
        [("pki/root/generate/internal", {"common_name": "CA", "key_type": "ed25519"}), ("pki/roles/web", PKI_ROLE)],
        [("ssh/config/ca", {"key_type": "ssh-ed25519"}), ("ssh/roles/web", SSH_ROLE)],
        [("db/config/shop", CONNECTION | {"connection_url": url}), ("db/roles/web", DB_ROLE)],
    ]
    in_parallel(lambda script: [root.ok("POST", path, body) for path, body in script], scripts)
    other = root.ok("POST", "auth/token/create", {"policies": ["default"], "ttl": "9h"})["auth"]
    return {
        "$URL": url,
        "$LEASE": root.ok("GET", "db/creds/web")["lease_id"],
        "$TOKEN": other["client_token"],
        "$ACCESSOR": other["accessor"],
        "$SIGNATURE": root.ok("POST", "transit/sign/mail", {"input": TEXT})["data"]["signature"],
        **{
            f"$CIPHER:{mount}": root.ok("POST", f"{mount}/encrypt/orders", {"plaintext": TEXT})["data"]["ciphertext"]
            for mount in ("transit", "team/cards")
        },
    }
