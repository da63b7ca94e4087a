"""Tokens, protobuf's JSON, malformed requests, and methods that are not supported."""

import base64
import gzip

import pytest
import requests
from google.auth.exceptions import RefreshError

from gcp_client import LOCATION, connect, connect_grpc, crc32c, decrypt, refused, version


def send(agent, path, token, headers=None, **request):
    headers = (headers or {}) | ({"Authorization": f"Bearer {token}"} if token else {})
    return requests.post(f"{agent.gcp}/v1/{path}", headers=headers, **request)


def test_a_wrong_token_is_refused_and_not_logged(agent, key):
    wrong = agent.token[::-1]
    for token in None, wrong, agent.secret_key:
        response = send(agent, f"{key}:encrypt", token, json={"plaintext": "AA=="})
        assert (response.status_code, response.json()["error"]["status"]) == (401, "UNAUTHENTICATED")
    # The client answers 401 by asking its credentials for a new token.
    with pytest.raises(RefreshError):
        connect(agent, wrong).get_crypto_key(name=key)
    assert agent.token not in agent.log() and wrong not in agent.log()


def test_both_spellings_of_names_numbers_and_bytes(agent, client, key):
    data = b"\xfb\xff"
    for body in (
        {"plaintext": "+/8=", "plaintextCrc32c": str(crc32c(data))},
        {"plaintext": "-_8", "plaintext_crc32c": crc32c(data)},
    ):
        answer = send(agent, f"{key}:encrypt", agent.token, json=body).json()
        assert answer["verifiedPlaintextCrc32c"]
        assert decrypt(client, key, base64.b64decode(answer["ciphertext"])) == data


def test_a_patch_as_java_sends_it(agent, client, own_key):
    def patch(body, encoding="gzip"):
        headers = {"Content-Encoding": encoding, "X-HTTP-Method-Override": "PATCH"}
        return send(agent, own_key, agent.token, headers, params={"updateMask": "labels"}, data=body)

    body = gzip.compress(b'{"labels": {"team": "shop"}}')
    for response, cause in (
        (patch(body[:-4]), "not valid gzip"),
        (patch(body, "br"), "only supported compression"),
        (patch(gzip.compress(b" " * 5_000_000)), "too large"),
    ):
        assert response.status_code == 400 and cause in response.text
    assert patch(body).ok and client.get_crypto_key(name=own_key).labels == {"team": "shop"}


def test_only_a_post_may_name_another_method(agent, own_key):
    headers = {"Authorization": f"Bearer {agent.token}", "X-HTTP-Method-Override": "POST"}
    assert requests.get(f"{agent.gcp}/v1/{version(own_key)}:destroy", headers=headers).status_code == 501


def test_enums_may_be_names(agent, ring, name):
    body = {"purpose": "MAC", "version_template": {"algorithm": "HMAC_SHA384", "protection_level": "SOFTWARE"}}
    made = send(agent, f"{ring}/cryptoKeys", agent.token, params={"crypto_key_id": name}, json=body).json()
    assert made["versionTemplate"] == {"algorithm": "HMAC_SHA384", "protectionLevel": "SOFTWARE"}


def test_malformed_requests(agent, key):
    for body in "", "{", "[]", "[" * 10_000, '{"plaintext": 1}', '{"plaintext": "hunter2!"}', " " * 600_000:
        response = send(agent, f"{key}:encrypt", agent.token, data=body)
        assert (response.status_code, response.json()["error"]["status"]) == (400, "INVALID_ARGUMENT")
    assert "hunter2" not in agent.log()


def test_every_other_method_says_that_it_is_not_supported(client, ring, key):
    for methods, request in [
        ("get_iam_policy set_iam_policy test_iam_permissions", {"resource": key}),
        ("create_import_job list_import_jobs", {"parent": ring}),
        ("get_import_job", {"name": f"{ring}/importJobs/job"}),
        ("import_crypto_key_version import_trusted_key_wrapped_crypto_key_version", {"parent": key}),
        ("export_trusted_key_wrapped_crypto_key_version delete_crypto_key_version", {"name": version(key)}),
        ("asymmetric_decrypt raw_encrypt raw_decrypt decapsulate", {"name": version(key)}),
        ("delete_crypto_key", {"name": key}),
        ("list_retired_resources", {"parent": LOCATION}),
        ("get_retired_resource", {"name": f"{LOCATION}/retiredResources/key"}),
        ("list_locations", {"name": "projects/test"}),
        ("get_location", {"name": LOCATION}),
        ("get_operation", {"name": f"{LOCATION}/operations/1"}),
    ]:
        for method in methods.split():
            with refused("UNIMPLEMENTED"):
                getattr(client, method)(request)


@pytest.mark.parametrize("transport", [connect, connect_grpc])
def test_a_version_that_is_to_be_external_or_wrapped_is_refused(agent, key, transport):
    client = transport(agent)
    external = {"external_protection_level_options": {"external_key_uri": "https://ekm.example/key"}}
    for settings in (external, {"trusted_wrapping_enabled": True}):
        with refused("INVALID_ARGUMENT", "is not supported"):
            client.create_crypto_key_version(parent=key, crypto_key_version=settings)
    assert len(list(client.list_crypto_key_versions(parent=key))) == 1
