"""The calls and the figures of leases.sh, which runs this in its work directory."""

import json
import math
import os
import re
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

CALLERS = 16
TRIAL_LEASES = 100
# How long after the last expiry a user counts as left behind.
PATIENCE_SECONDS = 600
CREATE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}' IN ROLE readers"""
TOKEN = Path("kms/token").read_text().strip()
caller = threading.local()


def call(method: str, path: str, **fields: object) -> Any:
    """The reply, or None if it is empty or an empty list."""
    if not hasattr(caller, "connection"):
        caller.connection = HTTPConnection(os.environ["VAULT"], timeout=120)
    caller.connection.request(method, f"/v1/{path}", json.dumps(fields) if fields else None, {"X-Vault-Token": TOKEN})
    reply = caller.connection.getresponse()
    body = reply.read()
    if threading.current_thread() is threading.main_thread():
        # The agent would close it during a long pause.
        caller.connection.close()
    if reply.status == 204 or (method, reply.status) == ("LIST", 404):
        return None
    if reply.status != 200:
        sys.exit(f"{method} {path}: {reply.status} {body.decode()}")
    return json.loads(body)


def count_users() -> int:
    query = "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'"
    return int(subprocess.check_output(["psql", "-XAtc", query]))


def count_leases() -> int:
    listed = call("LIST", "sys/leases/lookup/db/creds/reader")
    return len(listed["data"]["keys"]) if listed else 0


def create(count: int, seconds: int) -> tuple[float, dict[str, float]]:
    """Returns the creations per second, and when each user's lease expires."""

    def expiry(lease: Any) -> tuple[str, float]:
        shown = call("PUT", "sys/leases/lookup", lease_id=lease["lease_id"])["data"]
        return lease["data"]["username"], datetime.fromisoformat(shown["expire_time"]).timestamp()

    call("POST", "db/roles/reader", db_name="shop", creation_statements=CREATE, default_ttl=seconds)
    with ThreadPoolExecutor(CALLERS) as pool:
        started = time.monotonic()
        leases = list(pool.map(lambda _: call("GET", "db/creds/reader"), range(count)))
        return count / (time.monotonic() - started), dict(pool.map(expiry, leases))


def choose_lifetime(count: int) -> int:
    """Twice as long as creating and looking up so many leases should take."""
    started = time.monotonic()
    create(TRIAL_LEASES, 3600)
    seconds = (time.monotonic() - started) * count / TRIAL_LEASES
    call("PUT", "sys/leases/revoke-prefix/db")
    return math.ceil(2 * seconds) + 5


def drops() -> dict[str, float]:
    """When each user's drop was committed. The log has the time at which each statement ended, and its backend."""
    pending: dict[str, str] = {}
    committed: dict[str, float] = {}
    log = Path("postgres.log").read_text()
    for at, backend, statement in re.findall(r"^([\d.]+) (\d+) LOG: .*? statement: (.*)", log, re.MULTILINE):
        if dropped := re.search(r'DROP ROLE "(.*?)"', statement):
            pending[backend] = dropped[1]
        if statement.endswith(("COMMIT", "ROLLBACK")) and backend in pending:
            user = pending.pop(backend)
            if statement.endswith("COMMIT"):
                committed[user] = float(at)
    return committed


def show(what: str, figure: float, unit: str = "") -> None:
    print(f"{what:44}{figure:11.0f} {unit}".rstrip(), flush=True)


def main(count: int, seconds: int) -> None:
    url = "postgresql://{{username}}:{{password}}@" + "{PGHOST}:{PGPORT}/{PGDATABASE}".format_map(os.environ)
    admin = {"username": os.environ["PGUSER"], "password": os.environ["PGPASSWORD"]}
    call("POST", "sys/mounts/db", type="database")
    plugin = "postgresql-database-plugin"
    call("POST", "db/config/shop", plugin_name=plugin, connection_url=url, allowed_roles="*", **admin)
    seconds = seconds or choose_lifetime(count)
    show("lifetime", seconds, "s")
    rate, expiries = create(count, seconds)
    if count_users() != count or time.time() >= min(expiries.values()):
        sys.exit("the leases were not all alive at once: give a longer lifetime")
    show("leases alive at once", count)
    show(f"created per second, by {CALLERS} callers", rate)

    last = max(expiries.values())
    time.sleep(max(0, last - time.time()))
    while (count_users() or count_leases()) and time.time() < last + PATIENCE_SECONDS:
        time.sleep(1)
    users, leases, dropped = count_users(), count_leases(), drops()
    show("users left", users)
    show("leases left", leases)
    if users or leases or expiries.keys() - dropped.keys():
        sys.exit("not every lease has ended with a drop in the server's log")
    delays = sorted(dropped[user] - expiry for user, expiry in expiries.items())
    for what, share in ("minimum", 0), ("median", 0.5), ("p99", 0.99), ("maximum", 1):
        show(f"from expiry to drop, {what}", 1000 * delays[max(0, math.ceil(share * count) - 1)], "ms")
    if delays[0] < 0:
        sys.exit("a user was dropped before its lease had expired")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
