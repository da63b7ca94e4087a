"""BIP-340, against libsecp256k1 and the BIP's test vectors."""

import hashlib
import json
import secrets
from concurrent.futures import ThreadPoolExecutor

import coincurve
import pytest

from suite_support import MESSAGE, NOT_VERIFIED, USAGE, Key, assert_refused, offline, symbolon, written

# An x-only key hides its parity. This many all have the same one with probability 2^-23.
KEYS = 24


def test_libsecp256k1_accepts_keys_and_nonces_of_either_parity(cluster, name, tmp_path):
    def check(number):
        key = Key(cluster, f"{name}-{number}", "bip340")
        files = [written(tmp_path / f"{number}-{size}", secrets.token_bytes(size)) for size in (0, 32, 1000)]
        cluster.cli("sign", key.name, *files, "--format", "raw")
        for file in files:
            signature = file.with_suffix(".sig").read_bytes()
            assert key.verifies(signature, file.read_bytes())
            assert not key.verifies(signature, MESSAGE)
        return key.public

    with ThreadPoolExecutor(2) as pool:
        assert len(set(pool.map(check, range(KEYS)))) == KEYS


def test_verify_agrees_with_the_test_vectors(bip340_vectors, tmp_path):
    assert [int(vector["index"]) for vector in bip340_vectors] == list(range(19))
    for vector in bip340_vectors:
        message = written(tmp_path / "message", bytes.fromhex(vector["message"]))
        key = ["--public-key", vector["public key"], "--suite", "bip340"]
        done = offline("verify", "any", message, vector["signature"], *key)
        if vector["verification result"] == "TRUE":
            assert done.returncode == 0, (vector, done.stderr)
        elif vector["comment"].startswith("public key"):
            assert done.returncode != 0 and "not a valid point" in done.stderr, (vector, done.stderr)
        else:
            assert done.returncode == NOT_VERIFIED, (vector, done.stderr)


def test_verify_accepts_a_signature_of_libsecp256k1_only_under_this_suite(tmp_path):
    private, message = coincurve.PrivateKey(), written(tmp_path / "message", secrets.token_bytes(32))
    signature, public = private.sign_schnorr(message.read_bytes()), private.public_key_xonly.format()
    command = ["verify", "any", message, signature.hex(), "--public-key", public.hex()]
    assert offline(*command, "--suite", "bip340").returncode == 0
    assert offline(*command).returncode != 0


def test_formats_without_a_name_for_the_suite_refuse_it(cluster, name):
    Key(cluster, name, "bip340")
    for command in [
        ("key", "export-public", name, "--format", "ssh"),
        ("key", "export-public", name, "--format", "jwk"),
        ("sign", name, "-", "--format", "sshsig"),
        ("sign", name, "-", "--digest"),
        ("jwt", "sign", name, "--subject", "me"),
        ("x509", "root", name, "--subject", "CN=Root"),
    ]:
        done = symbolon(cluster, *command, input="00" * 32, check=False)
        assert done.returncode == USAGE and "bip340" in done.stderr and not done.stdout, (command, done.stderr)


@pytest.mark.parametrize("root", [b"", bytes(range(32))], ids=["bip86", "scripts"])
def test_libsecp256k1_derives_the_same_taproot_key_and_accepts_its_signatures(cluster, name, tmp_path, root):
    tag, tweak = hashlib.sha256(b"TapTweak").digest(), ["--taproot", root.hex() or "bip86"]
    for number in range(8):
        key = Key(cluster, f"{name}-{number}", "bip340")
        output = coincurve.PublicKeyXOnly(key.public)
        output.tweak_add(hashlib.sha256(tag + tag + key.public + root).digest())
        assert cluster.cli("key", "export-public", key.name, "--format", "hex", *tweak).strip() == output.format().hex()
        signature, _ = key.sign(MESSAGE, *tweak)
        assert output.verify(signature, MESSAGE) and not key.verifies(signature)
    verify = ["verify", key.name, written(tmp_path / "message", MESSAGE), signature.hex()]
    cluster.cli(*verify, *tweak)
    document = json.loads(cluster.cli("sign", key.name, verify[2], *tweak, "-o", "json"))
    assert document["taproot_output_key"] == output.format().hex()
    assert offline(*verify, *tweak, "--public-key", key.public.hex()).returncode == 0
    assert symbolon(cluster, *verify, check=False).returncode == NOT_VERIFIED


def test_only_a_tweaked_bip340_key_is_offered_for_taproot(cluster, name):
    Key(cluster, name, "bip340")
    assert "never use this key as a Taproot output" in symbolon(cluster, "key", "export-public", name).stderr
    assert "32 raw bytes" in symbolon(cluster, "sign", name, "-", "--taproot", "bip86", input="ab" * 32).stderr
    Key(cluster, f"{name}-other", "ed25519")
    other = f"{name}-other"
    for command in ("key", "export-public", other), ("sign", other, "-"), ("verify", other, "-", "00" * 64):
        assert_refused(symbolon(cluster, *command, "--taproot", "bip86", input="text", check=False), USAGE, "bip340")
