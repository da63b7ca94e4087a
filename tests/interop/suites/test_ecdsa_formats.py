"""ECDSA through the command line, against OpenSSL, OpenSSH and PyJWT."""

import base64
import json

import jwt
import pytest
from cryptography import x509

from harness import BIN, Process, run
from suite_support import (
    DENIED,
    DIGEST,
    MESSAGE,
    NOT_VERIFIED,
    USAGE,
    Key,
    assert_refused,
    offline,
    symbolon,
    verify_ecdsa,
    written,
)


@pytest.mark.parametrize(("suite", "curve"), [("ecdsa-p256", "prime256v1"), ("ecdsa-secp256k1", "secp256k1")])
def test_openssl_and_symbolon_verify_each_other(cluster, name, tmp_path, suite, curve):
    key, signature = Key(cluster, name, suite), tmp_path / "signature"
    message, other = written(tmp_path / "message", MESSAGE), written(tmp_path / "other", b"other")
    public = written(tmp_path / "key.pem", key.export("pem"))
    assert f"ASN1 OID: {curve}" in run("openssl", "pkey", "-pubin", "-in", public, "-text").stdout
    symbolon(cluster, "sign", name, message, "--format", "raw", "--out", signature)
    verify = ["openssl", "dgst", "-sha256", "-verify", public, "-signature", signature]
    assert run(*verify, message).stdout == "Verified OK\n"
    assert run(*verify, other, check=False).returncode == 1
    assert key.verifies(signature.read_bytes())
    for given in [public], [key.public.hex(), "--suite", suite]:
        assert offline("verify", name, message, signature, "--public-key", *given).returncode == 0

    private = tmp_path / "private.pem"
    run("openssl", "ecparam", "-genkey", "-name", curve, "-out", private)
    run("openssl", "pkey", "-in", private, "-pubout", "-out", public)
    # OpenSSL leaves s high in half of its signatures.
    for _ in range(12):
        run("openssl", "dgst", "-sha256", "-sign", private, "-out", signature, message)
        assert offline("verify", name, message, signature, "--public-key", public).returncode == 0
    assert offline("verify", name, other, signature, "--public-key", public).returncode == NOT_VERIFIED


def test_only_a_digest_signer_signs_digests(cluster, p256, name):
    signer = cluster.identity(f"{name}-plain", ("signer", p256.name))
    done = symbolon(cluster, "sign", p256.name, "-", "--digest", input=DIGEST.hex(), identity=signer, check=False)
    assert_refused(done, DENIED, "digest")
    digest_signer = cluster.identity(name, ("digest-signer", p256.name))
    signature, _ = p256.sign(DIGEST.hex().encode(), "--digest", identity=digest_signer)
    assert p256.verifies(signature, MESSAGE)


def test_a_digest_has_32_bytes(cluster, p256):
    done = symbolon(cluster, "sign", p256.name, "-", "--digest", input="00" * 48, check=False)
    assert_refused(done, USAGE, "32 bytes")


def test_a_key_with_a_payload_rule_refuses_digests(cluster, p256_ca, name):
    for identity in None, cluster.identity(name, ("digest-signer", p256_ca.name)):
        command = ["sign", p256_ca.name, "-", "--digest"]
        done = symbolon(cluster, *command, input=DIGEST.hex(), identity=identity, check=False)
        assert_refused(done, DENIED, "x509")


def test_openssl_accepts_a_leaf_until_the_crl_lists_it(cluster, p256_ca, tmp_path):
    request, leaf, crl = tmp_path / "www.csr", tmp_path / "www.crt", tmp_path / "root.crl"
    new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", tmp_path / "www.key"]
    names = ["-subj", "/CN=www.example.org", "-addext", "subjectAltName=DNS:www.example.org"]
    run("openssl", "req", "-new", *new_key, *names, "-out", request)
    issuer = [p256_ca.name, "--issuer", p256_ca.root]
    symbolon(cluster, "x509", "issue", *issuer, request, "--out", leaf)
    verify = ["openssl", "verify", "-x509_strict", "-check_ss_sig", "-CAfile", p256_ca.root]
    run(*verify, "-verify_hostname", "www.example.org", leaf)
    root, issued = (x509.load_pem_x509_certificate(file.read_bytes()) for file in (p256_ca.root, leaf))
    for certificate in root, issued:
        verify_ecdsa(root.public_key(), certificate.signature, certificate.tbs_certificate_bytes)

    symbolon(cluster, "x509", "crl", *issuer, "--first", "--revoke", leaf, "--out", crl)
    assert "verify OK" in run("openssl", "crl", "-in", crl, "-CAfile", p256_ca.root, "-noout").stderr
    assert_refused(run(*verify, "-crl_check", "-CRLfile", crl, leaf, check=False), 2, "certificate revoked")


def test_openssl_accepts_a_certificate_request(cluster, p256_ca):
    request = symbolon(cluster, "x509", "csr", p256_ca.name, "--ca", "--subject", "CN=Issuing").stdout
    done = run("openssl", "req", "-verify", "-noout", "-pubkey", input=request)
    assert "verify OK" in done.stderr and done.stdout == p256_ca.export("pem")


def ssh_verifies(directory, allowed, signature, message=MESSAGE):
    """Whether a line of `allowed_signers`, without its principal, admits the signature for `deploy`."""
    signers, file = written(directory / "signers", f"deploy {allowed}"), written(directory / "sshsig", signature)
    command = ["ssh-keygen", "-Y", "verify", "-f", signers, "-I", "deploy", "-n", "file", "-s", file]
    return run(*command, input=message.decode(), check=False).returncode == 0


def test_openssh_verifies_a_file_signature(cluster, p256, tmp_path):
    message, public = written(tmp_path / "message", MESSAGE), p256.export("ssh")
    signature = symbolon(cluster, "sign", p256.name, message, "--format", "sshsig").stdout
    assert public.startswith("ecdsa-sha2-nistp256 ")
    assert ssh_verifies(tmp_path, public, signature)
    assert not ssh_verifies(tmp_path, public, signature, b"other")
    cluster.cli("verify", p256.name, message, "-", input=signature)


def test_openssh_trusts_a_certificate(cluster, p256, name, tmp_path):
    rule = ["--payload", "ssh-certificate", "--certificate", "user", "--principal", "deploy", "--option", "permit-*"]
    ca, user = Key(cluster, name, "ecdsa-p256", *rule, "--max-validity", "8h"), tmp_path / "id"
    run("ssh-keygen", "-q", "-t", "ecdsa", "-N", "", "-f", user)
    certificate = tmp_path / "id-cert.pub"
    symbolon(cluster, "ssh-cert", "issue", name, f"{user}.pub", "--principal", "deploy", "--out", certificate)
    sign = ["ssh-keygen", "-Y", "sign", "-f", certificate, "-n", "file"]
    signature = run(*sign, input=MESSAGE.decode(), env={"SSH_AUTH_SOCK": ""}).stdout
    assert ssh_verifies(tmp_path, f"cert-authority {ca.export('ssh')}", signature)
    assert not ssh_verifies(tmp_path, f"cert-authority {p256.export('ssh')}", signature)


def test_openssh_signs_through_the_agent(cluster, name, tmp_path_factory):
    # The path of a socket must be short.
    directory = tmp_path_factory.mktemp("ssh")
    public = Key(cluster, name, "ecdsa-p256", "--payload", "sshsig", "--namespace", "file").export("ssh")
    socket, identity = directory / "socket", cluster.identity(name, ("signer", name))
    with Process([BIN / "symbolon-agent", "--ssh", socket], directory / "log", cluster.env(identity)) as agent:
        agent.wait_for("--ssh", lambda: "listening" in agent.log())
        env = {"SSH_AUTH_SOCK": str(socket)}
        assert run("ssh-add", "-L", env=env).stdout.split()[:2] == public.split()[:2]
        sign = ["ssh-keygen", "-Y", "sign", "-f", written(directory / "key.pub", public), "-n"]
        assert ssh_verifies(directory, public, run(*sign, "file", input=MESSAGE.decode(), env=env).stdout)
        assert_refused(run(*sign, "git", input=MESSAGE.decode(), env=env, check=False), 255, "agent refused")


@pytest.mark.parametrize(("suite", "algorithm"), [("ecdsa-p256", "ES256"), ("ecdsa-secp256k1", "ES256K")])
def test_pyjwt_verifies_a_token_with_the_key_set(cluster, name, suite, algorithm):
    rule = ["--payload", "jws", "--issuer", "issuer", "--audience", "api", "--max-validity", "15m"]
    keys = jwt.PyJWKSet.from_json(Key(cluster, name, suite, *rule).export("jwks"))
    token = symbolon(cluster, "jwt", "sign", name, "--subject", "build").stdout.strip()
    key = keys[jwt.get_unverified_header(token)["kid"]]
    assert jwt.decode(token, key, [algorithm], audience="api", issuer="issuer")["sub"] == "build"
    header, _, signature = token.split(".")
    with pytest.raises(jwt.InvalidSignatureError):
        jwt.decode(f"{header}.e30.{signature}", key, [algorithm])


def test_an_attestation_is_a_dsse_envelope_with_a_der_signature(cluster, name, tmp_path):
    kind, predicate = "application/vnd.in-toto+json", ["--predicate-type", "https://example.org/tests/v1"]
    key = Key(cluster, name, "ecdsa-p256", "--payload", "dsse", "--payload-type", kind, *predicate)
    files = [written(tmp_path / "app", MESSAGE), "--predicate", written(tmp_path / "tests.json", "{}")]
    envelope = json.loads(symbolon(cluster, "attest", name, *files, *predicate).stdout)
    payload, [signature] = base64.b64decode(envelope["payload"]), envelope["signatures"]
    assert json.loads(payload)["subject"][0]["digest"]["sha256"] == DIGEST.hex()
    signed = f"DSSEv1 {len(kind)} {kind} {len(payload)} ".encode() + payload
    assert key.verifies(base64.b64decode(signature["sig"]), signed)
