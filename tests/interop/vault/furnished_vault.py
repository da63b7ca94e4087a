"""A Vault as a company has it, and what its applications see there or at the agent."""

import json
import time
from urllib.parse import quote

import jwt
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from logins.issuer import ALGORITHM, NEW_KEY
from vault_support import Server

KEY = NEW_KEY[ALGORITHM]()
PUBLIC_KEY = KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
SECRETS = {
    **{path: {"at": path} for path in ("default/shop", "default/shop/db", "default/billing", "prod/shop")},
    **{
        path: {"at": path}
        for path in ("application,prod", "application,dev", "My App/db:5432", "*.example.com", "é?#%")
    },
    **{path: {"at": path} for path in ("teams/acme-dev/db", "teams/payroll", "robots/ci")},
    # Vault's escapes make it four times as long.
    "xml": {"text": "<a>" * 4000},
}
METADATA = {f"key-{number}": "v" * 500 for number in range(64)}
# What `nomad setup vault` writes.
NOMAD_ROLE = {
    "role_type": "jwt",
    "bound_audiences": "vault.io",
    "user_claim": "/nomad_job_id",
    "user_claim_json_pointer": True,
    "claim_mappings": {claim: claim for claim in ("nomad_namespace", "nomad_job_id", "nomad_task")},
    "token_type": "service",
    "token_period": "30m",
    "token_policies": ["nomad-workloads"],
}
JOB = {"aud": "vault.io", "nomad_job_id": "shop", "nomad_task": "web"}
# The mount, role and claims of each.
LOGINS = {
    "job": ("jwt-nomad", "nomad-workloads", JOB | {"nomad_namespace": "default"}),
    "other job": ("jwt-nomad", "nomad-workloads", JOB | {"nomad_namespace": "prod"}),
    "developer": ("staff", "people", {"aud": "vault", "sub": "ann", "groups": ["acme/dev"]}),
    "contractor": ("staff", "people", {"aud": "vault", "sub": "bob", "groups": ["acme/dev", "contractors"]}),
    "guest": ("staff", "people", {"aud": "vault", "sub": "cy", "groups": ["unknown"]}),
    "stranger": ("staff", "people", {"aud": "elsewhere", "sub": "di", "groups": ["acme/dev"]}),
}


class Api(Server):
    def put(self, path, **body):
        reply = self.call("POST", path, body)
        assert reply.ok, (path, reply.text)
        return reply.json() if reply.content else None

    def get(self, path):
        reply = self.call("GET", path)
        assert reply.status_code in (200, 404), (path, reply.text)
        return reply.json()["data"] if reply.ok else None

    def versions(self, path, count):
        """The values of versions 1 to `count`."""
        found = (self.get(f"{path}?version={number}") for number in range(1, count + 1))
        return [one and one["data"] for one in found]

    def put_policy(self, name, rules):
        text = "".join(
            f'path "{path}" {{ capabilities = {json.dumps(some.split())} }}\n' for path, some in rules.items()
        )
        self.put(f"sys/policies/acl/{name}", policy=text)

    def enable(self, mount, method):
        """Returns the accessor."""
        self.put(f"sys/auth/{mount}", type=method)
        if method == "jwt":
            self.put(f"auth/{mount}/config", jwt_validation_pubkeys=[PUBLIC_KEY])
        return self.get(f"sys/auth/{mount}")["accessor"]

    def put_group(self, name, alias, accessor, **fields):
        """Returns the id."""
        created = self.put("identity/group", name=name, type="external", **fields)["data"]["id"]
        self.put("identity/group-alias", name=alias, mount_accessor=accessor, canonical_id=created)
        return created


def signed(claims):
    now = int(time.time())
    return jwt.encode({"iat": now - 5, "exp": now + 3600, **claims}, KEY, ALGORITHM)


def furnish(vault):
    for path, value in SECRETS.items():
        vault.put(f"secret/data/{quote(path)}", data=value)
    vault.put("secret/metadata/xml", custom_metadata=METADATA)

    alias = "identity.entity.aliases." + vault.enable("jwt-nomad", "jwt")
    namespace, job = (f"{{{{{alias}.metadata.{key}}}}}" for key in ("nomad_namespace", "nomad_job_id"))
    reads = dict.fromkeys([f"secret/data/{namespace}/{job}/*", f"secret/data/{namespace}/{job}"], "read")
    lists = dict.fromkeys([f"secret/metadata/{namespace}/*", "secret/metadata/*"], "list")
    vault.put_policy("nomad-workloads", reads | lists)
    vault.put("auth/jwt-nomad/role/nomad-workloads", **NOMAD_ROLE)

    staff = vault.enable("staff", "jwt")
    developers = vault.put_group("Acme/Dev", "acme/dev", staff, policies="team:dev", metadata={"folder": "acme-dev"})
    vault.put_group("contractors", "contractors", staff, policies=["No-Teams"])
    vault.put("identity/group", name="planned", type="external")
    folder = f"secret/data/teams/{{{{identity.groups.ids.{developers}.metadata.folder}}}}/*"
    vault.put_policy("team:dev", {folder: "read", "secret/data/My App/*": "read", "secret/+/xml": "read"})
    vault.put_policy("no-teams", {"secret/data/teams/acme-dev/db": "deny"})
    people = {"user_claim": "sub", "groups_claim": "groups", "bound_audiences": "vault", "clock_skew_leeway": -1}
    vault.put("auth/staff/role/people", role_type="jwt", token_ttl="1h", **people)

    robots = vault.enable("approle", "approle")
    vault.put("sys/auth/approle/tune", max_lease_ttl="2h")
    own = f"secret/data/robots/{{{{identity.entity.aliases.{robots}.metadata.role_name}}}}"
    vault.put_policy("pipeline", {"auth/approle/role/config-server/secret-id": "update", own: "read"})
    vault.put_policy("config-server", {"secret/data/application,prod": "read", "secret/data/é*": "read"})
    vault.put("auth/approle/role/ci", token_policies="pipeline")
    vault.put("auth/approle/role/config-server", token_policies="config-server", token_period="1h")


def answers(root, namespace=""):
    """For each login what it is granted, and what it reads. A login that is refused is left out."""

    def log_in(mount, **body):
        anybody = Server(root.url, "")
        anybody.session.headers["X-Vault-Namespace"] = namespace
        reply = anybody.call("POST", f"auth/{mount}/login", body)
        return reply.json()["auth"] if reply.ok else None

    def as_app_role(role, issuer):
        issued = issuer.call("POST", f"auth/approle/role/{role}/secret-id")
        if not issued.ok:
            return None
        secret_id = issued.json()["data"]["secret_id"]
        return log_in("approle", **root.get(f"auth/approle/role/{role}/role-id"), secret_id=secret_id)

    def view(granted):
        token = Server(root.url, granted["client_token"])
        replies = {path: token.call("GET", f"secret/data/{quote(path)}") for path in SECRETS}
        listed, described = (token.call("GET", f"secret/metadata/{path}") for path in ("?list=true", "xml"))
        return {
            **{field: granted.get(field) for field in ("policies", "lease_duration", "renewable", "metadata")},
            "reads": {path: reply.json()["data"]["data"] for path, reply in replies.items() if reply.ok},
            "lists": listed.ok and listed.json()["data"]["keys"],
            "custom_metadata": described.ok and described.json()["data"]["custom_metadata"],
        }

    def logins():
        for who, (mount, role, claims) in LOGINS.items():
            yield who, log_in(mount, role=role, jwt=signed(claims))
        if pipeline := as_app_role("ci", root):
            yield "pipeline", pipeline
            yield "config server", as_app_role("config-server", Server(root.url, pipeline["client_token"]))

    # Both jobs are one entity, and in Vault a login changes the metadata of its earlier tokens.
    # So each is used at once.
    return {who: view(granted) for who, granted in logins() if granted}
