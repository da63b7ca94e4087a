"""Lost nodes, as clients without retries see them."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
import requests

from applications import APPLICATIONS, Refused, Vault, outcome, round_trip
from harness import eventually, wait_for


def health(agent):
    return requests.get(f"{agent.vault}/v1/sys/health", timeout=60).status_code


@pytest.fixture
def cluster(own_cluster):
    own_cluster.cli("key", "create", "data", "--purpose", "encrypt")
    own_cluster.cli("key", "create", "release")
    return own_cluster


@pytest.mark.parametrize(
    "nodes", [pytest.param([1], id="one"), pytest.param([2, 3, 1], id="each", marks=pytest.mark.long)]
)
def test_a_killed_node_is_invisible(cluster, start_agent, nodes):
    agent = start_agent(cluster)
    rounds, done = {application(agent): 0 for application in APPLICATIONS}, Event()

    def work(client):
        while not done.is_set():
            assert round_trip(client, "data") and len(client.sign("release", b"artifact")) == 64
            rounds[client] += 1

    def wait_for_progress():
        before = dict(rounds)
        wait_for(
            "further calls",
            lambda: any(worker.done() for worker in workers) or all(rounds[c] >= before[c] + 5 for c in rounds),
        )

    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(work, client) for client in rounds]
        try:
            for node in nodes:
                wait_for_progress()
                cluster.kill(node)
                # A change needs a leader, so any election is over after it.
                cluster.identity(f"without-{node}", ("auditor", "*"))
                wait_for_progress()
                assert health(agent) == 200
                cluster.start(node)
        finally:
            done.set()
    assert [worker.exception() for worker in workers] == [None] * len(workers)


def test_a_lost_quorum_gives_retryable_errors_until_it_returns(cluster, start_agent, tmp_path):
    (tmp_path / "agent.toml").write_text("timeout_seconds = 2")
    agent = start_agent(cluster, args=["--config", tmp_path / "agent.toml"])
    clients = [application(agent) for application in APPLICATIONS]
    ciphertexts = {client: eventually(lambda c=client: c.encrypt("data", b"x"), Refused) for client in clients}

    cluster.kill(1, 2)
    wait_for("sys/health to fail", lambda: health(agent) == 503)
    calls = [
        call
        for client in clients
        for call in (
            (client.encrypt, "data", b"x"),
            (client.decrypt, "data", ciphertexts[client]),
            (client.sign, "release", b"x"),
        )
    ]
    with ThreadPoolExecutor(len(calls)) as pool:
        outcomes = list(pool.map(lambda call: outcome(*call), calls))
    assert outcomes == [call[0].__self__.UNAVAILABLE for call in calls]
    assert Vault(agent).client.sys.is_sealed()

    cluster.start(1)
    wait_for("sys/health to pass", lambda: health(agent) == 200)
    for client in clients:
        assert eventually(lambda c=client: c.decrypt("data", ciphertexts[c]), Refused) == b"x"
