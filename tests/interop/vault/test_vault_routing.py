"""Paths that can be read in more than one way: a call does what its caller meant, or fails."""

import hvac
import pytest
from hvac.exceptions import InvalidPath, InvalidRequest

from vault_support import b64, client_of

TEXT = b64(b"card 4242")


@pytest.fixture
def vault(agent):
    return client_of(agent)


def read(vault, mount, path):
    reply = vault.secrets.kv.v2.read_secret_version(path, mount_point=mount, raise_on_deleted_version=True)
    return reply["data"]["data"]


@pytest.mark.parametrize(
    ("path", "refusal"),
    [
        ("secret/NAME/config", InvalidPath),
        ("secret/keys/NAME", InvalidPath),
        ("secret/metadata/NAME", InvalidRequest),
        ("transit/config", InvalidPath),
        ("kv/NAME/config", InvalidRequest),
        ("kv/keys/NAME", InvalidRequest),
        ("kv/NAME/random", InvalidRequest),
        ("kv/NAME/metadata/db", InvalidRequest),
    ],
)
def test_a_write_in_the_style_of_kv_version_1_is_refused(agent, cluster, vault, name, path, refusal):
    with pytest.raises(refusal) as refused:
        vault.write(path.replace("NAME", name), password="hunter2")
    assert name not in cluster.cli("key", "list")
    assert "hunter2" not in str(refused.value) + agent.log()


def test_a_mount_may_contain_a_word_of_transit(cluster, vault, name):
    transit, mount = vault.secrets.transit, f"{name}/keys"
    transit.create_key("k", mount_point=mount)
    ciphertext = transit.encrypt_data("k", TEXT, mount_point=mount)["data"]["ciphertext"]
    assert transit.decrypt_data("k", ciphertext, mount_point=mount)["data"]["plaintext"] == TEXT
    assert transit.list_keys(mount_point=mount)["data"]["keys"] == ["k"]

    vault.secrets.kv.v2.create_or_update_secret("db", {"n": 1}, mount_point=f"{name}/config")
    assert read(vault, f"{name}/config", "db") == {"n": 1}
    assert cluster.cli("secret", "get", f"@{name}/config/db") == '{"n": 1}'


@pytest.mark.parametrize("outer", ["NAME", "secret"])
def test_a_deletion_that_misses_the_secret_in_a_mount_named_data_is_refused(vault, name, outer):
    kv, outer = vault.secrets.kv.v2, outer.replace("NAME", name)
    mount = f"{outer}/data"
    kv.create_or_update_secret(name, {"n": 1}, mount_point=mount)
    with pytest.raises(InvalidRequest, match=f"nothing was deleted.*symbolon secret delete .*data/{name}"):
        kv.delete_metadata_and_all_versions(name, mount_point=mount)
    assert read(vault, mount, name) == {"n": 1}
    kv.delete_metadata_and_all_versions(f"data/{name}", mount_point=outer)
    with pytest.raises(InvalidPath):
        read(vault, mount, name)
    assert kv.delete_metadata_and_all_versions(name, mount_point=mount).status_code == 204


def test_a_deletion_below_secret_can_be_repeated_unless_it_misses_a_secret(vault, name):
    kv, mount = vault.secrets.kv.v2, f"secret/{name}"
    kv.create_or_update_secret("db", {"n": 1}, mount_point=mount)
    for delete in [kv.delete_metadata_and_all_versions] * 2 + [kv.delete_latest_version_of_secret]:
        assert delete("db", mount_point=mount).status_code == 204
    kv.create_or_update_secret(f"{name}/data/db", {"n": 2})
    with pytest.raises(InvalidRequest, match="nothing was deleted"):
        vault.delete(f"secret/{name}/data/db")


def test_a_deletion_needs_no_right_to_the_other_secret(cluster, start_agent, vault, name):
    vault.secrets.kv.v2.create_or_update_secret(f"{name}/metadata/db", {"n": 1})
    identity = cluster.identity(name, ("secret-admin", f"@secret/{name}/*"))
    kv = client_of(start_agent(cluster, identity)).secrets.kv.v2
    assert kv.delete_metadata_and_all_versions("db", mount_point=f"secret/{name}").status_code == 204


def test_a_secret_in_a_folder_named_metadata_is_deleted(vault, name):
    kv = vault.secrets.kv.v2
    kv.create_or_update_secret("data/b", {"n": 1}, mount_point=name)
    kv.create_or_update_secret("metadata/b", {"n": 2}, mount_point=name)
    kv.delete_latest_version_of_secret("metadata/b", mount_point=name)
    with pytest.raises(InvalidPath):
        read(vault, name, "metadata/b")
    assert read(vault, name, "data/b") == {"n": 1}


def test_a_mount_that_cannot_be_recorded_or_work_is_not_enabled(cluster, start_agent, name):
    enable = client_of(start_agent(cluster, cluster.identity(name, ("signer", name)))).sys.enable_secrets_engine
    for engine, path in ("transit", "secret"), ("kv-v2", "transit/kv"), ("kv-v2", "a/metadata"), ("transit", "a/data"):
        with pytest.raises(InvalidRequest):
            enable(engine, path)
    warnings = " ".join(enable("kv-v2", "a/data")["warnings"])
    assert "not recorded" in warnings and "choose another path" in warnings


def test_a_namespace_reaches_what_lies_in_the_other_engines_mount(agent, cluster, name):
    cluster.cli("key", "create", f"secret/{name}", "--purpose", "encrypt")
    inside = hvac.Client(agent.vault, agent.token, namespace="secret")
    ciphertext = inside.write(f"encrypt/{name}", plaintext=TEXT)["data"]["ciphertext"]
    assert inside.write(f"decrypt/{name}", ciphertext=ciphertext)["data"]["plaintext"] == TEXT

    cluster.cli("secret", "put", f"@transit/{name}", input='{"n": 1}')
    assert hvac.Client(agent.vault, agent.token, namespace="transit").read(f"data/{name}")["data"]["data"] == {"n": 1}


def test_a_misspelt_parameter_draws_a_warning(vault, name):
    reply = vault.write(f"transit/keys/{name}", auto_rotation_period="24h")
    assert reply["warnings"] == ["Endpoint ignored these unrecognized parameters: [auto_rotation_period]"]
    assert vault.write(f"transit/keys/{name}/config", auto_rotate_period="24h")["warnings"] is None
