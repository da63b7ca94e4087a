"""The database engine with its clients, and the life of a lease."""

import hashlib
import json
import math
import re
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

import pytest
from hvac.exceptions import InternalServerError, InvalidRequest, VaultDown, VaultError

from harness import ROOT, Agent, Cluster, Process, run, wait_for
from postgres_server import CREATE, GRANT, PLUGIN, SUPERUSER, Lease, Shop, identifier
from residue import CONNECTION_SECONDS, WIPING_SECONDS, Served
from vault_support import client_of

NO_DBUS = {"DBUS_SESSION_BUS_ADDRESS": "disabled:"}
either_administrator = pytest.mark.parametrize("shop", ["SUPERUSER", "CREATEROLE"], indirect=True)


@pytest.fixture(scope="module")
def agent(cluster, tmp_path_factory):
    with Agent(cluster, tmp_path_factory.mktemp("agent")) as agent:
        yield agent


@pytest.fixture
def shop(request, agent, postgres, name):
    with Shop(agent, postgres, name, getattr(request, "param", "CREATEROLE")) as shop:
        yield shop


def test_the_guide(agent, postgres, tool, tmp_path):
    def shell(script):
        path = f"{Path(tool('vault')).parent}:/usr/bin:/bin"
        env = {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token, "PATH": path, **NO_DBUS}
        return run("bash", "-ec", f"cd {tmp_path}\n{script}", env=env).stdout

    def table(output):
        return dict(re.findall(r"^(\w+) +(\S+)$", output, re.MULTILINE))

    guide = (ROOT / "docs/engines/database.md").read_text()
    set_up, use = re.findall(r"```bash\n(.*?)```", guide, re.DOTALL)
    assert re.findall(r"@(\S+)/shop", set_up) == ["db.example.org:5432"]
    admin = {"username": "symbolon", "password": "first password"}
    postgres.add_database("shop", admin)
    (tmp_path / "admin.password").write_text(admin["password"])
    shell(set_up.replace("db.example.org:5432", f"127.0.0.1:{postgres.port}"))
    assert not postgres.admits(admin)

    read, renew, revoke, revoke_prefix = use.splitlines()
    user, other = table(shell(read)), Lease(client_of(agent).read("database/creds/reader"))
    lease_id = user["lease_id"].removeprefix("database/creds/reader/")
    assert (user["username"], user["lease_duration"], user["lease_renewable"]) == (f"v-reader-{lease_id}", "1h", "true")
    assert postgres.sql("SELECT item FROM orders", user, "shop") == ["tea"]
    assert table(shell(renew.replace("ID", lease_id)))["lease_duration"] == "1h"
    shell(revoke.replace("ID", lease_id))
    assert not postgres.admits(user) and postgres.admits(other)
    shell(revoke_prefix)
    assert not postgres.admits(other)
    shell(re.search(r"`(vault lease revoke -force.*?)`", guide)[1])


@pytest.mark.long
def test_an_idle_agent_holds_no_password_that_it_has_issued(agent, shop):
    shop.configure(password_authentication="password")
    served = Served()
    for _ in range(5):
        served.add("password", shop.lease()["password"].encode())
    assert served.found_in(agent.process)
    served.assert_gone(agent.process, CONNECTION_SECONDS + WIPING_SECONDS)


def test_hvac(shop):
    database, system, name = shop.vault.secrets.database, shop.vault.sys, f"{shop.name}.2"
    database.configure(name, PLUGIN, allowed_roles=[name], connection_url=shop.url(), mount_point="db", **shop.admin)
    shown = database.read_connection(name, "db")["data"]
    assert shown["allowed_roles"] == [name] and name in database.list_connections("db")["data"]["keys"]
    details = {"connection_url": shop.url(), "username": shop.admin["username"], "max_open_connections": 4}
    assert shown["connection_details"] == details
    database.create_role(name, name, [CREATE, GRANT], default_ttl=600, max_ttl="1h", mount_point="db")
    role = database.read_role(name, "db")["data"]
    assert (role["creation_statements"], role["default_ttl"], role["max_ttl"]) == ([CREATE, GRANT], 600, 3600)
    assert name in database.list_roles("db")["data"]["keys"]
    database.rotate_root_credentials(name, "db")
    database.reset_connection(name, "db")

    lease = Lease(database.generate_credentials(name, "db"))
    assert lease.seconds == 600 and shop.sql("SELECT item FROM orders", lease) == ["tea"]
    assert system.read_lease(lease.id)["data"]["id"] == lease.id
    assert system.list_leases(f"db/creds/{name}")["data"]["keys"] == [lease.id.rpartition("/")[2]]
    assert system.renew_lease(lease.id, 900)["lease_duration"] == 900
    database.delete_role(name, "db")
    system.revoke_lease(lease.id)
    assert shop.users() == set()
    database.delete_connection(name, "db")
    assert shop.vault.read(f"db/config/{name}") is shop.vault.read(f"db/roles/{name}") is None


@pytest.mark.long
def test_a_template_of_vault_agent_renews_its_lease(agent, shop, tool, tmp_path):
    shop.define(default_ttl="6s")
    rendered, config = tmp_path / "rendered", tmp_path / "agent.json"
    template = '{{ with secret "' + shop.prefix + '" }}{{ .Data | toJSON }}{{ end }}'
    settings = {
        "vault": {"address": agent.vault},
        "auto_auth": {"method": [{"type": "token_file", "config": {"token_file_path": f"{tmp_path}/token"}}]},
        "template": [{"contents": template, "destination": str(rendered)}],
    }
    (tmp_path / "token").write_text(agent.token)
    config.write_text(json.dumps(settings))
    with Process([tool("vault"), "agent", f"-config={config}"], tmp_path / "log", NO_DBUS) as running:
        running.wait_for("the template", rendered.exists)
        user = json.loads(rendered.read_text())
        first = shop.valid_until(user)
        # It also renews at once, which adds little.
        wait_for("a later renewal", lambda: shop.valid_until(user) >= first + 3, interval=0.5)
        assert shop.sql("SELECT item FROM orders", user) == ["tea"] and shop.users() == {user["username"]}


@either_administrator
def test_a_lease_is_renewed_up_to_its_limit_and_expires(shop):
    def lifetime():
        shown = shop.vault.sys.read_lease(lease.id)["data"]
        issued, expires = (datetime.fromisoformat(shown[field]).timestamp() for field in ("issue_time", "expire_time"))
        assert shop.valid_until(lease) == math.ceil(expires)
        return expires - issued

    shop.define(max_ttl="3h", renew_statements="INSERT INTO orders VALUES ('{{name}}')")
    lease, other = shop.lease(), shop.lease()
    assert lease.seconds == 3600 and lease["password"] != other["password"]
    assert shop.vault.sys.renew_lease(lease.id, 7200)["lease_duration"] == 7200 and 7199 < lifetime() < 9000
    assert shop.sql("SELECT item FROM orders", lease) == ["tea", lease["username"]]
    capped = shop.vault.sys.renew_lease(lease.id, "5h")
    assert 9000 < capped["lease_duration"] <= 10800 and "capped" in capped["warnings"][0] and 9000 < lifetime() <= 10800

    with shop.connection(lease) as answers, shop.connection(other) as other_answers:
        shop.expire(lease)
        shop.wait_until_it_holds(other)
        assert not answers() and other_answers()
    for call in shop.vault.sys.renew_lease, shop.vault.sys.read_lease:
        with pytest.raises(InvalidRequest, match="invalid lease"):
            call(lease.id)


@either_administrator
def test_revocation_by_id_by_prefix_and_by_force(shop):
    shop.define(revocation_statements="INSERT INTO orders VALUES ('{{name}}')")
    # Its name starts with that of the other role.
    shop.define(f"{shop.name}x", creation_statements=CREATE)
    first, second, neighbour = shop.lease(), shop.lease(), Lease(shop.vault.read(f"{shop.prefix}x"))
    with shop.connection(first) as first_answers, shop.connection(second) as second_answers:
        shop.vault.sys.revoke_lease(first.id)
        assert shop.holds(second) and not first_answers() and second_answers()
        shop.vault.sys.revoke_lease(first.id)
        shop.vault.sys.revoke_prefix(shop.prefix)
        assert shop.holds() and not second_answers() and shop.postgres.admits(neighbour)
    assert shop.sql("SELECT item FROM orders") == ["tea", first["username"], second["username"]]
    shop.vault.sys.revoke_force(f"{shop.prefix}x")
    assert not shop.postgres.admits(neighbour)


def test_revoking_a_lost_lease_by_id_drops_only_the_mounts_own_user(shop):
    shop.define(revocation_statements="INSERT INTO orders VALUES ('{{name}}')")
    lost, other = shop.add_stray(), shop.add_stray()
    foreign = [shop.add_stray(mount=mount) for mount in ("db2", None)]
    with shop.connection(lost) as answers:
        for lease in lost, lost, *foreign:
            shop.vault.sys.revoke_lease(lease.id)
        assert not answers()
    assert shop.users() == {one["username"] for one in (other, *foreign)} and all(map(shop.postgres.admits, foreign))
    assert shop.sql("SELECT item FROM orders") == ["tea", lost["username"]]

    # Without its role, the user is found through a connection to another database too, which cannot drop it.
    shop.vault.delete(f"db/roles/{shop.name}")
    shop.vault.write_data("db/config/a", data=shop.settings(connection_url=shop.url().replace(shop.name, "postgres")))
    try:
        shop.vault.sys.revoke_lease(other.id)
    finally:
        shop.vault.delete("db/config/a")
    assert shop.users() == {one["username"] for one in foreign}


def test_revoking_by_prefix_fails_while_the_user_of_a_lost_lease_works(shop):
    known, lost, expired = shop.lease(), shop.add_stray(), shop.add_stray(until="2001-01-01")
    spared = [shop.add_stray(mount="db2"), shop.add_stray(mount=None), neighbour := shop.add_stray(f"{shop.name}-x")]
    for call, prefix in (shop.vault.sys.revoke_prefix, shop.prefix), (shop.vault.sys.revoke_force, shop.prefix):
        with pytest.raises(VaultError, match=rf"can still log in \(1 in all\): {lost.id}\."):
            call(prefix)
    assert shop.users().isdisjoint({known["username"], expired["username"]}) and shop.postgres.admits(lost)

    shop.vault.write_data(f"sys/leases/revoke-prefix/{shop.prefix}", data={"include_unknown": True})
    assert shop.users() == {one["username"] for one in spared}
    with pytest.raises(VaultError, match=neighbour.id):
        shop.vault.sys.revoke_prefix("db")
    shop.vault.sys.revoke_prefix(neighbour.id)
    shop.vault.sys.revoke_prefix("db")
    assert list(map(shop.postgres.admits, spared)) == [True, True, False]


def test_a_lost_lease_is_not_revoked_while_its_database_is_away(shop):
    lost = shop.add_stray()
    shop.configure(connection_url=shop.url() + "-absent", verify_connection=False)
    for call, target in (shop.vault.sys.revoke_lease, lost.id), (shop.vault.sys.revoke_prefix, shop.prefix):
        with pytest.raises(VaultDown, match="cannot look for users whose leases are lost"):
            call(target)
    shop.vault.sys.revoke_force(shop.prefix)
    shop.configure()
    shop.vault.sys.revoke_lease(lost.id)
    assert shop.holds()


def test_a_template_that_would_not_be_filled_in_is_refused(cluster, shop):
    mistyped = CREATE.replace("{{password}}", "{{ password }}")
    for parameter, statement in (
        ("creation_statements", mistyped),
        ("creation_statements", b64encode(mistyped.encode()).decode()),
        ("creation_statements", CREATE.replace("{{expiration}}", "{{expiry}}")),
        ("renew_statements", "ALTER ROLE \"{{name}}\" PASSWORD '{{password}}'"),
        ("revocation_statements", 'DROP ROLE "{{.Name}}"'),
    ):
        with pytest.raises(InvalidRequest, match=f"`{parameter}` have .* not be filled in"):
            shop.define(**{parameter: statement})
    rotation = "ALTER ROLE CURRENT_USER PASSWORD '{{ password }}'"
    with pytest.raises(InvalidRequest, match="not be filled in"):
        shop.configure(root_rotation_statements=rotation)
    shop.define(creation_statements=b64encode(f"{CREATE}; SELECT '{{{{1,2}},{{3,4}}}}'::int[]".encode()).decode())
    lease = shop.lease()
    assert shop.postgres.admits(lease)

    # Those that an earlier release has stored stay readable, but set no password.
    for path, change in (
        (f"db/roles/{shop.name}", {"creation_statements": [mistyped]}),
        (shop.config, {"root_rotation_statements": [rotation]}),
    ):
        stored = json.loads(cluster.cli("secret", "get", f"@{path}"))
        cluster.cli("secret", "put", f"@{path}", input=json.dumps(stored | change))
        assert "{{ password }}" in json.dumps(shop.vault.read(path))
    for call in shop.lease, shop.rotate:
        with pytest.raises(InvalidRequest, match="not be filled in"):
            call()
    shop.vault.sys.revoke_lease(lease.id)
    assert shop.holds() and shop.postgres.admits(shop.admin)


def test_a_server_gets_plain_passwords_only_on_request(cluster, agent, shop):
    with pytest.raises(InvalidRequest, match="`password_authentication` must be"):
        shop.configure(password_authentication="md5")
    assert "plain text" in shop.configure(password_authentication="password")["warnings"][0]
    assert shop.vault.read(shop.config)["data"]["connection_details"]["password_authentication"] == "password"
    shop.rotate()
    lease = shop.lease()
    assert shop.postgres.admits(lease)
    for password in lease["password"], *shop.stored(cluster):
        assert f"PASSWORD '{password}'" in shop.postgres.log()

    shop.define(creation_statements="SELECT '{{password}}'::int")
    with pytest.raises(InternalServerError, match=r"integer: \W*\[password\]"):
        shop.lease()
    assert "Sy-1" not in agent.log()
    shop.define()
    shop.vault.write_data(shop.config, data={"password_authentication": "scram-sha-256"})
    assert shop.lease()["password"] not in shop.postgres.log()


def test_a_user_that_cannot_be_dropped_is_locked_out(shop):
    shop.define(revocation_statements="SELECT 1 / 0")
    lease = shop.lease()
    with shop.connection(lease) as answers:
        with pytest.raises(InternalServerError, match="division by zero"):
            shop.vault.sys.revoke_lease(lease.id)
        assert shop.holds(lease) and not answers() and not shop.postgres.admits(lease)
    shop.vault.sys.revoke_force(shop.prefix)
    assert (shop.leases(), shop.users()) == (set(), {lease["username"]})


def test_a_user_whose_role_cannot_be_read_is_locked_out(cluster, shop):
    lease = shop.lease()
    cluster.cli("key", "create", shop.name, "--purpose", "encrypt")
    cluster.cli("secret", "rewrap", f"@db/roles/{shop.name}", "--to", shop.name)
    with shop.connection(lease) as answers:
        cluster.cli("key", "suspend", shop.name)
        shop.define("other")  # A change ends what the agent has cached.
        with pytest.raises(VaultError, match="suspended"):
            shop.vault.sys.revoke_lease(lease.id)
        assert shop.holds(lease) and not answers() and not shop.postgres.admits(lease)
    cluster.cli("key", "resume", shop.name)
    shop.wait_until_it_holds()


@either_administrator
@pytest.mark.parametrize("statements", [[], ['REVOKE ALL ON SCHEMA public FROM "{{name}}"', "COMMIT"]])
def test_what_a_user_owns_outlives_it(shop, statements):
    shop.define(revocation_statements=statements)
    lease = shop.lease()
    shop.sql("CREATE TABLE notes AS SELECT 42; CREATE FUNCTION notes() RETURNS int RETURN 7", lease)
    shop.vault.sys.revoke_lease(lease.id)
    assert shop.holds() and shop.sql("TABLE notes; SELECT notes()") == ["42", "7"]
    owners = """SELECT relowner::regrole FROM pg_class WHERE relname = 'notes';
                SELECT proowner::regrole FROM pg_proc WHERE proname = 'notes'"""
    assert shop.sql(owners) == [f"symbolon_former_{lease['username'][-32:]}"] * 2


@either_administrator
def test_an_owner_that_is_a_member_of_the_administrator_is_dropped(shop):
    shop.define(creation_statements=f"{CREATE} IN ROLE CURRENT_USER")
    lease = shop.lease()
    with shop.connection(lease, "CREATE TABLE notes ()") as answers:
        shop.vault.sys.revoke_lease(lease.id)
        assert shop.holds() and not answers()


def test_a_drop_waits_as_long_as_autovacuum_takes_to_give_way(shop):
    owner = shop.lease()
    shop.sql("CREATE TABLE notes ()", owner)
    waiting = "SELECT FROM pg_locks WHERE NOT granted AND waitstart < clock_timestamp() - interval '1s'"
    gives_way = f"DO $$ BEGIN WHILE NOT EXISTS ({waiting}) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$; COMMIT"
    with shop.connection(SUPERUSER, "BEGIN; TABLE notes") as answers, ThreadPoolExecutor() as pool:
        pool.submit(answers, f"SET statement_timeout = '200s'; {gives_way}")
        shop.expire(owner)
        shop.wait_until_it_holds()


def lock(name):
    key = int.from_bytes(hashlib.sha256(f"symbolon/{name}".encode()).digest()[:8], signed=True)
    return f"SELECT pg_advisory_lock({key});"


def test_a_table_in_use_delays_only_the_drop_of_its_owner(shop):
    owner = shop.lease()
    shop.sql("CREATE TABLE notes ()", owner)
    logged = len(shop.postgres.log())
    with shop.connection(SUPERUSER, lock("long drop") + "BEGIN; TABLE notes"):
        with pytest.raises(InternalServerError, match="lock timeout"):
            shop.vault.sys.revoke_lease(owner.id)
        assert "1500ms" not in shop.postgres.log()[logged:], "only one drop at a time waits long"
        other = shop.lease()
        assert shop.postgres.admits(other) and not shop.postgres.admits(owner)
    shop.wait_until_it_holds(other)


@either_administrator
def test_a_user_cannot_hold_up_its_end(shop):
    lease = shop.lease()
    locks = lock(lease["username"]) + lock("grants") + lock("rotation")
    transaction = "BEGIN; CREATE TEMP TABLE own (); SELECT FROM orders; ALTER ROLE CURRENT_USER PASSWORD 'mine'"
    with shop.connection(lease, locks) as locker_answers, shop.connection(lease, transaction) as writer_answers:
        shop.vault.sys.revoke_lease(lease.id)
        assert shop.holds() and not locker_answers() and not writer_answers()


def test_a_user_that_acts_as_an_owner_leaves_its_tables_to_that(shop):
    owner = f"{shop.name}_owner"
    shop.sql(f"CREATE ROLE {owner}; GRANT CREATE ON SCHEMA public TO {owner}")
    shop.define(creation_statements=[f"{CREATE} IN ROLE {owner}", 'ALTER ROLE "{{name}}" SET ROLE ' + owner])
    lease = shop.lease()
    with shop.connection(lease, "CREATE TABLE notes ()") as answers:
        shop.vault.sys.revoke_lease(lease.id)
        assert shop.holds() and not answers()
    assert shop.sql("SELECT tableowner FROM pg_tables WHERE tablename = 'notes'") == [owner]


def test_failing_statements_leave_no_user_and_no_lease(shop):
    for statements, cause in (
        ([CREATE, 'GRANT SELECT ON absent TO "{{name}}"'], "absent.* does not exist"),
        ([CREATE, "COMMIT", "SELECT 1 / 0"], "division by zero"),
        (["SELECT 1"], "role .* does not exist"),
    ):
        shop.define(creation_statements=statements)
        with pytest.raises(InternalServerError, match=cause):
            shop.lease()
    shop.wait_until_it_holds()
    shop.define()
    assert shop.holds(shop.lease())


def test_concurrent_calls_with_grants_on_one_table_and_rotations(cluster, shop):
    with ThreadPoolExecutor(8) as pool:
        rotations = [pool.submit(shop.vault.write_data, f"db/rotate-root/{shop.name}") for _ in range(2)]
        leases = list(pool.map(lambda _: shop.lease(), range(12)))
        assert [rotation.result().status_code for rotation in rotations] == [204, 204] and shop.holds(*leases)
        list(pool.map(shop.vault.sys.revoke_lease, [lease.id for lease in leases]))
    assert shop.holds() and list(map(shop.admits_admin, shop.stored(cluster))) == [True]


@pytest.mark.long
def test_a_rotation_that_never_gets_its_turn_says_why_and_changes_nothing(cluster, shop):
    before = shop.stored(cluster)
    with shop.connection(SUPERUSER, lock("rotation")), pytest.raises(VaultDown, match="another rotation"):
        shop.rotate()
    assert shop.stored(cluster) == before and shop.postgres.admits(shop.admin)


@either_administrator
def test_rotation_and_no_password_in_any_log(cluster, agent, shop):
    before = shop.lease()
    shop.rotate()
    (rotated,) = shop.stored(cluster)
    assert shop.admits_admin(rotated) and not shop.postgres.admits(shop.admin)
    after = shop.lease()
    shop.vault.sys.revoke_lease(before.id)
    assert shop.holds(after)
    with pytest.raises(InvalidRequest, match="password authentication failed") as refusal:
        shop.configure(password="a-wrong-password")

    server = shop.postgres.log()
    assert f"ALTER ROLE {identifier(shop.admin['username'])} PASSWORD 'SCRAM-SHA-256$" in server
    logs = [server, agent.log(), *map(cluster.log, Cluster.NODES), cluster.cli("audit", "log"), str(refusal.value)]
    logs.append(json.dumps(shop.vault.read(shop.config)))
    for password in f"{shop.name}@:/", rotated, before["password"], after["password"], "a-wrong-password":
        assert not any(password in log for log in logs)


def test_the_notices_of_a_database_stay_out_of_the_log(agent, shop):
    shop.define(creation_statements=[CREATE, "DO $$ BEGIN RAISE NOTICE 'noticed {{name}}'; END $$"])
    assert shop.holds(shop.lease()) and "noticed" not in agent.log()


def test_a_rotation_that_sets_no_password_keeps_the_old_one(shop):
    for statement, error in ("SELECT 1", InvalidRequest), ("SELECT 1 / 0", InternalServerError):
        shop.vault.write_data(shop.config, data={"root_rotation_statements": statement})
        with pytest.raises(error):
            shop.rotate()
    shop.vault.write_data(f"db/reset/{shop.name}")
    assert shop.holds(shop.lease()) and shop.postgres.admits(shop.admin)
