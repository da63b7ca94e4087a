"""A model of honest RSA key generation, written from docs/spec/rsa-generation.md without sight of the Rust code.

One process plays every party, so nothing here is secret or runs in constant time.

    model = Model(bits, threshold, digest, randomness)
    for sent in model.rounds():
        ...  # sent.payload(sender, receiver)
    model.key
"""

import hashlib
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from itertools import combinations, count, islice, permutations, product
from math import factorial, gcd, isqrt, prod

E = 65537
DELTA = 2 * factorial(15)
BATCH = 1024
MAX_SURVIVORS = 32
TRIALS = 128
# By threshold: how many bits p_T/4 is shorter than p.
HEADROOM = {2: 6, 3: 8, 4: 9}

Parties = tuple[int, ...]
# A secret, as the values of its pieces in order.
Pieces = list[int]


class Label(IntEnum):
    BASE = 0
    P = 1
    Q = 2
    A = 3
    M = 4
    COIN = 5
    MASK_N = 6
    MASK_C = 7


class Abort(Exception):
    """A check failed. Honest parties get here if e divides φ, or if they run out of candidates."""


@dataclass(frozen=True)
class Round:
    """The payloads of one round, by sender and receiver."""

    name: str
    payloads: Mapping[tuple[int, int], bytes]

    def payload(self, sender: int, receiver: int) -> bytes:
        return self.payloads[sender, receiver]


@dataclass(frozen=True)
class Candidate:
    index: int
    p: Pieces
    q: Pieces
    modulus: int

    @property
    def s(self) -> Pieces:
        return [p + q for p, q in zip(self.p, self.q, strict=True)]


@dataclass(frozen=True)
class Key:
    """`shares` is by position, from 1. `commitments` starts with C_0, which a certificate omits."""

    p: int
    q: int
    d: int
    shares: dict[int, int]
    commitments: list[int]


def encode(bits: int, *numbers: int) -> bytes:
    return b"".join(number.to_bytes(bits // 8, "big") for number in numbers)


def digest_of(domain: str, *parts: bytes) -> bytes:
    """H, with the tag symbolon/<domain>/v1."""
    framed = (encode(32, len(part)) + part for part in (f"symbolon/{domain}/v1".encode(), *parts))
    return hashlib.sha256(b"".join(framed)).digest()


def draw(seed: bytes, label: Label, index: int, bits: int) -> int:
    stream = hashlib.shake_256(seed + encode(8, label) + encode(64, index))
    return int.from_bytes(stream.digest((bits + 7) // 8), "big") % (1 << bits)


def subsets(n: int, size: int) -> list[Parties]:
    """The sets of `size` parties, ordered by mask."""
    return sorted(combinations(range(n), size), key=lambda parties: sum(1 << party for party in parties))


def groups(threshold: int) -> list[Parties]:
    """The members of each group, by group number: the holders of each piece, and then the pairs."""
    n = 2 * threshold - 1
    holders = [tuple(party for party in range(n) if party not in absent) for absent in subsets(n, threshold - 1)]
    return holders + subsets(n, 2)


def primorial(bound: int) -> int:
    """The product of the primes below `bound`."""
    composites = {multiple for k in range(2, isqrt(bound) + 1) for multiple in range(k * k, bound, k)}
    return prod(k for k in range(2, bound) if k not in composites)


def jacobi(a: int, n: int) -> int:
    sign = 1
    while a := a % n:
        while a % 2 == 0:
            a //= 2
            if n % 8 in (3, 5):
                sign = -sign
        if a % 4 == n % 4 == 3:
            sign = -sign
        a, n = n, a
    return sign if n == 1 else 0


def passes(modulus: int, powers: Iterable[int]) -> bool:
    """Whether the first power is ± the product of the others."""
    first, *others = powers
    return prod(others) % modulus in (first, modulus - first)


def signature_of_test(modulus: int, bits: int) -> int:
    """The test signature w of rsa.md."""
    blocks = (digest_of("rsa/test-signature", encode(bits, modulus), encode(8, k)) for k in range(bits // 256 + 1))
    return int.from_bytes(b"".join(blocks)[: bits // 8 - 1], "big")


def shift_polynomial(absent: Parties) -> list[int]:
    """The coefficients of f_T, with the constant term first. Every division is exact."""
    f = [DELTA**3]
    for party in absent:
        f = [same - lower // (party + 1) for same, lower in zip([*f, 0], [0, *f], strict=True)]
    return f


def require(condition: bool, failure: str) -> None:
    if not condition:
        raise Abort(failure)


class Model:
    """One attempt. `randomness[party]` has 32 bytes for each group of that party, by ascending group number."""

    # Set once `rounds` is exhausted.
    key: Key

    def __init__(self, bits: int, threshold: int, digest: bytes, randomness: Sequence[Sequence[bytes]]) -> None:
        if bits < 256 or bits % 128 or threshold not in HEADROOM or len(randomness) != 2 * threshold - 1:
            raise ValueError("unsupported size, threshold or number of parties")
        if any(len(drawn) != 32 for own in randomness for drawn in own):
            raise ValueError("a contribution has 32 bytes")
        self.bits, self.t, self.n = bits, threshold, 2 * threshold - 1
        self.parties = range(self.n)
        self.absent = subsets(self.n, threshold - 1)
        self.groups = groups(threshold)
        self.holders = self.groups[: len(self.absent)]
        self.small_primes = primorial(1 << 17)
        self.session = self.transcript = digest_of("rsa-generation/session", digest, encode(32, bits))
        # By party, and then by group number.
        self.drawn = [
            dict(zip((group for group, members in enumerate(self.groups) if party in members), own, strict=True))
            for party, own in enumerate(randomness)
        ]
        seeds = [
            digest_of("replicated/seed", self.session, encode(16, group), *(self.drawn[i][group] for i in members))
            for group, members in enumerate(self.groups)
        ]
        self.piece_seeds = seeds[: len(self.holders)]
        self.pair_seeds = dict(zip(subsets(self.n, 2), seeds[len(self.holders) :], strict=True))
        # The party that each term x_T·y_U belongs to, in the order of `product(x, y)`.
        self.owners = [min(set(x) & set(y)) for x, y in product(self.holders, repeat=2)]

    def rounds(self) -> Iterator[Round]:
        """Every round, from round 0."""
        self.transcript = self.session
        yield from self.agree_on_seeds()
        for start in range(0, self.bits**2 // 2, BATCH):
            survivors = yield from self.find_survivors(start)
            if not survivors:
                continue
            yield from self.check_products(start, survivors)
            if chosen := (yield from self.filter(survivors)):
                yield from self.test_biprimality(chosen)
                self.key = yield from self.share(chosen)
                return
        raise Abort("no candidate passed")

    # Building blocks.

    def to_all(self, name: str, messages: Sequence[bytes]) -> Round:
        return Round(name, {(sender, to): messages[sender] for sender, to in permutations(self.parties, 2)})

    def broadcast(self, name: str, messages: Sequence[bytes]) -> Round:
        self.transcript = digest_of("rsa-generation/transcript", self.transcript, *messages)
        return self.to_all(name, messages)

    def echoed(self, name: str, messages: Sequence[bytes]) -> Iterator[Round]:
        yield self.broadcast(name, messages)
        yield self.to_all("echo", [self.transcript] * self.n)

    def open(self, name: str, bits: int, secrets: Sequence[Pieces]) -> Round:
        held = [[piece for piece, holders in enumerate(self.holders) if party in holders] for party in self.parties]
        return self.broadcast(name, [encode(bits, *(x[piece] for x in secrets for piece in own)) for own in held])

    def pieces(self, label: Label, index: int, bits: int) -> Pieces:
        return [draw(seed, label, index, bits) for seed in self.piece_seeds]

    def multiply(self, x: Pieces, y: Pieces, label: Label, index: int, bits: int, plus: Sequence[int]) -> list[int]:
        """What each party sends for x·y plus the pieces `plus`, modulo 2^bits."""
        sums = [0] * self.n
        for owner, (left, right) in zip(self.owners, product(x, y), strict=True):
            sums[owner] += left * right
        for piece, value in enumerate(plus):
            sums[min(self.holders[piece])] += value
        for (lower, higher), seed in self.pair_seeds.items():
            mask = draw(seed, label, index, bits)
            sums[lower] += mask
            sums[higher] -= mask
        return [value % (1 << bits) for value in sums]

    def publish(self, name: str, bits: int, products: Sequence[Sequence[int]]) -> Iterator[Round]:
        return self.echoed(name, [encode(bits, *(sums[party] for sums in products)) for party in self.parties])

    def powers(self, candidate: Candidate, trial: int, exponents: Sequence[int]) -> list[int]:
        """The base of `trial`, raised to each exponent. The first exponent is subtracted from (N-1)/4."""
        modulus = candidate.modulus
        seed = digest_of("rsa-generation/base", self.session, encode(self.bits, modulus), encode(32, trial))
        draws = (draw(seed, Label.BASE, k, self.bits) for k in count())
        base = next(g for g in draws if g < modulus and jacobi(g, modulus) == 1)
        return [pow(base, exponent, modulus) for exponent in ((modulus - 1) // 4 - exponents[0], *exponents[1:])]

    # The protocol.

    def agree_on_seeds(self) -> Iterator[Round]:
        """Step 1."""

        def commit(party: int, group: int) -> bytes:
            drawn = self.drawn[party][group]
            return digest_of("replicated/commitment", self.session, encode(16, group), encode(8, party), drawn)

        def reveal(sender: int, to: int) -> bytes:
            return b"".join(drawn for group, drawn in self.drawn[sender].items() if to in self.groups[group])

        yield from self.echoed("commit", [b"".join(commit(i, group) for group in self.drawn[i]) for i in self.parties])
        yield Round("reveal", {(sender, to): reveal(sender, to) for sender, to in permutations(self.parties, 2)})

    def factor(self, label: Label, index: int) -> Pieces:
        first, *others = (4 * x for x in self.pieces(label, index, self.bits // 2 - HEADROOM[self.t]))
        return [first + (isqrt(1 << (self.bits - 1)) | 3) + 4, *others]

    def survives(self, modulus: int) -> bool:
        return modulus.bit_length() == self.bits and modulus % 4 == 1 and gcd(modulus, self.small_primes) == 1

    def find_survivors(self, start: int) -> Generator[Round, None, list[Candidate]]:
        """Steps 2 and 3."""
        candidates, products = [], []
        for index in range(start, start + BATCH):
            p, q = self.factor(Label.P, index), self.factor(Label.Q, index)
            sums = self.multiply(p, q, Label.MASK_N, index, self.bits, plus=[])
            products.append(sums)
            candidates.append(Candidate(index, p, q, sum(sums) % (1 << self.bits)))
        yield from self.publish("modulus", self.bits, products)
        return list(islice((candidate for candidate in candidates if self.survives(candidate.modulus)), MAX_SURVIVORS))

    def check_products(self, start: int, survivors: Sequence[Candidate]) -> Iterator[Round]:
        """Step 4."""
        half, wide = self.bits // 2, self.bits + 448
        coin = self.pieces(Label.COIN, start, 256)
        challenge = digest_of("rsa-generation/challenge", self.session, *(encode(256, piece) for piece in coin))
        rho = int.from_bytes(challenge[:16], "big")
        products, sigmas, taus = [], [], []
        for survivor in survivors:
            a = self.pieces(Label.A, survivor.index, half + 256)
            m = self.pieces(Label.M, survivor.index, self.bits + 392)
            c = self.multiply(a, survivor.q, Label.MASK_C, survivor.index, wide, plus=m)
            sigma = [rho * p + mask for p, mask in zip(survivor.p, a, strict=True)]
            tau = [sum(sigma) * q + mask for q, mask in zip(survivor.q, m, strict=True)]
            require((sum(tau) - rho * survivor.modulus - sum(c)) % (1 << wide) == 0, "N is not pq")
            products.append(c)
            sigmas.append(sigma)
            taus.append(tau)
        yield from self.publish("check", wide, products)
        yield self.open("coin", 256, [coin])
        yield self.open("sigma", half + 320, sigmas)
        yield self.open("tau", wide, taus)

    def filter(self, survivors: Sequence[Candidate]) -> Generator[Round, None, Candidate | None]:
        """Step 5. A party without pieces of a survivor sends nothing for it."""
        messages = [b""] * self.n
        passed = []
        for survivor in survivors:
            # U of the lead, and of the t-1 parties after it.
            sums = {(survivor.index + k) % self.n: 0 for k in range(self.t)}
            for holders, s in zip(self.holders, survivor.s, strict=True):
                sums[next(party for party in sums if party in holders)] += s // 4
            powers = self.powers(survivor, 0, list(sums.values()))
            for party, power in zip(sums, powers, strict=True):
                messages[party] += encode(self.bits, power)
            if passes(survivor.modulus, powers):
                passed.append(survivor)
        yield from self.echoed("filter", messages)
        return passed[0] if passed else None

    def test_biprimality(self, chosen: Candidate) -> Iterator[Round]:
        """Step 6."""
        u = [s // 4 for s in chosen.s]
        for trial in range(1, TRIALS + 1, 2):
            both = [self.powers(chosen, trial, u), self.powers(chosen, trial + 1, u)]
            yield self.open("biprimality", self.bits, both)
            require(all(passes(chosen.modulus, powers) for powers in both), "N is not a biprime")

    def share(self, chosen: Candidate) -> Generator[Round, None, Key]:
        """Steps 7 to 9."""
        modulus = chosen.modulus
        residues = [s % E for s in chosen.s]
        yield self.open("residues", 32, [residues])
        near_phi = modulus + 1 - sum(residues)
        require(near_phi % E != 0, "e divides φ")
        zeta = -pow(near_phi, -1, E) % E
        d = [-zeta * (s // E) for s in chosen.s]
        d[0] += (1 + zeta * near_phi) // E

        w = signature_of_test(modulus, self.bits)
        powers = [pow(w, E * piece, modulus) for piece in d]
        yield self.open("commitments", self.bits, [powers])
        require(prod(powers) % modulus == w, "d does not sign")

        # Row k has the coefficient k of each f_T.
        rows = list(zip(*map(shift_polynomial, self.absent), strict=True))
        f = [sum(piece * c for piece, c in zip(d, row, strict=True)) for row in rows]
        shares = {j: sum(c * j**k for k, c in enumerate(f)) for j in range(1, self.n + 1)}
        commitments = [prod(pow(x, c, modulus) for x, c in zip(powers, row, strict=True)) % modulus for row in rows]
        return Key(sum(chosen.p), sum(chosen.q), sum(d), shares, commitments)
