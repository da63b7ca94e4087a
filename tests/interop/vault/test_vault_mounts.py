"""Recorded mounts, strict mounts, and the settings of KV."""

import hvac
import pytest
from hvac.exceptions import Forbidden, InvalidPath, InvalidRequest

from harness import run, wait_for
from vault_support import b64, client_of

TEXT = b64(b"card 4242")


@pytest.fixture
def vault(agent):
    return client_of(agent)


def test_two_mounts_with_a_slash_keep_their_secrets_apart(agent, cluster, name, tool):
    def vault(*args, check=True):
        return run(tool("vault"), *args, env={"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token}, check=check)

    vault("kv", "put", f"-mount={name}", "db", "password=shared")
    for stage in ("prod", "staging"):
        vault("secrets", "enable", f"-path={name}/{stage}", "kv-v2")
        vault("kv", "put", f"-mount={name}/{stage}", "db", f"password={stage}")
    assert vault("kv", "get", f"-mount={name}/prod", "-field=password", "db").stdout == "prod"
    assert vault("kv", "get", "-field=password", f"{name}/staging/db").stdout == "staging"
    assert cluster.cli("secret", "get", f"@{name}/prod/db", "--field", "password") == "prod"
    assert f"{name}/prod/" in vault("secrets", "list").stdout
    assert vault("kv", "put", f"-mount={name}/prdo", "db", "password=typo", check=False).returncode != 0
    assert vault("kv", "get", f"-mount={name}", "-field=password", "db").stdout == "shared"


@pytest.mark.parametrize("word", ["data", "metadata", "keys", "config"])
def test_a_recorded_mount_may_have_any_word(vault, name, word):
    kv, transit, mount = vault.secrets.kv.v2, vault.secrets.transit, f"{name}/kv/{word}"
    vault.sys.enable_secrets_engine("kv-v2", mount)
    kv.create_or_update_secret("a", {"n": 1}, mount_point=mount)
    assert kv.list_secrets("", mount_point=mount)["data"]["keys"] == ["a"]
    kv.delete_metadata_and_all_versions("a", mount_point=mount)
    assert vault.read(f"{mount}/data/a") is None
    with pytest.raises(InvalidPath):
        transit.create_key("k", mount_point=mount)

    vault.sys.enable_secrets_engine("transit", f"{name}/{word}")
    assert transit.encrypt_data("k", TEXT, mount_point=f"{name}/{word}")["data"]["key_version"] == 1
    with pytest.raises(InvalidPath):
        kv.create_or_update_secret("a", {"n": 1}, mount_point=f"{name}/{word}")


def test_a_mount_is_tuned_and_disabled_only_when_empty(vault, name):
    vault.sys.enable_secrets_engine("kv-v2", name, description="Shop")
    vault.sys.tune_mount_configuration(name, description="Orders", max_lease_ttl="1h")
    tuning = vault.sys.read_mount_configuration(name)["data"]
    assert (tuning["description"], tuning["max_lease_ttl"]) == ("Orders", 3600)
    for engine, path in (("transit", name), ("kv-v2", f"{name}/inner")):
        with pytest.raises(InvalidRequest, match="already in use"):
            vault.sys.enable_secrets_engine(engine, path)

    vault.write(f"{name}/data/db", data={"n": 1})
    with pytest.raises(InvalidRequest, match="still holds secrets"):
        vault.sys.disable_secrets_engine(name)
    vault.delete(f"{name}/metadata/db")
    vault.sys.disable_secrets_engine(name)
    assert f"{name}/" not in vault.sys.list_mounted_secrets_engines()["data"]


def test_under_strict_mounts_only_recorded_ones_work_and_older_data_stays(own_cluster, start_agent, tool):
    agent = start_agent(own_cluster)
    vault = client_of(agent)
    vault.write("acme/data/db", data={"n": 0})
    vault.write("apps/prod/data/db", data={"n": 1})
    ciphertext = vault.write("cards/encrypt/k", plaintext=TEXT)["data"]["ciphertext"]
    own_cluster.cli("cluster", "settings", "--enable", "strict-mounts")
    wait_for("the setting", lambda: vault.read("apps/prod/data/db") is None)
    with pytest.raises(InvalidPath, match="vault secrets enable"):
        vault.write("crads/encrypt/k", plaintext=TEXT)
    vault.write("secret/data/db", data={"n": 2})
    own_cluster.cli("tenant", "add", "acme")
    hvac.Client(vault.url, vault.token, namespace="acme").write("secret/data/db", data={"n": 3})
    member = start_agent(own_cluster, own_cluster.identity("app", ("secret-reader", "*"), tenant="acme"))
    for one in agent, member:
        env = {"VAULT_ADDR": one.vault, "VAULT_TOKEN": one.token}
        assert run(tool("vault"), "kv", "get", "-field=n", "acme/db", env=env).stdout == "0"
        assert run(tool("vault"), "kv", "list", "-format=json", "acme", env=env).stdout.split() == ["[", '"db"', "]"]
        assert run(tool("vault"), "kv", "get", "-mount=acme/secret", "db", env=env, check=False).returncode != 0
    with pytest.raises(InvalidPath):
        vault.write("acme/data/new", data={"n": 0})
    with pytest.raises(InvalidPath):
        hvac.Client(vault.url, vault.token, namespace="amce").write("secret/data/db", data={"n": 4})

    vault.sys.enable_secrets_engine("kv-v2", "apps/prod")
    vault.sys.enable_secrets_engine("transit", "cards")
    assert vault.read("apps/prod/data/db")["data"]["data"] == {"n": 1}
    assert vault.write("cards/decrypt/k", ciphertext=ciphertext)["data"]["plaintext"] == TEXT


def test_the_settings_of_a_secret_bind_every_client(cluster, vault, name):
    kv = vault.secrets.kv.v2
    kv.update_metadata(name, max_versions=2, cas_required=True, custom_metadata={"owner": "ann"})
    with pytest.raises(InvalidRequest, match="check-and-set"):
        kv.create_or_update_secret(name, {"n": 0})
    for number in range(3):
        kv.create_or_update_secret(name, {"n": number}, cas=number)
    shown = kv.read_secret_metadata(name)["data"]
    assert (list(shown["versions"]), shown["custom_metadata"]) == (["2", "3"], {"owner": "ann"})
    with pytest.raises(AssertionError, match="(?s)check-and-set.*--if-latest"):
        cluster.cli("secret", "put", name, input="blind")

    kv.update_metadata(name, delete_version_after="2s")
    assert kv.create_or_update_secret(name, {"n": 3}, cas=3)["data"]["deletion_time"]
    wait_for("the version to expire", lambda: not (vault.read(f"secret/data/{name}") or {}).get("data", {}).get("data"))
    with pytest.raises(AssertionError):
        cluster.cli("secret", "get", name)


def test_a_key_that_is_created_again_keeps_the_policies_and_roles_of_its_name(
    cluster, start_agent, vault, name, tmp_path
):
    def client(called, pattern):
        roles = [(role, pattern) for role in ("encrypter", "decrypter", "deriver")]
        return client_of(start_agent(cluster, cluster.identity(f"{name}-{called}", *roles))).secrets.transit

    transit, policy = vault.secrets.transit, tmp_path / "policy.cedar"
    own, barred, neighbour = client("own", name), client("barred", "*"), client("neighbour", f"{name}/*")
    policy.write_text(f'forbid (principal == Client::"{name}-barred", action, resource == Key::"{name}");')
    cluster.cli("policy", "put", name, policy)
    transit.create_key(name)
    transit.update_key_configuration(name, deletion_allowed=True)
    transit.delete_key(name)
    transit.create_key(name)
    ciphertext, mac = (
        transit.encrypt_data(name, TEXT)["data"]["ciphertext"],
        transit.generate_hmac(name, TEXT)["data"],
    )

    assert own.decrypt_data(name, ciphertext)["data"]["plaintext"] == TEXT
    assert own.generate_hmac(name, TEXT)["data"] == mac
    for stranger in (barred, neighbour):
        with pytest.raises(Forbidden):
            stranger.decrypt_data(name, ciphertext)
        with pytest.raises(Forbidden):
            stranger.generate_hmac(name, TEXT)


def test_recording_a_mount_leaves_older_data_within_reach(vault, name):
    vault.write(f"{name}/data/db", data={"n": 1})
    ciphertext = vault.write(f"{name}/eu/encrypt/k", plaintext=TEXT)["data"]["ciphertext"]
    vault.sys.enable_secrets_engine("transit", name)
    assert vault.read(f"{name}/data/db")["data"]["data"] == {"n": 1}
    assert vault.write(f"{name}/eu/decrypt/k", ciphertext=ciphertext)["data"]["plaintext"] == TEXT
    with pytest.raises(InvalidPath):
        vault.write(f"{name}/data/new", data={"n": 2})


@pytest.mark.parametrize(("inner", "engine"), [("/prod", "kv-v2"), ("/team/prod", "kv-v2"), ("", "transit")])
def test_the_vault_command_still_finds_older_secrets(agent, vault, name, tool, inner, engine):
    vault.write(f"{name}/data/team/db", data={"password": "old"})
    vault.sys.enable_secrets_engine(engine, name + inner)
    env = {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token}
    assert run(tool("vault"), "kv", "get", "-field=password", f"{name}/team/db", env=env).stdout == "old"


def test_tuning_a_default_mount_leaves_it_usable_as_a_namespace(vault, name):
    vault.sys.tune_mount_configuration("transit", description=name)
    older = hvac.Client(vault.url, vault.token, namespace="transit")
    older.write(f"data/{name}/db", data={"n": 1})
    assert older.list(f"metadata/{name}")["data"]["keys"] == ["db"]


def test_a_key_of_a_mount_is_not_adopted_for_the_macs_of_a_key_with_its_name(vault, name):
    vault.sys.enable_secrets_engine("transit", name)
    vault.write(f"{name}/keys/hmac", type="hmac", key_size=32)
    vault.write(f"transit/keys/{name}")
    with pytest.raises(InvalidRequest, match="is a key of the mount"):
        vault.secrets.transit.generate_hmac(name, TEXT)
