"""The Rust parties of an RSA generation against an independent model of the specification.

The simulation's test `honest_parties_send_the_recorded_bytes` ties the same vectors to the Rust code.
"""

import hashlib
from collections import defaultdict

import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms

from harness import ROOT, run
from rsa_generation_model import E, Model, encode, groups

VECTORS = ROOT / "sim/tests/levels/rsa_generation/vectors.txt"
BITS = 256
ATTEMPT = bytes([7]) * 32
SHARE_BYTES = 640
# The vectors' names for the model's rounds, where they differ.
NAMES = {"modulus": "product", "biprimality": "trial", "commitments": "exponent"}


def contributions(threshold, seed, party):
    """What a party of the simulation draws."""
    key = hashlib.sha256(seed + encode(8, party)).digest()
    stream = Cipher(algorithms.ChaCha20(key, bytes(16)), mode=None).encryptor()
    return [stream.update(bytes(32)) for members in groups(threshold) if party in members]


@pytest.mark.parametrize("threshold", [2, 3, 4])
def test_every_message_and_share_is_that_of_the_model(threshold):
    lines = (line.split() for line in VECTORS.read_text().splitlines())
    recorded = {name: value for t, name, value in lines if int(t) == threshold}
    seed = bytes.fromhex(recorded.pop("seed"))
    drawn = [contributions(threshold, seed, party) for party in range(2 * threshold - 1)]
    model = Model(BITS, threshold, ATTEMPT, drawn)
    hashes = defaultdict(hashlib.sha256)
    for number, sent in enumerate(model.rounds()):
        for (sender, receiver), payload in sorted(sent.payloads.items()):
            hashes[NAMES.get(sent.name, sent.name)].update(encode(32, number, sender, receiver, len(payload)) + payload)
    key = model.key
    for share in key.shares.values():
        hashes["shares"].update(share.to_bytes(SHARE_BYTES, "big", signed=True))
    values = {name: state.digest() for name, state in hashes.items()}
    values |= {"modulus": encode(BITS, key.p * key.q), "transcript": model.transcript}
    values |= {f"c{degree}": encode(BITS, key.commitments[degree]) for degree in range(1, threshold)}

    assert {name: value.hex() for name, value in values.items()} == recorded
    assert key.d * E % ((key.p - 1) * (key.q - 1)) == 1
    for factor in (key.p, key.q):
        assert factor.bit_length() == BITS // 2
        assert run("openssl", "prime", str(factor)).stdout.endswith(") is prime\n")
