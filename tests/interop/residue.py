"""Searches the memory of a process for secrets that it has served."""

import os
import re
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import suppress
from subprocess import Popen

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import load_pem_private_key

# Any piece of this length counts as a find.
PIECE = 16
# The agent closes an idle connection after two minutes.
CONNECTION_SECONDS = 120
WIPING_SECONDS = 30


def writable_memory(process: Popen[bytes]) -> Iterator[tuple[str, bytes]]:
    """Each mapping, with its name."""
    try:
        with open(f"/proc/{process.pid}/maps") as maps, open(f"/proc/{process.pid}/mem", "rb", buffering=0) as memory:
            for line in [line for line in maps if " rw" in line]:
                start, end = (int(address, 16) for address in line.split()[0].split("-"))
                with suppress(OSError):
                    yield line.strip(), re.sub(rb"\0{4096,}", b"\0", os.pread(memory.fileno(), end - start, start))
    except PermissionError:
        assert "memory" not in os.environ.get("SYMBOLON_REQUIRE", "")
        pytest.skip("only root reads an agent's memory (SYMBOLON_REQUIRE=memory makes this a failure)")


class Served:
    """Secrets by their kind, in pieces, as they are and as they travel."""

    def __init__(self) -> None:
        self.pieces: dict[bytes, str] = {}

    def add(self, kind: str, *spellings: bytes) -> None:
        for text in spellings:
            self.pieces |= {text[at : at + PIECE]: kind for at in range(0, len(text) - PIECE + 1, PIECE)}

    def base64(self, kind: str, value: bytes) -> str:
        self.add(kind, value, b64encode(value))
        return b64encode(value).decode()

    def private_key(self, pem: str) -> None:
        key = load_pem_private_key(pem.encode(), None)
        if isinstance(key, rsa.RSAPrivateKey):
            numbers = key.private_numbers()
            parts = [numbers.d.to_bytes(256), numbers.p.to_bytes(128), numbers.q.to_bytes(128)]
            self.add("private key in PEM", *pem.encode().splitlines()[8:-2])
        elif isinstance(key, ec.EllipticCurvePrivateKey):
            parts = [key.private_numbers().private_value.to_bytes(32)]
            self.add("private key in PEM", pem.encode().splitlines()[1][12:44])
        else:
            assert isinstance(key, ed25519.Ed25519PrivateKey)
            parts = [key.private_bytes_raw()]
            self.add("private key in PEM", pem.encode().splitlines()[1][24:])
        # Arithmetic keeps numbers little-endian.
        self.add("private key", *parts, *(part[::-1] for part in parts))

    def found_in(self, process: Popen[bytes]) -> set[tuple[str, str]]:
        regions = writable_memory(process)
        return {(kind, name) for name, data in regions for piece, kind in self.pieces.items() if piece in data}

    def assert_gone(self, process: Popen[bytes], seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while (found := self.found_in(process)) and time.monotonic() < deadline:
            time.sleep(1)
        assert not found
