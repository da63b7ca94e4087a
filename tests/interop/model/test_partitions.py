"""Five nodes and two agents, each in a network namespace, while a router between them drops packets at random.

Host N has the address 10.9.N.2. The agents are hosts 6 and 7, and their callers run on the same hosts.
"""

import http.client
import itertools
import json
import os
import random
import re
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from threading import Event

import pytest

from harness import BIN, STRICT, Agent, Process, run, wait_for
from namespaces import inside, ip, network_namespace

NODES = (1, 2, 3, 4, 5)
AGENTS = (6, 7)
PATHS = ("one", "two", "three")
METRICS_PORT = 7402
SEED = int(os.environ.get("SYMBOLON_TEST_SEED", "91"))
CUTS = int(os.environ.get("SYMBOLON_PARTITIONS", "24"))
# An agent may use what it has read for this long.
CACHE_SECONDS = 1


def address(host):
    return f"10.9.{host}.2"


class Site:
    """The hosts, with the attributes that `Agent` needs of a cluster."""

    def __init__(self, stack, directory):
        prefix = f"symbolon-partitions-{os.getpid()}"
        self.directory = directory
        self.router = stack.enter_context(network_namespace(prefix))
        self.hosts = {host: stack.enter_context(network_namespace(f"{prefix}-{host}")) for host in NODES + AGENTS}
        for host, namespace in self.hosts.items():
            link = f"link add h{host} up type veth peer name eth0 netns {namespace}"
            ip(self.router, link, f"address add 10.9.{host}.1/24 dev h{host}")
            own = f"address add {address(host)}/24 dev eth0"
            ip(namespace, "link set eth0 up", own, f"route add default via 10.9.{host}.1")
        stack.enter_context(inside(self.router))
        hosts = ",".join(map(address, NODES))
        options = ["--nodes", str(len(NODES)), "--hosts", hosts, *(["--strict"] if STRICT else [])]
        run(BIN / "symbolond", "dev", "init", "--dir", directory, *options)
        self.nodes = [stack.enter_context(self.start_node(node)) for node in NODES]
        wait_for("the nodes to reach each other", self.is_whole)
        self.agents = {host: stack.enter_context(self.start_agent(host)) for host in AGENTS}

    def start_node(self, node):
        config = self.directory / f"node{node}/symbolond.toml"
        config.write_text(f'{config.read_text()}\n[metrics]\nlisten = "127.0.0.1:{METRICS_PORT}"\n')
        with inside(self.hosts[node]):
            return Process([BIN / "symbolond", "run", "--config", config], config.with_name("log"))

    def start_agent(self, host):
        # One token for both, so that each accepts the child tokens of the other.
        shared = ["--token-file", self.directory / f"agent{AGENTS[0]}/token"]
        with inside(self.hosts[host]):
            return Agent(self, self.directory / f"agent{host}", args=shared)

    def env(self, _identity=None):
        admin = self.directory / "admin"
        files = {"SYMBOLON_GENESIS": admin / "genesis", "SYMBOLON_IDENTITY": admin / "identity"}
        return {name: str(file) for name, file in files.items()} | {"XDG_STATE_HOME": str(self.directory / "state")}

    def status(self, node):
        asked = self.env() | {"SYMBOLON_ENDPOINTS": f"{address(node)}:7401"}
        done = run(BIN / "symbolon", "status", "-o", "json", env=asked, check=False)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def is_whole(self):
        return all(status and all(peer["reachable"] for peer in status["nodes"]) for status in map(self.status, NODES))

    def leader(self):
        return int(wait_for("a leader", lambda: (self.status(1) or {}).get("leader")).removeprefix("node"))

    def get(self, host, port, method, path, body=None, headers=None):
        """The status and the body of a call on a host's loopback address."""
        with inside(self.hosts[host]), closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as server:
            server.request(method, path, body, headers or {})
            response = server.getresponse()
            return response.status, response.read().decode()

    def vault(self, host, method, path, body=None, token=None):
        port = int(self.agents[host].vault.rpartition(":")[2])
        headers = {"X-Vault-Token": token or self.agents[AGENTS[0]].token}
        status, text = self.get(host, port, method, f"/v1/{path}", body and json.dumps(body), headers)
        return status, json.loads(text or "{}")

    @contextmanager
    def dropping(self, ways):
        """Drops every packet from the first host of each pair to the second."""
        rules = [f"from {address(source)} to {address(target)} blackhole" for source, target in ways]
        ip(self.router, *(f"rule add {rule}" for rule in rules))
        yield
        ip(self.router, *(f"rule del {rule}" for rule in rules))


def random_cut(chance, leader):
    """The ways that one partition blocks. Its minority has an agent, and more often than not the leader."""
    nodes = chance.sample(NODES, len(NODES))
    if chance.random() < 0.6:
        nodes.sort(key=lambda node: node != leader)
    size = chance.choice((1, 2))
    near, far = chance.sample(AGENTS, 2)
    minority, majority = nodes[:size], nodes[size:]
    kind = chance.choice(("two-way", "nodes only", "outbound", "inbound", "bridge"))
    if kind == "bridge":
        minority, majority = nodes[:2], nodes[3:]
    if kind != "nodes only":
        minority, majority = [*minority, near], [*majority, far]
    outbound = list(itertools.product(minority, majority))
    inbound = [(target, source) for source, target in outbound]
    return {"outbound": outbound, "inbound": inbound}.get(kind, outbound + inbound)


@dataclass
class Call:
    """A read, or a write on the condition that the version before it is current."""

    kind: str  # read, written, conflict or unknown
    version: int
    value: str
    start: float
    end: float


def check_linearizable(calls):
    """Versions order the writes of a register, so no search is needed: it is enough that time agrees with them."""
    attempts = {(call.version, call.value): call for call in calls if call.kind in ("written", "unknown")}
    values = {}
    for call in calls:
        if call.kind in ("read", "written"):
            assert values.setdefault(call.version, call.value) == call.value, f"a second value: {call}"
            assert attempts[call.version, call.value].start < call.end, f"read before it was written: {call}"
        if call.kind == "conflict":
            rivals = [other for other in attempts.values() if other.version == call.version]
            assert any(other.start < call.end for other in rivals), f"a conflict with nothing: {call}"
    # After any of these has ended, its version or a later one is current.
    ended = sorted((call for call in calls if call.kind != "unknown"), key=lambda call: call.end)
    newest = position = 0
    for call in sorted(calls, key=lambda call: call.start):
        while position < len(ended) and ended[position].end < call.start:
            newest = max(newest, ended[position].version)
            position += 1
        assert call.kind != "read" or call.version >= newest, f"older than version {newest}: {call}"
        assert call.kind != "written" or call.version > newest, f"written after version {newest}: {call}"


def write(site, host, path, version):
    value, start = uuid.uuid4().hex, time.monotonic()
    body = {"options": {"cas": version - 1}, "data": {"value": value}}
    status, answer = site.vault(host, "POST", f"secret/data/{path}", body)
    assert status in (200, 400, 503), answer
    if status == 200:
        assert answer["data"]["version"] == version
    if status == 400:
        assert "check-and-set" in str(answer), answer
    return Call({200: "written", 400: "conflict"}.get(status, "unknown"), version, value, start, time.monotonic())


def read_and_write(site, host, path, done):
    calls = []
    for turn in itertools.count():
        if done.wait(0.2):
            return calls
        start = time.monotonic()
        status, answer = site.vault(host, "GET", f"secret/data/{path}")
        assert status in (200, 503), answer
        if status == 200:
            version = answer["data"]["metadata"]["version"]
            calls.append(Call("read", version, answer["data"]["data"]["value"], start, time.monotonic()))
            calls += [write(site, host, path, version + 1)] if turn % 2 else []


def revoke_and_retry(site, revoker, user, done):
    """Returns how many tokens were revoked."""
    revoked = 0
    while not done.wait(0.2):
        status, created = site.vault(revoker, "POST", "auth/token/create", {"ttl": "1h"})
        if status != 200:
            continue
        token = created["auth"]["client_token"]
        site.vault(user, "GET", "transit/keys/signer", token=token)
        if site.vault(revoker, "POST", "auth/token/revoke", {"token": token})[0] != 204:
            continue
        cached_until = time.monotonic() + CACHE_SECONDS
        revoked += 1
        uses = [("GET", "auth/token/lookup-self"), ("GET", "secret/data/one"), ("GET", "secret/metadata/one")]
        for method, path in [*uses, ("LIST", "secret/metadata"), ("GET", "transit/keys/signer")]:
            if path.startswith("transit"):
                time.sleep(max(0, cached_until - time.monotonic()))
            status, answer = site.vault(user, method, path, token=token)
            assert status in (403, 503), f"{path} answered a revoked token with {status}: {answer}"
    return revoked


@pytest.mark.long
def test_partitions_break_no_promise_and_blame_nobody(tmp_path, require):
    require("ip")
    if os.geteuid() != 0:
        pytest.skip("network namespaces need root")
    chance, done = random.Random(SEED), Event()
    with ExitStack() as stack:
        site = Site(stack, tmp_path / "site")
        assert site.vault(AGENTS[0], "POST", "transit/keys/signer", {"type": "ed25519"})[0] == 200
        first = {path: write(site, AGENTS[0], path, 1) for path in PATHS}
        with ThreadPoolExecutor(max_workers=16) as pool:
            writers = {
                (path, host): pool.submit(read_and_write, site, host, path, done) for path in PATHS for host in AGENTS
            }
            revokers = [pool.submit(revoke_and_retry, site, *hosts, done) for hosts in (AGENTS, AGENTS[::-1])]
            try:
                for _ in range(CUTS):
                    with site.dropping(random_cut(chance, site.leader())):
                        time.sleep(chance.uniform(1, 8))
                    time.sleep(chance.uniform(0, 4))
            finally:
                done.set()
        wait_for("the nodes to reach each other", site.is_whole)

        for path in PATHS:
            calls = [first[path], *itertools.chain.from_iterable(writers[path, host].result() for host in AGENTS)]
            assert sum(call.kind == "written" for call in calls) > CUTS
            check_linearizable(calls)
        assert sum(revoker.result() for revoker in revokers) > CUTS / 2
        for number, node in zip(NODES, site.nodes, strict=True):
            _, metrics = site.get(number, METRICS_PORT, "GET", "/metrics")
            blame = re.findall(r"^symbolon_blame_total\S* (\d+)", metrics, re.MULTILINE)
            assert set(blame) == {"0"}
            assert re.findall(r".*\bERROR\b.*", node.log()) == []
        for agent in site.agents.values():
            assert re.findall(r".*(?:contradicts|answers with|without its proof).*", agent.log()) == []


@pytest.mark.parametrize(
    "last",
    [
        Call("read", 1, "a", 5, 6),
        Call("read", 2, "c", 5, 6),
        Call("written", 2, "c", 3, 6),
        Call("conflict", 3, "c", 5, 6),
    ],
)
def test_the_checker_finds_what_is_not_linearizable(last):
    calls = [Call("written", 1, "a", 0, 1), Call("written", 2, "b", 2, 4), Call("read", 1, "a", 3, 5)]
    check_linearizable(calls)
    with pytest.raises((AssertionError, KeyError)):
        check_linearizable([*calls, last])
