"""Creating, finding, listing and rotating keys."""

import uuid
from datetime import timedelta

import pytest

from aws_client import ARN, MISSING_KEY, connect, create, decrypt, describe, encrypt, pages, refused


def test_a_new_key_is_described_as_aws_does(kms):
    made = kms.create_key(Description="orders")["KeyMetadata"]
    assert describe(kms, made["KeyId"]) == made
    assert made.pop("Arn") == f"{ARN}key/{uuid.UUID(made.pop('KeyId'))}"
    assert made.pop("CreationDate") and made.pop("CurrentKeyMaterialId")
    assert made == {
        "AWSAccountId": "000000000000",
        "CustomerMasterKeySpec": "SYMMETRIC_DEFAULT",
        "Description": "orders",
        "Enabled": True,
        "EncryptionAlgorithms": ["SYMMETRIC_DEFAULT"],
        "KeyManager": "CUSTOMER",
        "KeySpec": "SYMMETRIC_DEFAULT",
        "KeyState": "Enabled",
        "KeyUsage": "ENCRYPT_DECRYPT",
        "MultiRegion": False,
        "Origin": "AWS_KMS",
    }


def test_what_cannot_be_honoured_creates_no_key(kms):
    before = kms.list_keys(Limit=1000)["Keys"]
    for kind, reason, settings in [
        ("UnsupportedOperation", "only sign", {"KeySpec": "RSA_2048", "KeyUsage": "ENCRYPT_DECRYPT"}),
        ("UnsupportedOperation", "RSA_1024", {"KeySpec": "RSA_1024", "KeyUsage": "SIGN_VERIFY"}),
        ("UnsupportedOperation", "P384", {"CustomerMasterKeySpec": "ECC_NIST_P384", "KeyUsage": "SIGN_VERIFY"}),
        ("UnsupportedOperation", "not be enforced", {"Policy": '{"Statement": []}'}),
        ("UnsupportedOperation", "key import", {"Origin": "EXTERNAL"}),
        ("UnsupportedOperation", "not replicated", {"MultiRegion": True}),
        ("UnsupportedOperation", "CustomKeyStoreId", {"CustomKeyStoreId": "cks-1"}),
        ("UnsupportedOperation", "XksKeyId", {"XksKeyId": "outside"}),
        ("Validation", "KeyUsage", {"KeySpec": "HMAC_256"}),
        ("Validation", "KeyUsage", {"KeyUsage": "SIGN_VERIFY"}),
        ("Validation", "differ", {"KeySpec": "SYMMETRIC_DEFAULT", "CustomerMasterKeySpec": "RSA_2048"}),
        ("Validation", "Description", {"Description": "x" * 8193}),
        ("Tag", "Too many", {"Tags": [{"TagKey": str(number), "TagValue": ""} for number in range(51)]}),
    ]:
        with refused(kind, reason):
            kms.create_key(**settings)
    assert kms.list_keys(Limit=1000)["Keys"] == before


def test_the_description_can_be_changed_and_emptied(kms, own_key):
    for text in "é" * 8192, "":
        kms.update_key_description(KeyId=own_key, Description=text)
        assert describe(kms, own_key)["Description"] == text


def test_keys_that_do_not_exist(kms):
    for missing in MISSING_KEY, f"{ARN}key/{MISSING_KEY}", "alias/missing", f"{ARN}alias/missing", "no key id":
        with refused("NotFound"):
            describe(kms, missing)
    for malformed in "arn:aws:s3:::bucket", f"{ARN}grant/1":
        with refused("InvalidArn"):
            describe(kms, malformed)
    with refused("Validation"):
        describe(kms, "")


def test_all_regions_have_the_same_keys(agent, kms, key):
    elsewhere = connect(agent, region_name="us-east-2")
    assert describe(elsewhere, key)["Arn"] == key
    assert describe(elsewhere, key.split("/")[1])["Arn"] == key.replace("eu-west-1", "us-east-2")
    assert decrypt(elsewhere, encrypt(kms, key)) == b"data"


def test_pages_of_keys_add_up(kms, key, other_key, signing_key, mac_key):
    everything = kms.list_keys(Limit=1000)
    assert not everything["Truncated"] and "NextMarker" not in everything
    assert {key, other_key, signing_key, mac_key} <= {entry["KeyArn"] for entry in everything["Keys"]}
    *full, last = pages(kms, "list_keys", "Keys", 3)
    assert {len(page) for page in full} == {3} and last
    assert [entry for page in (*full, last) for entry in page] == everything["Keys"]
    assert kms.list_keys(ResourceOwners=["OTHER_ACCOUNTS_VIA_RAM"])["Keys"] == []


def test_bad_limits_and_markers(kms, key):
    for operation in kms.list_keys, kms.list_aliases, kms.list_resource_tags, kms.list_key_rotations:
        of_key = {} if operation == kms.list_keys else {"KeyId": key}
        for limit in 0, 1001:
            with refused("Validation", "Limit"):
                operation(Limit=limit, **of_key)
        with refused("InvalidMarker"):
            operation(Marker="invented", **of_key)


def test_rotation_changes_the_key_material_and_old_data_stays_readable(kms, own_key):
    first, old = describe(kms, own_key)["CurrentKeyMaterialId"], encrypt(kms, own_key)
    assert kms.list_key_rotations(KeyId=own_key)["Rotations"] == []
    for _ in range(2):
        assert kms.rotate_key_on_demand(KeyId=own_key)["KeyId"] == own_key
    current = describe(kms, own_key)["CurrentKeyMaterialId"]

    [[second], [third]] = pages(kms, "list_key_rotations", "Rotations", 1, KeyId=own_key)
    assert second["RotationDate"] < third["RotationDate"] and third["RotationType"] == "ON_DEMAND"
    materials = kms.list_key_rotations(KeyId=own_key, IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]
    assert [(one["KeyMaterialId"], one["KeyMaterialState"]) for one in materials] == [
        (first, "NON_CURRENT"),
        (second["KeyMaterialId"], "NON_CURRENT"),
        (current, "CURRENT"),
    ]
    assert len({first, second["KeyMaterialId"], current}) == 3

    decrypted, moved = kms.decrypt(CiphertextBlob=old), kms.re_encrypt(CiphertextBlob=old, DestinationKeyId=own_key)
    assert (decrypted["Plaintext"], decrypted["KeyMaterialId"]) == (b"data", first)
    assert (moved["SourceKeyMaterialId"], moved["DestinationKeyMaterialId"]) == (first, current)
    assert kms.generate_data_key(KeyId=own_key, NumberOfBytes=1)["KeyMaterialId"] == current


def test_automatic_rotation_counts_from_the_newest_version(kms, own_key):
    created = describe(kms, own_key)["CreationDate"]
    for period, days in ({}, 365), ({"RotationPeriodInDays": 90}, 90):
        kms.enable_key_rotation(KeyId=own_key, **period)
        status = kms.get_key_rotation_status(KeyId=own_key)
        assert (status["KeyRotationEnabled"], status["RotationPeriodInDays"]) == (True, days)
        assert status["NextRotationDate"].timestamp() == pytest.approx((created + timedelta(days)).timestamp(), abs=1)
    for days in 89, 2561:
        with refused("Validation"):
            kms.enable_key_rotation(KeyId=own_key, RotationPeriodInDays=days)
    kms.disable_key_rotation(KeyId=own_key)
    status = kms.get_key_rotation_status(KeyId=own_key)
    assert not status["KeyRotationEnabled"] and not status.keys() & {"RotationPeriodInDays", "NextRotationDate"}


def test_only_encryption_keys_rotate(kms, signing_key, mac_key):
    for other in signing_key, mac_key:
        for operation in kms.rotate_key_on_demand, kms.enable_key_rotation, kms.disable_key_rotation:
            with refused("UnsupportedOperation"):
                operation(KeyId=other)
        assert not kms.get_key_rotation_status(KeyId=other)["KeyRotationEnabled"]


@pytest.mark.long
def test_description_and_tags_share_24_kib(kms):
    tags = [{"TagKey": f"{number:0128}", "TagValue": "v" * 256} for number in range(50)]
    key = create(kms, Description="d" * 4096, Tags=tags)
    assert kms.list_resource_tags(KeyId=key)["Tags"] == tags
    with refused("Validation", "bytes together"):
        kms.update_key_description(KeyId=key, Description="d" * 8192)
