"""The person who follows docs/operating/helm.md."""

import json
import os
import re
import secrets
from pathlib import Path

from harness import BIN, ROOT, STRICT, run, wait_for


def restart_function():
    """The shell function `restart` of the guide."""
    guide = (ROOT / "docs/operating/helm.md").read_text()
    return re.search(r"^restart\(\) \(.*?^\)$", guide, re.DOTALL | re.MULTILINE)[0]


class Administrator:
    """Has an identity in a new home directory, kubectl and the programs."""

    def __init__(self, kubernetes, home, strict=STRICT):
        self.home, self.genesis = home, home / ".config/symbolon/genesis"
        path = f"{BIN}:{Path(kubernetes.tool('kubectl')).parent}:{os.environ['PATH']}"
        self.env = kubernetes.env | {"HOME": str(home), "PATH": path}
        self.new_flags = ["--strict"] * strict
        self.key = self.cli("identity", "new", *self.new_flags).stdout.strip()
        # A strict cluster needs the whole file.
        self.public = home / ".config/symbolon/identity.pub" if strict else self.key

    def example_file(self, broker):
        """The example for several teams, completed as the guide says."""
        text = (ROOT / "deploy/config/several-teams.toml").read_text()
        text = re.sub(r"^\[clients\.(agent|backup)\]\n(.+\n)+", "", text, flags=re.MULTILINE)
        text = text.replace('["agent"]', f'["{broker}"]').replace("ALICE_KEY", self.key)
        for client in ("bob", "olga", "billing"):
            self.cli("identity", "new", *self.new_flags, "--file", self.home / client)
            # The file of a strict identity has two lines.
            lines = (self.home / f"{client}.pub").read_text().splitlines()
            text = text.replace(f"{client.upper()}_KEY", " ".join(lines))
        for custodian in ("carol", "dave", "erin"):
            run("env", "-C", self.home, BIN / "symbolon", "custodian", "new", *self.new_flags, custodian)
        return text

    def setup(self, *args, env=None, **options):
        script = ROOT / "deploy/helm/setup.sh"
        return run(script, "--admin", f"alice={self.public}", *args, env=self.env | (env or {}), **options)

    def cli(self, *args, **options):
        return run(BIN / "symbolon", *args, env=self.env, **options)

    def wait_for_nodes(self, count):
        def are_reachable():
            status = self.cli("status", "-o", "json", check=False)
            nodes = json.loads(status.stdout)["nodes"] if status.returncode == 0 else []
            return sum(node["reachable"] for node in nodes) == count

        wait_for(f"{count} nodes", are_reachable, 0.5)

    def signs(self):
        message, signature = self.home / "message", self.home / f"{secrets.token_hex(4)}.sig"
        message.write_text(secrets.token_hex())
        wait_for(
            "a signature",
            lambda: self.cli("sign", "release", message, "--out", signature, check=False).returncode == 0,
            1,
        )
        return "good signature" in self.cli("verify", "release", message, signature).stdout
