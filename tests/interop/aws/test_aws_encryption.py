"""Encrypt, Decrypt, ReEncrypt, data keys and random bytes."""

import os

import pytest

from aws_client import MISSING_KEY, decrypt, encrypt, refused


@pytest.mark.parametrize("size", [1, 4096])
def test_the_ciphertext_names_its_key(kms, key, size):
    plaintext = os.urandom(size)
    encrypted = kms.encrypt(KeyId=key, Plaintext=plaintext)
    decrypted = kms.decrypt(CiphertextBlob=encrypted["CiphertextBlob"])
    assert decrypted["Plaintext"] == plaintext
    assert encrypted["KeyId"] == decrypted["KeyId"] == key
    assert encrypted["EncryptionAlgorithm"] == decrypted["EncryptionAlgorithm"] == "SYMMETRIC_DEFAULT"
    assert encrypt(kms, key, plaintext) != encrypted["CiphertextBlob"]


def test_sizes_are_limited(kms, key):
    for plaintext in b"", bytes(4097):
        with refused("Validation", "Plaintext"):
            encrypt(kms, key, plaintext)
    for blob in b"", bytes(6145):
        with refused("Validation", "CiphertextBlob"):
            decrypt(kms, blob)
    with refused("Validation", "context"):
        encrypt(kms, key, EncryptionContext={"a": "x" * 8192})


def test_the_context_must_match_exactly_in_any_order(kms, key):
    blob = encrypt(kms, key, EncryptionContext={"tenant": "zoë", "table": ""})
    assert decrypt(kms, blob, EncryptionContext={"table": "", "tenant": "zoë"}) == b"data"
    for context in {}, {"tenant": "zoë"}, {"tenant": "Zoë", "table": ""}, {"tenant": "zoë", "table": "", "more": ""}:
        with refused("InvalidCiphertext"):
            decrypt(kms, blob, EncryptionContext=context)
    assert decrypt(kms, encrypt(kms, key, EncryptionContext={})) == b"data"


@pytest.mark.parametrize("step", [37, pytest.param(1, marks=pytest.mark.long)])
def test_an_altered_ciphertext_is_invalid(kms, key, step):
    blob = encrypt(kms, key)
    flipped = [blob[:at] + bytes([blob[at] ^ 1]) + blob[at + 1 :] for at in range(0, len(blob), step)]
    for altered in *flipped, blob[:-1], blob + b"\0", b"junk":
        with refused("InvalidCiphertext"):
            decrypt(kms, altered)


def test_decrypt_checks_the_key_that_it_is_given(kms, key, other_key, signing_key):
    blob = encrypt(kms, key)
    assert decrypt(kms, blob, KeyId=key) == b"data"
    for wrong in other_key, signing_key:
        with refused("IncorrectKey"):
            decrypt(kms, blob, KeyId=wrong)
    with refused("NotFound"):
        decrypt(kms, blob, KeyId=MISSING_KEY)


def test_key_usage_and_algorithm_must_fit(kms, key, signing_key, mac_key):
    for wrong in signing_key, mac_key:
        with refused("InvalidKeyUsage"):
            encrypt(kms, wrong)
        with refused("InvalidKeyUsage"):
            kms.generate_data_key(KeyId=wrong, KeySpec="AES_256")
    with refused("InvalidKeyUsage"):
        encrypt(kms, key, EncryptionAlgorithm="RSAES_OAEP_SHA_256")
    with refused("InvalidKeyUsage"):
        decrypt(kms, encrypt(kms, key), EncryptionAlgorithm="RSAES_OAEP_SHA_256")


def test_re_encrypt_changes_key_and_context(kms, key, other_key):
    before, after = {"at": "before"}, {"at": "after"}
    request = {"CiphertextBlob": encrypt(kms, key, EncryptionContext=before), "DestinationKeyId": other_key}
    moved = kms.re_encrypt(
        **request, SourceKeyId=key, SourceEncryptionContext=before, DestinationEncryptionContext=after
    )
    assert (moved["SourceKeyId"], moved["KeyId"]) == (key, other_key)
    assert decrypt(kms, moved["CiphertextBlob"], KeyId=other_key, EncryptionContext=after) == b"data"
    with refused("InvalidCiphertext"):
        decrypt(kms, moved["CiphertextBlob"], EncryptionContext=before)
    with refused("InvalidCiphertext"):
        kms.re_encrypt(**request)
    with refused("IncorrectKey"):
        kms.re_encrypt(**request, SourceKeyId=other_key, SourceEncryptionContext=before)


@pytest.mark.parametrize(
    ("size", "length"),
    [({"KeySpec": "AES_128"}, 16), ({"KeySpec": "AES_256"}, 32), ({"NumberOfBytes": 1024}, 1024)],
)
def test_data_keys_unwrap_under_their_context(kms, key, size, length):
    context = {"EncryptionContext": {"table": "users"}}
    made = kms.generate_data_key(KeyId=key, **size, **context)
    assert (made["KeyId"], len(made["Plaintext"])) == (key, length)
    assert decrypt(kms, made["CiphertextBlob"], **context) == made["Plaintext"]
    with refused("InvalidCiphertext"):
        decrypt(kms, made["CiphertextBlob"])

    wrapped = kms.generate_data_key_without_plaintext(KeyId=key, **size, **context)
    unwrapped = decrypt(kms, wrapped["CiphertextBlob"], **context)
    assert "Plaintext" not in wrapped
    assert len(unwrapped) == length and unwrapped != made["Plaintext"]


def test_a_data_key_needs_one_valid_size(kms, key):
    both = {"KeySpec": "AES_256", "NumberOfBytes": 32}
    for size in {}, both, {"KeySpec": "AES_192"}, {"NumberOfBytes": 0}, {"NumberOfBytes": 1025}:
        with refused("Validation"):
            kms.generate_data_key(KeyId=key, **size)


def test_random_bytes(kms):
    one, other, shortest = (kms.generate_random(NumberOfBytes=size)["Plaintext"] for size in (1024, 1024, 1))
    assert (len(one), len(shortest)) == (1024, 1) and one != other
    for size in {}, {"NumberOfBytes": 0}, {"NumberOfBytes": 1025}:
        with refused("Validation", "NumberOfBytes"):
            kms.generate_random(**size)


def test_a_dry_run_reports_what_would_happen(kms, key):
    blob = encrypt(kms, key)
    for operation, request in [
        (kms.encrypt, {"KeyId": key, "Plaintext": b"data"}),
        (kms.decrypt, {"CiphertextBlob": blob}),
        (kms.re_encrypt, {"CiphertextBlob": blob, "DestinationKeyId": key}),
        (kms.generate_data_key, {"KeyId": key, "NumberOfBytes": 1}),
        (kms.generate_data_key_without_plaintext, {"KeyId": key, "NumberOfBytes": 1}),
    ]:
        with refused("DryRunOperation"):
            operation(**request, DryRun=True)
    assert decrypt(kms, blob, DryRun=False, DryRunModifiers=["IGNORE_CIPHERTEXT"]) == b"data"
    with refused("InvalidCiphertext"):
        decrypt(kms, blob, DryRun=True, EncryptionContext={"not": "given"})
    with refused("UnsupportedOperation", "DryRunModifiers"):
        kms.decrypt(KeyId=key, DryRun=True, DryRunModifiers=["IGNORE_CIPHERTEXT"])
