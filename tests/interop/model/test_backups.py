"""What applications see of backups and restores through the agent."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from hvac.exceptions import InvalidRequest, VaultError

from harness import wait_for
from vault_support import b64, client_of
from world import World

TEXT = b64(b"card 4242")
HIDE_BACKUPS = 'forbid (principal, action == Action::"show backups", resource);'


@pytest.fixture
def world(tmp_path):
    with World(tmp_path, service=True) as world:
        yield world


def test_a_policy_that_hides_backups_does_not_let_rewrap_leave_them(world):
    transit = client_of(world.agent).secrets.transit
    ciphertext = transit.encrypt_data("orders", TEXT)["data"]["ciphertext"]
    world.service.stop()
    world.cli("cluster", "settings", "--disable", "backup-require")
    transit.rotate_key("orders")
    world.path("hide.cedar").write_text(HIDE_BACKUPS)
    world.cli("policy", "put", "hide", world.path("hide.cedar"))
    with pytest.raises(InvalidRequest, match="has no good backup"):
        transit.rewrap_data("orders", ciphertext)


@pytest.mark.long
def test_each_key_that_waits_for_its_backup_says_so(world):
    world.service.stop()

    def create(name):
        with pytest.raises(VaultError, match=f"key `{name}` is staged until"):
            client_of(world.agent).secrets.transit.create_key(name)

    def staged():
        return [key["name"] for key in world.json("backup", "status")["keys"] if key["staged_version"]]

    with ThreadPoolExecutor(3) as pool:
        calls = [pool.submit(create, name) for name in ("one", "one", "other")]
        wait_for("both keys to be staged", lambda: staged() == ["one", "other"])
        assert not any(call.done() for call in calls), "one key waited for the other"
        for call in calls:
            call.result()


@pytest.mark.long
def test_the_gap_of_a_restore_in_secrets_and_in_a_companion_with_a_shortened_name(world):
    def mac():
        made = vault.secrets.transit.generate_hmac(name, TEXT)["data"]["hmac"]
        assert vault.secrets.transit.verify_signed_data(name, TEXT, hmac=made)["data"]["valid"]
        return made

    vault, name = client_of(world.agent), "k" * 62
    vault.secrets.transit.create_key(name)
    before = mac()
    vault.secrets.kv.v2.create_or_update_secret("db", {"password": "old"})
    world.back_up()
    world.lose_every_node()

    vault = client_of(world.agent)
    assert vault.secrets.transit.rotate_key(name)["data"]["latest_version"] > 1_000_000
    assert mac() == before
    version = vault.secrets.kv.v2.create_or_update_secret("db", {"password": "new"}, cas=1)["data"]["version"]
    metadata = vault.secrets.kv.v2.read_secret_metadata("db")["data"]
    assert version > 1_000_000 and set(metadata["versions"]) == {"1", str(version)}
