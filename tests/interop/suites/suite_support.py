"""The command line, and outside verifiers for each key suite."""

import base64
import hashlib
import json
import re
from contextlib import contextmanager

import coincurve
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, mldsa, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature, encode_dss_signature
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from harness import BIN, Process, run

MESSAGE = b"a message"
DIGEST = hashlib.sha256(MESSAGE).digest()
CURVES = {"ecdsa-p256": ec.SECP256R1(), "ecdsa-secp256k1": ec.SECP256K1()}
# The first signature waits for the set-ups.
ECDSA_PATIENCE_SECONDS = 300
# Exit codes.
USAGE, DENIED, NOT_VERIFIED = 2, 3, 6
MLDSA_KEY_BYTES, MLDSA_SIGNATURE_BYTES = 1952, 3309


def symbolon(cluster, *args, identity=None, **options):
    """Like `Cluster.cli`, with time for ECDSA. Returns the finished process."""
    return run(BIN / "symbolon", *args, env=cluster.env(identity), timeout=ECDSA_PATIENCE_SECONDS, **options)


def offline(*args, **options):
    """Runs `symbolon` without a cluster. It may fail."""
    return run(BIN / "symbolon", *args, check=False, **options)


def assert_refused(done, code, reason):
    assert done.returncode == code and re.search(reason, done.stderr), (done.returncode, done.stderr)


def written(path, content):
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return path


class Key:
    """A new signing key."""

    def __init__(self, cluster, name, suite, *options):
        self.cluster, self.name, self.suite = cluster, name, suite
        cluster.cli("key", "create", name, "--suite", suite, *options)
        self.public = bytes.fromhex(self.export("hex"))

    def export(self, form):
        return self.cluster.cli("key", "export-public", self.name, "--format", form)

    def sign(self, message=MESSAGE, *options, identity=None):
        """Returns the signature, and the numbers of the nodes that made it."""
        command = ["sign", self.name, "-", "-o", "json", *options]
        signed = json.loads(symbolon(self.cluster, *command, input=message.decode(), identity=identity).stdout)
        assert signed["algorithm"] == self.suite
        return base64.b64decode(signed["signature"]), {int(node.removeprefix("node")) for node in signed["holders"]}

    def verifies(self, signature, message=MESSAGE):
        return verifies(self.suite, self.public, signature, message)


class RsaKey:
    """An imported key, of which the test keeps a copy."""

    def __init__(self, cluster, name, *options):
        self.name, self.whole = name, rsa.generate_private_key(65537, 2048)
        self.pem = self.whole.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
        cluster.cli("cluster", "settings", "--enable", "key-import")
        symbolon(cluster, "key", "import", name, "-", *options, input=self.pem)

    def check(self, signature, is_pss, bits):
        """Asserts that it is a signature of `MESSAGE`, with SHA-2 of this size."""
        sha = getattr(hashes, f"SHA{bits}")()
        if is_pss:
            self.whole.public_key().verify(signature, MESSAGE, padding.PSS(padding.MGF1(sha), bits // 8), sha)
        else:
            assert signature == self.whole.sign(MESSAGE, padding.PKCS1v15(), sha)


def verifies(suite, public, signature, message=MESSAGE):
    """By libsecp256k1 for BIP-340, and otherwise by OpenSSL."""
    if suite == "bip340":
        return coincurve.PublicKeyXOnly(public).verify(signature, message)
    try:
        if suite in CURVES:
            verify_ecdsa(ec.EllipticCurvePublicKey.from_encoded_point(CURVES[suite], public), signature, message)
        elif suite == "ed25519":
            ed25519.Ed25519PublicKey.from_public_bytes(public).verify(signature, message)
        else:
            verify_hybrid(public, signature, message)
    except InvalidSignature:
        return False
    return True


def verify_ecdsa(public, der, message=MESSAGE):
    """Also demands a low s, as Bitcoin and Ethereum do."""
    public.verify(der, message, ec.ECDSA(hashes.SHA256()))
    assert decode_dss_signature(der)[1] <= public.curve.group_order // 2


def der_of(r_and_s):
    assert len(r_and_s) == 64
    return encode_dss_signature(*map(int.from_bytes, pieces(r_and_s, 32)))


def pieces(data, size):
    return [data[start : start + size] for start in range(0, len(data), size)]


def hybrid_parts(signature):
    """The Ed25519 signature, and each holder's ML-DSA key with its signature."""
    return signature[:64], pieces(signature[64:], MLDSA_KEY_BYTES + MLDSA_SIGNATURE_BYTES)


def verify_hybrid(public, signature, message):
    classical_key, threshold, *holders = pieces(public, 32)
    classical, parts = hybrid_parts(signature)
    ed25519.Ed25519PublicKey.from_public_bytes(classical_key).verify(classical, message)
    signed, places = b"symbolon/quorum/v1" + hashlib.sha256(public).digest() + message, []
    for part in parts:
        key = part[:MLDSA_KEY_BYTES]
        mldsa.MLDSA65PublicKey.from_public_bytes(key).verify(part[MLDSA_KEY_BYTES:], signed)
        places.append(holders.index(hashlib.sha256(key).digest()))
    if len(places) != int.from_bytes(threshold) or places != sorted(set(places)):
        raise InvalidSignature


@contextmanager
def tls_agent(cluster, directory, upstream, key, certificate, *options):
    """`symbolon-agent --tls` as a plain signer of the key. It has the attributes `port` and `url`."""
    command = [BIN / "symbolon-agent", "--tls", "127.0.0.1:0", "--upstream", upstream, "--key", key]
    env = cluster.env(cluster.identity(f"{key}-agent", ("signer", key)))
    with Process([*command, "--cert", certificate, *options], directory / "agent.log", env) as agent:
        agent.port = int(agent.wait_for("--tls", lambda: re.search(r"--tls on \S+:(\d+)\n", agent.log()))[1])
        agent.url = f"https://127.0.0.1:{agent.port}/"
        yield agent


def curl(agent, root):
    return run("curl", "-qsS", "--cacert", root, agent.url, check=False)
