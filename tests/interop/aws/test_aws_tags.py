"""Tags."""

from aws_client import create, pages, refused


def tags(pairs):
    return [{"TagKey": name, "TagValue": value} for name, value in pairs.items()]


def test_tags_are_added_replaced_and_removed(kms):
    key = create(kms, Description="no tag", Tags=tags({"env": "test", "team": "a"}))
    kms.tag_resource(KeyId=key, Tags=tags({"env": "prod", "größe": "", "description": "a tag"}))
    kms.untag_resource(KeyId=key, TagKeys=["team", "absent"])
    kms.tag_resource(KeyId=key, Tags=[])
    kms.untag_resource(KeyId=key, TagKeys=[])
    assert kms.list_resource_tags(KeyId=key)["Tags"] == tags({"description": "a tag", "env": "prod", "größe": ""})
    assert kms.describe_key(KeyId=key)["KeyMetadata"]["Description"] == "no tag"


def test_a_key_has_up_to_50_tags(kms, own_key):
    full = tags({f"{number:02}": "" for number in range(50)})
    for _ in range(2):
        kms.tag_resource(KeyId=own_key, Tags=full)
    with refused("LimitExceeded"):
        kms.tag_resource(KeyId=own_key, Tags=tags({"one more": ""}))
    assert pages(kms, "list_resource_tags", "Tags", 25, KeyId=own_key) == [full[:25], full[25:]]


def test_invalid_tags_change_nothing(kms, key):
    for kind, invalid in [
        ("Tag", tags({"AWS:reserved": ""})),
        ("Tag", tags({"valid": "again"})),
        ("Validation", tags({"": ""})),
        ("Validation", tags({"k" * 129: ""})),
        ("Validation", tags({"k": "v" * 257})),
    ]:
        with refused(kind):
            kms.tag_resource(KeyId=key, Tags=tags({"valid": ""}) + invalid)
    kms.untag_resource(KeyId=key, TagKeys=["absent"])
    assert kms.list_resource_tags(KeyId=key)["Tags"] == []
