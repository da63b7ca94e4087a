import secrets

import pytest
from google.protobuf import json_format

from gcp_client import ED25519, HMAC_SHA256, connect, connect_grpc, create, create_ring, parse_strictly, version


@pytest.fixture(autouse=True)
def strict_parser(monkeypatch):
    monkeypatch.setattr(json_format, "Parse", parse_strictly)


@pytest.fixture(
    scope="session", params=[connect, pytest.param(connect_grpc, marks=pytest.mark.long)], ids=["rest", "grpc"]
)
def client(agent, request):
    return request.param(agent)


@pytest.fixture(scope="session")
def ring(client):
    return create_ring(client, f"gcp-{secrets.token_hex(4)}")


@pytest.fixture
def own_key(client, ring, name):
    """For a test that changes it. The other keys are shared."""
    return create(client, ring, name)


@pytest.fixture(scope="session")
def key(client, ring):
    return create(client, ring, "encrypting")


@pytest.fixture(scope="session")
def signing_version(client, ring):
    return version(create(client, ring, "signing", ED25519))


@pytest.fixture(scope="session")
def mac_version(client, ring):
    return version(create(client, ring, "authenticating", HMAC_SHA256))
