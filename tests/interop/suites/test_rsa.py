"""An imported RSA key through the agent's listeners and in tokens, against the whole key."""

import base64
import hashlib

import jwt
import pytest
from cryptography.hazmat.primitives.serialization import load_der_public_key, load_pem_public_key
from hvac.exceptions import InvalidRequest

import aws_client
import gcp_client
from harness import run
from suite_support import MESSAGE, RsaKey, curl, symbolon, tls_agent
from vault_support import b64, client_of

SCHEMES = [(is_pss, bits) for is_pss in (False, True) for bits in (256, 384, 512)]


@pytest.fixture(scope="module")
def key(cluster):
    return RsaKey(cluster, "rsa")


def digest(bits):
    return hashlib.new(f"sha{bits}", MESSAGE).digest()


@pytest.mark.parametrize(("is_pss", "bits"), SCHEMES)
def test_hvac_signs_and_verifies(agent, key, is_pss, bits):
    transit, paddings = client_of(agent).secrets.transit, {True: "pss", False: "pkcs1v15"}
    form = {"hash_algorithm": f"sha2-{bits}", "signature_algorithm": paddings[is_pss]}
    for data, prehashed in (MESSAGE, False), (digest(bits), True):
        signature = transit.sign_data(key.name, b64(data), prehashed=prehashed, **form)["data"]["signature"]
        key.check(base64.b64decode(signature.removeprefix("vault:v1:")), is_pss, bits)

    def is_valid(data, **other):
        return transit.verify_signed_data(key.name, b64(data), signature=signature, **form | other)["data"]["valid"]

    assert is_valid(MESSAGE) and not is_valid(b"other")
    assert not is_valid(MESSAGE, signature_algorithm=paddings[not is_pss])


def test_transit_shows_the_key_and_refuses_what_it_cannot_do(agent, key):
    transit = client_of(agent).secrets.transit
    shown = transit.read_key(key.name)["data"]
    assert (shown["type"], shown["imported_key"], shown["supports_encryption"]) == ("rsa-2048", True, False)
    assert load_pem_public_key(shown["keys"]["1"]["public_key"].encode()) == key.whole.public_key()
    signature = transit.sign_data(key.name, b64(MESSAGE))["data"]["signature"]
    key.check(base64.b64decode(signature.removeprefix("vault:v1:")), True, 256)
    for wrong, reason in [({"hash_algorithm": "sha2-224"}, "sha2-256"), ({"salt_length": "20"}, "salt")]:
        with pytest.raises(InvalidRequest, match=reason):
            transit.sign_data(key.name, b64(MESSAGE), **wrong)


@pytest.mark.parametrize(("is_pss", "bits"), SCHEMES)
def test_boto3_signs_and_verifies(agent, key, is_pss, bits):
    kms, algorithm = aws_client.connect(agent), f"RSASSA_{'PSS' if is_pss else 'PKCS1_V1_5'}_SHA_{bits}"
    shown = kms.get_public_key(KeyId=f"alias/{key.name}")
    assert load_der_public_key(shown["PublicKey"]) == key.whole.public_key()
    assert shown["KeySpec"] == "RSA_2048" and algorithm in shown["SigningAlgorithms"]
    call = {"KeyId": f"alias/{key.name}", "SigningAlgorithm": algorithm}
    for kind, message in ("RAW", MESSAGE), ("DIGEST", digest(bits)):
        signature = kms.sign(**call, Message=message, MessageType=kind)["Signature"]
        key.check(signature, is_pss, bits)
        assert kms.verify(**call, Message=message, MessageType=kind, Signature=signature)["SignatureValid"]
    other = next(one for one in shown["SigningAlgorithms"] if one != algorithm)
    with aws_client.refused("KMSInvalidSignature"):
        kms.verify(**call | {"SigningAlgorithm": other}, Message=MESSAGE, Signature=signature)
    with aws_client.refused("Validation", f"{bits // 8} bytes"):
        kms.sign(**call, Message=bytes(20), MessageType="DIGEST")


@pytest.mark.parametrize(
    ("options", "algorithm"),
    [([], "RSA_SIGN_PKCS1_2048_SHA256"), (["--tag", "gcp.rsa-scheme=pss-sha256"], "RSA_SIGN_PSS_2048_SHA256")],
)
def test_googles_client_signs_by_the_keys_tag(cluster, agent, name, options, algorithm):
    key = RsaKey(cluster, name, *options)
    version = f"{gcp_client.LOCATION}/keyRings/default/cryptoKeys/{name}/cryptoKeyVersions/1"
    for client in gcp_client.connect(agent), gcp_client.connect_grpc(agent):
        assert client.get_public_key(name=version).algorithm.name == algorithm
        for content in {"digest": {"sha256": digest(256)}}, {"data": MESSAGE}:
            key.check(client.asymmetric_sign({"name": version} | content).signature, "PSS" in algorithm, 256)
        with gcp_client.refused("INVALID_ARGUMENT", "digest"):
            client.asymmetric_sign({"name": version, "digest": {"sha512": digest(512)}})


def test_pyjwt_verifies_tokens_with_the_key_set(cluster, name):
    RsaKey(cluster, name, "--payload", "jws", "--issuer", "issuer", "--audience", "api", "--max-validity", "15m")
    keys = jwt.PyJWKSet.from_json(cluster.cli("key", "export-public", name, "--format", "jwks"))
    for algorithm, options in ("RS256", []), ("PS256", ["--rsa-scheme", "pss-sha256"]):
        token = symbolon(cluster, "jwt", "sign", name, "--subject", "build", *options).stdout.strip()
        public = keys[jwt.get_unverified_header(token)["kid"]].key
        assert jwt.decode(token, public, [algorithm], audience="api", issuer="issuer")["sub"] == "build"


def test_the_tls_listener_serves_under_an_existing_certificate(cluster, name, tmp_path, upstream, require):
    require("curl")
    key, certificate = RsaKey(cluster, name, "--payload", "tls13-server"), tmp_path / "www.crt"
    names = ["-subj", "/CN=www", "-addext", "subjectAltName=IP:127.0.0.1"]
    run("openssl", "req", "-x509", "-key", "/dev/stdin", *names, "-out", certificate, input=key.pem)
    with tls_agent(cluster, tmp_path, upstream, name, certificate) as agent:
        assert curl(agent, certificate).stdout == "upstream", agent.log()
