"""What the tests of the PKI and SSH engines share."""

import importlib
import json
import os
import re
import secrets
import sys
from contextlib import chdir, contextmanager
from pathlib import Path

import requests

from harness import BIN, PATIENCE_SECONDS, ROOT, Agent, MeteredCluster, run, wait_for

sys.path.append(str(ROOT / "tests/interop/logins"))
Issuer = importlib.import_module("issuer").Issuer

BROKER = "agent"
# The mounts and keys of the guides, those that the fixture `name` names, and the tenants'.
ENGINE_RIGHTS = ("pki/*", "tls/*", "ssh/*", "k*", "tenant-*")


class Api:
    """Vault's HTTP API, of an agent or of Vault. A relative path starts at `mount`."""

    def __init__(self, url, token=None, mount=""):
        self.url, self.token, self.mount = url, token, mount

    def at(self, mount):
        return Api(self.url, self.token, mount)

    def call(self, method, path, /, **body):
        url = f"{self.url}/v1{path}" if path.startswith("/") else f"{self.url}/v1/{self.mount}/{path}"
        headers = {"X-Vault-Token": self.token} if self.token else {}
        if method == "PATCH":
            headers["Content-Type"] = "application/merge-patch+json"
        return requests.request(method, url, json=body or None, headers=headers, timeout=PATIENCE_SECONDS)

    def ok(self, method, path, /, **body):
        reply = self.call(method, path, **body)
        assert reply.ok, f"{method} {path}: {reply.status_code} {reply.text}"
        return reply

    def write(self, path, /, **body):
        reply = self.ok("POST", path, **body)
        return reply.json()["data"] if reply.content else None

    def warnings(self, path, /, **body):
        """Those of a write that succeeds, as one text."""
        return "\n".join(self.ok("POST", path, **body).json()["warnings"] or [])

    def capabilities(self, *paths):
        """Without `create`, which always comes with `update`."""
        found = self.write("/sys/capabilities-self", paths=[f"{self.mount}/{path}" for path in paths])
        return [" ".join(sorted(set(found[f"{self.mount}/{path}"]) - {"create"})) for path in paths]

    def refuses(self, status, words, path, method="POST", /, **body):
        reply = self.call(method, path, **body)
        assert reply.status_code == status and re.search(words, reply.text), f"{path}: {reply.status_code} {reply.text}"

    def enable(self, engine, mount):
        self.write(f"/sys/mounts/{mount}", type=engine, config={"max_lease_ttl": "87600h"})
        return self.at(mount)


class Site:
    """A cluster, and an agent that is a broker and has only the engines' rights. `admin` calls as the administrator."""

    def __init__(self, cluster, agent):
        self.cluster, self.agent, self.public = cluster, agent, Api(agent.vault)
        self.admin = Api(agent.vault, (cluster.directory / "admin.token").read_text())

    def add_login(self, role, *grants, flags=()):
        granted = [f"--grant={grant}" for grant in grants]
        self.cluster.cli("login-role", "add", role, "--broker", BROKER, "--method", "approle", *granted, *flags)

    def log_in(self, role, *grants, subject="web1", flags=()):
        """Adds an AppRole, whose secret id is in `ROLE.secret-id` beside the cluster."""
        self.add_login(role, *grants, flags=flags)
        file = self.cluster.directory / f"{role}.secret-id"
        self.cluster.cli("login-role", "secret-id", role, subject, "--out", file)
        reply = self.public.ok("POST", "/auth/approle/login", role_id=role, secret_id=file.read_text().strip())
        return Api(self.agent.vault, reply.json()["auth"]["client_token"])

    def set_custodians(self, directory):
        """Alice and Bob, who are both needed. Their files are in `directory`."""
        with chdir(directory):
            for custodian in ("alice", "bob"):
                self.cluster.cli("custodian", "new", custodian)
            self.cluster.cli("custodian", "set", "--threshold", "2", "alice.custodian", "bob.custodian")

    def shell_env(self, tool):
        path = f"{BIN}:{Path(tool('vault')).parent}"
        vault = {"VAULT_ADDR": self.agent.vault, "VAULT_TOKEN": self.admin.token}
        # The directory of `vault` has another OpenSSL, so the system's directories come first.
        own = {"PATH": f"{BIN}:/usr/bin:{path}:{os.environ['PATH']}", "DBUS_SESSION_BUS_ADDRESS": "disabled:"}
        return self.cluster.env() | vault | own

    def requests_served(self):
        """By all nodes so far."""
        addresses = map(self.cluster.metrics_address, self.cluster.NODES)
        pages = "".join(requests.get(f"http://{at}/metrics", timeout=PATIENCE_SECONDS).text for at in addresses)
        return sum(map(int, re.findall(r"^symbolon_requests_total.* (\d+)$", pages, re.MULTILINE)))

    def assert_recorded(self, key, role, caller):
        """The agent has used the key, and each holder's record says for whom."""
        nodes = (f"node{node}" for node in self.cluster.NODES)
        logs = (self.cluster.json("audit", "log", "--node", node, "--key", key, "--client", BROKER) for node in nodes)
        records = [json.dumps(entry) for log in logs for entry in log["entries"]]
        assert records
        for record in records:
            assert re.search(rf"vault.role\W+{role}", record) and re.search(rf"vault.caller\W+{caller}", record), record


@contextmanager
def open_site(directories):
    with MeteredCluster(directories.mktemp("cluster")) as cluster:
        identity = cluster.identity(BROKER, ("broker", None), *(("signer", pattern) for pattern in ENGINE_RIGHTS))
        token, config = cluster.directory / "admin.token", cluster.directory / "agent.toml"
        token.touch(0o600)
        token.write_text(secrets.token_hex(32))
        config.write_text(f'[[client]]\nidentity = "{cluster.admin}"\ntoken_file = "{token}"\n')
        with Agent(cluster, directories.mktemp("agent"), identity, ["--broker", "--config", config]) as agent:
            yield Site(cluster, agent)


def guide_blocks(page):
    return re.findall(r"```bash\n(.*?)```", (ROOT / "docs/engines" / page).read_text(), re.DOTALL)


def shell(script, env, check=True):
    return run("bash", "-euo", "pipefail", "-c", script, env=env, check=check)


def refusal(api, path, /, **body):
    """Waits until a call is refused, and returns the reply."""
    return wait_for("a refusal", lambda: [reply] if not (reply := api.call("POST", path, **body)).ok else None)[0]


def disagreements(of_vault, of_agent):
    """Yields a step, Vault's result and the agent's. Results that are dicts on both sides are compared by field."""
    for step in of_vault | of_agent:
        theirs, ours = of_vault.get(step), of_agent.get(step)
        if isinstance(theirs, dict) and isinstance(ours, dict):
            yield from ((f"{step}: {field}", *results) for field, *results in disagreements(theirs, ours))
        elif theirs != ours:
            yield step, theirs, ours


def assert_same(of_vault, of_agent, differences):
    """Compares what one script saw. `differences` has a pattern of steps and the agent's result; each must occur."""
    unused, wrong = set(differences), []
    for step, theirs, ours in disagreements(of_vault, of_agent):
        known = {pattern for pattern, result in differences.items() if re.fullmatch(pattern, step) and result == ours}
        unused -= known
        wrong += [] if known else [f"{step}: Vault {theirs}, agent {ours}"]
    assert not wrong, "\n".join(wrong)
    assert not unused
