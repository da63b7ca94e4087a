"""Encryption, signatures, MACs and random bytes, with their checksums."""

import os

import pytest
from cryptography.hazmat.primitives.serialization import load_der_public_key, load_pem_public_key

from gcp_client import LOCATION, crc32c, create, decrypt, encrypt, refused, version

AAD = "additional_authenticated_data"
LIMIT = 64 * 1024
SIZES = [1, pytest.param(LIMIT, marks=pytest.mark.long)]


def checksummed(**fields):
    return fields | {f"{name}_crc32c": crc32c(data) for name, data in fields.items()}


def test_the_reference_checksum_is_that_of_rfc_3720():
    assert (crc32c(bytes(32)), crc32c(bytes(range(32)))) == (0x8A9136AA, 0x46DD794E)


@pytest.mark.parametrize("size", SIZES)
def test_encryption_with_checksums(client, key, size):
    plaintext, aad = os.urandom(size), {AAD: os.urandom(size)}
    encrypted = client.encrypt({"name": key, **checksummed(plaintext=plaintext, **aad)})
    assert encrypted.verified_plaintext_crc32c and encrypted.verified_additional_authenticated_data_crc32c
    assert (encrypted.name, encrypted.ciphertext_crc32c) == (version(key), crc32c(encrypted.ciphertext))
    decrypted = client.decrypt({"name": key, **checksummed(ciphertext=encrypted.ciphertext, **aad)})
    assert (decrypted.plaintext, decrypted.plaintext_crc32c) == (plaintext, crc32c(plaintext))
    assert decrypted.used_primary and decrypted.protection_level.name == "SOFTWARE"


def test_only_a_given_checksum_counts_as_verified(client, key, signing_version, mac_version):
    encrypted = client.encrypt({"name": key, "plaintext": b"data", **checksummed(**{AAD: b""})})
    assert not encrypted.verified_plaintext_crc32c and encrypted.verified_additional_authenticated_data_crc32c
    assert not client.asymmetric_sign({"name": signing_version, "data": b"data"}).verified_data_crc32c
    assert not client.mac_sign(name=mac_version, data=b"data").verified_data_crc32c
    verified = client.mac_verify(name=mac_version, data=b"data", mac=bytes(32))
    assert not verified.verified_data_crc32c and not verified.verified_mac_crc32c


def test_every_checksum_is_checked(client, key, signing_version, mac_version):
    for method, name, fields in [
        (client.encrypt, key, {"plaintext": b"data", AAD: b"aad"}),
        (client.decrypt, key, {"ciphertext": encrypt(client, key), AAD: b""}),
        (client.asymmetric_sign, signing_version, {"data": b"data"}),
        (client.mac_sign, mac_version, {"data": b"data"}),
        (client.mac_verify, mac_version, {"data": b"data", "mac": bytes(32)}),
    ]:
        for field, data in fields.items():
            with refused("INVALID_ARGUMENT", f"The checksum in field {field}_crc32c did not match"):
                method({"name": name, **checksummed(**fields), f"{field}_crc32c": crc32c(data) ^ 1})


def test_decryption_needs_the_same_key_data_and_ciphertext(client, key, own_key):
    ciphertext = encrypt(client, key, **{AAD: b"aad"})
    assert decrypt(client, key, ciphertext, **{AAD: b"aad"}) == b"data"
    for name, given, aad in [
        (key, ciphertext, b""),
        (key, ciphertext, b"other"),
        (key, ciphertext[:-1], b"aad"),
        (key, b"junk", b"aad"),
        (own_key, ciphertext, b"aad"),
    ]:
        with refused("INVALID_ARGUMENT", "Decryption failed"):
            decrypt(client, name, given, **{AAD: aad})


def test_empty_and_oversized_input(client, key, signing_version, mac_version):
    for method, name, field in [
        (client.encrypt, key, "plaintext"),
        (client.asymmetric_sign, signing_version, "data"),
        (client.mac_sign, mac_version, "data"),
    ]:
        for data in b"", bytes(LIMIT + 1):
            with refused("INVALID_ARGUMENT", field):
                method({"name": name, field: data})
    with refused("INVALID_ARGUMENT", "ciphertext"):
        decrypt(client, key, b"")
    with refused("INVALID_ARGUMENT"):
        encrypt(client, key, **{AAD: bytes(LIMIT + 1)})


def test_a_key_serves_only_its_purpose(client, key, signing_version, mac_version):
    for method, request in [
        (client.encrypt, {"name": signing_version, "plaintext": b"data"}),
        (client.asymmetric_sign, {"name": mac_version, "data": b"data"}),
        (client.mac_sign, {"name": version(key), "data": b"data"}),
        (client.get_public_key, {"name": version(key)}),
    ]:
        with refused("FAILED_PRECONDITION", "purpose"):
            method(request)


@pytest.mark.parametrize("size", SIZES)
def test_signatures_verify_under_openssl(client, signing_version, size):
    data = os.urandom(size)
    signed = client.asymmetric_sign({"name": signing_version, **checksummed(data=data)})
    public = client.get_public_key(name=signing_version)
    load_pem_public_key(public.pem.encode()).verify(signed.signature, data)
    assert signed.verified_data_crc32c and signed.signature_crc32c == crc32c(signed.signature)
    assert (public.pem_crc32c, public.algorithm.name) == (crc32c(public.pem.encode()), "EC_SIGN_ED25519")
    assert signed.name == public.name == signing_version


def test_a_digest_is_not_signed(client, signing_version):
    with refused("INVALID_ARGUMENT", "not a digest"):
        client.asymmetric_sign(name=signing_version, digest={"sha256": bytes(32)})


def test_public_key_formats(client, signing_version):
    expected = load_pem_public_key(client.get_public_key(name=signing_version).pem.encode())
    for form, load in ("PEM", load_pem_public_key), ("DER", load_der_public_key):
        public = client.get_public_key({"name": signing_version, "public_key_format": form})
        assert (public.public_key_format.name, load(public.public_key.data)) == (form, expected)
        assert public.public_key.crc32c_checksum == crc32c(public.public_key.data)
    with refused("INVALID_ARGUMENT", "PEM, DER"):
        client.get_public_key({"name": signing_version, "public_key_format": "NIST_PQC"})


@pytest.mark.parametrize("bits", [512, *(pytest.param(bits, marks=pytest.mark.long) for bits in (224, 256, 384))])
def test_macs_are_deterministic_and_as_long_as_hmacs(client, ring, name, bits):
    template = {"algorithm": f"HMAC_SHA{bits}"}
    made = version(create(client, ring, name, {"purpose": "MAC", "version_template": template}))
    assert client.get_crypto_key_version(name=made).algorithm.name == template["algorithm"]
    signed = client.mac_sign({"name": made, **checksummed(data=b"data")})
    assert (signed.name, len(signed.mac) * 8, signed.mac_crc32c) == (made, bits, crc32c(signed.mac))
    assert signed.verified_data_crc32c and client.mac_sign(name=made, data=b"data").mac == signed.mac
    for data, mac, success in (b"data", signed.mac, True), (b"other", signed.mac, False), (b"data", b"short", False):
        verified = client.mac_verify({"name": made, **checksummed(data=data, mac=mac)})
        assert verified.success == verified.verified_success_integrity == success
        assert verified.verified_data_crc32c and verified.verified_mac_crc32c


def test_random_bytes(client):
    def generate(length):
        return client.generate_random_bytes(location=LOCATION, length_bytes=length, protection_level="HSM")

    for length in 8, 1024:
        one, other = generate(length), generate(length)
        assert (len(one.data), one.data_crc32c) == (length, crc32c(one.data)) and one.data != other.data
    for length in 0, 7, 1025:
        with refused("INVALID_ARGUMENT"):
            generate(length)
