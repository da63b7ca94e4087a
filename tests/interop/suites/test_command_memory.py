"""A command leaves no private key in the memory that it returns to the kernel."""

import hashlib
import os
import resource
import subprocess

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from harness import BIN, wait_for
from residue import Served

ED25519_ORDER = 2**252 + 27742317777372353535851937790883648493
GENERATORS = {
    "ed25519": ed25519.Ed25519PrivateKey.generate,
    "p256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "rsa": lambda: rsa.generate_private_key(65537, 2048),
}


def found_at_exit(served, arguments, env, trace):
    """Runs `symbolon`, which must succeed, and searches it in place of its last system call."""
    control = os.urandom(16).hex()
    served.add("control", control.encode())
    trace.touch()
    stop = ["strace", "-D", "-o", trace, "-e", "trace=exit_group", "-e", "inject=exit_group:error=EINTR:signal=STOP"]
    env = os.environ | env | {"CONTROL": control}
    with subprocess.Popen([*stop, BIN / "symbolon", *arguments], env=env) as command:
        try:
            wait_for("its exit", lambda: "stopped by SIGSTOP" in trace.read_text() or command.poll() is not None)
            assert "exit_group(0)" in trace.read_text()
            found = served.found_in(command)
        finally:
            command.kill()
    assert "control" in dict(found), "the search misses what the environment holds"
    return {(kind, mapping) for kind, mapping in found if kind != "control"}


def ed25519_scalars(seed):
    """The scalar of RFC 8032, before and after its reduction. The cluster shares the latter."""
    digest = hashlib.sha512(seed).digest()[:32]
    clamped = int.from_bytes(digest, "little") & (2**254 - 8) | 2**254
    return digest[8:24], (clamped % ED25519_ORDER).to_bytes(32, "little")


# An import of P-256 would otherwise wait for the holders' ECDSA set-ups.
@pytest.mark.usefixtures("p256")
@pytest.mark.parametrize("kind", GENERATORS)
def test_key_import_exits_without_the_key(cluster, name, tmp_path, require, kind):
    require("strace")
    cluster.cli("cluster", "settings", "--enable", "key-import")
    key = GENERATORS[kind]()
    form = PrivateFormat.PKCS8 if kind == "ed25519" else PrivateFormat.TraditionalOpenSSL
    pem = key.private_bytes(Encoding.PEM, form, NoEncryption()).decode()
    (tmp_path / "key").write_text(pem)
    served = Served()
    served.private_key(pem)
    if kind == "ed25519":
        served.add("scalar", *ed25519_scalars(key.private_bytes_raw()))
    assert not found_at_exit(served, ["key", "import", name, tmp_path / "key"], cluster.env(), tmp_path / "trace")


def test_a_command_exits_without_the_secrets_of_a_committing_identity(cluster, name, tmp_path, require):
    require("strace")
    file = tmp_path / "identity"
    cluster.cli("identity", "new", "--strict", "--file", file)
    cluster.cli("client", "add", name, "--public-key", f"{file}.pub", "--role", "auditor", "--key", "*")
    seed = bytes.fromhex(file.read_text().split()[1])

    def derived(part):
        tag = f"symbolon/identity/{part}/v1".encode()
        return hashlib.sha512(len(tag).to_bytes(4) + tag + seed).digest()

    served = Served()
    served.add("seed", seed, seed.hex().encode())
    served.add("ML-DSA seed", derived("ml-dsa")[:32])
    # FIPS 204 expands the seed to a public part, the seed of the secret vectors, and the key of the nonces.
    served.add("ML-DSA key", hashlib.shake_256(derived("ml-dsa")[:32] + bytes([4, 4])).digest(128)[32:])
    served.add("nonce prefix", derived("nonce")[:32])
    assert not found_at_exit(served, ["key", "list"], cluster.env(file), tmp_path / "trace")


def test_a_command_with_too_small_a_stack_to_wipe_succeeds():
    def limit_stack():
        resource.setrlimit(resource.RLIMIT_STACK, (1 << 20, 1 << 20))

    assert subprocess.run([BIN / "symbolon", "--version"], preexec_fn=limit_stack, check=False).returncode == 0
