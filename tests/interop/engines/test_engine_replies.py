"""The replies of the PKI, SSH and database engines: their shapes beside Vault's, and Terraform, which reads them."""

import json
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from engine_support import Api
from harness import Agent
from postgres_server import CREATE, PLUGIN, SUPERUSER
from vault_support import DevVault
from x509_support import WWW, request

CA = {"key_type": "ed25519", "ttl": "100h"}
FORMS = serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
SSH_KEY = ed25519.Ed25519PrivateKey.generate().public_key().public_bytes(*FORMS).decode()
# Maps by id, whose values all have one shape.
BY_ID = ("key_info", "mapping")


@pytest.fixture(scope="module")
def api(cluster, tmp_path_factory):
    with Agent(cluster, tmp_path_factory.mktemp("agent")) as agent:
        yield Api(agent.vault, agent.token)


def url_of(postgres):
    return f"postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{postgres.port}/postgres?sslmode=disable"


def shape(value, path):
    """Yields the path and the type of each value."""
    yield path, type(value).__name__
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from shape(inner, f"{path}.{'ID' if path.endswith(BY_ID) else name}")
    elif isinstance(value, list):
        for item in value:
            yield from shape(item, f"{path}[]")


def script(api, postgres):
    seen = set()

    def call(step, method, path, /, **body):
        reply = api.ok(method, path, **body)
        data = reply.json()["data"] if reply.content else None
        seen.update(shape(data, step or f"{method} {path}") if data else [])
        return data

    def write(path, /, **body):
        return call("", "POST", path, **body)

    def read(*paths):
        for path in paths:
            call("", "LIST" if path.endswith("/") else "GET", path.removesuffix("/"))

    for engine in ("pki", "ssh", "database"):
        api.enable(engine, engine)
    write("/pki/root/generate/internal", common_name="First", issuer_name="first", **CA)
    write("/pki/root/rotate/internal", common_name="Next", key_name="next", **CA)
    write("/pki/keys/generate/internal", key_type="ed25519", key_name="spare")
    write("/pki/key/spare", key_name="renamed")
    write("/pki/intermediate/generate/internal", common_name="Issuing", key_type="ed25519")
    csr = write("/pki/intermediate/cross-sign", common_name="Next", key_ref="next")["csr"]
    cross = write("/pki/issuer/first/sign-intermediate", csr=csr, common_name="Next", ttl="1h")
    write("/pki/intermediate/set-signed", certificate=f"{cross['certificate']}\n{cross['issuing_ca']}")
    write("/pki/root/replace")
    write("/pki/config/issuers", default="first")
    write("/pki/config/keys", default="next")
    write("/pki/config/urls", crl_distribution_points="http://ca.test/crl")
    write("/pki/config/crl", expiry="1h")
    write("/pki/config/cluster", path="http://ca.test")
    write("/pki/config/auto-tidy", enabled=False)
    write("/pki/issuer/next", issuer_name="next", manual_chain="self")
    write("/pki/roles/web", allow_any_name=True, key_type="ec", ttl="1h")
    serial = write("/pki/issue/web", common_name=WWW)["serial_number"]
    write("/pki/sign/web", csr=request())
    write("/pki/sign-verbatim", csr=request(), ttl="1h")
    write("/pki/revoke", serial_number=serial)
    call("a revoked certificate", "GET", f"/pki/cert/{serial}")
    write("/pki/issuer/next/revoke")
    paths = "issuers/ keys/ certs/ certs/revoked/ roles/ roles/web key/next tidy-status crl/rotate cert/ca cert/crl"
    paths += " cert/ca_chain issuer/first issuer/first/json issuer/first/crl"
    read(*(f"/pki/{path}" for path in paths.split()))
    read(*(f"/pki/config/{path}" for path in ("issuers", "keys", "urls", "crl", "cluster", "auto-tidy")))

    write("/ssh/config/ca", key_type="ssh-ed25519")
    write("/ssh/roles/people", key_type="ca", allow_user_certificates=True, allowed_users="ann")
    write("/ssh/sign/people", public_key=SSH_KEY, valid_principals="ann")
    read("/ssh/config/ca", "/ssh/roles/people", "/ssh/roles/")

    write("/database/config/pg", plugin_name=PLUGIN, connection_url=url_of(postgres), allowed_roles="*", **SUPERUSER)
    write("/database/roles/app", db_name="pg", creation_statements=CREATE)
    read("/database/config/pg", "/database/config/", "/database/roles/app", "/database/roles/", "/database/creds/app")
    return seen


def test_replies_have_every_field_that_vaults_have(api, postgres, tool, tmp_path):
    with DevVault(tool("vault"), tmp_path) as vault:
        theirs = script(Api(vault.url, vault.token), postgres)
    # Release 0.3.0 gave this one as a list, as Vault does everywhere else. No tidying is automatic.
    assert theirs - script(api, postgres) == {
        ("GET /pki/cert/ca_chain.ca_chain", "str"),
        ("GET /pki/tidy-status.last_auto_tidy_finished", "str"),
    }


@pytest.mark.long
def test_terraform_applies_settles_and_destroys(api, postgres, apply, verify):
    variables = {"csr": request(), "database_url": url_of(postgres), "database_user": SUPERUSER["username"]}
    variables["database_password"] = SUPERUSER["password"]
    env = {"VAULT_ADDR": api.url, "VAULT_TOKEN": api.token} | {f"TF_VAR_{key}": it for key, it in variables.items()}
    terraform = apply(Path(__file__).with_name("engines.tf").read_text(), env)
    made = json.loads(terraform("output", "-json", "made"))
    assert [verify(made["root"], leaf, [made["chain"]]) for leaf in made["leaves"]] == ["OK", "OK"]
    terraform("destroy", "-auto-approve")
    assert not [path for path in api.ok("GET", "/sys/mounts").json()["data"] if path.startswith("k")]
    # Nothing of the first round is in the way.
    terraform("apply", "-auto-approve")
    terraform("destroy", "-auto-approve")
