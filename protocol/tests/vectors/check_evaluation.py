#!/usr/bin/env python3
"""Checks evaluation.json, envelope.json and seats.json against docs/spec/, with no code in common with Symbolon.

The curve arithmetic is written out, slowly and in variable time: this is a reference, not a library.
Needs the `cryptography` package.
"""

import hashlib
import hmac
import io
import json
import sys
from functools import reduce
from itertools import combinations
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

Point = tuple[int, int]
Json = dict[str, Any]

# edwards25519 (RFC 8032) and ristretto255 (RFC 9496).
P = 2**255 - 19
ORDER = 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, -1, P) % P
SQRT_M1 = pow(2, (P - 1) // 4, P)


def number(data: bytes) -> int:
    return int.from_bytes(data, "little")


def absolute(x: int) -> int:
    return -x % P if x % P % 2 else x % P


def sqrt_ratio(u: int, v: int) -> tuple[bool, int]:
    ratio = u * pow(v, P - 2, P) % P
    is_square = pow(ratio, (P - 1) // 2, P) != P - 1
    square = ratio if is_square else ratio * SQRT_M1 % P
    root = pow(square, (P + 3) // 8, P)
    return is_square, absolute(root if root * root % P == square else root * SQRT_M1)


def add(a: Point, b: Point) -> Point:
    k = D * a[0] * b[0] * a[1] * b[1]
    return (a[0] * b[1] + a[1] * b[0]) * pow(1 + k, -1, P) % P, (a[1] * b[1] + a[0] * b[0]) * pow(1 - k, -1, P) % P


def mul(scalar: int, point: Point) -> Point:
    result = (0, 1)
    for bit in bin(scalar % ORDER)[2:]:
        result = add(result, result)
        result = add(result, point) if bit == "1" else result
    return result


def with_y(y: int) -> Point:
    return sqrt_ratio(y * y - 1, D * y * y + 1)[1], y % P


BASE = with_y(4 * pow(5, -1, P))


def edwards(point: Point) -> bytes:
    return (point[1] | (point[0] % 2) << 255).to_bytes(32, "little")


def montgomery(point: Point) -> bytes:
    return ((1 + point[1]) * pow(1 - point[1], -1, P) % P).to_bytes(32, "little")


def ristretto(point: Point) -> bytes:
    x, y = point
    if x * y % P % 2:
        x, y = y * SQRT_M1 % P, x * SQRT_M1 % P
    y = -y % P if x % 2 else y
    return sqrt_ratio(1 - y, 1 + y)[1].to_bytes(32, "little")


def elligator(half: bytes) -> Point:
    t = number(half) % 2**255
    r = SQRT_M1 * t * t
    v = (-1 - r * D) * (r + D)
    is_square, s = sqrt_ratio((r + 1) * (1 - D * D), v)
    s, c = (s, -1) if is_square else (-absolute(s * t), r)
    n = (c * (r - 1) * (D - 1) ** 2 - v) * -sqrt_ratio(-D - 1, 1)[1]
    return 2 * s * v * pow(n, -1, P) % P, (1 - s * s) * pow(1 + s * s, -1, P) % P


# HPKE (RFC 9180), base mode: X25519, HKDF-SHA256, ChaCha20-Poly1305.
def expand(key: bytes, info: bytes, length: int) -> bytes:
    output = block = b""
    while len(output) < length:
        block = hmac.digest(key, block + info + bytes([len(output) // 32 + 1]), "sha256")
        output += block
    return output[:length]


def hpke_open(key_seed: bytes, sealed: bytes, info: bytes, aad: bytes) -> bytes:
    kem, suite = b"HPKE-v1KEM\x00\x20", b"HPKE-v1HPKE\x00\x20\x00\x01\x00\x03"

    def extract(salt: bytes, data: bytes) -> bytes:
        return hmac.digest(salt, data, "sha256")

    def derive(key: bytes, label: bytes, length: int = 32) -> bytes:
        return expand(key, length.to_bytes(2, "big") + label, length)

    private = X25519PrivateKey.from_private_bytes(derive(extract(b"", kem + b"dkp_prk" + key_seed), kem + b"sk"))
    shared = extract(b"", kem + b"eae_prk" + private.exchange(X25519PublicKey.from_public_bytes(sealed[:32])))
    secret = extract(derive(shared, kem + b"shared_secret" + sealed[:32] + x25519(private)), suite + b"secret")
    context = b"\x00" + extract(b"", suite + b"psk_id_hash") + extract(b"", suite + b"info_hash" + info)
    cipher = ChaCha20Poly1305(derive(secret, suite + b"key" + context))
    return cipher.decrypt(derive(secret, suite + b"base_nonce" + context, 12), sealed[32:], aad)


def x25519(private: X25519PrivateKey) -> bytes:
    return private.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)


# Symbolon.
def u32(value: int) -> bytes:
    return value.to_bytes(4, "big")


def framed(data: bytes) -> bytes:
    return u32(len(data)) + data


def h(algorithm: str, tag: str, *parts: bytes) -> bytes:
    return hashlib.new(algorithm, b"".join(map(framed, [f"symbolon/{tag}/v1".encode(), *parts]))).digest()


def same(found: bytes, expected: bytes) -> None:
    if found != expected:
        sys.exit(f"computed {found.hex()}, expected {expected.hex()}")


def exchange(key: Json, record: Json, point: Point, is_hashed: bool) -> bytes:
    """Checks each holder's proved partial, and returns the output that the partials interpolate to."""
    encode = ristretto if is_hashed else edwards
    nodes, total = [one["node"] for one in record["contributions"]], (0, 1)
    for one, other in zip(record["contributions"], reversed(nodes), strict=True):
        share = number(bytes.fromhex(key["shares"][one["node"] - 1]))
        verifying, partial = mul(share, BASE), mul(share, point)
        binding = bytes.fromhex(record["request_digest"]) + one["node"].to_bytes(2, "big") + u32(1) + u32(1)
        binding += edwards(verifying)
        seed, sealed = bytes.fromhex(record["reply_key_seed"]), bytes.fromhex(one["sealed"])
        proof = hpke_open(seed, sealed, b"symbolon/evaluate/reply/v1", binding)
        same(encode(partial), proof[64:])
        c, z = number(proof[:32]), number(proof[32:64])
        nonces = edwards(add(mul(z, BASE), mul(-c, verifying))), encode(add(mul(z, point), mul(-c, partial)))
        challenge = h("sha512", "evaluate/challenge", binding, encode(point), proof[64:], *nonces)
        same((number(challenge) % ORDER).to_bytes(32, "little"), proof[:32])
        total = add(total, mul(other * pow(other - one["node"], -1, ORDER), partial))
    same(encode(total), encode(mul(number(bytes.fromhex(key["secret"])), point)))
    output = h("sha256", "evaluate/output", encode(point), encode(total)) if is_hashed else montgomery(total)
    same(output, bytes.fromhex(record["output"]))
    return output


def hash_to_point(key: Json, domain: str, subject: bytes, item: bytes) -> Point:
    uniform = h("sha512", f"{domain}/point", bytes.fromhex(key["public_key"]), subject, item)
    return add(elligator(uniform[:32]), elligator(uniform[32:]))


def evaluate(key: Json, record: Json, domain: str, subject: bytes, item: bytes) -> bytes:
    return exchange(key, record, hash_to_point(key, domain, subject, item), is_hashed=True)


def check_ciphertext(key: Json, case: Json, domain: str, subject: bytes) -> None:
    seed, lock = bytes.fromhex(case["seed"]), case["not_before_ms"].to_bytes(8, "big")
    body = AESGCM(h("sha256", "encrypt/body-key", seed)).encrypt(bytes(12), bytes.fromhex(case["plaintext"]), None)
    commitment = h("sha256", "encrypt/commitment", seed, h("sha256", "encrypt/body", body))
    nonce = h("sha256", "encrypt/nonce", bytes.fromhex(case["exchange"]["request_digest"]), u32(0))
    pairs = sorted((name.encode(), value.encode()) for name, value in case["context"].items())
    context = u32(len(pairs)) + b"".join(framed(name) + framed(value) for name, value in pairs)
    mask = evaluate(key, case["exchange"], domain, subject, context + lock + commitment + nonce)
    wrapped = bytes(a ^ b for a, b in zip(seed, mask, strict=True))
    header = b"\x01" + bytes.fromhex(key["id"]) + u32(1) + lock + nonce + commitment + wrapped
    same(header + body, bytes.fromhex(case["ciphertext"]))


def points_of(request: Json) -> list[Point]:
    if request["derive_path"] is not None:
        return [hash_to_point(request, "derive", request["derive_path"].encode(), b"")]
    return [hash_to_point(request, "mac", b"", bytes.fromhex(value)) for value in request["mac_values"]]


def prf(request: Json, point: Point) -> list[bytes]:
    """The PRF value of a post-quantum version, after checking its key against the certificate. Empty for any other."""
    transcript, marker = bytes.fromhex(request["transcript"]), b"\x00prfkey\x01"
    if not transcript.endswith(marker):
        return []
    key = bytes.fromhex(request["prf_key"])
    same(h("sha256", "prf/commitment", key)[:24] + marker, transcript)
    return [h("sha256", "prf/value", key, ristretto(point))]


def check_reply(offer_digest: bytes, requests: list[Json], record: Json) -> tuple[int, list[Point]]:
    """Opens a reply to an envelope and checks its batched proof. Returns the holder and its partials."""
    reply = io.BytesIO(bytes.fromhex(record["reply"])[1:])
    node = int.from_bytes(reply.read(2), "big")
    reply.read(32 + 1120 + 64)  # The agreement. X-Wing is not written out here, so the vector states the reply key.
    claims = u32(len(requests))
    items: list[tuple[Point, Point, Point]] = []
    for request in requests:
        share = number(bytes.fromhex(request["shares"][node - 1]))
        verifying = mul(share, BASE)
        claims += bytes.fromhex(request["digest"]) + u32(1) + u32(1) + bytes.fromhex(request["public_key"])
        claims += edwards(verifying) + bytes([request["prf_key"] is not None])
        items += [(verifying, point, mul(share, point)) for point in points_of(request)]
    same(reply.read(len(claims)), claims)
    binding, nonce = offer_digest + node.to_bytes(2, "big") + claims, reply.read(12)
    proof = AESGCM(bytes.fromhex(record["reply_key"])).decrypt(nonce, reply.read()[4:], binding)
    values = b"".join(value for request in requests for point in points_of(request) for value in prf(request, point))
    same(proof[len(proof) - len(values) :], values)
    proof = proof[: len(proof) - len(values)]

    shares = sorted({verifying for verifying, _, _ in items}, key=edwards)
    c, *responses = (number(proof[32 * i : 32 * i + 32]) for i in range(1 + len(shares)))
    z, partials = dict(zip(shares, responses, strict=True)), proof[32 * (1 + len(shares)) :]
    same(partials, b"".join(ristretto(partial) for _, _, partial in items))
    seed, total = h("sha512", "evaluate/batch", binding, partials), (0, 1)
    for i, (verifying, point, partial) in enumerate(items):
        weight = int.from_bytes(h("sha512", "evaluate/weight", seed, u32(i))[:16], "big")
        total = add(total, add(mul(weight * z[verifying], point), mul(-c * weight, partial)))
    bases = b"".join(edwards(add(mul(z[verifying], BASE), mul(-c, verifying))) for verifying in shares)
    challenge = h("sha512", "evaluate/batch-challenge", seed, bases, ristretto(total))
    same((number(challenge) % ORDER).to_bytes(32, "little"), proof[:32])
    return node, [partial for _, _, partial in items]


def check_envelope(vectors: Json) -> int:
    """Returns the number of outputs."""
    offer, tag = bytes.fromhex(vectors["offer"])[1:], framed(b"symbolon/evaluate/offer/v1")
    digest = hashlib.sha256(tag + offer[:-64]).digest()
    signed = tag + bytes.fromhex(vectors["cluster"]) + framed(digest)
    Ed25519PublicKey.from_public_bytes(offer[:32]).verify(offer[-64:], signed)
    partials = dict(check_reply(digest, vectors["requests"], record) for record in vectors["replies"])
    weights = {own: other * pow(other - own, -1, ORDER) for own in partials for other in partials if other != own}
    points = [(point, prf(request, point)) for request in vectors["requests"] for point in points_of(request)]
    outputs = [bytes.fromhex(output) for request in vectors["requests"] for output in request["outputs"]]
    for i, ((point, value), output) in enumerate(zip(points, outputs, strict=True)):
        total = reduce(add, [mul(weight, partials[node][i]) for node, weight in weights.items()])
        tag_of_output = "evaluate/hybrid-output" if value else "evaluate/output"
        same(h("sha256", tag_of_output, ristretto(point), ristretto(total), *value), output)
    return len(outputs)


def check_seats(vector: Json) -> int:
    """Checks who holds which PRF key, the certificate's extension, and an output. Returns the number of keys."""
    holders, tolerance = vector["holders"], vector["tolerance"]
    held = [iter(holder["prf_keys"]) for holder in holders]
    keys = []
    for lacking in sorted(combinations(range(len(holders)), tolerance), key=lambda seats: seats[::-1]):
        (key,) = {next(own) for seat, own in enumerate(held) if seat not in lacking}
        keys.append(bytes.fromhex(key))
    if any(list(own) for own in held) or len(set(keys)) < len(keys):
        sys.exit("a seat has a key that it must lack")

    seating = bytes([1, len(holders), tolerance]) + u32(len(holders))
    seating += b"".join(holder["node"].to_bytes(2, "big") + bytes([seat]) for seat, holder in enumerate(holders))
    seating += u32(len(keys)) + b"".join(h("sha256", "prf/commitment", key) for key in keys)
    extensions = b"\x01\x02" + framed(seating)
    same(extensions + bytes(-len(extensions) % 32), bytes.fromhex(vector["extensions"]))

    point = hash_to_point(vector, "derive", vector["derive_path"].encode(), b"")
    product = mul(number(bytes.fromhex(vector["secret"])), point)
    values = b"".join(h("sha256", "prf/value", key, ristretto(point)) for key in keys)
    output = h("sha256", "evaluate/hybrid-output", ristretto(point), ristretto(product), values)
    same(output, bytes.fromhex(vector["output"]))
    return len(keys)


def load(name: str) -> Json:
    vectors: Json = json.loads(Path(__file__).with_name(name).read_text(encoding="utf-8"))
    return vectors


def main() -> None:
    vectors = load("evaluation.json")
    keys = vectors.pop("keys")
    for key in keys.values():
        same(edwards(mul(number(bytes.fromhex(key["secret"])), BASE)), bytes.fromhex(key["public_key"]))
    for case in vectors["encryptions"]:
        check_ciphertext(keys["encrypt"], case, "encrypt", b"")
    for case in vectors["secrets"]:
        secret = case["secret"]
        subject = framed(secret["path"].encode()) + secret["generation"].to_bytes(8, "big") + u32(secret["version"])
        check_ciphertext(keys["encrypt"], case, "secret", subject)
    for case in vectors["derivations"]:
        output = evaluate(keys["derive"], case["exchange"], "derive", case["path"].encode(), b"")
        info = b"symbolon/derive/key/v1" + u32(case["length"])
        same(expand(hmac.digest(b"", output, "sha256"), info, case["length"]), bytes.fromhex(case["key"]))
    for case in vectors["macs"]:
        hiding = evaluate(keys["derive"], case["key_exchange"], "mac-key", b"", b"")
        hidden = hmac.digest(hiding, hashlib.sha256(bytes.fromhex(case["message"])).digest(), "sha256")
        evaluate(keys["derive"], case["exchange"], "mac", b"", hidden)
    for case in vectors["agreements"]:
        sender = X25519PrivateKey.from_private_bytes(bytes.fromhex(case["sender_secret"]))
        u = number(x25519(sender))
        shared = exchange(keys["agree"], case["exchange"], with_y((u - 1) * pow(u + 1, -1, P)), is_hashed=False)
        same(shared, sender.exchange(X25519PublicKey.from_public_bytes(bytes.fromhex(case["x25519_public_key"]))))
    print(f"{sum(map(len, vectors.values()))} vectors agree")
    print(f"{check_envelope(load('envelope.json'))} outputs of an envelope agree")
    print(f"{check_seats(load('seats.json'))} keys of seats agree")


if __name__ == "__main__":
    main()
