"""STS, partitions, and the default key policy."""

import json

import pytest
from botocore.exceptions import ClientError

from aws_client import REGION, connect, create, describe, refused, session

ROOT = "arn:aws:iam::000000000000:root"


def sts(agent, **overrides):
    settings = {"aws_access_key_id": agent.access_key, "aws_secret_access_key": agent.secret_key, "region_name": REGION}
    return session().client("sts", endpoint_url=agent.aws, **settings | overrides)


def policy(**changes):
    statement = {"Effect": "Allow", "Principal": {"AWS": ROOT}, "Action": "kms:*", "Resource": "*"} | changes
    return {"Version": "2012-10-17", "Statement": [statement]}


def test_sts_names_the_account_and_the_identity(agent, cluster):
    caller = sts(agent).get_caller_identity()
    assert (caller["Account"], caller["UserId"]) == ("000000000000", agent.access_key)
    assert caller["Arn"].removeprefix("arn:aws:iam::000000000000:user/") in cluster.cli("client", "list", "-o", "json")


def test_sts_refuses_in_its_own_form(agent):
    for call, code in (
        (sts(agent, aws_secret_access_key="wrong").get_caller_identity, "SignatureDoesNotMatch"),
        (sts(agent, aws_access_key_id="UNKNOWN").get_caller_identity, "InvalidClientTokenId"),
        (sts(agent).get_session_token, "InvalidAction"),
    ):
        with pytest.raises(ClientError) as caught:
            call()
        assert caught.value.response["Error"]["Code"] == code


def test_arns_have_the_partition_of_the_region(agent, key):
    for partition in session().get_available_partitions():
        region = session().get_available_regions("kms", partition)[0]
        arn = describe(connect(agent, region_name=region), key.split("/")[1])["Arn"]
        assert arn.startswith(f"arn:{partition}:kms:{region}:")


def test_the_default_policy_is_returned_as_it_was_given(kms, key):
    def policy_of(key):
        return json.loads(kms.get_key_policy(KeyId=key, PolicyName="default")["Policy"])

    assert policy_of(key) == policy(Sid="Enable IAM User Permissions") | {"Id": "key-default-1"}
    assert kms.list_key_policies(KeyId=key)["PolicyNames"] == ["default"]
    first, second = policy(Sid="Mine"), policy(Action=["kms:*"], Principal={"AWS": ["000000000000"]})
    own = create(kms, Policy=json.dumps(first))
    assert policy_of(own) == first and kms.list_resource_tags(KeyId=own)["Tags"] == []
    kms.put_key_policy(KeyId=own, Policy=json.dumps(second))
    assert policy_of(own) == second
    with refused("NotFound"):
        kms.get_key_policy(KeyId=own, PolicyName="other")


def test_no_other_policy_is_accepted(kms, key):
    deny = policy(Effect="Deny")
    for other in (
        deny,
        policy() | {"Statement": policy()["Statement"] + deny["Statement"]},
        policy(Action="kms:Encrypt"),
        policy(Principal={"AWS": "*"}),
        policy(Principal={"AWS": "arn:aws:iam::111111111111:root"}),
        policy(Principal={"AWS": ROOT, "Service": "s3.amazonaws.com"}),
        policy(Condition={"Bool": {"aws:MultiFactorAuthPresent": "true"}}),
    ):
        with refused("UnsupportedOperation", "not be enforced"):
            kms.put_key_policy(KeyId=key, Policy=json.dumps(other))
    with refused("MalformedPolicyDocument"):
        kms.put_key_policy(KeyId=key, Policy="{")
    with refused("LimitExceeded"):
        kms.put_key_policy(KeyId=key, Policy=json.dumps(policy(Sid="x" * 2048)))
