"""Deleting a Transit key is one request that covers its companion, and that an administrator can undo."""

import json

import pytest
import requests
from hvac.exceptions import Forbidden, InvalidRequest

from harness import BIN, run
from vault_support import b64, client_of

TEXT = b64(b"card 4242")


class Used:
    """A key with a ciphertext and a MAC."""

    def __init__(self, transit, name):
        self.transit, self.name = transit, name
        self.ciphertext = transit.encrypt_data(name, TEXT)["data"]["ciphertext"]
        self.mac = transit.generate_hmac(name, TEXT)["data"]["hmac"]

    def assert_works(self):
        assert self.transit.decrypt_data(self.name, self.ciphertext)["data"]["plaintext"] == TEXT
        assert self.transit.verify_signed_data(self.name, TEXT, hmac=self.mac)["data"]["valid"]

    def delete(self):
        self.transit.update_key_configuration(self.name, deletion_allowed=True)
        self.transit.delete_key(self.name)


@pytest.fixture
def key(agent, name):
    return Used(client_of(agent).secrets.transit, name)


def deletion(cluster, name):
    return json.loads(cluster.cli("key", "show", name, "-o", "json"))["deletion"]


def test_the_lock_binds_every_front_end(cluster, agent, key):
    locked = {"locked": True, "min_wait_seconds": 7 * 86400, "pending": False, "erases_at": None}
    assert deletion(cluster, key.name) == deletion(cluster, f"{key.name}/hmac") == locked
    ring = f"{agent.gcp}/v1/projects/p/locations/global/keyRings/default"
    destroy = f"{ring}/cryptoKeys/{key.name}/cryptoKeyVersions/1:destroy"
    refused = requests.post(destroy, json={}, headers={"Authorization": f"Bearer {agent.token}"}, timeout=60)
    assert refused.status_code == 400 and "deletion lock" in refused.text

    assert key.transit.update_key_configuration(key.name, deletion_allowed=True)["data"]["deletion_allowed"]
    cluster.cli("key", "policy", key.name, "--deletion-lock", "on")
    assert not key.transit.read_key(key.name)["data"]["deletion_allowed"]
    with pytest.raises(InvalidRequest, match="deletion lock"):
        key.transit.delete_key(key.name)
    key.assert_works()


def test_a_mistaken_deletion_is_undone_although_the_application_kept_encrypting(cluster, start_agent, key):
    key.delete()
    assert deletion(cluster, key.name)["erases_at"] == deletion(cluster, f"{key.name}/hmac")["erases_at"] is not None
    with pytest.raises(InvalidRequest, match="pending deletion"):
        key.transit.encrypt_data(key.name, TEXT)

    cluster.cli("key", "undelete", key.name, "--resume")
    key.transit = client_of(start_agent(cluster)).secrets.transit
    key.assert_works()


def test_undeleting_a_key_that_was_created_again_tells_how_it_regains_its_name(cluster, start_agent, key):
    key.delete()
    key.transit.create_key(key.name)
    undeleted = run(BIN / "symbolon", "key", "undelete", key.name, env=cluster.env())
    assert f"symbolon catalog remove {key.name}" in undeleted.stderr
    assert f"symbolon key resume {key.name}/hmac" in undeleted.stderr
    cluster.cli("catalog", "remove", key.name)
    for name in key.name, f"{key.name}/hmac":
        cluster.cli("key", "resume", name)
    key.transit = client_of(start_agent(cluster)).secrets.transit
    key.assert_works()


def test_a_refused_deletion_leaves_the_companion_alone(cluster, key, tmp_path):
    policy = tmp_path / "keep.cedar"
    policy.write_text(f'forbid (principal, action == Action::"destroy key", resource == Key::"{key.name}");')
    cluster.cli("policy", "put", key.name, policy)
    with pytest.raises(Forbidden):
        key.delete()
    key.assert_works()
    cluster.cli("policy", "remove", key.name)


def test_a_companion_that_lags_makes_no_mac_that_would_be_refused(cluster, start_agent, key):
    cluster.cli("key", "rotate", key.name)
    cluster.cli("key", "policy", key.name, "--min-version", "2")
    deriver = cluster.identity(f"{key.name}-deriver", ("deriver", f"{key.name}*"))
    with pytest.raises(InvalidRequest, match=f"symbolon key rotate {key.name}/hmac"):
        client_of(start_agent(cluster, deriver)).secrets.transit.generate_hmac(key.name, TEXT)
