"""Cuts an agent off in the middle of a call."""

import socket
import threading
import tomllib
from collections.abc import Callable
from contextlib import suppress

from harness import Cluster

# A signed request is longer, and a frame that only maintains the connection is shorter.
REQUEST_BYTES = 150


class Relay:
    """Carries the agent's connections to the nodes, and can kill the agent between two of its requests."""

    def __init__(self, cluster: Cluster) -> None:
        targets = [tomllib.loads(cluster.config(node).read_text())["client_bind"] for node in cluster.NODES]
        self._lock = threading.Lock()
        self._left = 0
        self._kill: Callable[[], None] | None = None
        self._listeners = [socket.create_server(("127.0.0.1", 0)) for _ in targets]
        self.endpoints = ",".join(f"127.0.0.1:{listener.getsockname()[1]}" for listener in self._listeners)
        for listener, target in zip(self._listeners, targets, strict=True):
            threading.Thread(target=self._accept, args=(listener, target), daemon=True).start()

    def close(self) -> None:
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def kill_before(self, request: int, kill: Callable[[], None] | None) -> None:
        """Counts requests from 1; with 0, nothing is killed."""
        with self._lock:
            self._left, self._kill = request, kill

    def _accept(self, listener: socket.socket, target: str) -> None:
        host, port = target.rsplit(":", 1)
        with suppress(OSError):
            while True:
                agent = listener.accept()[0]
                node = socket.create_connection((host, int(port)))
                for source, sink in (agent, node), (node, agent):
                    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._carry, args=(source, sink, source is agent), daemon=True).start()

    def _carry(self, source: socket.socket, sink: socket.socket, is_counted: bool) -> None:
        with source, suppress(OSError):
            while (chunk := source.recv(65536)) and not (is_counted and self._is_last(chunk)):
                sink.sendall(chunk)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def _is_last(self, chunk: bytes) -> bool:
        with self._lock:
            if len(chunk) < REQUEST_BYTES or not self._left:
                return False
            self._left -= 1
            if not self._left and self._kill:
                self._kill()
            return not self._left
