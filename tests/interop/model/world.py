"""What the model drives: a cluster, its agent and its backups, all of which can be lost."""

import json
from contextlib import ExitStack

from harness import BIN, Agent, Cluster, Process, run, wait_for
from relay import Relay

CUSTODIANS = ("alice", "bob")


class Refused(Exception):
    """The operation was not done."""


class Unknown(Exception):
    """The operation may have been done, or partly."""


class World(ExitStack):
    """With `service`, `backup run` follows the cluster under `backup-require`. Otherwise backups are files."""

    agent_args = ()

    def __init__(self, directory, service):
        super().__init__()
        self.directory, self.has_service, self._clusters = directory, service, 0

    def __enter__(self):
        super().__enter__()
        with ExitStack() as on_failure:
            on_failure.callback(self.close)
            self._found()
            for name in CUSTODIANS:
                self.cli("custodian", "new", name, "--key", self.path(name, "key"), "--out", self.path(name, "pub"))
            self.cli("custodian", "set", "--threshold", 2, *(self.path(name, "pub") for name in CUSTODIANS))
            self.approver = self.cluster.identity("erin", ("auditor", "*"))
            self.cli("group", "add", "custodians", "erin")
            self._job = self.cluster.identity("job", ("backup", None)) if self.has_service else None
            self._serve()
            on_failure.pop_all()
        return self

    def path(self, *parts):
        return self.directory / ".".join(map(str, parts))

    def cli(self, *args, input="", identity=None):
        done = run(BIN / "symbolon", *map(str, args), input=input, env=self.cluster.env(identity), check=False)
        assert "Usage:" not in done.stderr or "undelete" in args, done.stderr
        if done.returncode != 0:
            raise (Unknown if done.returncode == 4 else Refused)(done.stderr.strip())
        return done.stdout

    def json(self, *args, **more):
        return json.loads(self.cli("-o", "json", *args, **more))

    def _found(self):
        self._clusters += 1
        self.cluster = self.enter_context(Cluster(self.path("cluster", self._clusters)))

    def _serve(self):
        self.relay = Relay(self.cluster)
        self.callback(self.relay.close)
        self.start_agent()
        if self.has_service:
            self._backup = self.path("folder", self._clusters)
            self.start_service()
            # Not `strict-mounts`: the ledger reaches a deleted key's earlier successors through unrecorded mounts.
            self.cli("cluster", "settings", "--enable", "backup-data-keys", "--enable", "backup-require")
            self.back_up()

    def start_agent(self):
        args = ("--endpoints", self.relay.endpoints, *self.agent_args)
        self.agent = self.enter_context(Agent(self.cluster, self.path("agent"), args=args))

    def start_service(self):
        command = [BIN / "symbolon", "backup", "run", "--dir", self._backup]
        self.service = self.enter_context(Process(command, self.path("service", "log"), self.cluster.env(self._job)))

    def back_up(self):
        """Returns when a backup holds everything."""
        if self.has_service:
            self.service.wait_for("the service to catch up", self._is_written)
            return
        self._backup = self.path("backup", self.json("key", "show", "secrets")["index"])
        self.cli("backup", "create", "--out", self._backup)
        for name in CUSTODIANS:
            receipt = self.path(name, "receipt")
            self.cli("backup", "verify", self._backup, "--key", self.path(name, "key"), "--out", receipt)
            self.cli("backup", "confirm", receipt)

    def _is_written(self):
        status = self.json("backup", "status")
        service = status.get("service", {})
        is_current = service.get("last_written") and not service["unwritten_changes"]
        return is_current and all(key["written"] for key in status["keys"])

    def lose_every_node(self, strict=False, from_directories=False):
        """Restores the newest backup, or two nodes, into a new cluster. Returns the output of its confirmation."""
        self.apply_restore(strict, from_directories)
        return self.confirm_restore()

    def apply_restore(self, strict=False, from_directories=False, deal=(), apply=()):
        """The steps before the confirmation. `deal` and `apply` are further flags. Returns the report."""
        old = self.cluster
        old.kill(*Cluster.NODES)
        self.close()
        self._found()
        invitation = self.path("invitation", self._clusters)
        source = old.genesis if from_directories else self._backup
        begun = self.cli("restore", "begin", "--from", source, "--out", invitation, *["--strict"] * strict)
        terms = ("--invitation", invitation, "--fingerprint", begun.split("fingerprint ")[1].split()[0])
        handovers = [self.path(name, self._clusters, "handover") for name in CUSTODIANS]
        for node, (name, handover) in enumerate(zip(CUSTODIANS, handovers, strict=True), 1):
            if from_directories:
                run(BIN / "symbolond", "restore", "deal", "--config", old.config(node), *terms, "--out", handover)
            else:
                self.cli("restore", "deal", source, "--key", self.path(name, "key"), *terms, "--out", handover, *deal)
        return self.json("restore", "apply", *handovers, *apply)

    def confirm_restore(self, *flags):
        confirmed = self.cli("restore", "confirm", "--all", *flags)
        wait_for("the refresh after the restore", self._is_idle)
        self._serve()
        return confirmed

    def _is_idle(self):
        """Release 0.2.0 refuses to rotate a key during its refresh."""
        shown = (self.json("key", "show", key["name"]) for key in self.json("key", "list")["keys"])
        return not any(version["running"] for key in shown for version in key["versions"])
