"""An agent that is running while its cluster switches to strictness."""

import hvac
import pytest

from harness import BIN, run


def test_an_agent_follows_the_switch_and_only_earlier_tokens_end(own_cluster, start_agent):
    cluster = own_cluster
    second = cluster.directory / "second"
    cluster.cli("identity", "new", "--strict", "--file", second)
    cluster.cli("client", "add", "second", "--public-key", f"{second}.pub", "--role", "admin")
    cluster.admin = second
    cluster.cli("client", "remove", "admin")
    cluster.cli("cluster", "strict", "declare")
    agent = start_agent(cluster)

    def vault(token):
        return hvac.Client(url=agent.vault, token=token)

    def new_token():
        return vault(agent.token).auth.token.create(ttl="1h")["auth"]["client_token"]

    def read(token):
        return vault(token).secrets.kv.v2.read_secret("db", raise_on_deleted_version=True)["data"]["data"]

    vault(agent.token).secrets.kv.v2.create_or_update_secret("db", {"password": "before"})
    earlier = new_token()
    assert read(earlier) == {"password": "before"}

    keys = cluster.directory / "keys"
    lines = [run(BIN / "symbolond", "strict-key", "--config", cluster.config(node)).stdout for node in cluster.NODES]
    keys.write_text("".join(lines))
    assert cluster.json("cluster", "strict", "status")["blockers"]
    cluster.cli("cluster", "strict", "switch", keys, "--end-sessions")

    with pytest.raises(hvac.exceptions.Forbidden):
        read(earlier)
    assert read(agent.token) == {"password": "before"}
    assert read(new_token()) == {"password": "before"}
