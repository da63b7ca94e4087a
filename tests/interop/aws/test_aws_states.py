"""Disabling and deleting keys, by the key state table of the AWS KMS Developer Guide."""

from datetime import UTC, datetime, timedelta
from functools import partial

import pytest

from aws_client import ED25519, HMAC_256, connect, create, decrypt, describe, encrypt, refused


def encryption_uses(kms, key):
    blob = encrypt(kms, key)
    return [
        partial(encrypt, kms, key),
        partial(decrypt, kms, blob),
        partial(kms.re_encrypt, CiphertextBlob=blob, DestinationKeyId=key),
        partial(kms.generate_data_key, KeyId=key, NumberOfBytes=1),
        partial(kms.generate_data_key_without_plaintext, KeyId=key, NumberOfBytes=1),
        partial(kms.enable_key_rotation, KeyId=key),
        partial(kms.disable_key_rotation, KeyId=key),
        partial(kms.rotate_key_on_demand, KeyId=key),
    ]


def signing_uses(kms, key):
    request = {"KeyId": key, "Message": b"data", "SigningAlgorithm": "ED25519_SHA_512"}
    verify = partial(kms.verify, **request, Signature=kms.sign(**request)["Signature"])
    return [partial(kms.sign, **request), verify, partial(kms.get_public_key, KeyId=key)]


def mac_uses(kms, key):
    request = {"KeyId": key, "Message": b"data", "MacAlgorithm": "HMAC_SHA_256"}
    verify = partial(kms.verify_mac, **request, Mac=kms.generate_mac(**request)["Mac"])
    return [partial(kms.generate_mac, **request), verify]


def state(kms, key):
    metadata = describe(kms, key)
    assert metadata["Enabled"] == (metadata["KeyState"] == "Enabled")
    assert ("DeletionDate" in metadata) == (metadata["KeyState"] == "PendingDeletion")
    return metadata["KeyState"]


@pytest.mark.parametrize(
    ("settings", "uses_of"),
    [
        pytest.param({}, encryption_uses, id="encryption"),
        pytest.param(ED25519, signing_uses, id="signing", marks=pytest.mark.long),
        pytest.param(HMAC_256, mac_uses, id="mac", marks=pytest.mark.long),
    ],
)
def test_only_an_enabled_key_can_be_used(kms, settings, uses_of):
    key = create(kms, **settings)
    uses = uses_of(kms, key)
    for change, reached, error in [
        (kms.disable_key, "Disabled", "Disabled"),
        (kms.disable_key, "Disabled", "Disabled"),
        (kms.schedule_key_deletion, "PendingDeletion", "KMSInvalidState"),
        (kms.cancel_key_deletion, "Disabled", "Disabled"),
    ]:
        change(KeyId=key)
        assert state(kms, key) == reached
        for use in uses:
            with refused(error, key):
                use()
    for _ in range(2):
        kms.enable_key(KeyId=key)
        assert state(kms, key) == "Enabled"
    for use in uses:
        use()


def test_a_key_pending_deletion_can_be_read_but_not_changed(kms, own_key, name):
    changes = [
        partial(kms.update_key_description, KeyId=own_key, Description="new"),
        partial(kms.tag_resource, KeyId=own_key, Tags=[{"TagKey": "a", "TagValue": "b"}]),
        partial(kms.untag_resource, KeyId=own_key, TagKeys=["a"]),
        partial(kms.create_alias, AliasName=f"alias/{name}", TargetKeyId=own_key),
        partial(kms.update_alias, AliasName=f"alias/{name}", TargetKeyId=own_key),
        partial(kms.disable_key, KeyId=own_key),
        partial(kms.enable_key, KeyId=own_key),
        partial(kms.schedule_key_deletion, KeyId=own_key),
    ]
    kms.enable_key_rotation(KeyId=own_key)
    kms.schedule_key_deletion(KeyId=own_key)
    for change in changes:
        with refused("KMSInvalidState", "is pending deletion"):
            change()
    assert not kms.get_key_rotation_status(KeyId=own_key)["KeyRotationEnabled"]
    assert kms.list_resource_tags(KeyId=own_key)["Tags"] == []
    assert own_key in [entry["KeyArn"] for entry in kms.list_keys(Limit=1000)["Keys"]]

    assert kms.cancel_key_deletion(KeyId=own_key)["KeyId"] == own_key
    assert kms.get_key_rotation_status(KeyId=own_key)["KeyRotationEnabled"]
    for change in changes:
        change()


def test_the_waiting_period_is_7_to_30_days(kms, own_key):
    for days in 6, 31:
        with refused("Validation"):
            kms.schedule_key_deletion(KeyId=own_key, PendingWindowInDays=days)
    for window, days in ({"PendingWindowInDays": 7}, 7), ({}, 30):
        with refused("KMSInvalidState", "not pending deletion"):
            kms.cancel_key_deletion(KeyId=own_key)
        scheduled = kms.schedule_key_deletion(KeyId=own_key, **window)
        assert (scheduled["KeyState"], scheduled["PendingWindowInDays"]) == ("PendingDeletion", days)
        assert scheduled["DeletionDate"] == describe(kms, own_key)["DeletionDate"]
        assert round((scheduled["DeletionDate"] - datetime.now(UTC)) / timedelta(days=1)) == days
        kms.cancel_key_deletion(KeyId=own_key)


@pytest.mark.long
def test_another_agent_sees_each_change_at_once(cluster, start_agent, kms, own_key):
    other = connect(start_agent(cluster))
    blob = encrypt(other, own_key)
    for change, error in (kms.disable_key, "Disabled"), (kms.schedule_key_deletion, "KMSInvalidState"):
        change(KeyId=own_key)
        with refused(error):
            decrypt(other, blob)
    kms.cancel_key_deletion(KeyId=own_key)
    kms.enable_key(KeyId=own_key)
    assert decrypt(kms, encrypt(other, own_key)) == b"data"
    kms.rotate_key_on_demand(KeyId=own_key)
    assert decrypt(other, encrypt(kms, own_key)) == b"data"
