"""A boto3 client that checks every answer against botocore's model of KMS."""

import base64
import functools
import json
import re
from contextlib import contextmanager

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

REGION = "eu-west-1"
ARN = f"arn:aws:kms:{REGION}:000000000000:"
ED25519 = {"KeySpec": "ECC_NIST_EDWARDS25519", "KeyUsage": "SIGN_VERIFY"}
HMAC_256 = {"KeySpec": "HMAC_256", "KeyUsage": "GENERATE_VERIFY_MAC"}
MISSING_KEY = "00000000-0000-4000-8000-000000000000"

session = functools.cache(boto3.Session)


def connect(agent, attempts=1, **overrides):
    """Sends invalid parameters too, so that the agent is the one to refuse them."""
    settings = {"aws_access_key_id": agent.access_key, "aws_secret_access_key": agent.secret_key, "region_name": REGION}
    config = Config(parameter_validation=False, retries={"mode": "standard", "total_max_attempts": attempts})
    client = session().client("kms", endpoint_url=agent.aws, config=config, **settings | overrides)
    client.meta.events.register("after-call", check_answer)
    return client


def check_answer(http_response, model, **_):
    assert http_response.headers["content-type"] == "application/x-amz-json-1.1"
    assert http_response.headers["x-amzn-requestid"]
    body = json.loads(http_response.content)
    if http_response.status_code != 200:
        assert body.keys() == {"__type", "message"}
    elif model.output_shape:
        check_shape(body, model.output_shape)
    else:
        assert body == {}


def check_shape(value, shape):
    """Stricter than botocore's parser, which skips unknown members and checks no limit."""
    match shape.type_name:
        case "structure":
            assert set(shape.required_members) <= value.keys() <= shape.members.keys()
            for name, member in value.items():
                # As in the model's documentation, it repeats KeySpec, although its enum lacks the newer specs.
                check_shape(member, shape.members["KeySpec" if name == "CustomerMasterKeySpec" else name])
            return
        case "list":
            for item in value:
                check_shape(item, shape.member)
            size = len(value)
        case "string":
            assert re.match(shape.metadata.get("pattern", ""), value)
            assert not shape.enum or value in shape.enum
            size = len(value)
        case "blob":
            size = len(base64.b64decode(value, validate=True))
        case other:
            assert type(value) in {"boolean": [bool], "integer": [int], "timestamp": [int, float]}[other]
            size = value
    assert shape.metadata.get("min", size) <= size <= shape.metadata.get("max", size), shape.name


@contextmanager
def refused(kind, match=None):
    """Expects the error `{kind}Exception`, with status 400."""
    with pytest.raises(ClientError, match=match) as caught:
        yield
    response = caught.value.response
    assert response["Error"]["Code"] == f"{kind}Exception", caught.value
    assert response["ResponseMetadata"]["HTTPStatusCode"] == 400


def create(kms, **settings):
    """Returns the new key's ARN."""
    return kms.create_key(**settings)["KeyMetadata"]["Arn"]


def describe(kms, key):
    return kms.describe_key(KeyId=key)["KeyMetadata"]


def encrypt(kms, key, plaintext=b"data", **more):
    return kms.encrypt(KeyId=key, Plaintext=plaintext, **more)["CiphertextBlob"]


def decrypt(kms, blob, **more):
    return kms.decrypt(CiphertextBlob=blob, **more)["Plaintext"]


def pages(kms, operation, field, size, **parameters):
    paginator = kms.get_paginator(operation).paginate(PaginationConfig={"PageSize": size}, **parameters)
    return [page[field] for page in paginator]
