"""Ed25519 signatures and MACs."""

import os

import pytest
from cryptography.hazmat.primitives.serialization import load_der_public_key

from aws_client import create, describe, refused

SIGN = {"Message": b"data", "SigningAlgorithm": "ED25519_SHA_512"}
MAC = {"Message": b"data", "MacAlgorithm": "HMAC_SHA_256"}


@pytest.mark.parametrize("size", [1, 4096])
def test_signatures_verify_under_openssl(kms, signing_key, size):
    request = SIGN | {"KeyId": signing_key, "Message": os.urandom(size)}
    signed, public = kms.sign(**request), kms.get_public_key(KeyId=signing_key)
    load_der_public_key(public["PublicKey"]).verify(signed["Signature"], request["Message"])
    verified = kms.verify(**request, MessageType="RAW", Signature=signed["Signature"])
    assert verified["SignatureValid"]
    assert signed["KeyId"] == public["KeyId"] == verified["KeyId"] == signing_key
    assert (public["KeySpec"], public["KeyUsage"]) == ("ECC_NIST_EDWARDS25519", "SIGN_VERIFY")
    assert public["SigningAlgorithms"] == [signed["SigningAlgorithm"]] == ["ED25519_SHA_512"]


def test_a_bad_signature_is_an_error(kms, signing_key):
    signature = kms.sign(KeyId=signing_key, **SIGN)["Signature"]
    for wrong in {"Message": b"other"}, {"Signature": signature[:-1]}, {"Signature": bytes(64)}:
        with refused("KMSInvalidSignature"):
            kms.verify(KeyId=signing_key, **SIGN | {"Signature": signature} | wrong)


def test_only_pure_ed25519_over_a_raw_message(kms, key, signing_key):
    for kind, wrong in [
        ("InvalidKeyUsage", {"KeyId": key}),
        ("InvalidKeyUsage", {"SigningAlgorithm": "ED25519_PH_SHA_512"}),
        ("InvalidKeyUsage", {"SigningAlgorithm": "ECDSA_SHA_256"}),
        ("Validation", {"MessageType": "DIGEST", "Message": bytes(64)}),
        ("Validation", {"Message": b""}),
        ("Validation", {"Message": bytes(4097)}),
    ]:
        request = SIGN | {"KeyId": signing_key} | wrong
        with refused(kind):
            kms.sign(**request)
        with refused(kind):
            kms.verify(**request, Signature=bytes(64))


def test_symmetric_keys_have_no_public_key(kms, key, mac_key):
    for symmetric in key, mac_key:
        with refused("UnsupportedOperation"):
            kms.get_public_key(KeyId=symmetric)


@pytest.mark.parametrize("bits", [224, *(pytest.param(bits, marks=pytest.mark.long) for bits in (256, 384, 512))])
def test_macs_are_deterministic_and_as_long_as_hmacs(kms, bits):
    key = create(kms, KeySpec=f"HMAC_{bits}", KeyUsage="GENERATE_VERIFY_MAC")
    request = {"KeyId": key, "Message": bytes(4096), "MacAlgorithm": f"HMAC_SHA_{bits}"}
    mac = kms.generate_mac(**request)["Mac"]
    assert len(mac) * 8 == bits and kms.generate_mac(**request)["Mac"] == mac
    assert kms.verify_mac(**request, Mac=mac)["MacValid"]
    assert describe(kms, key)["MacAlgorithms"] == [request["MacAlgorithm"]]


def test_a_bad_mac_is_an_error(kms, key, mac_key):
    request = MAC | {"KeyId": mac_key, "Mac": kms.generate_mac(KeyId=mac_key, **MAC)["Mac"]}
    for kind, wrong in [
        ("KMSInvalidMac", {"Message": b"other"}),
        ("KMSInvalidMac", {"Mac": request["Mac"][:-1]}),
        ("InvalidKeyUsage", {"MacAlgorithm": "HMAC_SHA_512"}),
        ("InvalidKeyUsage", {"KeyId": key}),
        ("Validation", {"Mac": b""}),
        ("Validation", {"Message": b""}),
        ("Validation", {"Message": bytes(4097)}),
    ]:
        with refused(kind):
            kms.verify_mac(**request | wrong)


def test_a_dry_run_returns_no_signature_or_mac(kms, signing_key, mac_key):
    sign, mac = SIGN | {"KeyId": signing_key}, MAC | {"KeyId": mac_key}
    for operation, request in [
        (kms.sign, sign),
        (kms.verify, sign | {"Signature": kms.sign(**sign)["Signature"]}),
        (kms.generate_mac, mac),
        (kms.verify_mac, mac | {"Mac": kms.generate_mac(**mac)["Mac"]}),
    ]:
        with refused("DryRunOperation"):
            operation(**request, DryRun=True)
