"""ECDSA through the agent's Vault, AWS and Google listeners."""

import base64
import json

import pytest
from cryptography.hazmat.primitives.serialization import load_der_public_key, load_pem_public_key
from google.protobuf import json_format
from hvac.exceptions import Forbidden, InvalidRequest

import aws_client
import gcp_client
from harness import run
from suite_support import DIGEST, MESSAGE, assert_refused, der_of, verify_ecdsa, written
from vault_support import b64, client_of


@pytest.mark.long
def test_cosign_signs_a_blob(agent, name, tool, upstream, tmp_path):
    env = {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token}
    # A request for any host but loopback would go to a local server that refuses it.
    env |= dict.fromkeys(["HTTP_PROXY", "HTTPS_PROXY"], f"http://{upstream}")
    cosign, key, bundle = tool("cosign"), f"hashivault://{name}", tmp_path / "bundle"
    blob, other = written(tmp_path / "blob", MESSAGE), written(tmp_path / "other", b"other")
    # They name no service, so cosign uses none.
    config = {"mediaType": "application/vnd.dev.sigstore.signingconfig.v0.2+json"}
    root = {"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1"}
    config, root = written(tmp_path / "config", json.dumps(config)), written(tmp_path / "root", json.dumps(root))
    common = ["--bundle", bundle, "--trusted-root", root]

    run(cosign, "generate-key-pair", "--kms", key, "--output-key-prefix", tmp_path / "cosign", env=env)
    run(cosign, "sign-blob", "--yes", "--key", key, "--signing-config", config, *common, blob, env=env)
    for public in key, tmp_path / "cosign.pub":
        verify = [cosign, "verify-blob", "--insecure-ignore-tlog", "--key", public, *common]
        assert "Verified OK" in run(*verify, blob, env=env).stderr
        assert_refused(run(*verify, other, env=env, check=False), 1, "signature|digest")


@pytest.mark.parametrize("marshaling", ["asn1", "jws"])
def test_hvac_signs_and_verifies(agent, name, marshaling):
    transit, form = client_of(agent).secrets.transit, {"marshaling_algorithm": marshaling}
    transit.create_key(name, key_type="ecdsa-p256")
    shown = transit.read_key(name)["data"]
    assert (shown["type"], shown["keys"]["1"]["name"], shown["supports_signing"]) == ("ecdsa-p256", "P-256", True)
    signature = transit.sign_data(name, b64(MESSAGE), **form)["data"]["signature"]
    text = signature.removeprefix("vault:v1:")
    if marshaling == "asn1":
        der = base64.b64decode(text, validate=True)
    else:
        der = der_of(base64.urlsafe_b64decode(f"{text}=="))
    verify_ecdsa(load_pem_public_key(shown["keys"]["1"]["public_key"].encode()), der)

    def is_valid(data, **more):
        return transit.verify_signed_data(name, b64(data), signature=signature, **form, **more)["data"]["valid"]

    assert is_valid(MESSAGE) and is_valid(DIGEST, prehashed=True)
    assert not is_valid(DIGEST) and not is_valid(bytes(32), prehashed=True)


def test_transit_refuses_other_hashes_and_a_plain_signers_digest(cluster, agent, p256, start_agent, name):
    transit = client_of(agent).secrets.transit
    with pytest.raises(InvalidRequest, match="only the hash_algorithm sha2-256"):
        transit.sign_data(p256.name, b64(MESSAGE), hash_algorithm="sha2-384")
    with pytest.raises(InvalidRequest, match="32 bytes"):
        transit.sign_data(p256.name, b64(MESSAGE), prehashed=True)
    plain = start_agent(cluster, cluster.identity(name, ("signer", p256.name)))
    with pytest.raises(Forbidden, match="digest"):
        client_of(plain).secrets.transit.sign_data(p256.name, b64(DIGEST), prehashed=True)


@pytest.mark.parametrize(
    ("spec", "curve", "kind"), [("ECC_NIST_P256", "secp256r1", "RAW"), ("ECC_SECG_P256K1", "secp256k1", "DIGEST")]
)
def test_boto3_signs_and_verifies(agent, spec, curve, kind):
    kms, inputs = aws_client.connect(agent), {"RAW": MESSAGE, "DIGEST": DIGEST}
    key = {"KeyId": aws_client.create(kms, KeySpec=spec, KeyUsage="SIGN_VERIFY")}
    shown = kms.get_public_key(**key)
    public = load_der_public_key(shown["PublicKey"])
    assert (shown["KeySpec"], shown["SigningAlgorithms"], public.curve.name) == (spec, ["ECDSA_SHA_256"], curve)
    key["SigningAlgorithm"] = "ECDSA_SHA_256"
    signature = kms.sign(**key, Message=inputs[kind], MessageType=kind)["Signature"]
    verify_ecdsa(public, signature)
    for message_type, message in inputs.items():
        assert kms.verify(**key, Message=message, MessageType=message_type, Signature=signature)["SignatureValid"]
        with aws_client.refused("KMSInvalidSignature"):
            kms.verify(**key, Message=bytes(32), MessageType=message_type, Signature=signature)
    with aws_client.refused("Validation", "32 bytes"):
        kms.sign(**key, Message=bytes(48), MessageType="DIGEST")
    with aws_client.refused("InvalidKeyUsage"):
        kms.sign(**key | {"SigningAlgorithm": "ECDSA_SHA_384"}, Message=MESSAGE)


@pytest.mark.parametrize(
    ("algorithm", "curve"), [("EC_SIGN_P256_SHA256", "secp256r1"), ("EC_SIGN_SECP256K1_SHA256", "secp256k1")]
)
def test_googles_client_signs_a_digest(agent, name, monkeypatch, algorithm, curve):
    monkeypatch.setattr(json_format, "Parse", gcp_client.parse_strictly)
    client = gcp_client.connect(agent)
    settings = {"purpose": "ASYMMETRIC_SIGN", "version_template": {"algorithm": algorithm}}
    version = gcp_client.version(gcp_client.create(client, gcp_client.create_ring(client, name), name, settings))
    shown = client.get_public_key(name=version)
    public = load_pem_public_key(shown.pem.encode())
    assert (shown.algorithm.name, public.curve.name) == (algorithm, curve)
    request = {"name": version, "digest": {"sha256": DIGEST}, "digest_crc32c": gcp_client.crc32c(DIGEST)}
    signed = client.asymmetric_sign(request)
    verify_ecdsa(public, signed.signature)
    assert signed.verified_digest_crc32c and signed.signature_crc32c == gcp_client.crc32c(signed.signature)
    for wrong in {"digest_crc32c": 1}, {"digest": {"sha384": bytes(48)}, "digest_crc32c": None}, {"data": MESSAGE}:
        with gcp_client.refused("INVALID_ARGUMENT", "digest"):
            client.asymmetric_sign(request | wrong)


def test_transit_signs_with_a_named_version_that_the_rule_covers(cluster, agent, name):
    transit = client_of(agent).secrets.transit
    transit.create_key(name, key_type="ecdsa-p256")
    transit.rotate_key(name)
    cluster.cli("key", "policy", name, "--earlier-versions-sign", "1d")
    transit.rotate_key(name)
    versions = transit.read_key(name)["data"]["keys"]
    for number in 2, 3:
        signature = transit.sign_data(name, b64(MESSAGE), key_version=number)["data"]["signature"]
        der = base64.b64decode(signature.removeprefix(f"vault:v{number}:"), validate=True)
        verify_ecdsa(load_pem_public_key(versions[str(number)]["public_key"].encode()), der)
    with pytest.raises(InvalidRequest, match="does not sign"):
        transit.sign_data(name, b64(MESSAGE), key_version=1)
    transit.update_key_configuration(name, min_encryption_version=3)
    with pytest.raises(InvalidRequest, match="minimum encryption"):
        transit.sign_data(name, b64(MESSAGE), key_version=2)


def test_googles_client_keeps_its_version_across_a_rotation(cluster, agent, name):
    client = gcp_client.connect(agent)
    settings = {"purpose": "ASYMMETRIC_SIGN", "version_template": {"algorithm": "EC_SIGN_P256_SHA256"}}
    key = gcp_client.create(client, gcp_client.create_ring(client, name), name, settings)
    pinned = gcp_client.version(key)
    public = load_pem_public_key(client.get_public_key(name=pinned).pem.encode())
    cluster.cli("key", "policy", f"{name}/{name}", "--earlier-versions-sign", "1d")
    gcp_client.add_version(client, key)
    signed = client.asymmetric_sign({"name": pinned, "digest": {"sha256": DIGEST}})
    assert signed.name == pinned
    verify_ecdsa(public, signed.signature)

    assert client.get_crypto_key_version(name=pinned).state.name == "ENABLED"
    with gcp_client.refused("FAILED_PRECONDITION", "destroy it"):
        client.update_crypto_key_version(
            crypto_key_version={"name": pinned, "state": "DISABLED"}, update_mask={"paths": ["state"]}
        )
    assert client.destroy_crypto_key_version(name=pinned).state.name == "DESTROY_SCHEDULED"
    with gcp_client.refused("FAILED_PRECONDITION"):
        client.asymmetric_sign({"name": pinned, "digest": {"sha256": DIGEST}})
