"""A call that asks for a restriction gets it, or is refused."""

import http.client

import hvac
import pytest
from hvac.exceptions import Forbidden, InvalidPath, InvalidRequest

from harness import Agent, Cluster, run
from vault_support import Server, b64, client_of

TEXT = b64(b"card 4242")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Tenants would change what the tests of a shared cluster see."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        for tenant in ("acme", "globex"):
            cluster.cli("tenant", "add", tenant)
            cluster.cli("key", "create", f"{tenant}/secrets", "--purpose", "encrypt")
            cluster.cli("secret", "put", f"@{tenant}/secret/db", input=f"of {tenant}")
        yield cluster


@pytest.fixture(scope="module")
def agent(cluster, tmp_path_factory):
    with Agent(cluster, tmp_path_factory.mktemp("agent")) as agent:
        yield agent


@pytest.fixture(scope="module")
def acme(cluster, tmp_path_factory):
    identity = cluster.identity("acme-app", ("secret-reader", "*"), tenant="acme")
    with Agent(cluster, tmp_path_factory.mktemp("agent"), identity) as agent:
        yield agent


@pytest.fixture
def create_token(tool, agent):
    def create(*flags, **env):
        env |= {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token, "DBUS_SESSION_BUS_ADDRESS": "disabled:"}
        return run(tool("vault"), "token", "create", "-field=token", *flags, env=env, check=False)

    return create


def test_the_command_creates_a_token_unless_it_is_to_have_fewer_rights(agent, create_token):
    assert hvac.Client(agent.vault, create_token().stdout, namespace="acme").read("secret/data/db")
    assert "`policies` is not supported" in create_token("-policy=default").stderr
    assert "`no_default_policy` is not supported" in create_token("-no-default-policy").stderr


@pytest.mark.parametrize("namespace", ["acme", "root/acme/", "acme/team", "no-tenant"])
def test_a_token_that_would_leave_its_namespace_is_refused(agent, create_token, namespace):
    assert "would not stay in this namespace" in create_token(VAULT_NAMESPACE=namespace).stderr
    assert not Server(agent.vault, agent.token).call("POST", f"{namespace.strip('/')}/auth/token/create").ok


def test_a_tenants_credential_creates_tokens_that_stay_in_the_tenant(acme):
    def create(namespace, path="auth/token/create"):
        return hvac.Client(acme.vault, acme.token, namespace=namespace).write_data(path)["auth"]["client_token"]

    for token in (create(None), create("acme"), create(None, "acme/auth/token/create")):
        assert hvac.Client(acme.vault, token).read("secret/data/db")["data"]["data"] == {"value": "of acme"}
        with pytest.raises(Forbidden):
            hvac.Client(acme.vault, token, namespace="globex").read("secret/data/db")
    with pytest.raises(Forbidden):
        create("globex")
    with pytest.raises(InvalidRequest, match="would not stay"):
        create("acme/team")
    with pytest.raises(InvalidPath):
        create(None, "globex/auth/token/create")


def test_a_namespace_that_is_not_ascii_is_not_the_root(agent):
    connection = http.client.HTTPConnection(agent.vault.removeprefix("http://"), timeout=60)
    headers = {"X-Vault-Token": agent.token, "X-Vault-Namespace": "café".encode()}
    connection.request("POST", "/v1/auth/token/create", headers=headers)
    assert b"x-vault-namespace is not ASCII" in connection.getresponse().read()
    connection.close()


def test_a_renewal_says_that_it_does_not_shorten(agent):
    child = Server(agent.vault, agent.token).child({"ttl": "1h"})
    assert "does not shorten" in child.call("POST", "auth/token/renew-self", {"increment": "5m"}).json()["warnings"][0]
    assert child.call("POST", "auth/token/renew-self", {"increment": "2h"}).json()["warnings"] is None


def test_asking_for_help_deletes_nothing(agent):
    server = Server(agent.vault, agent.token)
    assert server.call("DELETE", "acme/secret/metadata/db?help=1").status_code == 400
    assert server.call("GET", "acme/secret/data/db").ok


@pytest.mark.parametrize("binding", ["context", "associated_data"])
def test_a_binding_beside_a_batch_is_not_dropped(agent, name, binding):
    def encrypt(item):
        return client_of(agent).write(f"transit/encrypt/{name}", batch_input=[item], **{binding: TEXT})

    for own in ({}, {binding: "b3RoZXI="}):
        with pytest.raises(InvalidRequest, match="give it in each item"):
            encrypt({"plaintext": TEXT} | own)
    assert encrypt({"plaintext": TEXT, binding: TEXT})["data"]["batch_results"][0]["key_version"] == 1


def test_a_signature_context_in_a_batch_is_not_dropped(agent, name):
    vault = client_of(agent)
    vault.write(f"transit/keys/{name}", type="ed25519")
    with pytest.raises(InvalidRequest, match="signature_context"):
        vault.write(f"transit/sign/{name}", batch_input=[{"input": TEXT, "signature_context": TEXT}])


def test_creating_a_key_again_says_that_its_settings_stay(agent, name):
    vault, path = client_of(agent), f"transit/keys/{name}"
    for _ in range(2):
        assert vault.write(path, type="aes256-gcm96", auto_rotate_period="48h")["warnings"] is None
    for other in ({"derived": True}, {"type": "hmac"}, {"auto_rotate_period": "24h"}):
        assert "already existed" in vault.write(path, **other)["warnings"][0]


def test_a_key_that_encrypt_creates_is_checked_like_any_other(agent, name):
    with pytest.raises(InvalidRequest, match="`convergent_encryption` is not supported"):
        client_of(agent).write(f"transit/encrypt/{name}", plaintext=TEXT, convergent_encryption=True)


def test_the_lease_limit_of_a_mount_is_set_or_refused(cluster, agent, start_agent, name):
    def enable(agent, **config):
        return Server(agent.vault, agent.token).call("POST", f"sys/mounts/{name}", {"type": "pki", "config": config})

    assert enable(agent, Max_Lease_TTL="2h").ok
    reader = start_agent(cluster, cluster.identity(name, ("signer", f"{name}/*")))
    assert enable(reader, max_lease_ttl="1h").status_code == 403
    assert client_of(agent).sys.read_mount_configuration(name)["data"]["max_lease_ttl"] == 7200
