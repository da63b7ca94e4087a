"""`null` and PEM texts in Vault's API, beside a real Vault. The agent's unit tests walk all parameter tables."""

import json
import re
from base64 import b64encode

import pytest

from harness import BIN, run
from owners import Owner
from postgres_server import PLUGIN, certify
from vault_support import DevVault, Server

TOKEN = {
    "token_ttl": 60,
    "token_policies": ["shop"],
    "token_no_default_policy": True,
    "token_bound_cidrs": ["10.0.0.0/8"],
}
JWT_ROLE = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": ["vault"], "bound_subject": "ci"}
KV = {"max_versions": 3, "cas_required": True, "delete_version_after": "1h"}
PKI_ROLE = {"allowed_domains": ["example.org"], "allow_ip_sans": True, "allow_any_name": True, "ou": ["a"]}
# Method, path, what each write needs, and the settings to withdraw.
SETTINGS = [
    ("POST", "auth/approle/role/a", {}, TOKEN | {"secret_id_num_uses": 3, "secret_id_bound_cidrs": ["10.0.0.0/8"]}),
    ("POST", "auth/jwt/role/a", JWT_ROLE, TOKEN | {"bound_claims": {"a": "b"}, "claim_mappings": {"a": "b"}}),
    ("POST", "auth/jwt/role/b", JWT_ROLE, {"bound_audiences": ["vault"], "groups_claim": "groups"}),
    (
        "POST",
        "auth/kubernetes/role/a",
        {"bound_service_account_names": "a", "bound_service_account_namespaces": "a"},
        {"audience": "vault", "token_policies": ["shop"]},
    ),
    ("POST", "sys/auth/jwt/tune", {}, {"description": "a", "max_lease_ttl": 600, "listing_visibility": "unauth"}),
    ("POST", "sys/mounts/ssh/tune", {}, {"description": "a", "max_lease_ttl": 600}),
    ("POST", "transit/keys/k/config", {}, {"deletion_allowed": True, "auto_rotate_period": 7200}),
    ("POST", "secret/config", {}, KV),
    ("POST", "secret/metadata/a", {}, {"max_versions": 3, "custom_metadata": {"a": "b"}}),
    ("PATCH", "secret/metadata/a", {}, KV | {"custom_metadata": {"a": "b"}}),
    ("POST", "pki/roles/a", {}, PKI_ROLE),
    ("PATCH", "pki/roles/a", {}, PKI_ROLE | {"max_ttl": 600}),
    ("POST", "pki/config/urls", {}, {"issuing_certificates": ["http://ca.example.org"]}),
    ("PATCH", "pki/issuer/default", {}, {"issuer_name": "a", "crl_distribution_points": ["http://ca.example.org"]}),
    ("POST", "ssh/roles/a", {"key_type": "ca", "allow_user_certificates": True}, {"allowed_users": "a"}),
    ("POST", "database/roles/a", {"db_name": "a", "creation_statements": 'CREATE ROLE "{{name}}"'}, {"max_ttl": 600}),
]


class Twin:
    """An agent's auth mounts take an owner's token, and its engines the administrator's."""

    def __init__(self, url, token, owner_token):
        self.engines, self.access = Server(url, token), Server(url, owner_token)
        for server in self.engines, self.access:
            server.session.headers["Content-Type"] = "application/merge-patch+json"

    def call(self, method, path, body=None):
        return (self.access if "auth/" in path or "policy" in path else self.engines).call(method, path, body)

    def write(self, path, body, method="POST"):
        reply = self.call(method, path, body)
        assert reply.ok, (path, body, reply.text)
        return reply

    def read(self, path):
        return self.call("GET", path).json()["data"]


@pytest.fixture(scope="module")
def twins(cluster, tool, tmp_path_factory):
    """The agent, and then Vault."""
    owner = Owner(cluster, "owner-of-nulls")
    with (
        owner.agent(tmp_path_factory.mktemp("agent")) as agent,
        DevVault(tool("vault"), tmp_path_factory.mktemp("vault")) as vault,
    ):
        both = Twin(agent.vault, agent.token, owner.token), Twin(vault.url, vault.token, vault.token)
        for twin in both:
            for method in ("approle", "jwt", "kubernetes"):
                twin.write(f"sys/auth/{method}", {"type": method})
            for engine in ("transit", "pki", "ssh", "database"):
                twin.write(f"sys/mounts/{engine}", {"type": engine})
            twin.write("transit/keys/k", {})
            twin.write("pki/root/generate/internal", {"common_name": "Root", "key_type": "ed25519", "ttl": "24h"})
        yield both


def after_null(twin, method, path, needed, settings):
    """Whether each setting has kept its value, and the warnings."""
    shown = path.removesuffix("/config") if path.startswith("transit") else path
    twin.write(path, needed | settings)
    assert all(map(twin.read(shown).get, settings))
    reply = twin.write(path, needed | dict.fromkeys(settings), method)
    after = twin.read(shown)
    warnings = reply.json()["warnings"] if reply.content else None
    return {name: after.get(name) not in (None, False, "", "0s", [], {}) for name in settings}, str(warnings)


@pytest.mark.parametrize("case", SETTINGS, ids=[f"{method} {path}" for method, path, *_ in SETTINGS])
def test_null_withdraws_what_it_does_in_vault_and_warns_of_the_rest(twins, case):
    (kept, warnings), (kept_by_vault, _) = (after_null(twin, *case) for twin in twins)
    assert kept == kept_by_vault
    assert {name for name in kept if kept[name]} == named_as_kept(warnings)


def named_as_kept(warnings):
    return set(" ".join(re.findall(r"null counts as not given for \[(.*?)\]", warnings)).split())


def test_null_gives_the_default_where_nothing_can_be_empty(twins):
    agent = twins[0]
    agent.write("ssh/config/ca", {"generate_signing_key": None, "key_type": "ed25519"})
    agent.write("pki/roles/plain", {"key_type": None})
    assert agent.read("pki/roles/plain")["key_type"] == "rsa"


def test_null_turns_off_no_safeguard(twins):
    agent, flags = twins[0], {"enforce_hostnames", "require_cn", "server_flag", "client_flag"}
    for method in ("POST", "PATCH"):
        reply = agent.write("pki/roles/safe", dict.fromkeys(flags), method)
        assert all(map(agent.read("pki/roles/safe").get, flags)) and named_as_kept(reply.text) == flags


@pytest.mark.long
def test_null_is_not_refused_where_the_parameter_may_be_left_out(twins):
    agent = twins[0]
    tables = json.loads(run(BIN / "symbolon-agent", "--parameters").stdout)["tables"]
    connection = {"plugin_name": PLUGIN, "connection_url": "host=127.0.0.1 port=1", "username": "a", "password": "a"}
    more = [
        ("POST", "database/config/b", {"verify_connection": False}, connection),
        ("POST", "transit/keys/k", {}, {}),
        ("POST", "pki/config/issuers", {}, {"default": "default"}),
        ("POST", "pki/config/crl", {}, {}),
        ("POST", "sys/policy/a", {"rules": 'path "a" {capabilities = ["read"]}'}, {}),
    ]
    refused = set()
    for method, path, needed, settings in SETTINGS + more:
        table = next(one for one in tables if any(is_endpoint(each, method, path) for each in one["endpoints"]))
        agent.write(path, needed | settings)
        for name in (name for name, one in table["parameters"].items() if one.get("null") == "empties"):
            others = {key: value for key, value in needed.items() if key != name}
            if not agent.call(method, path, others | {name: None}).ok and agent.call(method, path, others).ok:
                refused.add(f"{path} {name}")
            if name in needed | settings:
                agent.write(path, needed | settings)
    assert not refused


def is_endpoint(endpoint, method, path):
    methods, _, pattern = endpoint.partition(" ")
    return method in methods and re.fullmatch(re.sub(r"\{.*?\}", "[^/]+", pattern), path)


def test_null_keeps_each_of_vaults_durations(twins):
    schemas = twins[1].call("GET", "sys/internal/specs/openapi").json()["components"]["schemas"]
    parameters = (one for name, schema in schemas.items() if name.endswith("Request") for one in properties(schema))
    durations = {name for name, parameter in parameters if parameter.get("format") == "duration"}
    tables = json.loads(run(BIN / "symbolon-agent", "--parameters").stdout)["tables"]
    emptied = {name for table in tables for name, one in table["parameters"].items() if one.get("null") == "empties"}
    assert "token_ttl" in durations and "token_policies" in emptied and not durations & emptied


def properties(schema):
    return schema.get("properties", {}).items()


def test_maps_may_come_as_the_vault_command_sends_them(twins):
    def seen(twin):
        for mappings in ("email=email", "a=b,c=d", ["a=b", "c=d=e"]):
            twin.write("auth/jwt/role/maps", JWT_ROLE | {"claim_mappings": mappings})
            yield twin.read("auth/jwt/role/maps")["claim_mappings"]
        twin.write("auth/approle/role/maps", {"token_ttl": 60})
        made = twin.write("auth/approle/role/maps/secret-id", {"metadata": "Team=Shop,tier=1"}).json()["data"]
        lookup = twin.write("auth/approle/role/maps/secret-id/lookup", {"secret_id": made["secret_id"]})
        yield lookup.json()["data"]["metadata"]
        twin.write("sys/mounts/maps", {"type": "kv", "options": "version=2"})
        yield twin.read("sys/mounts")["maps/"]["options"]

    assert list(seen(twins[0])) == list(seen(twins[1]))


def test_a_private_key_that_follows_a_public_block_is_refused(twins, tmp_path):
    certificate, key = certify(tmp_path / "ci", "ci"), (tmp_path / "ci.key").read_text()
    public = run("openssl", "pkey", "-pubout", input=key).stdout
    line = key.splitlines()[1]
    disguised = [f"CI_KEY={line}", f"client-key-data: {b64encode(key.encode()).decode()}", "\0".join(key)]
    disguised.append("PRIVATE_KEY=" + "0123456789abcdef" * 4)
    for twin in twins:
        twin.write("auth/jwt/config", {"jwt_validation_pubkeys": public})
        for rest in (key, public, *disguised):
            assert twin.call("POST", "auth/jwt/config", {"jwt_validation_pubkeys": public + rest}).status_code == 400
    for rest in disguised:
        reply = twins[0].call("POST", "auth/jwt/config", {"jwt_validation_pubkeys": f"{rest}\n{public}"})
        assert reply.status_code == 400 and line not in reply.text
    for path, name in [
        ("auth/jwt/config", "jwt_validation_pubkeys"),
        ("auth/kubernetes/config", "kubernetes_ca_cert"),
        ("database/config/a", "tls_ca"),
        ("pki/config/ca", "pem_bundle"),
        ("sys/auth/jwt/tune", "description"),
    ]:
        reply = twins[0].call("POST", path, {name: certificate + key})
        assert reply.status_code == 400 and f"`{name}` holds a private key" in reply.text and line not in reply.text
    assert twins[0].read("auth/jwt/config")["jwt_validation_pubkeys"] == [public.strip()]


def test_a_public_key_may_follow_its_fingerprint(twins, tmp_path):
    text = "SHA256 Fingerprint=" + "0123456789abcdef" * 4 + "\n" + certify(tmp_path / "ci", "ci")
    for twin in twins:
        twin.write("auth/jwt/config", {"jwt_validation_pubkeys": text})
    twins[0].write("auth/jwt/config", {"jwt_validation_pubkeys": text + "# of CI"})


def test_a_revocation_takes_one_certificate_and_its_chain(twins):
    agent = twins[0]
    agent.write("pki/roles/any", {"allow_any_name": True, "key_type": "ed25519", "ttl": "1h"})
    first, second = (agent.write("pki/issue/any", {"common_name": "a.example"}).json()["data"] for _ in range(2))
    both = agent.call("POST", "pki/revoke", {"certificate": f"{first['certificate']}\n{second['certificate']}"})
    assert both.status_code == 400 and "revoke each" in both.text
    agent.write("pki/revoke", {"certificate": f"{first['certificate']}\n{first['issuing_ca']}"})
