"""Agents that are running while their cluster switches to strictness."""

import hvac
import pytest

from harness import BIN, run
from issuer import AUDIENCE, Issuer
from login_support import BROKER, KEY, Person, accepts, try_login
from strict_provider import Proxy

pytestmark = pytest.mark.ordinary


@pytest.fixture
def cluster(own_cluster):
    """Its only client is an administrator with an ML-DSA key."""
    own_cluster.admin = committing_client(own_cluster, "second", "admin")
    own_cluster.cli("client", "remove", "admin")
    return own_cluster


def committing_client(cluster, name, role):
    file = cluster.directory / name
    cluster.cli("identity", "new", "--strict", "--file", file)
    cluster.cli("client", "add", name, "--public-key", f"{file}.pub", "--role", role)
    cluster.cli("cluster", "strict", "declare", identity=file)
    return file


def switch(cluster, *flags):
    keys = cluster.directory / "keys"
    lines = [run(BIN / "symbolond", "strict-key", "--config", cluster.config(node)).stdout for node in cluster.NODES]
    keys.write_text("".join(lines))
    assert cluster.json("cluster", "strict", "status")["blockers"]
    cluster.cli("cluster", "strict", "switch", keys, "--end-sessions", *flags)


def test_an_agent_follows_the_switch_and_only_earlier_tokens_end(cluster, start_agent):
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
    switch(cluster)
    agent.wait_for("the agent to follow", lambda: "shows the pin" in agent.log())

    with pytest.raises(hvac.exceptions.Forbidden):
        read(earlier)
    assert read(agent.token) == {"password": "before"}
    assert read(new_token()) == {"password": "before"}


def test_after_the_switch_only_rsa_tokens_log_in_and_remote_issuers_are_named(cluster, start_agent, tmp_path):
    identity, remote = committing_client(cluster, BROKER, "broker"), "https://issuer.example"
    cluster.cli("key", "create", KEY, "--purpose", "encrypt")
    # This proxy opens no tunnel.
    with Issuer("ES256") as curve, Issuer("RS256") as rsa, Proxy(None) as proxy:
        for role, url in {"curve": curve.url, "rsa": rsa.url, "remote": remote}.items():
            method = ["--method", "jwt", "--issuer", url, "--audience", AUDIENCE, "--claim", "sub=job-*"]
            cluster.cli("login-role", "add", role, "--broker", BROKER, *method, "--grant", f"encrypter={KEY}")
        (tmp_path / "agent.toml").write_text(f'[[login.issuer]]\nurl = "{remote}"\nproxy = "{proxy.url}"\n')
        broker = start_agent(cluster, identity, ["--config", tmp_path / "agent.toml", "--broker"])
        person = Person(tmp_path, broker)
        log_in = ["login", "--role", "rsa", "--token-file", "-"]
        person.run(*log_in, input=rsa.token())
        assert accepts(broker, "curve", curve.token())
        assert try_login(broker, "remote", rsa.token(iss=remote)).status_code == 503
        assert "intercept" not in broker.log()

        blockers = cluster.cli("cluster", "strict", "status")
        assert "login role `curve` may take tokens that are signed on a curve" in blockers
        with pytest.raises(AssertionError, match="login role `curve`"):
            switch(cluster)
        switch(cluster, "--end-curve-logins")
        warning = "intercept the connection to the issuer issuer.example"
        broker.wait_for("the warning", lambda: warning in broker.log())
        assert "signed on a curve" in try_login(broker, "curve", curve.token()).text
        assert accepts(broker, "rsa", rsa.token())
        assert person.run("session", "show", check=False).returncode != 0
        person.run(*log_in, input=rsa.token())
        assert person.name().startswith("rsa:job-")
