"""A real Vault server whose root key is protected by a threshold key, through `seal "transit"`."""

import hvac
import pytest

from vault_support import DevVault, StoredVault, client_of

pytestmark = pytest.mark.long

SECRET = {"password": "correct horse"}


@pytest.fixture
def seal(cluster, start_agent, name):
    """A key, and an agent that may only encrypt and decrypt with it."""
    cluster.cli("key", "create", name, "--purpose", "encrypt")
    agent = start_agent(cluster, cluster.identity(name, ("encrypter", name), ("decrypter", name)))
    return {"address": agent.vault, "token": agent.token, "key_name": name}


def store(client):
    client.sys.enable_secrets_engine("kv", "plain")
    client.write_data("plain/db", data=SECRET)


def stored(client):
    return client.read("plain/db")["data"]


def test_vault_unseals_itself_after_a_rotation(tool, cluster, agent, seal, name, tmp_path):
    transit = client_of(agent).secrets.transit
    with StoredVault(tool("vault"), tmp_path, seal) as vault:
        token = hvac.Client(vault.url).sys.initialize(recovery_shares=1, recovery_threshold=1)["root_token"]
        store(vault.unsealed(token))

    transit.rotate_key(name)
    with StoredVault(tool("vault"), tmp_path, seal) as vault:
        assert stored(vault.unsealed(token)) == SECRET
        assert vault.seal_status()["type"] == "transit"

    # That start encrypted the root key again, under the new version.
    transit.update_key_configuration(name, min_decryption_version=2)
    with StoredVault(tool("vault"), tmp_path, seal) as vault:
        assert stored(vault.unsealed(token)) == SECRET

    cluster.cli("key", "suspend", name)
    with pytest.raises(ChildProcessError, match="suspended"), StoredVault(tool("vault"), tmp_path, seal):
        pass


def test_a_vault_with_unseal_keys_migrates_to_the_agent(tool, seal, tmp_path):
    with StoredVault(tool("vault"), tmp_path) as vault:
        keys = hvac.Client(vault.url).sys.initialize(secret_shares=1, secret_threshold=1)
        hvac.Client(vault.url).sys.submit_unseal_keys(keys["keys"])
        store(vault.unsealed(keys["root_token"]))

    with StoredVault(tool("vault"), tmp_path, seal) as vault:
        hvac.Client(vault.url).sys.submit_unseal_keys(keys["keys"], migrate=True)
        vault.unsealed(keys["root_token"])

    with StoredVault(tool("vault"), tmp_path, seal) as vault:
        assert stored(vault.unsealed(keys["root_token"])) == SECRET


def test_a_vault_migrates_from_another_vaults_transit_key(tool, seal, tmp_path, tmp_path_factory):
    with DevVault(tool("vault"), tmp_path_factory.mktemp("old")) as old:
        old.mount("transit", "transit")
        old_seal = {"address": old.url, "token": old.token, "key_name": "unseal"}
        with StoredVault(tool("vault"), tmp_path, old_seal) as vault:
            keys = hvac.Client(vault.url).sys.initialize(recovery_shares=1, recovery_threshold=1)
            store(vault.unsealed(keys["root_token"]))

        with StoredVault(tool("vault"), tmp_path, old_seal | {"disabled": "true"}, seal) as vault:
            hvac.Client(vault.url).sys.submit_unseal_keys(keys["recovery_keys"], migrate=True)
            vault.unsealed(keys["root_token"])

    with StoredVault(tool("vault"), tmp_path, seal) as vault:
        assert stored(vault.unsealed(keys["root_token"])) == SECRET
