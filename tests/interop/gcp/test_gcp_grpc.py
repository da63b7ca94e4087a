"""What only gRPC has. `make long` runs the other tests over gRPC too."""

import grpc
import pytest
from google.cloud import kms
from google.oauth2.credentials import Credentials

from gcp_client import (
    LOCATION,
    connect,
    connect_grpc,
    create,
    create_ring,
    decrypt,
    encrypt,
    grpc_channel,
    refused,
    version,
)


def test_the_default_transport_works_over_tls_and_agrees_with_rest(tls_agent, agent, name, monkeypatch):
    monkeypatch.setenv("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", tls_agent.ca)
    options = {"api_endpoint": tls_agent.gcp.removeprefix("https://")}
    client = kms.KeyManagementServiceClient(credentials=Credentials(tls_agent.token), client_options=options)
    key = create(client, create_ring(client, name), "orders", labels={"team": "shop"}, rotation_period="864000s")
    client.update_crypto_key(crypto_key={"name": key, "labels": {"team": "billing"}}, update_mask={"paths": ["labels"]})
    shown = client.get_crypto_key(name=key)
    assert shown.labels == {"team": "billing"} and shown == connect(agent).get_crypto_key(name=key)
    assert decrypt(connect(agent), key, encrypt(client, key)) == b"data"


def test_a_wrong_token_is_refused(agent, key):
    with refused("UNAUTHENTICATED"):
        encrypt(connect_grpc(agent, agent.token[::-1]), key)


def test_compressed_requests_are_limited_after_decompression(agent, key):
    client = connect_grpc(agent, compression=grpc.Compression.Gzip)
    assert decrypt(client, key, encrypt(client, key, bytes(60_000))) == bytes(60_000)
    with refused("INVALID_ARGUMENT", "too large"):
        encrypt(client, key, bytes(3_000_000))


def test_a_name_of_another_kind_does_not_reach_another_method(agent, ring, key):
    client = connect_grpc(agent)
    for call in (
        lambda: client.get_key_ring(name=key),
        lambda: client.list_crypto_keys(parent=f"{LOCATION}/keyRings"),
        lambda: client.update_crypto_key(crypto_key={"name": version(key)}, update_mask={"paths": ["state"]}),
        lambda: client.destroy_crypto_key_version(name=key),
        lambda: client.create_crypto_key_version(parent=ring),
    ):
        with refused("INVALID_ARGUMENT", "not of the kind"):
            call()


def test_a_malformed_message_is_refused(agent):
    with pytest.raises(grpc.RpcError) as caught:
        grpc_channel(agent).unary_unary("/google.cloud.kms.v1.KeyManagementService/Encrypt")(b"\xff\xff")
    assert caught.value.code() == grpc.StatusCode.INVALID_ARGUMENT
