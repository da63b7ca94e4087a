"""Aliases."""

import pytest

from aws_client import ARN, MISSING_KEY, decrypt, describe, encrypt, pages, refused


@pytest.fixture
def alias(name):
    return f"alias/{name}"


def test_an_alias_is_created_moved_and_deleted(kms, key, other_key, alias):
    kms.create_alias(AliasName=alias, TargetKeyId=key)
    assert describe(kms, alias)["Arn"] == describe(kms, ARN + alias)["Arn"] == key
    blob = encrypt(kms, alias)
    assert decrypt(kms, blob, KeyId=ARN + alias) == b"data"
    with refused("AlreadyExists"):
        kms.create_alias(AliasName=alias, TargetKeyId=other_key)

    kms.update_alias(AliasName=alias, TargetKeyId=other_key)
    assert kms.encrypt(KeyId=alias, Plaintext=b"data")["KeyId"] == other_key
    assert decrypt(kms, blob) == b"data"
    with refused("IncorrectKey"):
        decrypt(kms, blob, KeyId=alias)
    [listed] = [one for one in kms.list_aliases(KeyId=other_key)["Aliases"] if one["AliasName"] == alias]
    assert (listed["AliasArn"], f"{ARN}key/{listed['TargetKeyId']}") == (ARN + alias, other_key)
    assert listed["CreationDate"] < listed["LastUpdatedDate"]

    kms.delete_alias(AliasName=alias)
    with refused("NotFound"):
        encrypt(kms, alias)
    with refused("NotFound"):
        kms.delete_alias(AliasName=alias)
    with refused("NotFound"):
        kms.update_alias(AliasName=alias, TargetKeyId=key)


def test_the_longest_aliases_differ_by_their_last_character(kms, key, other_key, alias):
    targets = {alias.ljust(255, "x") + "a": key, alias.ljust(255, "x") + "b": other_key}
    for long, target in targets.items():
        kms.create_alias(AliasName=long, TargetKeyId=target)
    for long, target in targets.items():
        assert describe(kms, long)["Arn"] == target
        assert long in [one["AliasName"] for one in kms.list_aliases(KeyId=target)["Aliases"]]


def test_invalid_names_and_targets(kms, key, signing_key, alias):
    for kind, names in [
        ("InvalidAliasName", ["bare", "alias/", "alias/aws/s3", "alias/a:b"]),
        ("Validation", ["", "alias/a b", alias.ljust(257, "x")]),
    ]:
        for invalid in names:
            with refused(kind):
                kms.create_alias(AliasName=invalid, TargetKeyId=key)
    with refused("NotFound"):
        kms.create_alias(AliasName=alias, TargetKeyId=MISSING_KEY)
    kms.create_alias(AliasName=alias, TargetKeyId=key)
    with refused("Validation", "same usage"):
        kms.update_alias(AliasName=alias, TargetKeyId=signing_key)


def test_changes_take_no_alias(kms, key, alias):
    kms.create_alias(AliasName=alias, TargetKeyId=key)
    for operation in kms.disable_key, kms.schedule_key_deletion, kms.rotate_key_on_demand, kms.list_resource_tags:
        for given in alias, ARN + alias:
            with refused("InvalidArn", "Aliases are not supported"):
                operation(KeyId=given)


def test_pages_of_aliases_add_up(kms, own_key, alias):
    assert pages(kms, "list_aliases", "Aliases", 2, KeyId=own_key) == [[]]
    aliases = [f"{alias}/{number}" for number in range(4)]
    for one in aliases:
        kms.create_alias(AliasName=one, TargetKeyId=own_key)
    listed = pages(kms, "list_aliases", "Aliases", 2, KeyId=own_key)
    assert [[one["AliasName"] for one in page] for page in listed] == [aliases[:2], aliases[2:]]
    paged = [one for page in pages(kms, "list_aliases", "Aliases", 3) for one in page]
    assert paged == kms.list_aliases(Limit=100)["Aliases"]


@pytest.mark.long
def test_an_alias_can_leave_a_key_that_is_pending_deletion(kms, own_key, key, alias):
    kms.create_alias(AliasName=alias, TargetKeyId=own_key)
    kms.schedule_key_deletion(KeyId=own_key)
    with refused("AlreadyExists"):
        kms.create_alias(AliasName=alias, TargetKeyId=key)
    kms.update_alias(AliasName=alias, TargetKeyId=key)
    assert describe(kms, alias)["Arn"] == key
