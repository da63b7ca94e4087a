"""What the model drives: a cluster, its agent and its backups, all of which can be lost."""

import json
import socket
import threading
import tomllib
from contextlib import ExitStack, suppress

from harness import BIN, Agent, Cluster, Process, run, wait_for

CUSTODIANS = ("alice", "bob")
# A signed request is longer, and a frame that only maintains the connection is shorter.
REQUEST_BYTES = 150


class Refused(Exception):
    """The operation was not done."""


class Unknown(Exception):
    """The operation may have been done, or partly."""


class Relay:
    """Carries the agent's connections to the nodes, and can kill the agent between two of its requests."""

    def __init__(self, targets):
        self._lock, self._left, self._kill = threading.Lock(), 0, None
        self._listeners = [socket.create_server(("127.0.0.1", 0)) for _ in targets]
        self.endpoints = ",".join(f"127.0.0.1:{listener.getsockname()[1]}" for listener in self._listeners)
        for listener, target in zip(self._listeners, targets, strict=True):
            threading.Thread(target=self._accept, args=(listener, target), daemon=True).start()

    def close(self):
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def kill_before(self, request, kill):
        """Counts requests from 1; with 0, nothing is killed."""
        with self._lock:
            self._left, self._kill = request, kill

    def _accept(self, listener, target):
        host, port = target.rsplit(":", 1)
        with suppress(OSError):
            while True:
                agent = listener.accept()[0]
                node = socket.create_connection((host, int(port)))
                for source, sink in (agent, node), (node, agent):
                    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._carry, args=(source, sink, source is agent), daemon=True).start()

    def _carry(self, source, sink, is_counted):
        with source, suppress(OSError):
            while (chunk := source.recv(65536)) and not (is_counted and self._is_last(chunk)):
                sink.sendall(chunk)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def _is_last(self, chunk):
        with self._lock:
            if len(chunk) < REQUEST_BYTES or not self._left:
                return False
            self._left -= 1
            if not self._left:
                self._kill()
            return not self._left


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
        configs = (tomllib.loads(self.cluster.config(node).read_text()) for node in Cluster.NODES)
        self.relay = Relay([config["client_bind"] for config in configs])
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
