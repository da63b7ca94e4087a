"""The database engine while agents, nodes and the database fail. No agent runs here unless a test starts it."""

import importlib
import re
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest
import requests
from hvac.exceptions import InvalidRequest, VaultDown, VaultError

from harness import PATIENCE_SECONDS, ROOT, wait_for
from postgres_server import Postgres, Shop, certify
from vault_support import client_of

WAITING = "SELECT pid FROM pg_locks WHERE NOT granted"


class Proxy:
    """Carries connections to the database, and can stop at a statement."""

    def __init__(self, port):
        self._listener, self._trap = socket.create_server(("127.0.0.1", 0)), None
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, args=(port,), daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def stop_at(self, words, decide):
        """Calls `decide` for the next statement with these words. It returns whether the server gets that."""
        self._trap = lambda chunk: chunk.startswith(b"Q") and words.encode() in chunk, decide

    def stop_at_login(self, decide):
        """The same for the next startup message."""
        self._trap = lambda chunk: b"application_name\0symbolon-agent" in chunk, decide

    def _accept(self, port):
        with suppress(OSError):
            while True:
                agent, server = self._listener.accept()[0], socket.create_connection(("127.0.0.1", port))
                for pair in (agent, server), (server, agent):
                    pair[1].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._carry, args=pair, daemon=True).start()

    def _carry(self, source, sink):
        with suppress(OSError):
            while (chunk := source.recv(65536)) and self._passes(chunk):
                sink.sendall(chunk)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_WR)

    def _passes(self, chunk):
        trap = self._trap
        if not (trap and trap[0](chunk)):
            return True
        self._trap = None
        return trap[1]()


@pytest.fixture
def proxy(postgres):
    with Proxy(postgres.port) as proxy:
        yield proxy


@pytest.fixture
def shop(cluster, postgres, proxy, start_agent, name):
    """Behind the proxy. `agent` is the agent that it calls."""
    agent = start_agent(cluster)
    with Shop(agent, postgres, name, port=proxy.port) as shop:
        shop.agent = agent
        yield shop


@pytest.fixture
def take_over(cluster, shop, start_agent):
    def take_over():
        shop.agent = start_agent(cluster)
        shop.vault = client_of(shop.agent)

    return take_over


@pytest.fixture
def crash(shop, proxy, take_over):
    """Kills the agent when a call sends a statement, which the server then runs or never gets. Starts another."""

    def crash(call, words, is_run):
        proxy.stop_at(words, lambda: shop.agent.kill() or is_run)
        with pytest.raises(requests.ConnectionError):
            call()
        backends = f"SELECT pid FROM pg_stat_activity WHERE datname = '{shop.name}' AND application_name <> 'psql'"
        wait_for("the agent's connections to close", lambda: not shop.sql(backends))
        take_over()

    return crash


def test_another_agent_ends_the_leases_of_a_dead_one(shop, take_over):
    first, (expiring, kept) = shop.agent, (shop.lease(), shop.lease())
    take_over()
    first.kill()
    with shop.connection(expiring) as answers:
        shop.expire(expiring)
        shop.wait_until_it_holds(kept)
        assert not answers()


def test_a_revocation_succeeds_although_another_agent_locks_the_user_out_at_that_moment(shop):
    lease = shop.lease()
    lock_out = f'BEGIN; ALTER ROLE "{lease["username"]}" NOLOGIN'
    with ThreadPoolExecutor(1) as pool, shop.connection(shop.admin, lock_out) as send:
        revocation = pool.submit(shop.vault.sys.revoke_lease, lease.id)
        wait_for("the revocation", lambda: revocation.done() or shop.sql(WAITING))
        send("COMMIT")
        revocation.result()
    assert shop.holds()


@pytest.mark.long
def test_many_leases_end_while_two_agents_drop_them(shop, take_over):
    take_over()
    with ThreadPoolExecutor(4) as pool:
        assert shop.holds(*pool.map(lambda _: shop.lease(), range(200)))
    shop.vault.sys.revoke_prefix(shop.prefix)
    assert shop.holds()


def test_without_an_agent_logins_stop_and_the_next_one_drops_the_user(shop, take_over):
    shop.define(creation_statements="""CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'""", default_ttl=1)
    lease = shop.lease()
    shop.agent.kill()
    wait_for("the password to expire", lambda: not shop.postgres.admits(lease), interval=0.2)
    take_over()
    shop.wait_until_it_holds()


def test_a_crash_at_each_step_of_a_creation(shop, crash):
    steps = [("BEGIN", False, 0, 0), ("BEGIN", True, 0, 0), ("CREATE ROLE", False, 1, 0), ("CREATE ROLE", True, 1, 1)]
    for words, is_run, leases, users in steps:
        crash(shop.lease, words, is_run)
        assert (len(shop.leases()), len(shop.users())) == (leases, users), (words, is_run)
        shop.vault.sys.revoke_prefix(shop.prefix)
        assert shop.holds()


def test_a_revocation_waits_for_the_creation_that_a_dead_agent_has_sent(shop, proxy, take_over):
    released = threading.Event()
    proxy.stop_at("CREATE ROLE", lambda: shop.agent.kill() or released.wait(PATIENCE_SECONDS))
    with pytest.raises(requests.ConnectionError):
        shop.lease()
    take_over()
    with ThreadPoolExecutor(1) as pool:
        revocation = pool.submit(shop.vault.sys.revoke_prefix, shop.prefix)
        wait_for("the revocation", lambda: revocation.done() or shop.sql(WAITING))
        assert len(shop.leases()) == 1
        released.set()
        revocation.result()
    assert shop.holds() and f'DROP ROLE "v-{shop.name}-' in shop.postgres.log()


def test_a_crash_at_each_step_of_a_revocation(shop, crash):
    steps = [("SELECT oid", False), ("TO CURRENT_USER", True), ("NOLOGIN", False), ("NOLOGIN", True)]
    for words, is_run in [*steps, ("DROP ROLE", True), ("COMMIT", True)]:
        lease = shop.lease()
        with shop.connection(lease) as answers:
            crash(lambda lease=lease: shop.vault.sys.revoke_lease(lease.id), words, is_run)
            shop.wait_until_it_holds()
            assert not answers(), (words, is_run)


def test_a_crash_at_each_step_of_a_rotation(cluster, shop, crash):
    # Each starts from what the one before has left. The list says which of the stored passwords work.
    for words, is_run, working in (
        ("advisory", True, [True]),
        ("ALTER ROLE", True, [False, True]),
        ("ALTER ROLE", False, [True, False]),
    ):
        crash(shop.rotate, words, is_run)
        assert list(map(shop.admits_admin, shop.stored(cluster))) == working, (words, is_run)
        shop.vault.sys.revoke_lease(shop.lease().id)
    shop.rotate()
    assert list(map(shop.admits_admin, shop.stored(cluster))) == [True] and shop.holds()


@pytest.fixture
def before_the_next_login(shop, proxy, take_over):
    """Makes a change after the agent has read the connection's settings, and before the server sees its login."""

    @contextmanager
    def changing(change):
        def decide():
            change()
            changed.set()
            return True

        changed = threading.Event()
        shop.vault.write_data(f"db/reset/{shop.name}")
        proxy.stop_at_login(decide)
        yield
        assert changed.wait(PATIENCE_SECONDS)

    shop.configure(connection_url=shop.url(port=proxy.port, query="?connect_timeout=30"))
    # A new agent logs in once by itself, to search for users without a lease.
    shop.agent.kill()
    shop.add_stray(until="2001-01-01")
    take_over()
    shop.wait_until_it_holds()
    return changing


@pytest.mark.parametrize("call", ["lease", "renewal", "revocation", "rotation"])
def test_a_call_succeeds_although_its_password_is_rotated_as_it_logs_in(cluster, shop, before_the_next_login, call):
    lease = shop.lease()
    calls = {
        "lease": shop.lease,
        "renewal": lambda: shop.vault.sys.renew_lease(lease.id),
        "revocation": lambda: shop.vault.sys.revoke_lease(lease.id),
        "rotation": shop.rotate,
    }
    with before_the_next_login(shop.rotate):
        calls[call]()
    assert len(shop.users()) == {"lease": 2, "revocation": 0}.get(call, 1)
    assert not shop.postgres.admits(shop.admin) and list(map(shop.admits_admin, shop.stored(cluster))) == [True]


def test_a_login_is_not_retried_with_settings_that_the_call_was_not_checked_against(shop, before_the_next_login):
    def rotate_and_forbid():
        shop.rotate()
        shop.vault.write_data(shop.config, data={"allowed_roles": "another"})

    with before_the_next_login(rotate_and_forbid), pytest.raises(VaultDown, match="authentication failed"):
        shop.lease()
    assert not shop.users()


def test_a_rotation_sends_no_password_to_a_server_whose_ca_was_replaced(shop, proxy, tmp_path):
    def replace_ca():
        shop.configure(connection_url=shop.url(port=proxy.port), tls_ca=ca, verify_connection=False)
        return True

    ca = certify(tmp_path / "ca", "Another CA")
    proxy.stop_at("pg_try_advisory", replace_ca)
    with pytest.raises(InvalidRequest, match="changed meanwhile"):
        shop.rotate()
    assert shop.postgres.admits(shop.admin)
    shop.configure(tls_ca="")


def test_a_rotation_keeps_the_password_of_one_that_overtakes_it(cluster, shop, proxy):
    def overtake():
        passwords.append(shop.stored(cluster)[-1])
        shop.rotate()
        return True

    passwords = []
    proxy.stop_at("ALTER ROLE", lambda: proxy.stop_at("pg_try_advisory", overtake) or True)
    shop.rotate()
    passwords += shop.stored(cluster)
    assert list(map(shop.admits_admin, passwords)) == [False, True]


@pytest.mark.long
def test_the_database_goes_down_and_comes_back(shop, postgres):
    shop.configure()
    revoked, kept = shop.lease(), shop.lease()
    postgres.stop()
    try:
        for call in shop.lease, lambda: shop.vault.sys.renew_lease(kept.id):
            with pytest.raises(VaultDown, match="the database is unavailable"):
                call()
        with pytest.raises(VaultDown, match="the lease is revoked"):
            shop.vault.sys.revoke_lease(revoked.id)
        with pytest.raises(InvalidRequest, match="invalid lease"):
            shop.vault.sys.renew_lease(revoked.id)
        shop.agent.wait_for("the warning", lambda: "cannot drop the users of 1 leases" in shop.agent.log())
        assert shop.leases() == {revoked.id, kept.id}
    finally:
        postgres.start()
    shop.wait_until_it_holds(kept)
    assert shop.holds(kept, shop.lease())


def test_only_the_primary_is_believed_and_a_standby_keeps_its_sessions(shop, postgres, require, tmp_path):
    def connect_to(*servers, **more):
        hosts = ",".join(f"127.0.0.1:{server.port}" for server in servers)
        shop.configure(connection_url=shop.url().replace(f"127.0.0.1:{postgres.port}", hosts), **more)

    reader = shop.lease()
    with Postgres(tmp_path, require, primary=postgres) as standby, standby.connection(reader, shop.name) as answers:
        standby.sql("SELECT pg_wal_replay_pause()")
        wait_for("the pause", lambda: standby.sql("SELECT pg_get_wal_replay_pause_state()") == ["paused"])
        first, second = shop.lease(), shop.lease()
        connect_to(standby, postgres)
        shop.vault.sys.revoke_lease(first.id)
        assert shop.holds(reader, second)

        connect_to(standby, verify_connection=False)
        with pytest.raises(VaultDown, match="the database is a standby"):
            shop.vault.sys.revoke_lease(second.id)
        assert shop.holds(reader, second)
        connect_to(postgres)
        shop.vault.sys.revoke_prefix(shop.prefix)
        assert shop.holds()

        standby.sql("SELECT pg_wal_replay_resume()")
        wait_for("the standby to catch up", lambda: not standby.admits(reader))
        assert answers()
        guide = (ROOT / "docs/engines/database.md").read_text()
        assert standby.sql(re.search(r"```sql\n(.*?)```", guide, re.DOTALL)[1]) == ["t"]
        wait_for("the session to end", lambda: not answers())


def test_with_a_node_down(cluster, shop):
    before = shop.lease()
    cluster.kill(1)
    try:
        shop.rotate()
        during = shop.lease()
        shop.vault.sys.revoke_lease(before.id)
        assert shop.holds(during)
        shop.expire(during)
        shop.wait_until_it_holds()
    finally:
        cluster.start(1)


@pytest.fixture
def world(monkeypatch, tmp_path):
    monkeypatch.syspath_prepend(ROOT / "tests/interop/model")
    with importlib.import_module("world").World(tmp_path, service=True) as world:
        yield world


@pytest.mark.long
def test_after_a_restore_users_without_a_lease_expire_or_are_revoked(postgres, name, world):
    shop = Shop(world.agent, postgres, name)
    shop.vault.write_data(f"db/rotate-root/{name}")
    world.back_up()
    world.service.stop()
    expired, valid, foreign = shop.lease(), shop.lease(), f"v-{name}-{'0' * 32}"
    assert "sys/leases/revoke-prefix/db include_unknown=true" in world.lose_every_node()
    world.agent.stop()
    shop.sql(f"""CREATE ROLE "{foreign}" VALID UNTIL '2001-01-01';
                 ALTER ROLE "{expired["username"]}" VALID UNTIL '2001-01-01'""")
    world.start_agent()
    shop.vault = client_of(world.agent)
    world.agent.wait_for("the drop", lambda: f"dropped {expired['username']}" in world.agent.log())
    assert (shop.leases(), shop.users()) == (set(), {valid["username"], foreign})
    assert shop.sql("SELECT item FROM orders", shop.lease()) == ["tea"]
    with pytest.raises(VaultError, match=valid.id):
        shop.vault.sys.revoke_prefix("db")
    shop.vault.sys.revoke_lease(valid.id)
    assert shop.users() == {foreign}


def test_a_strict_restore_touches_no_database_until_its_mount_is_confirmed(postgres, name, world):
    shop = Shop(world.agent, postgres, name)
    kept, revoked, stray = shop.lease(), shop.lease(), shop.add_stray()
    assert shop.vault.write_data(f"db/rotate-root/{name}").status_code == 204
    world.back_up()
    world.lose_every_node(strict=True)
    world.agent.stop()
    shop.sql(f"""ALTER ROLE "{stray["username"]}" VALID UNTIL '2001-01-01'""")
    world.start_agent()
    world.agent.wait_for("the search for expired users", lambda: "may remain" in world.agent.log())
    shop.vault = client_of(world.agent)
    for call in (
        shop.lease,
        lambda: shop.vault.sys.revoke_lease(revoked.id),
        lambda: shop.vault.write_data(f"db/rotate-root/{name}"),
    ):
        with pytest.raises(VaultError, match="not confirmed"):
            call()
    assert shop.users() == {one["username"] for one in (kept, revoked, stray)}

    world.cli("restore", "confirm", "--mount", "db")
    wait_for("the revoked user to be dropped", lambda: revoked["username"] not in shop.users())
    with pytest.raises(VaultError, match="was restored"):
        shop.vault.sys.renew_lease(kept.id)
    assert shop.sql("SELECT item FROM orders", kept) == ["tea"]
    shop.vault.sys.revoke_lease(kept.id)
    assert kept["username"] not in shop.users()

    world.service.stop()
    assert "in no backup yet" in shop.vault.write_data(f"db/rotate-root/{name}")["warnings"][0]
