"""The cluster behind the API: keys of the `symbolon` command, roles and lost nodes."""

import pytest

from gcp_client import LOCATION, add_version, connect, create, create_ring, decrypt, encrypt, refused, version


def test_a_name_is_a_ring_and_a_key(cluster, client, name):
    cluster.cli("key", "create", name)
    cluster.cli("key", "create", f"{name}/orders", "--purpose", "encrypt")
    public = client.get_public_key(name=version(f"{LOCATION}/keyRings/default/cryptoKeys/{name}"))
    assert public.pem == cluster.cli("key", "export-public", name)

    ring = client.get_key_ring(name=f"{LOCATION}/keyRings/{name}")
    assert ring in client.list_key_rings(parent=LOCATION)
    [key] = [one.name for one in client.list_crypto_keys(parent=ring.name)]
    assert key == f"{ring.name}/cryptoKeys/orders"
    ciphertext = encrypt(client, key)
    cluster.cli("key", "suspend", f"{name}/orders")
    with refused("FAILED_PRECONDITION"):
        decrypt(client, key, ciphertext)


@pytest.mark.long
def test_roles_on_a_ring(cluster, start_agent, client, key, name):
    admin = connect(start_agent(cluster, cluster.identity(f"{name}-admin", ("key-admin", f"{name}/*"))))
    writer = connect(start_agent(cluster, cluster.identity(f"{name}-writer", ("encrypter", f"{name}/*"))))
    ring = create_ring(admin, name)
    own = create(admin, ring, "k" * 63, labels={"env": "test"})
    ciphertext = encrypt(writer, add_version(admin, own))
    assert decrypt(client, own, ciphertext) == b"data"
    assert [one.name for one in writer.list_key_rings(parent=LOCATION)] == [ring]
    assert writer.get_crypto_key(name=own).labels == {"env": "test"}
    for denied in [
        lambda: encrypt(admin, own),
        lambda: create_ring(admin, f"{name}-other"),
        lambda: encrypt(writer, key),
        lambda: decrypt(writer, own, ciphertext),
        lambda: create(writer, ring, "other"),
        lambda: add_version(writer, own),
        lambda: writer.destroy_crypto_key_version(name=version(own)),
    ]:
        with refused("PERMISSION_DENIED"):
            denied()
    assert admin.destroy_crypto_key_version(name=version(own)).state.name == "DESTROY_SCHEDULED"


@pytest.mark.long
def test_one_lost_node_is_invisible_and_two_give_unavailable(own_cluster, start_agent, tmp_path):
    (tmp_path / "agent.toml").write_text("timeout_seconds = 5")
    client = connect(start_agent(own_cluster, args=["--config", tmp_path / "agent.toml"]))
    key = create(client, create_ring(client, "ring"), "key")
    request = {"name": key, "ciphertext": encrypt(client, key)}
    own_cluster.kill(1)
    assert client.decrypt(request).plaintext == b"data"
    own_cluster.kill(2)
    with refused("UNAVAILABLE"):
        client.decrypt(request, retry=None)
    own_cluster.start(1, 2)
    assert client.decrypt(request).plaintext == b"data"
