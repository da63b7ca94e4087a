"""Sends one script of calls to a real Vault and to the agent. Status codes, fields and values must agree."""

import re

import pytest
import requests

from harness import Agent, Cluster
from postgres_server import CREATE, PLUGIN, Postgres
from vault_support import DevVault

pytestmark = pytest.mark.long

# Of these, only the type is compared.
OWN_VALUES = re.compile(r"request_id|mount_type|errors|warnings|data\.(username|password|ttl|issue_time|expire_time)")
# There are no static roles or scheduled rotations.
OMITTED = re.compile(r"data\.(rotation_\w+|disable_automated_rotation|skip_static_role_import_rotation)")
# By the label of a call: the agent's status in place of Vault's, or the fields that differ.
DIFFERENCES = {
    # Vault answers a caller's mistake with 500, which clients retry.
    **dict.fromkeys(["reset absent", "rotate absent", "creds of barred", "creds of lost"], 400),
    # The guide names these two.
    "revoke nonsense": 400,
    "look up renewed": {"data.last_renewal"},
    # The agent also shows which TLS checks it has chosen.
    **dict.fromkeys(["read connection", "read changed connection"], frozenset({"data.tls_checks"})),
    # Vault ignores it without a warning.
    "unknown parameter": 200,
}


def script(call, url, admin):
    connection = {"plugin_name": PLUGIN, "connection_url": url, "allowed_roles": "web,broken", **admin}
    statements = [CREATE, 'GRANT SELECT ON orders TO "{{name}}"']
    role = {"db_name": "shop", "creation_statements": statements, "default_ttl": "1h", "max_ttl": "3h"}
    call("enable", "POST", "sys/mounts/db", type="database")
    for path in "config", "roles":
        call(f"list no {path}", "LIST", f"db/{path}")
        call(f"read absent {path}", "GET", f"db/{path}/absent")
        call(f"delete absent {path}", "DELETE", f"db/{path}/absent")
    call("no plugin", "POST", "db/config/shop", **connection | {"plugin_name": ""})
    call("wrong password", "POST", "db/config/shop", **connection | {"password": "wrong"})
    call("connect", "POST", "db/config/shop", **connection, max_open_connections=3)
    call("read connection", "GET", "db/config/shop")
    call("change connection", "POST", "db/config/shop", allowed_roles=["web", "broken", "lost"])
    call("read changed connection", "GET", "db/config/shop")
    call("list connections", "LIST", "db/config")
    call("reset", "POST", "db/reset/shop")
    call("reset absent", "POST", "db/reset/absent")

    call("no database name", "POST", "db/roles/web", creation_statements=CREATE)
    call("bad lifetime", "POST", "db/roles/web", **role | {"default_ttl": "soon"})
    call("define", "POST", "db/roles/web", **role)
    call("read role", "GET", "db/roles/web")
    call("change role", "POST", "db/roles/web", default_ttl=1800, renew_statements="SELECT 1")
    call("read changed role", "GET", "db/roles/web")
    call("unknown parameter", "POST", "db/roles/barred", **role, colour="red")
    call("define broken", "POST", "db/roles/broken", **role | {"creation_statements": "SELECT 1 / 0"})
    call("define lost", "POST", "db/roles/lost", **role | {"db_name": "absent"})
    call("list roles", "LIST", "db/roles")
    for name in "absent", "barred", "broken", "lost":
        call(f"creds of {name}", "GET", f"db/creds/{name}")
    call("write creds", "POST", "db/creds/web")
    call("unknown path", "GET", "db/nonsense")

    lease = call("creds", "GET", "db/creds/web")["lease_id"]
    call("look up", "PUT", "sys/leases/lookup", lease_id=lease)
    call("list mount", "LIST", "sys/leases/lookup/db")
    call("list leases", "LIST", "sys/leases/lookup/db/creds/web")
    call("renew", "PUT", "sys/leases/renew", lease_id=lease)
    call("renew longer", "PUT", "sys/leases/renew", lease_id=lease, increment=7200)
    call("renew by path", "PUT", f"sys/leases/renew/{lease}", increment="10m")
    call("renew by old path", "PUT", "sys/renew", lease_id=lease)
    call("renew past the limit", "PUT", "sys/leases/renew", lease_id=lease, increment="9h")
    call("look up renewed", "PUT", "sys/leases/lookup", lease_id=lease)
    call("rotate", "POST", "db/rotate-root/shop")
    call("rotate absent", "POST", "db/rotate-root/absent")
    call("revoke", "PUT", "sys/leases/revoke", lease_id=lease)
    for action in "lookup", "renew", "revoke":
        call(f"{action} ended", "PUT", f"sys/leases/{action}", lease_id=lease)
        call(f"{action} nothing", "PUT", f"sys/leases/{action}")
        call(f"{action} nonsense", "PUT", f"sys/leases/{action}", lease_id="db/creds/web/nonsense")
    for action in "prefix", "force":
        call(f"creds before {action}", "GET", "db/creds/web")
        call(f"revoke {action}", "PUT", f"sys/leases/revoke-{action}/db/creds/web")
        call(f"list after {action}", "LIST", "sys/leases/lookup/db/creds/web")

    call("tune", "POST", "sys/mounts/db/tune", default_lease_ttl="10m", max_lease_ttl="20m")
    call("creds within the mount's limit", "GET", "db/creds/web")
    call("clear lifetimes", "POST", "db/roles/web", default_ttl=0, max_ttl=0)
    call("creds by the mount's default", "GET", "db/creds/web")
    call("revoke all", "PUT", "sys/leases/revoke-prefix/db")
    for name in "web", "barred", "broken", "lost":
        call(f"delete {name}", "DELETE", f"db/roles/{name}")
    call("delete connection", "DELETE", "db/config/shop")
    call("disable", "DELETE", "sys/mounts/db")


def flatten(value, path=""):
    if OWN_VALUES.fullmatch(path):
        yield path, type(value).__name__
    elif isinstance(value, dict) and value:
        for name, item in value.items():
            yield from flatten(item, f"{path}.{name}".lstrip("."))
    elif path == "lease_duration":
        # What remains of a lifetime depends on the time that has passed.
        yield path, round(value / 300)
    elif not OMITTED.fullmatch(path):
        yield path, value


def record(url, token, postgres, database):
    """The status and the fields of each reply, without what names one server's database and leases."""
    replies, own = {}, [database]

    def call(label, method, path, **fields):
        headers = {"X-Vault-Token": token}
        reply = requests.request(method, f"{url}/v1/{path}", json=fields or None, headers=headers, timeout=120)
        body = reply.json() if reply.content else {}
        if body.get("lease_id"):
            own.append(body["lease_id"].rpartition("/")[2])
        shown = {path: re.sub("|".join(own), "OWN", repr(value)) for path, value in flatten(body)}
        replies[label] = reply.status_code, shown, reply.text.strip()
        return body

    admin = {"username": database, "password": "first-password"}
    postgres.add_database(database, admin, "SUPERUSER")
    script(call, "postgresql://{{username}}:{{password}}@" + f"127.0.0.1:{postgres.port}/{database}", admin)
    assert postgres.sql("SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'") == [] and not postgres.admits(admin)
    return replies


def test_the_agent_answers_like_vault(tool, require, tmp_path_factory):
    directory = tmp_path_factory.mktemp
    with Postgres(directory("postgres"), require) as postgres:
        with DevVault(tool("vault"), directory("vault")) as vault:
            theirs = record(vault.url, vault.token, postgres, "of_vault")
        with Cluster(directory("cluster")) as cluster, Agent(cluster, directory("agent")) as agent:
            ours = record(agent.vault, agent.token, postgres, "of_agent")
    unintended = []
    for label, (status, fields, text) in theirs.items():
        our_status, our_fields, our_text = ours[label]
        unequal = {path for path in fields | our_fields if fields.get(path) != our_fields.get(path)}
        found = our_status if our_status != status else unequal
        if found != DIFFERENCES.get(label, set()):
            unintended.append(f"{label}: {found}\n    Vault: {status} {text}\n    agent: {our_status} {our_text}")
    assert not unintended, "\n".join(unintended)
