"""What calls through hvac do, checked by other means than the same API."""

import base64
import json
from concurrent.futures import ThreadPoolExecutor

import hvac
import pytest
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from hvac.exceptions import Forbidden, InvalidPath, InvalidRequest

from harness import wait_for
from vault_support import b64, client_of

MESSAGE = b"card 4242"
TEXT = b64(MESSAGE)


@pytest.fixture
def transit(agent):
    return client_of(agent).secrets.transit


@pytest.fixture
def kv(agent):
    return client_of(agent).secrets.kv.v2


@pytest.fixture
def client_with(cluster, start_agent, name):
    """A client whose identity has only these grants."""
    return lambda *grants: client_of(start_agent(cluster, cluster.identity(f"{name}-{grants[0][0]}", *grants)))


def payload(versioned):
    return base64.b64decode(versioned.rpartition(":")[2])


def encrypt(transit, name, **options):
    return transit.encrypt_data(name, TEXT, **options)["data"]["ciphertext"]


def decrypt(transit, name, ciphertext, **options):
    return base64.b64decode(transit.decrypt_data(name, ciphertext, **options)["data"]["plaintext"])


def mac(transit, name):
    return transit.generate_hmac(name, TEXT)["data"]["hmac"]


def mac_is_valid(transit, name, hmac):
    return transit.verify_signed_data(name, TEXT, hmac=hmac)["data"]["valid"]


def read(kv, path, **options):
    return kv.read_secret_version(path, raise_on_deleted_version=True, **options)["data"]["data"]


def test_an_outside_verifier_accepts_each_versions_signature(transit, name):
    transit.create_key(name, key_type="ed25519")
    first = transit.sign_data(name, TEXT)["data"]["signature"]
    versions = transit.rotate_key(name)["data"]["keys"]
    second = transit.sign_data(name, TEXT)["data"]["signature"]

    old, new = (Ed25519PublicKey.from_public_bytes(payload(versions[number]["public_key"])) for number in "12")
    old.verify(payload(first), MESSAGE)
    new.verify(payload(second), MESSAGE)
    with pytest.raises(InvalidSignature):
        new.verify(payload(first), MESSAGE)


@pytest.mark.long
def test_a_batch_of_signatures_keeps_its_order(transit, name):
    public = transit.create_key(name, key_type="ed25519")["data"]["keys"]["1"]["public_key"]
    messages = [b"message %d" % number for number in range(200)]
    results = transit.sign_data(name, batch_input=[{"input": b64(one)} for one in messages])["data"]["batch_results"]
    for message, result in zip(messages, results, strict=True):
        Ed25519PublicKey.from_public_bytes(payload(public)).verify(payload(result["signature"]), message)


def test_the_command_and_the_agent_share_signing_keys(cluster, transit, name, tmp_path):
    cluster.cli("key", "create", f"team/{name}")
    signature = transit.sign_data(name, TEXT, mount_point="team")["data"]["signature"]
    public = load_pem_public_key(cluster.cli("key", "export-public", f"team/{name}").encode())
    public.verify(payload(signature), MESSAGE)

    transit.create_key(name, key_type="ed25519")
    (tmp_path / "message").write_bytes(MESSAGE)
    signature = "vault:v1:" + cluster.cli("sign", name, tmp_path / "message").strip()
    assert transit.verify_signed_data(name, TEXT, signature)["data"]["valid"]


def test_the_command_and_the_agent_share_encryption_keys(cluster, transit, name):
    cluster.cli("key", "create", name, "--purpose", "encrypt")
    ciphertext = encrypt(transit, name)
    cluster.cli("key", "rotate", name)
    assert transit.rewrap_data(name, ciphertext)["data"]["key_version"] == 2
    assert decrypt(transit, name, ciphertext) == MESSAGE

    transit.create_key(f"{name}-2")
    armored = cluster.cli("encrypt", f"{name}-2", "--armor", input="text")
    assert cluster.cli("decrypt", input=armored) == "text"


def test_the_command_computes_the_same_mac(cluster, transit, name):
    transit.create_key(name)
    tag = payload(mac(transit, name))
    assert cluster.cli("mac", f"{name}/hmac", input=MESSAGE.decode()).strip() == f"v1:{tag.hex()}"


def test_the_command_and_the_agent_share_secrets(cluster, kv, name):
    secret = {"password": "zoë", "serial": 2**70}
    kv.create_or_update_secret(name, secret)
    assert json.loads(cluster.cli("secret", "get", name)) == read(kv, name) == secret

    cluster.cli("secret", "put", name, input="correct horse")
    assert read(kv, name) == {"value": "correct horse"}
    cluster.cli("secret", "put", f"@team/{name}", input='{"user": "ann"}')
    assert read(kv, name, mount_point="team") == {"user": "ann"}
    assert kv.create_or_update_secret(f"team/{name}", {})["data"]["version"] == 1, "mounts do not overlap"


@pytest.mark.long
def test_the_cluster_enforces_a_soft_deletion(cluster, kv, name):
    kv.create_or_update_secret(name, {"n": 1})
    kv.delete_latest_version_of_secret(name)
    with pytest.raises(AssertionError, match="exited with"):
        cluster.cli("secret", "get", name)
    kv.undelete_secret_versions(name, [1])
    assert json.loads(cluster.cli("secret", "get", name)) == {"n": 1}


@pytest.mark.long
def test_the_cluster_enforces_a_minimum_version_and_a_deletion(cluster, transit, name):
    transit.create_key(name)
    old = cluster.cli("encrypt", name, "--armor", input="old")
    transit.rotate_key(name)
    new = cluster.cli("encrypt", name, "--armor", input="new")

    transit.update_key_configuration(name, min_decryption_version=2, deletion_allowed=True)
    with pytest.raises(AssertionError, match="exited with 5"):
        cluster.cli("decrypt", input=old)
    assert cluster.cli("decrypt", input=new) == "new"
    transit.delete_key(name)
    with pytest.raises(AssertionError, match="exited with 5"):
        cluster.cli("decrypt", input=new)


@pytest.mark.long
def test_a_minimum_version_cannot_lock_secrets_away(cluster, transit, name):
    transit.create_key(name)
    cluster.cli("secret", "put", name, "--key", name, input="value")
    transit.rotate_key(name)
    with pytest.raises(InvalidRequest, match="protects secrets"):
        transit.update_key_configuration(name, min_decryption_version=2)
    assert cluster.cli("secret", "get", name) == "value"


def test_a_mount_is_no_folder_of_the_default_mount(kv, name):
    kv.create_or_update_secret("db", {"in": "mount"}, mount_point=name)
    kv.create_or_update_secret(f"{name}/db", {"in": "folder"})
    assert [read(kv, "db", mount_point=name), read(kv, f"{name}/db")] == [{"in": "mount"}, {"in": "folder"}]


def test_removing_a_catalog_entry_clears_its_labels(cluster, transit, name):
    transit.create_key(name)
    transit.update_key_configuration(name, deletion_allowed=True)
    assert name in cluster.cli("catalog", "list")
    cluster.cli("catalog", "remove", name)
    with pytest.raises(InvalidRequest):
        transit.delete_key(name)


def test_a_suspension_by_the_command_stops_the_agent(cluster, transit, name):
    ciphertext, hmac = encrypt(transit, name), mac(transit, name)
    cluster.cli("key", "suspend", name)
    with pytest.raises(InvalidRequest, match="suspended"):
        decrypt(transit, name, ciphertext)
    # The holders know nothing of the companion's tie to this key. Reading the key renews the agent's copy.
    transit.read_key(name)
    with pytest.raises(InvalidRequest, match="suspended"):
        mac(transit, name)

    cluster.cli("key", "resume", name)
    transit.read_key(name)
    assert decrypt(transit, name, ciphertext) == MESSAGE
    assert mac(transit, name) == hmac


def test_a_namespace_is_part_of_the_name(agent, transit, name):
    inside = hvac.Client(agent.vault, agent.token, namespace="team").secrets.transit
    ciphertext = encrypt(inside, name)
    assert decrypt(transit, name, ciphertext, mount_point="team/transit") == MESSAGE
    with pytest.raises(InvalidRequest, match="key not found"):
        decrypt(transit, name, ciphertext)


@pytest.mark.long
def test_limits(transit, kv, name):
    large = bytes(4 << 20)
    assert decrypt(transit, name, transit.encrypt_data(name, b64(large))["data"]["ciphertext"]) == large
    with pytest.raises(InvalidRequest, match="at most 10000 items"):
        transit.encrypt_data(name, batch_input=[{"plaintext": ""}] * 10_001)
    with pytest.raises(InvalidRequest, match="at most 64 bytes"):
        transit.create_key("k" * 65)
    with pytest.raises(InvalidRequest):
        kv.create_or_update_secret(name, {"value": "x" * 24 * 1024})

    for number in range(1, 18):
        kv.create_or_update_secret(name, {"n": number})
    assert read(kv, name, version=2) == {"n": 2}
    assert kv.read_secret_metadata(name)["data"]["oldest_version"] == 2
    with pytest.raises(InvalidPath):
        read(kv, name, version=1)


def test_an_encrypter_can_do_nothing_else(transit, client_with, name):
    transit.create_key(name)
    transit.create_key(f"other-{name}")
    encrypter = client_with(("encrypter", f"{name}*")).secrets.transit
    ciphertext = encrypt(encrypter, name)
    assert decrypt(transit, name, ciphertext) == MESSAGE
    assert encrypter.list_keys()["data"]["keys"] == [name]
    for call in (
        lambda: decrypt(encrypter, name, ciphertext),
        lambda: encrypter.decrypt_data(name, batch_input=[{"ciphertext": ciphertext}]),
        lambda: encrypter.rewrap_data(name, ciphertext),
        lambda: encrypter.rotate_key(name),
        lambda: encrypter.update_key_configuration(name, deletion_allowed=True),
        lambda: encrypt(encrypter, f"{name}-new"),
        lambda: encrypt(encrypter, f"other-{name}"),
    ):
        with pytest.raises(Forbidden):
            call()


@pytest.mark.long
def test_a_key_administrator_manages_keys_that_only_others_use(client_with, name):
    admin = client_with(("key-admin", f"{name}*")).secrets.transit
    user = client_with(("signer", name), ("encrypter", f"{name}-e"), ("decrypter", f"{name}-e")).secrets.transit
    admin.create_key(name, key_type="ed25519")
    admin.create_key(f"{name}-e")
    signature, ciphertext = user.sign_data(name, TEXT)["data"]["signature"], encrypt(user, f"{name}-e")
    admin.rotate_key(f"{name}-e")
    assert user.verify_signed_data(name, TEXT, signature)["data"]["valid"]
    assert decrypt(user, f"{name}-e", ciphertext) == MESSAGE
    for call in (
        lambda: admin.sign_data(name, TEXT),
        lambda: decrypt(admin, f"{name}-e", ciphertext),
        lambda: admin.create_key(f"other-{name}"),
    ):
        with pytest.raises(Forbidden):
            call()

    admin.update_key_configuration(name, deletion_allowed=True)
    with pytest.raises(Forbidden):
        user.delete_key(name)
    admin.delete_key(name)
    with pytest.raises(InvalidPath):
        user.read_key(name)


@pytest.mark.long
def test_secret_readers_and_writers_stay_within_their_roles(kv, client_with, name):
    kv.create_or_update_secret(f"other-{name}", {"n": 0})
    writer = client_with(("secret-writer", f"{name}/*")).secrets.kv.v2
    reader = client_with(("secret-reader", f"{name}/*")).secrets.kv.v2
    path = f"{name}/db"
    writer.create_or_update_secret(path, {"n": 1}, cas=0)
    writer.create_or_update_secret(path, {"n": 2}, cas=1)
    assert (read(reader, path), read(reader, path, version=1)) == ({"n": 2}, {"n": 1})
    assert reader.list_secrets("")["data"]["keys"] == [f"{name}/"]
    for call in (
        lambda: read(writer, path),
        lambda: writer.destroy_secret_versions(path, [1]),
        lambda: writer.delete_metadata_and_all_versions(path),
        lambda: reader.create_or_update_secret(path, {}),
        lambda: reader.delete_latest_version_of_secret(path),
        lambda: read(reader, f"other-{name}"),
    ):
        with pytest.raises(Forbidden):
            call()


@pytest.mark.long
def test_a_companion_is_hidden_and_follows_its_key(cluster, transit, name):
    transit.create_key("k", mount_point=name)
    first = transit.generate_hmac("k", TEXT, mount_point=name)["data"]["hmac"]
    assert transit.list_keys(mount_point=name)["data"]["keys"] == ["k"]

    cluster.cli("key", "rotate", f"{name}/k")
    transit.read_key("k", mount_point=name)
    second = transit.generate_hmac("k", TEXT, mount_point=name)["data"]["hmac"]
    assert second.startswith("vault:v2:") and payload(second) != payload(first)

    transit.update_key_configuration("k", deletion_allowed=True, mount_point=name)
    transit.delete_key("k", mount_point=name)
    with pytest.raises(AssertionError, match="exited with 5"):
        cluster.cli("mac", f"{name}/k/hmac", input="text")


@pytest.mark.long
def test_macs_need_a_right_on_the_companion(cluster, transit, client_with, name):
    transit.create_key(name)
    encrypter = client_with(("encrypter", f"{name}*")).secrets.transit
    deriver = client_with(("deriver", f"{name}*")).secrets.transit
    with pytest.raises(Forbidden, match=f"symbolon key create {name}/hmac --purpose derive"):
        mac(deriver, name)

    cluster.cli("key", "create", f"{name}/hmac", "--purpose", "derive")
    assert mac_is_valid(transit, name, mac(deriver, name))
    with pytest.raises(Forbidden):
        mac(encrypter, name)
    # The deriver cannot rotate the companion, and keeps using the version that there is.
    first = mac(deriver, name)
    cluster.cli("key", "rotate", name)
    deriver.read_key(name)
    assert mac(deriver, name) == deriver.generate_hmac(name, TEXT, key_version=1)["data"]["hmac"] == first
    assert mac_is_valid(deriver, name, first)


@pytest.fixture
def at_once(cluster, agent, start_agent):
    """Runs a call eight times concurrently, through two agents, and returns the results."""
    agents = [agent, start_agent(cluster)] * 4

    def run(call):
        with ThreadPoolExecutor(len(agents)) as pool:
            return list(pool.map(call, map(client_of, agents), range(len(agents))))

    return run


@pytest.mark.long
def test_concurrent_first_uses_create_one_key(transit, at_once, name):
    for is_deleted in False, True:
        if is_deleted:
            at_once(lambda client, _: client.secrets.transit.create_key(name))
        ciphertexts = at_once(lambda client, _: encrypt(client.secrets.transit, name))
        assert {decrypt(transit, name, ciphertext) for ciphertext in ciphertexts} == {MESSAGE}
        assert len(set(at_once(lambda client, _: mac(client.secrets.transit, name)))) == 1
        assert transit.update_key_configuration(name, deletion_allowed=True)["data"]["latest_version"] == 1
        transit.delete_key(name)
        wait_for("both agents to notice", lambda: all(at_once(lambda client, _: is_gone(client, name))))


def is_gone(client, name):
    return client.read(f"transit/keys/{name}") is None


@pytest.mark.long
def test_one_of_several_check_and_set_writes_wins(kv, at_once, name):
    def write(client, number):
        try:
            client.secrets.kv.v2.create_or_update_secret(name, {"writer": number}, cas=0)
        except InvalidRequest as error:
            assert "check-and-set" in str(error)
            return None
        return {"writer": number}

    assert list(filter(None, at_once(write))) == [read(kv, name)]


@pytest.mark.long
def test_concurrent_patches_lose_nothing(kv, at_once, name):
    def patch(client, number):
        headers = {"Content-Type": "application/merge-patch+json"}
        client.adapter.request("PATCH", f"/v1/secret/data/{name}", headers, json={"data": {str(number): number}})

    kv.create_or_update_secret(name, {})
    at_once(patch)
    assert read(kv, name) == {str(number): number for number in range(8)}
