"""google-cloud-kms over REST, with every answer checked against its protobuf message, and over gRPC."""

import json
from contextlib import contextmanager

import grpc
import pytest
from google.api_core.exceptions import GoogleAPICallError
from google.cloud import kms
from google.cloud.kms_v1.services.key_management_service.transports import KeyManagementServiceGrpcTransport
from google.oauth2.credentials import Credentials
from google.protobuf import json_format

LOCATION = "projects/test/locations/global"
SYMMETRIC = {"purpose": "ENCRYPT_DECRYPT"}
ED25519 = {"purpose": "ASYMMETRIC_SIGN", "version_template": {"algorithm": "EC_SIGN_ED25519"}}
HMAC_SHA256 = {"purpose": "MAC", "version_template": {"algorithm": "HMAC_SHA256"}}
HTTP_STATUS = {
    "INVALID_ARGUMENT": 400,
    "FAILED_PRECONDITION": 400,
    "PERMISSION_DENIED": 403,
    "NOT_FOUND": 404,
    "ALREADY_EXISTS": 409,
    "UNIMPLEMENTED": 501,
    "UNAVAILABLE": 503,
}


def connect(agent, token=None):
    return kms.KeyManagementServiceClient(
        transport="rest", client_options={"api_endpoint": agent.gcp}, credentials=Credentials(token or agent.token)
    )


class Bearer(grpc.UnaryUnaryClientInterceptor):
    """gRPC's own credentials need TLS."""

    def __init__(self, token):
        self.metadata = [("authorization", f"Bearer {token}")]

    def intercept_unary_unary(self, continuation, details, request):
        return continuation(details._replace(metadata=self.metadata), request)


def grpc_channel(agent, token=None, **options):
    channel = grpc.insecure_channel(agent.gcp.removeprefix("http://"), **options)
    return grpc.intercept_channel(channel, Bearer(token or agent.token))


def connect_grpc(agent, token=None, **options):
    transport = KeyManagementServiceGrpcTransport(channel=grpc_channel(agent, token, **options))
    return kms.KeyManagementServiceClient(transport=transport)


def parse_strictly(text, message, ignore_unknown_fields):
    """The client itself skips unknown fields and enum values."""
    return json_format.ParseDict(json.loads(text), message)


@contextmanager
def refused(status, match=None):
    """Over REST the client's exceptions tell only the HTTP status."""
    with pytest.raises(GoogleAPICallError, match=match) as caught:
        yield
    if isinstance(caught.value.response, grpc.RpcError):
        assert caught.value.grpc_status_code.name == status, caught.value
        return
    error = caught.value.response.json()["error"]
    assert error["status"] == status, caught.value
    assert error["code"] == caught.value.code == HTTP_STATUS[status]


def crc32c(data):
    """Bit by bit, as RFC 3720 defines it."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def create_ring(client, ring_id):
    return client.create_key_ring(parent=LOCATION, key_ring_id=ring_id, key_ring={}).name


def create(client, ring, key_id, settings=SYMMETRIC, **more):
    """Returns the new key's resource name."""
    return client.create_crypto_key(parent=ring, crypto_key_id=key_id, crypto_key=settings | more).name


def version(key, number=1):
    return f"{key}/cryptoKeyVersions/{number}"


def add_version(client, key):
    return client.create_crypto_key_version(parent=key, crypto_key_version={}).name


def encrypt(client, key, plaintext=b"data", **more):
    return client.encrypt({"name": key, "plaintext": plaintext, **more}).ciphertext


def decrypt(client, key, ciphertext, **more):
    return client.decrypt({"name": key, "ciphertext": ciphertext, **more}).plaintext
