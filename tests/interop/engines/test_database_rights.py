"""Who may do what in the database engine, what ends with a holder, and what is refused."""

import secrets
import socket
import struct
from concurrent.futures import ThreadPoolExecutor

import hvac
import pytest
import requests
from hvac.exceptions import Forbidden, InvalidRequest, VaultError

from engine_support import Api
from harness import PATIENCE_SECONDS, Agent
from postgres_server import CREATE, Lease, Shop
from vault_support import client_of

READER = [("secret-reader", "@db/creds/web")]
CLIENTS = {
    "alice": READER,
    "bob": READER,
    "leaver": READER,
    "auditor": [("auditor", "*")],
    "writer": [("secret-writer", "@db/*")],
    "manager": [("secret-admin", "@db/*"), ("secret-writer", "@db/*")],
}


@pytest.fixture(scope="module")
def agent(cluster, tmp_path_factory):
    """Its engines have only the rights that the guide names. `clients` has a Vault client for each of CLIENTS."""
    directory, tokens = tmp_path_factory.mktemp("agent"), {client: secrets.token_hex(16) for client in CLIENTS}
    rights = [(role, f"@{mount}/*") for role in ("secret-reader", "secret-admin") for mount in ("db", "brief")]
    engines = cluster.identity("engines", *rights)
    broker = cluster.identity("broker", ("broker", None))
    config = f'[engines]\nidentity = "{engines}"\n[login]\nidentity = "{broker}"\n'
    for client, grants in CLIENTS.items():
        (directory / client).touch(0o600)
        (directory / client).write_text(tokens[client])
        config += f'[[client]]\nidentity = "{cluster.identity(client, *grants)}"\ntoken_file = "{client}"\n'
    (directory / "clients.toml").write_text(config)
    with Agent(cluster, directory, args=["--config", directory / "clients.toml"]) as agent:
        agent.clients = {client: hvac.Client(agent.vault, token) for client, token in tokens.items()}
        yield agent


@pytest.fixture(scope="module")
def web(agent, postgres):
    with Shop(agent, postgres, "web") as web:
        web.define("other")
        yield web


@pytest.fixture
def shop(web):
    yield web
    web.configure()
    web.vault.sys.revoke_prefix("db")


@pytest.fixture
def log_in(cluster, agent, name):
    """Opens a session of a subject that may use the role `web`."""
    grant = ["--grant", "secret-reader=@db/creds/web"]
    cluster.cli("login-role", "add", name, "--method", "approle", "--broker", "broker", *grant)
    secret_ids = {subject: cluster.cli("login-role", "secret-id", name, subject, "--out", "-") for subject in "ab"}

    def log_in(subject):
        vault = hvac.Client(agent.vault)
        vault.auth.approle.login(name, secret_ids[subject].strip())
        return vault

    return log_in


def call(vault, method, path, **fields):
    headers = {"X-Vault-Token": vault.token}
    return requests.request(method, f"{vault.url}/v1/{path}", json=fields or None, headers=headers, timeout=60)


def test_leases_end_with_their_session_or_client(cluster, agent, shop, log_in, name):
    first, second, revoked = log_in("a"), log_in("a"), log_in("b")
    child = hvac.Client(agent.vault, first.auth.token.create()["auth"]["client_token"])
    kept, of_leaver = shop.lease(second), shop.lease(agent.clients["leaver"])
    of_first, of_child, of_revoked = shop.lease(first), shop.lease(child), shop.lease(revoked)
    with pytest.raises(Forbidden):
        revoked.sys.revoke_lease(kept.id)
    assert shop.holds(kept, of_leaver, of_revoked, of_first, of_child)
    with shop.connection(of_first) as answers:
        first.auth.token.revoke_self()
        shop.wait_until_it_holds(kept, of_leaver, of_revoked)
        assert not answers()
    cluster.cli("session", "revoke", "--role", name, "--subject", "b")
    shop.wait_until_it_holds(kept, of_leaver)
    cluster.cli("client", "remove", "leaver")
    shop.wait_until_it_holds(kept)
    assert second.sys.renew_lease(kept.id, 600)["lease_duration"] == 600


def test_capabilities_follow_the_rights(agent, shop):
    paths = ("creds/web", "creds/other", "roles/web", "rotate-root/web")
    reader, writer = (Api(agent.vault, agent.clients[name].token, "db") for name in ("alice", "writer"))
    assert reader.capabilities(*paths) == ["read", "deny", "deny", "deny"]
    assert writer.capabilities(*paths) == ["deny", "deny", "read update", "update"]


def test_a_reader_reaches_only_its_role_and_its_leases(agent, shop):
    alice, bob = agent.clients["alice"], agent.clients["bob"]
    own, foreign, other = shop.lease(alice), shop.lease(bob), Lease(shop.vault.read("db/creds/other"))
    valid_until = shop.valid_until(foreign)
    calls = [
        *(("GET", f"db/{path}", {}) for path in ("creds/other", "creds/absent", "config/web", "roles/web")),
        ("POST", shop.config, {"allowed_roles": "*"}),
        ("POST", "db/roles/web", {"default_ttl": "9h"}),
        *(("POST", f"db/{action}/web", {}) for action in ("rotate-root", "reset")),
        *(("DELETE", path, {}) for path in (shop.config, "db/roles/web", "sys/mounts/db")),
        *(("PUT", f"sys/leases/{action}", {"lease_id": foreign.id}) for action in ("renew", "revoke")),
        *(("PUT", f"sys/leases/{action}", {"lease_id": other.id}) for action in ("renew", "revoke", "lookup")),
        *(("PUT", f"sys/leases/revoke-{action}/{shop.prefix}", {}) for action in ("prefix", "force")),
        *(("LIST", f"sys/leases/lookup/{prefix}", {}) for prefix in ("db", shop.prefix)),
    ]
    statuses = [(method, path, call(alice, method, path, **fields).status_code) for method, path, fields in calls]
    assert [status for status in statuses if status[2] != 403] == []
    for action in "renew", "revoke", "lookup":
        disguised = other.id.replace("/other/", "/web/")
        assert call(alice, "PUT", f"sys/leases/{action}", lease_id=disguised).status_code in (400, 403)
    assert alice.list("db/config") is alice.list("db/roles") is None
    assert shop.holds(own, foreign) and shop.valid_until(foreign) == valid_until and shop.postgres.admits(other)

    assert alice.sys.renew_lease(own.id, 600)["lease_duration"] == 600
    alice.sys.revoke_lease(own.id)
    assert shop.holds(foreign)


def test_a_manager_configures_and_revokes_but_gets_no_user(cluster, agent, shop):
    manager, lease = agent.clients["manager"], shop.lease(agent.clients["alice"])
    manager.write_data(shop.config, data=shop.settings())
    manager.write_data("db/roles/web", data={"max_ttl": "9h"})
    assert manager.sys.list_leases(shop.prefix)["data"]["keys"] == [lease.id.rpartition("/")[2]]
    with pytest.raises(Forbidden):
        shop.lease(manager)
    manager.sys.revoke_lease(lease.id)
    assert shop.holds()
    for client in "alice", "writer", "manager":
        with pytest.raises(AssertionError, match="may not read secret"):
            cluster.cli("secret", "get", f"@{shop.config}", identity=cluster.directory / f"{client}.identity")


def test_only_a_manager_drops_the_user_of_a_lost_lease(cluster, agent, shop):
    lost = shop.add_stray()
    for client in "alice", "writer":
        with pytest.raises(Forbidden):
            agent.clients[client].sys.revoke_lease(lost.id)
    path = f"sys/leases/revoke-prefix/{shop.prefix}"
    for client in "alice", "auditor":
        assert call(agent.clients[client], "PUT", path, include_unknown=True).status_code == 403
    assert shop.postgres.admits(lost)
    agent.clients["manager"].sys.revoke_lease(lost.id)
    assert shop.holds() and lost.id.rpartition("/")[2] in cluster.cli("audit", "log", "--client", "manager")
    agent.clients["alice"].sys.revoke_lease(lost.id)


def test_a_writer_cannot_redirect_the_password(cluster, agent, shop):
    def ask_for_the_password():
        with listener.accept()[0] as peer:
            peer.recv(4096)
            # AuthenticationCleartextPassword
            peer.sendall(struct.pack("!cii", b"R", 8, 3))
            return peer.recv(4096)[5:-1]

    writer = agent.clients["writer"]
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(PATIENCE_SECONDS)
        elsewhere = {"connection_url": shop.url(port=listener.getsockname()[1])}
        received = pool.map(lambda _: ask_for_the_password(), range(2))
        for change in elsewhere, {"username": "postgres"}, {"tls_ca": shop.postgres.ca}:
            for more in {}, {"password": None}, {"verify_connection": False}:
                with pytest.raises(InvalidRequest, match="requires `password` too"):
                    writer.write_data(shop.config, data=change | more)
        with pytest.raises(InvalidRequest, match="error verifying connection"):
            writer.write_data(shop.config, data=elsewhere | {"password": "the writer's"})
        # The first connection only tries the transport.
        assert list(received) == [b"", b"the writer's"]
    writer.write_data(shop.config, data={"max_open_connections": 2})
    assert shop.stored(cluster) == [shop.admin["password"]] and shop.holds(shop.lease())


def test_allowed_roles(shop):
    for allowed, statuses in ("", [400, 400]), ("other", [400, 200]), ("w*", [200, 400]), ("web,other", [200, 200]):
        shop.configure(allowed_roles=allowed)
        assert [call(shop.vault, "GET", f"db/creds/{role}").status_code for role in ("web", "other")] == statuses
    shop.configure(allowed_roles="")
    shop.vault.sys.revoke_prefix("db")
    assert shop.holds()


def test_a_tenant_reaches_only_database_hosts(cluster, shop, start_agent, tmp_path):
    cluster.cli("tenant", "add", "acme")
    roles = ("key-admin", "secret-reader", "secret-writer", "secret-admin")
    identity, config = cluster.identity("acme-app", *((role, "*") for role in roles), tenant="acme"), tmp_path / "toml"
    config.write_text(f'[engines]\nidentity = "{cluster.admin}"\n')
    agent = start_agent(cluster, identity, ["--config", config])
    acme = client_of(agent)
    acme.sys.enable_secrets_engine("database", "db")
    listed = shop.settings(connection_url=shop.url("localhost"))
    with pytest.raises(InvalidRequest, match="database_hosts"):
        acme.write_data(shop.config, data=listed)

    config.write_text(config.read_text() + 'database_hosts = ["localhost"]\n')
    assert agent.reload().startswith("reloaded")
    port = shop.postgres.port
    for url in shop.url(), shop.url(f"localhost:{port},127.0.0.1"), shop.url("localhost", query="?host=127.0.0.1"):
        with pytest.raises(InvalidRequest, match="database_hosts"):
            acme.write_data(shop.config, data=shop.settings(connection_url=url, verify_connection=False))
    acme.write_data(shop.config, data=listed)
    acme.write_data("db/roles/web", data={"db_name": "web", "creation_statements": CREATE})
    own, of_root = shop.lease(acme), shop.lease()
    assert own.id.startswith("db/creds/web/") and shop.postgres.admits(own) and shop.leases() == {of_root.id}
    with pytest.raises(VaultError):
        acme.sys.renew_lease(of_root.id)
    acme.sys.revoke_lease(of_root.id)
    acme.sys.revoke_prefix("db")
    assert shop.holds(of_root)


def test_what_has_leases_cannot_be_deleted(shop, cluster):
    vault = shop.vault
    vault.sys.enable_secrets_engine("database", "brief")
    vault.write_data("brief/config/web", data=shop.settings())
    vault.write_data("brief/roles/web", data={"db_name": "web", "creation_statements": CREATE})
    lease = Lease(vault.read("brief/creds/web"))
    vault.delete("brief/roles/web")
    with pytest.raises(InvalidRequest, match="still has leases"):
        vault.delete("brief/config/web")
    with pytest.raises(AssertionError, match="still has leases"):
        cluster.cli("secret", "delete", "@brief/config/web")
    with pytest.raises(InvalidRequest):
        vault.sys.disable_secrets_engine("brief")
    vault.sys.revoke_lease(lease.id)
    vault.delete("brief/config/web")
    vault.sys.disable_secrets_engine("brief")
    assert shop.holds() and "brief/" not in vault.sys.list_mounted_secrets_engines()["data"]


def test_bad_input_is_explained(shop, tmp_path):
    port, role, lease = shop.postgres.port, {"db_name": "web", "creation_statements": CREATE}, shop.lease()
    connections = [
        ({"connection_url": f"host={tmp_path} port={port}"}, "no socket"),
        ({"connection_url": shop.url(str(tmp_path).replace("/", "%2F"))}, "no socket"),
        ({"connection_url": shop.url(query=f"?host={tmp_path}")}, "no socket"),
        ({"connection_url": shop.url("localhost", query="?hostaddr=127.0.0.1")}, "hostaddr"),
        ({"connection_url": shop.url().replace("{{password}}", "hunter2")}, "must not have a password"),
        ({"connection_url": shop.url(query="?password=hunter2")}, "must not have a password"),
        ({"connection_url": shop.url(query=f"?sslrootcert={tmp_path}/hunter2")}, "tls_ca"),
        ({"connection_url": shop.url().replace("postgresql", "mysql")}, "connection_url"),
        ({"connection_url": shop.url() + "absent"}, "does not exist"),
        ({"plugin_name": "mysql-database-plugin"}, "plugin_name"),
        ({"username": ""}, "username"),
        ({"password": "hunter2"}, "password authentication failed"),
        ({"tls_ca": "no certificate"}, "tls_ca"),
        ({"tls_ca": shop.postgres.ca * 60}, "`tls_ca` is too long"),
        ({"connection_url": shop.url(query="?work_mem=hunter2")}, "`work_mem`"),
        ({"max_open_connections": "many"}, "max_open_connections"),
        ({"username_template": "{{.RoleName}}"}, "not supported"),
        ({"rotation_period": "1h"}, "not supported"),
        ({"rotation_policy": "weekly"}, "not supported"),
        ({"use_private_ip": True}, "not supported"),
    ]
    roles = [
        ({"db_name": ""}, "database name"),
        ({"db_name": "a b"}, "invalid name"),
        ({"creation_statements": ""}, "creation_statements"),
        ({"creation_statements": [1]}, "creation_statements"),
        ({"default_ttl": "soon"}, "default_ttl"),
        ({"default_ttl": -5}, "default_ttl"),
        ({"default_ttl": "2h", "max_ttl": "1h"}, "max_ttl"),
        ({"credential_type": "rsa_private_key"}, "credential_type"),
    ]
    calls = [
        *(("POST", "db/config/bad", shop.settings(**change), says) for change, says in connections),
        *(("POST", "db/roles/bad", role | change, says) for change, says in roles),
        ("POST", "db/roles/a'b", role, "invalid name"),
        ("POST", f"db/roles/{'r' * 65}", role, "invalid name"),
        ("GET", "db/creds/absent", {}, "unknown role"),
        ("POST", "db/rotate-root/absent", {}, "absent"),
        ("POST", "db/static-roles/web", role, "unsupported"),
        ("PUT", "sys/leases/renew", {}, "lease"),
        ("PUT", "sys/leases/renew", {"lease_id": f"{shop.prefix}/nonsense"}, "lease"),
        ("PUT", "sys/leases/renew", {"lease_id": lease.id, "increment": "soon"}, "increment"),
        ("PUT", "sys/leases/revoke-prefix/secret", {}, "database mount"),
        ("PUT", "sys/leases/revoke-prefix/db/creds/other", {"lease_id": "db"}, "`lease_id` is not supported"),
    ]
    replies = [(path, says, call(shop.vault, method, path, **fields)) for method, path, fields, says in calls]
    unclear = [
        (path, says, reply.status_code, reply.text)
        for path, says, reply in replies
        if reply.status_code not in (400, 404) or says not in reply.text or "hunter2" in reply.text
    ]
    assert unclear == []
    assert shop.vault.read("db/config/bad") is shop.vault.read("db/roles/bad") is None and shop.holds(lease)
    assert "[colour]" in shop.define(colour="red")["warnings"][0]
