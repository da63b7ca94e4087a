"""Network namespaces of a test's own, which have no way out."""

import ctypes
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO

from harness import run

CLONE_NEWNET = 0x40000000


@contextmanager
def network_namespace(name: str) -> Iterator[str]:
    run("ip", "netns", "add", name)
    try:
        run("ip", "-netns", name, "link", "set", "lo", "up")
        run("ip", "netns", "exec", name, "tee", "/proc/sys/net/ipv4/ip_forward", input="1")
        yield name
    finally:
        run("ip", "netns", "delete", name)


@contextmanager
def inside(namespace: str) -> Iterator[None]:
    """Moves this thread into a network namespace, and with it the threads and processes that it starts."""

    def enter(file: TextIO) -> None:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), f"cannot enter {file.name}")

    with open("/proc/thread-self/ns/net") as before, open(f"/run/netns/{namespace}") as after:
        enter(after)
        try:
            yield
        finally:
            enter(before)


def ip(namespace: str, *commands: str) -> None:
    run("ip", "-netns", namespace, "-batch", "-", input="\n".join(commands) + "\n")
