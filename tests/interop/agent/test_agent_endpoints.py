"""Which node an agent asks first."""

import re
import tomllib

import requests

from applications import Vault
from harness import MeteredCluster, wait_for

SIGNATURES = re.compile(r'^symbolon_requests_total\{call="sign",code="ok"\} (\d+)$', re.MULTILINE)


def test_agents_keep_the_order_of_their_endpoints_unless_they_shuffle_them(tmp_path, start_agent, monkeypatch):
    with MeteredCluster(tmp_path / "cluster") as cluster:
        cluster.cli("key", "create", "release")
        endpoints = ",".join(tomllib.loads(cluster.config(node).read_text())["client_bind"] for node in (2, 3, 1))

        def coordinated(node):
            page = requests.get(f"http://{cluster.metrics_address(node)}/metrics", timeout=60).text
            return sum(map(int, SIGNATURES.findall(page)))

        def coordinator_of_new_agent(*flags):
            before = {node: coordinated(node) for node in cluster.NODES}
            with start_agent(cluster, args=["--endpoints", endpoints, *flags]) as agent:
                Vault(agent).sign("release", b"artifact")
            [node] = [node for node in cluster.NODES if coordinated(node) > before[node]]
            return node

        wait_for("node 2 to coordinate", lambda: coordinator_of_new_agent() == 2)
        # Twenty agents all draw node 2 once in three billion runs.
        assert any(coordinator_of_new_agent("--shuffle-endpoints") != 2 for _ in range(20))
        monkeypatch.setenv("SYMBOLON_SHUFFLE_ENDPOINTS", "")
        assert [coordinator_of_new_agent() for _ in range(3)] == [2, 2, 2]
        monkeypatch.setenv("SYMBOLON_SHUFFLE_ENDPOINTS", "true")
        assert any(coordinator_of_new_agent() != 2 for _ in range(20))
