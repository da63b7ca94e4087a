#!/usr/bin/env python3
"""Checks ml-dsa.json against docs/spec/ml-dsa.md and FIPS 204, with no code in common with Symbolon.

Nonces have 50 decimal digits here, and everything takes variable time: this is a reference, not a library.
The vector lists its signers in the order of their nodes.
"""

import hashlib
import io
import json
import sys
from collections.abc import Iterable, Iterator
from decimal import ROUND_FLOOR, Decimal, getcontext
from itertools import combinations, count, islice, pairwise
from pathlib import Path
from typing import Any, NamedTuple

Poly = list[int]
Vector = list[Poly]
Json = dict[str, Any]

getcontext().prec = 50
PI = Decimal("3.1415926535897932384626433832795028841971693993751")
Q, D = 8380417, 13


class Level(NamedTuple):
    k: int
    ell: int
    eta: int
    tau: int
    hash_bytes: int
    gamma1: int
    gamma2: int
    omega: int
    nu: int


LEVELS = {
    44: Level(4, 4, 2, 39, 32, 2**17, (Q - 1) // 88, 80, 3),
    65: Level(6, 5, 4, 49, 48, 2**19, (Q - 1) // 32, 55, 6),
    87: Level(8, 7, 2, 60, 64, 2**19, (Q - 1) // 32, 75, 7),
}
# r, r' and K, by level and threshold.
BALLS = {
    (44, 2): (310060, 310138, 3),
    (44, 3): (282800, 282912, 14),
    (65, 2): (540212, 540378, 5),
    (65, 3): (552909, 553145, 62),
    (87, 2): (631601, 631703, 4),
    (87, 3): (577400, 577546, 26),
}


# FIPS 204.
def shake(data: bytes, length: int) -> bytes:
    return hashlib.shake_256(data).digest(length)


def pack(vector: Vector, bits: int) -> bytes:
    return b"".join(sum(x << bits * i for i, x in enumerate(poly)).to_bytes(32 * bits, "little") for poly in vector)


def fields(data: bytes, bits: int) -> Iterator[int]:
    number = int.from_bytes(data, "little")
    return ((number >> at) % 2**bits for at in range(0, 8 * len(data), bits))


def polys(values: Iterable[int]) -> Vector:
    flat = list(values)
    return [flat[at : at + 256] for at in range(0, len(flat), 256)]


def centred(x: int, modulus: int = Q) -> int:
    return modulus // 2 - (modulus // 2 - x) % modulus


def total(vectors: Iterable[Vector]) -> Vector:
    return [[sum(terms) % Q for terms in zip(*rows, strict=True)] for rows in zip(*vectors, strict=True)]


def multiply(a: Poly, b: Poly) -> Poly:
    """The product modulo X^256 + 1 and q, read from that of two integers with a coefficient in every 64 bits."""
    left, right = (int.from_bytes(pack([[x % Q for x in poly]], 64), "little") for poly in (a, b))
    low, high = polys(fields((left * right).to_bytes(4096, "little"), 64))
    return [centred(x - y) for x, y in zip(low, high, strict=True)]


def interpolate(values: Poly, exponent: int = 256) -> Poly:
    """The inverse NTT: the polynomial modulo X^len(values) - 1753^exponent with these values at its roots."""
    if (half := len(values) // 2) == 0:
        return values
    plus, minus = interpolate(values[:half], exponent // 2), interpolate(values[half:], exponent // 2 + 256)
    scales = (1, pow(2, -1, Q)), (-1, pow(2 * 1753 ** (exponent // 2), -1, Q))
    return [(x + sign * y) * scale % Q for sign, scale in scales for x, y in zip(plus, minus, strict=True)]


def expand_a(p: Level, rho: bytes) -> list[Vector]:
    def entry(row: int, column: int) -> Poly:
        candidates = (x % 2**23 for x in fields(hashlib.shake_128(rho + bytes([column, row])).digest(1200), 24))
        return interpolate(list(islice((x for x in candidates if x < Q), 256)))

    return [[entry(row, column) for column in range(p.ell)] for row in range(p.k)]


def expand_s(p: Level, seed: bytes) -> Vector:
    def entry(index: int) -> Poly:
        nibbles = fields(shake(seed + index.to_bytes(2, "little"), 600), 4)
        return ([2 - x % 5 for x in nibbles if x < 15] if p.eta == 2 else [4 - x for x in nibbles if x < 9])[:256]

    return [entry(index) for index in range(p.ell + p.k)]


def sample_in_ball(p: Level, seed: bytes) -> Poly:
    stream, c = iter(shake(seed, 1000)), [0] * 256
    for i, sign in zip(range(256 - p.tau, 256), fields(bytes(islice(stream, 8)), 1), strict=False):
        j = next(byte for byte in stream if byte <= i)
        c[i], c[j] = c[j], (-1) ** sign
    return c


def image(a: list[Vector], v: Vector) -> Vector:
    """A·v1 + v2."""
    columns = [[multiply(row[j], v[j]) for row in a] for j in range(len(a[0]))]
    return total([*columns, v[len(columns) :]])


def decompose(p: Level, x: int) -> tuple[int, int]:
    low = centred(x, 2 * p.gamma2)
    return (0, low - 1) if x - low == Q - 1 else ((x - low) // (2 * p.gamma2), low)


def high_bits(p: Level, w: Vector) -> Vector:
    return [[decompose(p, x)[0] for x in poly] for poly in w]


def challenge_hash(p: Level, mu: bytes, w1: Vector) -> bytes:
    return shake(mu + pack(w1, ((Q - 1) // (2 * p.gamma2) - 1).bit_length()), p.hash_bytes)


def approximate(p: Level, key: bytes, c_hash: bytes, z: Vector) -> Vector:
    """A·z - c·t1·2^d."""
    c = sample_in_ball(p, c_hash)
    return image(expand_a(p, key[:32]), z + [multiply(c, t1) for t1 in polys(-x << D for x in fields(key[32:], 10))])


def verifies(p: Level, key: bytes, mu: bytes, signature: bytes) -> bool:
    reader, bits = io.BytesIO(signature), p.gamma1.bit_length()
    c_hash, packed, places, ends = (reader.read(size) for size in (p.hash_bytes, 32 * bits * p.ell, p.omega, -1))
    if len(ends) != p.k or list(ends) != sorted(ends) or ends[-1] > p.omega or any(places[ends[-1] :]):
        return False
    hints = [list(places[start:end]) for start, end in pairwise([0, *ends])]
    z = [p.gamma1 - x for x in fields(packed, bits)]
    if any(row != sorted(set(row)) for row in hints) or max(map(abs, z)) >= p.gamma1 - p.tau * p.eta:
        return False

    def use_hint(x: int, is_set: bool) -> int:
        high, low = decompose(p, x)
        return (high + is_set * (1 if low > 0 else -1)) % ((Q - 1) // (2 * p.gamma2))

    rows = zip(approximate(p, key, c_hash, polys(z)), hints, strict=True)
    return c_hash == challenge_hash(p, mu, [[use_hint(x, i in row) for i, x in enumerate(w)] for w, row in rows])


# Symbolon.
def partition(threshold: int, signers: list[int]) -> list[int]:
    """The seat to which each piece falls."""
    takers = []
    for lacking in sorted(combinations(range(2 * threshold - 1), threshold - 1), key=lambda seats: seats[::-1]):
        start = next((i for i, seat in enumerate(signers) if seat in lacking), 0)
        takers.append(next(seat for seat in signers[start:] + signers[:start] if seat not in lacking))
    return takers


def sine(angle: Decimal) -> Decimal:
    result, term, powers = Decimal(0), angle, count(2, 2)
    while result + term != result:
        n = next(powers)
        result, term = result + term, -term * angle * angle / (n * (n + 1))
    return result


def nonces(p: Level, radius: int, repetitions: int, randomness: bytes) -> Iterator[list[Decimal]]:
    pairs = 128 * (p.ell + p.k)
    stream = io.BytesIO(shake(b"symbolon/ml-dsa/nonces/v1" + randomness, 16 * pairs * repetitions))
    for _ in range(repetitions):
        cuts = sorted(word // 2 for word in fields(stream.read(8 * pairs), 64))
        point = []
        for (low, high), word in zip(pairwise([0, *cuts]), fields(stream.read(8 * pairs), 64), strict=True):
            length, sin = radius * (Decimal(high - low) / 2**63).sqrt(), sine(PI / 4 * (word % 2**61) / 2**61)
            cos = (1 - sin * sin).sqrt()
            first, second = (sin, cos) if word >> 61 & 1 else (cos, sin)
            point += [(-1) ** (word >> 63) * length * first, (-1) ** (word >> 62 & 1) * length * second]
        yield [x * p.nu if i < 256 * p.ell else x for i, x in enumerate(point)]


def rounded(point: list[Decimal]) -> Vector:
    return polys(int((x + Decimal("0.5")).to_integral_value(ROUND_FLOOR)) for x in point)


def respond(p: Level, radius: int, nonce: list[Decimal], c: Poly, secret: Vector) -> Vector | None:
    v = [x + shift for x, shift in zip(nonce, (x for poly in secret for x in multiply(c, poly)), strict=True)]
    stretched = 256 * p.ell
    squared_norm = sum((x / p.nu if i < stretched else x) ** 2 for i, x in enumerate(v))
    return total([rounded(v[:stretched])]) if squared_norm <= radius**2 else None


def encode_signature(p: Level, key: bytes, c_hash: bytes, w: Vector, z: Vector) -> bytes | None:
    rows = zip(high_bits(p, w), high_bits(p, approximate(p, key, c_hash, z)), strict=True)
    hints = [bytes(i for i in range(256) if wanted[i] != found[i]) for wanted, found in rows]
    flat = [centred(x) for poly in z for x in poly]
    if max(map(abs, flat)) >= p.gamma1 - p.tau * p.eta or sum(map(len, hints)) > p.omega:
        return None
    packed = pack(polys(p.gamma1 - x for x in flat), p.gamma1.bit_length())
    ends = bytes(sum(map(len, hints[: i + 1])) for i in range(p.k))
    return c_hash + packed + b"".join(hints).ljust(p.omega, b"\x00") + ends


def same(name: str, found: bytes, record: Json) -> None:
    if found != bytes.fromhex(record[name]):
        sys.exit(f"the {name} differs" + (f" for seat {record['seat']}" if "seat" in record else ""))


def check(vector: Json) -> list[bool]:
    """Makes the key and one attempt again. Returns whether each nonce was accepted."""
    p, signers = LEVELS[vector["level"]], vector["signers"]
    response_radius, nonce_radius, repetitions = BALLS[vector["level"], vector["threshold"]]
    rho, context, message = (bytes.fromhex(vector[name]) for name in ("rho", "context", "message"))
    tag, a = b"symbolon/ml-dsa/piece/v1" + bytes([p.k, p.ell]), expand_a(p, rho)
    pieces = [expand_s(p, shake(tag + bytes.fromhex(seed), 64)) for seed in vector["seeds"]]
    t = total(image(a, piece) for piece in pieces)
    key = rho + pack([[(x - centred(x, 2**D)) >> D for x in poly] for poly in t], 10)
    same("public_key", key, vector)
    mu = shake(shake(key, 64) + bytes([0, len(context)]) + context + message, 64)

    drawn = [list(nonces(p, nonce_radius, repetitions, bytes.fromhex(one["randomness"]))) for one in signers]
    commitments = [[image(a, rounded(nonce)) for nonce in own] for own in drawn]
    sums = [total(parts) for parts in zip(*commitments, strict=True)]
    hashes = [challenge_hash(p, mu, high_bits(p, w)) for w in sums]
    challenges = [sample_in_ball(p, c_hash) for c_hash in hashes]
    takers = partition(vector["threshold"], [one["seat"] for one in signers])
    responses = []
    for one, own, commitment in zip(signers, drawn, commitments, strict=True):
        same("commitment", b"".join(pack(w, 23) for w in commitment), one)
        secret = total(piece for piece, seat in zip(pieces, takers, strict=True) if seat == one["seat"])
        answers = [respond(p, response_radius, x, c, secret) for x, c in zip(own, challenges, strict=True)]
        same("response", b"".join(b"\x00" if z is None else b"\x01" + pack(z, 23) for z in answers), one)
        responses.append(answers)

    complete = (row for row in zip(hashes, sums, *responses, strict=True) if None not in row)
    candidates = (encode_signature(p, key, c_hash, w, total(parts)) for c_hash, w, *parts in complete)
    signature = next((one for one in candidates if one and verifies(p, key, mu, one)), None)
    if signature is None:
        sys.exit("the attempt gives no valid signature")
    same("signature", signature, vector)
    return [z is not None for answers in responses for z in answers]


def main() -> None:
    decisions = check(json.loads(Path(__file__).with_name("ml-dsa.json").read_text(encoding="utf-8")))
    if all(decisions):
        sys.exit("the vector has no rejected nonce, so it does not test the rejection")
    print(f"{sum(decisions)} accepted and {decisions.count(False)} rejected nonces agree, and the signature verifies")


if __name__ == "__main__":
    main()
