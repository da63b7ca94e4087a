"""Clusters, agents and other servers on loopback, as real processes."""

import configparser
import json
import os
import random
import re
import signal
import socket
import subprocess
import time
import tomllib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, ClassVar, Self, TypeVar

T = TypeVar("T")
Argument = str | Path

ROOT = Path(__file__).resolve().parents[2]
BIN = Path(os.environ.get("SYMBOLON_BIN") or ROOT / "target/debug").resolve()
# Whether every cluster is strict.
STRICT = "SYMBOLON_TEST_STRICT" in os.environ
# Only a broken test waits this long.
PATIENCE_SECONDS = 120
# Each pytest-xdist worker has its own ports: above those of the end-to-end tests, and below those of the frozen stores.
WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % 8
PORTS = range(20_000 + 1_000 * WORKER, 20_950 + 1_000 * WORKER)


def wait_for(what: str, condition: Callable[[], T | None], interval: float = 0.05) -> T:
    """Polls until the condition gives something true, and returns that."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        asked = time.monotonic()
        if result := condition():
            return result
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited too long for {what}")
        # A condition that starts a process takes at most a quarter of the wait.
        time.sleep(max(interval, min(3 * (time.monotonic() - asked), 0.4)))


def eventually(call: Callable[[], T], despite: type[Exception]) -> T:
    """Repeats a call while it raises `despite`, and returns its result."""

    def attempt() -> list[T] | None:
        with suppress(despite):
            return [call()]
        return None

    return wait_for(f"a call without {despite.__name__}", attempt)[0]


def free_ports(count: int = 1) -> int:
    """The first of `count` consecutive unused ports, for servers that cannot take port 0."""
    for first in random.sample(PORTS, 100):
        try:
            with ExitStack() as sockets:
                for port in range(first, first + count):
                    sockets.enter_context(socket.socket()).bind(("127.0.0.1", port))
        except OSError:
            continue
        return first
    raise OSError(f"no {count} consecutive ports are free")


def run(
    *command: Argument,
    input: str = "",
    env: Mapping[str, str] | None = None,
    check: bool = True,
    timeout: float = PATIENCE_SECONDS,
) -> subprocess.CompletedProcess[str]:
    """Runs a command to its end. `env` adds to the environment."""
    environment = {**os.environ, **(env or {})}
    done = subprocess.run(
        command, input=input, env=environment, capture_output=True, text=True, timeout=timeout, check=False
    )
    if check and done.returncode != 0:
        raise AssertionError(f"{' '.join(map(str, command))} exited with {done.returncode}:\n{done.stderr}")
    return done


class Process:
    """A server that appends its output to a log file. Leaving its `with` block stops it."""

    # Those that no test has stopped yet.
    _started: ClassVar[set["Process"]] = set()

    def __init__(self, command: Sequence[Argument], log: Path, env: Mapping[str, str] | None = None) -> None:
        self._log = log
        with log.open("ab") as output:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env={**os.environ, **(env or {})}
            )
        self._started.add(self)

    @classmethod
    def crashes(cls) -> Iterator[str]:
        """One line for each server that has ended by itself, with its exit code and its last output."""
        for server in list(cls._started):
            if (code := server.process.poll()) is not None:
                yield f"CRASHED: {server._log.parent.name} with exit code {code}: {server.log()[-500:]!r}"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def log(self) -> str:
        return self._log.read_text(errors="replace")

    def wait_for(self, what: str, condition: Callable[[], T | None]) -> T:
        """Like `wait_for`, but fails as soon as the process ends. A failure stops it and shows its log."""

        def while_running() -> T | None:
            if self.process.poll() is not None:
                raise ChildProcessError(f"exit code {self.process.returncode} while waiting for {what}")
            return condition()

        try:
            return wait_for(what, while_running)
        except BaseException as error:
            self.kill()
            error.add_note(f"the end of {self._log}:\n{self.log()[-4000:]}")
            raise

    def reload(self) -> str:
        """Sends SIGHUP to an agent, and returns the line in which it logs the result."""
        logged = len(self.log())
        self.process.send_signal(signal.SIGHUP)
        return self.wait_for("the reload", lambda: re.search(r"(not )?reloaded.*\n", self.log()[logged:]))[0].strip()

    def stop(self) -> int:
        """Sends SIGTERM and returns the exit code."""
        self.process.terminate()
        try:
            return self.process.wait(PATIENCE_SECONDS)
        finally:
            self.kill()

    def kill(self) -> None:
        self._started.discard(self)
        self.process.kill()
        self.process.wait()


class Cluster:
    """Three nodes, numbered from 1. Leaving its `with` block kills them."""

    NODES = (1, 2, 3)

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.genesis = directory / "admin/genesis"
        self.admin = directory / "admin/identity"
        self._nodes: dict[int, Process] = {}
        count = len(self.NODES)
        base_port = str(free_ports(10 * (count + 1)))
        options = ["--nodes", str(count), "--base-port", base_port, *(["--strict"] if STRICT else [])]
        run(BIN / "symbolond", "dev", "init", "--dir", directory, *options)
        try:
            self.start(*self.NODES)
        except BaseException:
            self.__exit__()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(*self._nodes)

    def env(self, identity: Path | None = None) -> dict[str, str]:
        """The variables that connect a program to this cluster, by default as the administrator."""
        return {
            "SYMBOLON_GENESIS": str(self.genesis),
            "SYMBOLON_IDENTITY": str(identity or self.admin),
            "XDG_STATE_HOME": str(self.directory / "state"),
        }

    def cli(self, *args: Argument, input: str = "", identity: Path | None = None) -> str:
        """Runs `symbolon`, which must succeed, and returns its standard output."""
        return run(BIN / "symbolon", *args, input=input, env=self.env(identity)).stdout

    def json(self, *args: Argument, identity: Path | None = None) -> Any:
        return json.loads(self.cli(*args, "-o", "json", identity=identity))

    def identity(self, name: str, *grants: tuple[str, str | None], tenant: str | None = None) -> Path:
        """Registers a client with grants of (role, pattern), and returns its identity file."""
        file = self.directory / f"{name}.identity"
        self.cli("identity", "new", "--file", file)
        for role, pattern in grants:
            scope = ["--secret" if role.startswith("secret-") else "--key", pattern] if pattern else []
            scope += ["--tenant", tenant] if tenant else []
            self.cli("client", "add", name, "--public-key", f"{file}.pub", "--role", role, *scope)
        return file

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self._nodes.pop(node).kill()

    def start(self, *nodes: int) -> None:
        """Starts the nodes. Waits until they are ready if a majority then runs, and linked if all do."""
        for node in nodes:
            config = self.config(node)
            command: list[Argument] = [BIN / "symbolond", "run", "--config", config]
            self._nodes[node] = Process(command, config.with_name("log"))
        if 2 * len(self._nodes) > len(self.NODES):
            for node in nodes:
                self._wait_until_ready(node)
        if len(self._nodes) == len(self.NODES):
            self._wait_until_connected()

    def _wait_until_ready(self, node: int) -> None:
        ready: list[Argument] = [BIN / "symbolond", "ready", "--config", self.config(node)]
        self._nodes[node].wait_for(f"node{node} to be ready", lambda: run(*ready, check=False).returncode == 0)

    def _wait_until_connected(self) -> None:
        """A node is ready once it reaches a majority, but creating a key needs every node."""

        def reaches_all(node: int) -> bool:
            endpoint = tomllib.loads(self.config(node).read_text())["client_bind"]
            env = self.env() | {"SYMBOLON_ENDPOINTS": endpoint}
            status = run(BIN / "symbolon", "status", "-o", "json", env=env, check=False)
            return status.returncode == 0 and all(peer["reachable"] for peer in json.loads(status.stdout)["nodes"])

        wait_for("the nodes to reach each other", lambda: all(map(reaches_all, self.NODES)))

    def log(self, node: int) -> str:
        return self._nodes[node].log()

    def config(self, node: int) -> Path:
        return self.directory / f"node{node}/symbolond.toml"


class MeteredCluster(Cluster):
    """Its nodes serve metrics."""

    def start(self, *nodes: int) -> None:
        for node in nodes:
            if "metrics" not in tomllib.loads(text := self.config(node).read_text()):
                self.config(node).write_text(f'{text}\n[metrics]\nlisten = "{self.metrics_address(node)}"\n')
        super().start(*nodes)

    def metrics_address(self, node: int) -> str:
        """In the ten ports that are set aside for the node."""
        host, port = tomllib.loads(self.config(node).read_text())["client_bind"].split(":")
        return f"{host}:{int(port) + 1}"


class Agent(Process):
    """An agent with all three HTTP listeners, and the files of `--init` in `directory`.

    A flag in `args` replaces its default. `ca`, `token`, `access_key` and `secret_key` are those of `--init`.
    """

    def __init__(
        self, cluster: Cluster, directory: Path, identity: Path | None = None, args: Sequence[Argument] = ()
    ) -> None:
        run(BIN / "symbolon-agent", "--init", directory)
        self.directory = directory
        self.ca = str(directory / "tls.crt")
        self.token = (directory / "token").read_text().strip()
        profiles = configparser.ConfigParser()
        profiles.read(directory / "aws-credentials")
        self.access_key = profiles["default"]["aws_access_key_id"]
        self.secret_key = profiles["default"]["aws_secret_access_key"]

        defaults: dict[str, Argument] = {
            "--vault": "127.0.0.1:0",
            "--aws": "127.0.0.1:0",
            "--gcp": "127.0.0.1:0",
            "--token-file": directory / "token",
            "--aws-credentials": directory / "aws-credentials",
        }
        flags = [word for flag, value in defaults.items() if flag not in args for word in (flag, value)]
        log = directory / "log"
        log.unlink(missing_ok=True)
        super().__init__([BIN / "symbolon-agent", *flags, *args], log, cluster.env(identity))
        self.vault, self.aws, self.gcp = map(self.address, ("vault", "aws", "gcp"))

    def stop(self) -> int:
        """Fails if any call has shown that a handler and its parameter table disagree."""
        code = super().stop()
        defects = set(re.findall(r"defect in the parameter tables: .*", self.log()))
        assert not defects, defects
        return code

    def address(self, listener: str) -> str:
        """The URL that the agent logs for a listener."""
        line = re.compile(rf"listening: --{listener} on (\S+)\n")
        return self.wait_for(f"--{listener} to listen", lambda: line.search(self.log()))[1]
