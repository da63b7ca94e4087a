#!/usr/bin/env python3
"""Checks voucher.json against docs/spec/strict.md, with no code in common with Symbolon.

Needs a `cryptography` package that has ML-DSA.
"""

import hashlib
import json
from pathlib import Path

from check_evaluation import BASE, ORDER, edwards, mul, number
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA44PrivateKey


def with_length(data: bytes) -> bytes:
    return len(data).to_bytes(4, "big") + data


def wide(name: str, data: bytes) -> bytes:
    return hashlib.sha512(with_length(f"symbolon/identity/{name}/v1".encode()) + data).digest()


def sign(scalar: int, prefix: bytes, message: bytes) -> bytes:
    """RFC 8032, section 5.1.6, from step 2."""
    nonce = number(hashlib.sha512(prefix + message).digest())
    commitment = edwards(mul(nonce, BASE))
    challenge = number(hashlib.sha512(commitment + edwards(mul(scalar, BASE)) + message).digest())
    return commitment + ((nonce + challenge * scalar) % ORDER).to_bytes(32, "little")


def main() -> None:
    vector = json.loads(Path(__file__).with_name("voucher.json").read_text())
    seed, identity, cluster = (bytes.fromhex(vector[key]) for key in ("seed", "identity", "cluster"))
    voucher = bytes.fromhex(vector["voucher"])

    inner = number(wide("scalar", seed))
    ml_dsa = MLDSA44PrivateKey.from_seed_bytes(wide("ml-dsa", seed)[:32]).public_key()
    opening = edwards(mul(inner, BASE)) + ml_dsa.public_bytes_raw()
    scalar = inner + number(wide("tweak", opening))
    assert edwards(mul(scalar, BASE)) == identity

    signatures = []
    for payload in vector["payloads"]:
        message = with_length(vector["domain"].encode()) + cluster + with_length(payload.encode())
        signatures.append(sign(scalar, wide("nonce", seed)[:32], message))
        Ed25519PublicKey.from_public_bytes(identity).verify(signatures[-1], message)

    listed = len(signatures).to_bytes(4, "big") + b"".join(sorted(signatures))
    assert voucher[:-2420] == b"\x01" + opening + listed
    ml_dsa.verify(voucher[-2420:], with_length(b"symbolon/voucher/v1") + cluster + with_length(identity + listed))
    print(f"a voucher for {len(signatures)} signatures agrees")


if __name__ == "__main__":
    main()
