"""Signature Version 4, malformed requests, and operations that are not supported."""

import json
from datetime import UTC, datetime, timedelta
from unittest.mock import patch

import pytest
import requests
from botocore import xform_name
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from aws_client import REGION, connect, describe, encrypt, refused

SUPPORTED = """
    CancelKeyDeletion CreateAlias CreateKey Decrypt DeleteAlias DescribeKey DisableKey DisableKeyRotation EnableKey
    EnableKeyRotation Encrypt GenerateDataKey GenerateDataKeyWithoutPlaintext GenerateMac GenerateRandom
    GetKeyPolicy GetKeyRotationStatus GetPublicKey ListAliases ListKeyPolicies ListKeyRotations ListKeys
    ListResourceTags PutKeyPolicy ReEncrypt RotateKeyOnDemand ScheduleKeyDeletion Sign TagResource UntagResource
    UpdateAlias UpdateKeyDescription Verify VerifyMac
""".split()  # noqa: SIM905
BAD_SIGNATURE = (400, "InvalidSignatureException")


def signed(agent, body='{"NumberOfBytes": 1}', operation="GenerateRandom", minutes=0, service="kms"):
    """A request that botocore signs with a clock that is so many minutes ahead."""
    headers = {"X-Amz-Target": f"TrentService.{operation}"} if operation else {}
    request = AWSRequest("POST", agent.aws, headers, body)
    with patch("botocore.auth.get_current_datetime", lambda: datetime.now(UTC) + timedelta(minutes=minutes)):
        SigV4Auth(Credentials(agent.access_key, agent.secret_key), service, REGION).add_auth(request)
    return {"url": agent.aws, "headers": dict(request.headers), "data": body}


def send(request, headers=None, **changes):
    """The status and the type of error."""
    response = requests.post(**request | {"headers": request["headers"] | (headers or {})} | changes)
    return response.status_code, response.json().get("__type")


def test_wrong_credentials_are_refused_and_not_logged(agent):
    with refused("InvalidSignature"):
        connect(agent, aws_secret_access_key=agent.secret_key[::-1]).list_keys()
    with refused("UnrecognizedClient"):
        connect(agent, aws_access_key_id="UNKNOWN").list_keys()
    assert send(signed(agent), {"Authorization": None}) == (400, "MissingAuthenticationTokenException")
    assert send(signed(agent), {"Authorization": f"Bearer {agent.token}"}) == (400, "IncompleteSignatureException")
    assert agent.secret_key not in agent.log() and agent.token not in agent.log()


def test_the_signature_covers_body_operation_host_and_time(agent):
    request = signed(agent)
    assert send(request) == (200, None)
    assert send(request, data='{"NumberOfBytes": 2}') == BAD_SIGNATURE
    assert send(request, {"X-Amz-Target": "TrentService.ListKeys"}) == BAD_SIGNATURE
    assert send(request, {"Host": "localhost"}) == BAD_SIGNATURE
    assert send(request, {"X-Amz-Date": signed(agent, minutes=1)["headers"]["X-Amz-Date"]}) == BAD_SIGNATURE
    assert send(request, params={"added": "1"}) == BAD_SIGNATURE
    assert send(signed(agent, service="s3")) == BAD_SIGNATURE
    unsigned_target = {"X-Amz-Target": "TrentService.GenerateRandom"}
    assert send(signed(agent, operation=None), unsigned_target) == (400, "IncompleteSignatureException")


@pytest.mark.parametrize(("minutes", "result"), [(-6, BAD_SIGNATURE), (-3, (200, None)), (8, BAD_SIGNATURE)])
def test_a_signature_lasts_five_minutes(agent, minutes, result):
    assert send(signed(agent, minutes=minutes)) == result


def test_a_profile_sets_session_token_and_account(cluster, start_agent, tmp_path, key):
    file = tmp_path / "credentials"
    file.touch(0o600)
    profile = "aws_access_key_id = {}\naws_secret_access_key = secret\n"
    file.write_text(
        f"[plain]\n{profile.format('PLAIN')}"
        f"[session]\n{profile.format('SESSION')}aws_session_token = a/token+=\naws_account_id = 123456789012\n"
    )
    agent = start_agent(cluster, args=["--aws-credentials", file])

    def account(access_key, token):
        kms = connect(agent, aws_access_key_id=access_key, aws_secret_access_key="secret", aws_session_token=token)
        return describe(kms, key.split("/")[1])["AWSAccountId"]

    assert (account("PLAIN", None), account("SESSION", "a/token+=")) == ("000000000000", "123456789012")
    for access_key, token in ("SESSION", None), ("SESSION", "another"), ("PLAIN", "a/token+="):
        with refused("UnrecognizedClient"):
            account(access_key, token)


def test_malformed_requests(agent, key):
    wrong_types = [{"KeyId": 1, "Plaintext": "AA=="}, {"KeyId": key, "Plaintext": "hunter2!"}]
    for body in "{", "[]", "[" * 10_000, *map(json.dumps, wrong_types):
        assert send(signed(agent, body, "Encrypt")) == (400, "SerializationException")
    assert send(signed(agent, " " * 200_000)) == (413, "RequestEntityTooLargeException")
    assert send(signed(agent, operation="Invented")) == (400, "UnknownOperationException")
    assert send(signed(agent, "", "ListKeys")) == (200, None)
    assert "hunter2" not in agent.log()


def test_required_parameters_are_required(kms):
    for operation in SUPPORTED:
        if kms.meta.service_model.operation_model(operation).input_shape.required_members:
            with refused("Validation"):
                getattr(kms, xform_name(operation))()


def test_every_other_operation_says_that_it_is_not_supported(kms):
    operations = set(kms.meta.service_model.operation_names)
    assert operations > set(SUPPORTED)
    for operation in operations.difference(SUPPORTED):
        with refused("UnsupportedOperation", "not supported|not be enforced|key import"):
            getattr(kms, xform_name(operation))()


def test_grant_tokens_and_enclaves_are_not_ignored(kms, key):
    assert encrypt(kms, key, GrantTokens=[])
    with refused("InvalidGrantToken"):
        encrypt(kms, key, GrantTokens=["token"])
    with refused("UnsupportedOperation", "Recipient"):
        kms.generate_data_key(KeyId=key, NumberOfBytes=1, Recipient={"AttestationDocument": b"document"})
