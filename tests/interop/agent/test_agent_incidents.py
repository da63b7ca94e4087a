"""Runs the commands of docs/operating/incidents.md for a stolen token, agent or administrator."""

import json
import os
import pty
import re
import secrets
import subprocess
from pathlib import Path

import hvac
import pytest
import requests

from harness import BIN, PATIENCE_SECONDS, ROOT, Agent, Cluster, run, wait_for

SECRETS = ["db", "mail", "payments", "search"]


def blocks(heading):
    section = (ROOT / "docs/operating/incidents.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```bash\n(.*?)```", section, re.DOTALL)


def refusal(cluster, code, *args, identity=None):
    done = run(BIN / "symbolon", *args, env=cluster.env(identity), check=False)
    assert done.returncode == code, done.stderr
    return done.stderr


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.cli("cluster", "settings", "--enable", "client-suspension")
        for path in SECRETS:
            cluster.cli("secret", "put", f"shop/{path}", input="value")
        yield cluster


class Site:
    """An agent with an audit log, and two tokens of one identity."""

    def __init__(self, cluster, agent, directory, vault):
        self.cluster, self.agent, self.directory, self.vault = cluster, agent, directory, Path(vault)

    def reads(self, token, path):
        try:
            hvac.Client(self.agent.vault, token).read(f"secret/data/shop/{path}")
        except hvac.exceptions.Forbidden:
            return False
        return True

    def child(self, token):
        return hvac.Client(self.agent.vault, token).auth.token.create()["auth"]["client_token"]

    def shell(self, script, **variables):
        path = f"{BIN}:{self.vault.parent}:{os.environ['PATH']}"
        env = self.cluster.env() | {"PATH": path, "VAULT_ADDR": self.agent.vault} | variables
        return run("bash", "-euo", "pipefail", "-c", f"cd {self.directory}\n{script}", env=env).stdout


@pytest.fixture
def site(cluster, name, tmp_path, tool, require):
    require("jq")
    tokens = [secrets.token_hex(16) for _ in range(2)]
    (tmp_path / "tokens").write_text("\n".join(tokens))
    identity = cluster.identity(name, ("secret-reader", "shop/*"))
    flags = ["--token-file", tmp_path / "tokens", "--audit-log", tmp_path / "audit.jsonl"]
    with Agent(cluster, tmp_path / "agent", identity, flags) as agent:
        site = Site(cluster, agent, tmp_path, tool("vault"))
        site.tokens, site.identity = tokens, identity
        yield site


@pytest.mark.parametrize("kind", ["file", "session"])
def test_a_stolen_token_is_stopped_and_what_it_read_is_found(site, kind):
    look_up, revoke, find = blocks("A stolen token")
    honest, stolen = site.tokens
    if kind == "session":
        stolen = site.child(honest)
    grandchild = site.child(site.child(stolen))
    assert site.reads(honest, "db") and site.reads(site.child(honest), "mail")
    assert site.reads(stolen, "payments") and site.reads(grandchild, "search")

    accessor = site.shell(f'{look_up}printf %s "$accessor"', stolen=stolen)
    assert accessor.startswith("file.") == (kind == "file")
    for command in ("session", "revoke"), ("audit", "search", "--token"):
        for output in "table", "json":
            refused = refusal(site.cluster, 2, *command, stolen, "-o", output)
            assert stolen not in refused and "`vault token lookup`" in refused
    if kind == "file":
        assert "remove it from that file" in refusal(site.cluster, 2, "session", "revoke", accessor)
        (site.directory / "tokens").write_text(honest)
        assert site.agent.reload() == "reloaded"
    else:
        site.shell(revoke, accessor=accessor)

        def is_unknown_to_the_agent():
            with pytest.raises(hvac.exceptions.Forbidden) as refused:
                hvac.Client(site.agent.vault, grandchild).read("secret/data/shop/db")
            # The cluster refuses the read for as long as the agent has the session in its cache.
            if "a parent was revoked or has expired" in str(refused.value):
                return False
            assert "invalid token" in str(refused.value)
            return True

        wait_for("the agent's cache to expire", is_unknown_to_the_agent)
    assert not site.reads(stolen, "db") and not site.reads(grandchild, "db") and site.reads(honest, "db")

    calls = [line.split("\t") for line in site.shell(find, accessor=accessor).splitlines()]
    read = [path for _, _, operation, path in calls if operation == "read" and path.startswith("/v1/secret/")]
    assert read == ["/v1/secret/data/shop/payments", "/v1/secret/data/shop/search"]
    last = next(
        call
        for call in map(json.loads, (site.directory / "calls.jsonl").read_text().splitlines())
        if call["path"] == read[-1]
    )
    uses = site.cluster.json("audit", "search", "--request", ",".join(last["request_ids"]))["uses"]
    assert [use["secret"] for use in uses] == ["shop/search"]


def test_what_a_thief_did_past_the_agent_is_found(site, name):
    [commands] = blocks("A stolen client or agent")
    assert site.reads(site.tokens[0], "db") and site.reads(site.child(site.tokens[1]), "mail")
    site.cluster.cli("secret", "get", "shop/payments", identity=site.identity)

    output = site.shell(commands.replace("shop", name))
    uses = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    assert [use["secret"] for use in uses] == ["shop/payments"]
    wait_for("the suspension", lambda: not site.reads(site.tokens[0], "db"))
    refused = refusal(site.cluster, 3, "secret", "get", "shop/db", identity=site.identity)
    assert "hint: no role helps a suspended client" in refused


@pytest.fixture
def thiefs_proposal(cluster, name):
    """A suspended administrator asks to remove a client."""
    thief = cluster.identity(name, ("admin", None))
    cluster.identity(f"{name}-victim", ("auditor", "*"))
    cluster.cli("client", "suspend", name)
    refused = refusal(cluster, 5, "client", "remove", f"{name}-victim", identity=thief)
    proposal = re.search(r"proposal (\w{64})", refused)[1]
    yield proposal
    cluster.cli("approval", "withdraw", proposal, identity=thief)


def test_the_proposal_of_a_suspended_client_is_marked_everywhere(cluster, thiefs_proposal, name, tmp_path):
    [listed] = cluster.json("approval", "list")["proposals"]
    assert listed["asked_by_suspended"] is True
    assert cluster.json("approval", "show", thiefs_proposal)["asked_by_suspended"] is True
    with Agent(cluster, tmp_path / "agent", args=["--console", "127.0.0.1:0"]) as agent:

        def page(path):
            return requests.get(agent.address("console") + path, auth=("", agent.token), timeout=PATIENCE_SECONDS).text

        assert f"{name} (suspended)" in page("/") and f"{name} (suspended)" in page("/approvals")
        assert "asked for this, and is suspended" in page(f"/approval?digest={thiefs_proposal}")
    cluster.cli("client", "resume", name)
    assert cluster.json("approval", "show", thiefs_proposal)["asked_by_suspended"] is False


def test_what_is_typed_before_the_question_approves_nothing(cluster, thiefs_proposal):
    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"a\na\na")
    command, env = [BIN / "symbolon", "approval", "review"], os.environ | cluster.env()
    with subprocess.Popen(command, stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=env) as review:
        shown = b""
        while b"[q]uit?" not in shown:
            more = os.read(review.stdout.fileno(), 4096)
            assert more, shown
            shown += more
        os.write(keyboard, b"\nq\n" * 4)
        assert review.wait(PATIENCE_SECONDS) == 0
    os.close(keyboard)
    os.close(terminal)
    assert cluster.json("approval", "show", thiefs_proposal)["state"] == "waiting"
