"""Threshold ML-DSA against OpenSSL, cryptography, jwcrypto, and the clients of Vault, AWS and Google."""

import base64
import hashlib
import json
import re
import sys
from pathlib import Path

import pytest
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import mldsa
from cryptography.hazmat.primitives.serialization import load_der_public_key, load_pem_public_key
from google.protobuf import json_format
from jwcrypto import jwk, jws, jwt

import aws_client
import gcp_client
from engine_support import Api
from harness import Agent, Cluster, Process, free_ports, run
from suite_support import MESSAGE, NOT_VERIFIED, Key, assert_refused, offline, symbolon, tls_agent, written
from vault_support import b64

LEVELS = [44, 65, 87]
HOST = "www.example.org"
CA_RULE = ["--payload", "x509", "--subject", "CN=*", "--dns", "*.example.org", "--max-validity", "1y"]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.cli("cluster", "settings", "--enable", "ml-dsa")
        yield cluster


@pytest.fixture(scope="module")
def agent(cluster, tmp_path_factory):
    with Agent(cluster, tmp_path_factory.mktemp("agent")) as agent:
        yield agent


@pytest.fixture(scope="module")
def openssl(tool):
    return tool("openssl")


def mu_of(public):
    """The digest that stands for `MESSAGE` with an empty context (FIPS 204, algorithm 7)."""
    return hashlib.shake_256(hashlib.shake_256(public.public_bytes_raw()).digest(64) + b"\0\0" + MESSAGE).digest(64)


def handshake(openssl, port, root):
    """What OpenSSL says of a connection that it has verified."""
    checks = ["-CAfile", root, "-verify_return_error", "-verify_hostname", HOST]
    return run(openssl, "s_client", "-connect", f"127.0.0.1:{port}", "-brief", *checks).stderr


def test_an_independent_implementation_agrees_with_the_vector():
    script = Path(__file__).parents[3] / "protocol/tests/vectors/check_ml_dsa.py"
    assert "rejected nonces agree, and the signature verifies" in run(sys.executable, script).stdout


@pytest.mark.parametrize("level", LEVELS)
def test_outside_verifiers_and_symbolon_verify_each_other(cluster, openssl, name, tmp_path, level):
    key, message = Key(cluster, name, f"ml-dsa-{level}"), written(tmp_path / "message", MESSAGE)
    pem = written(tmp_path / "key.pem", key.export("pem"))
    public = load_pem_public_key(pem.read_bytes())
    assert isinstance(public, getattr(mldsa, f"MLDSA{level}PublicKey")) and public.public_bytes_raw() == key.public
    public.verify(key.sign()[0], MESSAGE)
    public.verify(key.sign(mu_of(public).hex().encode(), "--digest", "--version", "1")[0], MESSAGE)
    signature = written(tmp_path / "signature", key.sign(MESSAGE, "--ml-dsa-context", "firmware")[0])
    public.verify(signature.read_bytes(), MESSAGE, b"firmware")
    with pytest.raises(InvalidSignature):
        public.verify(signature.read_bytes(), MESSAGE)
    in_context = ["-in", message, "-pkeyopt", "context-string:firmware"]
    run(openssl, "pkeyutl", "-verify", "-pubin", "-inkey", pem, "-sigfile", signature, *in_context)

    private = tmp_path / "private.pem"
    run(openssl, "genpkey", "-algorithm", f"ML-DSA-{level}", "-out", private)
    run(openssl, "pkey", "-in", private, "-pubout", "-out", pem)
    written(message, MESSAGE * 2**18)
    run(openssl, "pkeyutl", "-sign", "-inkey", private, "-out", signature, *in_context)
    verify = ["verify", name, message, signature, "--public-key", pem]
    assert offline(*verify, "--ml-dsa-context", "firmware").returncode == 0
    assert offline(*verify).returncode == NOT_VERIFIED


def test_openssl_shakes_hands_under_a_chain_from_the_cluster(cluster, openssl, name, tmp_path):
    root_key = Key(cluster, f"{name}-root", "ml-dsa-87", *CA_RULE, "--authority").name
    issuing = Key(cluster, name, "ml-dsa-65", *CA_RULE, "--allow-csr", "--allow-crl")
    root, ca, leaf, crl, private = (tmp_path / file for file in ("root", "ca", "leaf", "crl", "private"))
    symbolon(cluster, "x509", "root", root_key, "--subject", "CN=Root", "--out", root)
    request = written(tmp_path / "csr", symbolon(cluster, "x509", "csr", name, "--ca", "--subject", "CN=CA").stdout)
    checked = run(openssl, "req", "-verify", "-noout", "-pubkey", "-in", request)
    assert "verify OK" in checked.stderr + checked.stdout and issuing.export("pem") in checked.stdout
    symbolon(cluster, "x509", "issue", root_key, request, "--issuer", root, "--ca", "--out", ca)
    names = ["-subj", f"/CN={HOST}", "-addext", f"subjectAltName=DNS:{HOST}"]
    run(openssl, "req", "-new", "-newkey", "ML-DSA-44", "-nodes", "-keyout", private, *names, "-out", request)
    symbolon(cluster, "x509", "issue", name, request, "--issuer", ca, "--out", leaf)
    verify = [openssl, "verify", "-x509_strict", "-check_ss_sig", "-CAfile", root, "-untrusted", ca]
    run(*verify, "-verify_hostname", HOST, leaf)

    port = free_ports()
    serve = ["s_server", "-accept", f"127.0.0.1:{port}", "-www", "-key", private, "-cert", leaf, "-cert_chain", ca]
    with Process([openssl, *serve], tmp_path / "log") as server:
        server.wait_for("s_server", lambda: "ACCEPT" in server.log())
        assert re.search(r"Signature type: mldsa44\nVerification: OK", handshake(openssl, port, root))

    symbolon(cluster, "x509", "crl", name, "--issuer", ca, "--first", "--revoke", leaf, "--out", crl)
    assert_refused(run(*verify, "-crl_check", "-CRLfile", crl, leaf, check=False), 2, "certificate revoked")


def test_a_classical_ca_certifies_a_key_that_serves_tls_from_the_cluster(cluster, openssl, upstream, name, tmp_path):
    ca = Key(cluster, f"{name}-ca", "ed25519", *CA_RULE, "--authority").name
    root, leaf = tmp_path / "root", tmp_path / "leaf"
    symbolon(cluster, "x509", "root", ca, "--subject", "CN=Root", "--out", root)
    Key(cluster, name, "ml-dsa-65", "--payload", "tls13-server")
    subject = ["--subject-key", name, "--subject", f"CN={HOST}", "--dns", HOST]
    symbolon(cluster, "x509", "issue", ca, "--issuer", root, *subject, "--out", leaf)
    with tls_agent(cluster, tmp_path, upstream, name, leaf) as server:
        assert re.search(r"Signature type: mldsa65\nVerification: OK", handshake(openssl, server.port, root))


@pytest.mark.parametrize("level", LEVELS)
def test_jwcrypto_verifies_a_token_with_the_key_set(cluster, name, level):
    rule = ["--payload", "jws", "--issuer", "issuer", "--audience", "api", "--max-validity", "15m"]
    keys = jwk.JWKSet.from_json(Key(cluster, name, f"ml-dsa-{level}", *rule).export("jwks"))
    token = symbolon(cluster, "jwt", "sign", name, "--subject", "build").stdout.strip()
    checked = jwt.JWT(jwt=token, key=keys, algs=[f"ML-DSA-{level}"], check_claims={"iss": "issuer", "aud": "api"})
    assert json.loads(checked.claims)["sub"] == "build"
    key = keys.get_key(json.loads(checked.header)["kid"])
    header, _, signature = token.split(".")
    with pytest.raises(jws.InvalidJWSSignature):
        jwt.JWT(jwt=f"{header}.e30.{signature}", key=key, algs=[f"ML-DSA-{level}"])


def test_transit_creates_rotates_signs_and_verifies(agent, name):
    transit = Api(agent.vault, agent.token, "transit")
    transit.write(f"keys/{name}", type="mldsa-44")
    shown = transit.write(f"keys/{name}/rotate")
    assert (shown["type"], shown["latest_version"]) == ("mldsa-44", 2)
    public = mldsa.MLDSA44PublicKey.from_public_bytes(base64.b64decode(shown["keys"]["2"]["public_key"]))
    forms = [{"input": b64(MESSAGE)}, {"input": b64(mu_of(public)), "prehashed": True, "hash_algorithm": "mldsa-mu"}]
    for form in forms:
        signature = transit.write(f"sign/{name}", **form)["signature"]
        public.verify(base64.b64decode(signature.removeprefix("vault:v2:")), MESSAGE)
        assert all(transit.write(f"verify/{name}", signature=signature, **other)["valid"] for other in forms)
        assert not transit.write(f"verify/{name}", signature=signature, input=b64(b"other"))["valid"]
    transit.refuses(400, "mldsa-mu", f"sign/{name}", input=b64(bytes(64)), prehashed=True)
    transit.refuses(400, "64 bytes", f"sign/{name}", **forms[1] | {"input": b64(bytes(32))})
    batch = transit.write(f"sign/{name}", batch_input=[forms[0]] * 9)["batch_results"]
    assert len({result["signature"] for result in batch}) == 9


def test_boto3_signs_and_verifies(agent):
    kms = aws_client.connect(agent)
    key = {"KeyId": aws_client.create(kms, KeySpec="ML_DSA_65", KeyUsage="SIGN_VERIFY")}
    shown = kms.get_public_key(**key)
    assert (shown["KeySpec"], shown["SigningAlgorithms"]) == ("ML_DSA_65", ["ML_DSA_SHAKE_256"])
    public = load_der_public_key(shown["PublicKey"])
    key["SigningAlgorithm"] = "ML_DSA_SHAKE_256"
    forms = [{"Message": MESSAGE, "MessageType": "RAW"}, {"Message": mu_of(public), "MessageType": "EXTERNAL_MU"}]
    for form in forms:
        signature = kms.sign(**key, **form)["Signature"]
        public.verify(signature, MESSAGE)
        assert all(kms.verify(**key, **other, Signature=signature)["SignatureValid"] for other in forms)
        with aws_client.refused("KMSInvalidSignature"):
            kms.verify(**key, **form | {"Message": bytes(64)}, Signature=signature)
    with aws_client.refused("Validation", "EXTERNAL_MU"):
        kms.sign(**key, Message=bytes(64), MessageType="DIGEST")


@pytest.mark.parametrize(
    ("algorithm", "connect"),
    [("PQ_SIGN_ML_DSA_87", gcp_client.connect), ("PQ_SIGN_ML_DSA_44_EXTERNAL_MU", gcp_client.connect_grpc)],
)
def test_googles_client_signs(agent, name, monkeypatch, algorithm, connect):
    monkeypatch.setattr(json_format, "Parse", gcp_client.parse_strictly)
    client = connect(agent)
    settings = {"purpose": "ASYMMETRIC_SIGN", "version_template": {"algorithm": algorithm}}
    version = gcp_client.version(gcp_client.create(client, gcp_client.create_ring(client, name), name, settings))
    shown = client.get_public_key({"name": version, "public_key_format": "NIST_PQC"})
    public = load_pem_public_key(shown.pem.encode())
    assert (shown.algorithm.name, shown.public_key.data) == (algorithm, public.public_bytes_raw())
    signed = {"digest": {"external_mu": mu_of(public)}} if algorithm.endswith("MU") else {"data": MESSAGE}
    public.verify(client.asymmetric_sign({"name": version, **signed}).signature, MESSAGE)
    with gcp_client.refused("INVALID_ARGUMENT", "digest"):
        client.asymmetric_sign({"name": version, "digest": {"sha512": bytes(64)}})
    if not algorithm.endswith("MU"):
        with gcp_client.refused("INVALID_ARGUMENT", "_EXTERNAL_MU"):
            client.asymmetric_sign({"name": version, "digest": {"external_mu": mu_of(public)}})


def test_a_pki_mount_issues_signs_and_revokes(agent, openssl, name, tmp_path):
    pki = Api(agent.vault, agent.token).enable("pki", name)
    made = pki.write("root/generate/internal", common_name="Root", key_type="mldsa", key_bits=65, ttl="24h")
    root = written(tmp_path / "root", made["certificate"])
    assert "Signature Algorithm: ML-DSA-65" in run(openssl, "x509", "-in", root, "-noout", "-text").stdout
    names = {"allowed_domains": "example.org", "allow_subdomains": True}
    pki.write("roles/web", **names, key_type="mldsa", key_bits=44, ttl="1h")
    issued = pki.write("issue/web", common_name=HOST)
    leaf, private = written(tmp_path / "leaf", issued["certificate"]), written(tmp_path / "key", issued["private_key"])
    certified = run(openssl, "x509", "-in", leaf, "-noout", "-pubkey").stdout
    assert (issued["private_key_type"], run(openssl, "pkey", "-in", private, "-pubout").stdout) == ("mldsa", certified)
    request = run(openssl, "req", "-new", "-key", private, "-subj", f"/CN={HOST}").stdout
    signed = written(tmp_path / "signed", pki.write("sign/web", csr=request)["certificate"])

    pki.write("revoke", serial_number=issued["serial_number"])
    crl = written(tmp_path / "crl", pki.ok("GET", "crl/pem").text)
    verify = [openssl, "verify", "-x509_strict", "-check_ss_sig", "-CAfile", root, "-crl_check", "-CRLfile", crl]
    run(*verify, signed)
    assert_refused(run(*verify, leaf, check=False), 2, "certificate revoked")
