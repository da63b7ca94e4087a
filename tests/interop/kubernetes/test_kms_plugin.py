"""The KMS v2 plugin, called over gRPC as kube-apiserver calls it."""

import os
import stat
from base64 import b64decode

import grpc
import hvac
import proto
import pytest

from harness import BIN, eventually, run, wait_for

SEED = os.urandom(32)


# Declared apart from the agent's own definitions, and with the fields that it ignores.
class StatusResponse(proto.Message):
    version = proto.Field(proto.STRING, number=1)
    healthz = proto.Field(proto.STRING, number=2)
    key_id = proto.Field(proto.STRING, number=3)


class EncryptRequest(proto.Message):
    plaintext = proto.Field(proto.BYTES, number=1)
    uid = proto.Field(proto.STRING, number=2)


class EncryptResponse(proto.Message):
    ciphertext = proto.Field(proto.BYTES, number=1)
    key_id = proto.Field(proto.STRING, number=2)


class DecryptRequest(proto.Message):
    ciphertext = proto.Field(proto.BYTES, number=1)
    uid = proto.Field(proto.STRING, number=2)
    key_id = proto.Field(proto.STRING, number=3)
    annotations = proto.MapField(proto.STRING, proto.BYTES, number=4)


class DecryptResponse(proto.Message):
    plaintext = proto.Field(proto.BYTES, number=1)


class Plugin:
    def __init__(self, agent):
        self.agent = agent
        self.endpoint = agent.address("kubernetes")

    def call(self, method, request):
        with grpc.insecure_channel(self.endpoint, [("grpc.default_authority", "localhost")]) as channel:
            return channel.unary_unary(f"/v2.KeyManagementService/{method}")(request, timeout=60)

    def status(self):
        return StatusResponse.deserialize(self.call("Status", b""))

    def encrypt(self, plaintext):
        request = EncryptRequest(plaintext=plaintext, uid="write")
        return EncryptResponse.deserialize(self.call("Encrypt", EncryptRequest.serialize(request)))

    def decrypt(self, ciphertext, key_id):
        request = DecryptRequest(ciphertext=ciphertext, uid="read", key_id=key_id, annotations={"a.example": b"b"})
        return DecryptResponse.deserialize(self.call("Decrypt", DecryptRequest.serialize(request))).plaintext


def failure(call, *args):
    with pytest.raises(grpc.RpcError) as caught:
        call(*args)
    return caught.value


@pytest.fixture
def socket(tmp_path):
    return tmp_path / "kms.sock"


@pytest.fixture
def start_plugin(start_agent, socket, name):
    def start(cluster, identity=None, args=()):
        return Plugin(start_agent(cluster, identity, ["--kubernetes", socket, "--key", name, *args]))

    return start


@pytest.fixture
def plugin(cluster, name, start_plugin):
    cluster.cli("key", "create", name, "--purpose", "encrypt")
    return start_plugin(cluster)


def test_a_seed_is_encrypted_under_the_key_id_of_the_status(plugin):
    status, wrapped = plugin.status(), plugin.encrypt(SEED)
    assert (status.version, status.healthz, status.key_id) == ("v2", "ok", wrapped.key_id)
    assert SEED not in wrapped.ciphertext
    assert plugin.encrypt(SEED).ciphertext != wrapped.ciphertext
    assert plugin.decrypt(wrapped.ciphertext, wrapped.key_id) == SEED


def test_the_key_id_changes_with_a_rotation_and_not_with_a_refresh(cluster, name, plugin):
    old = plugin.encrypt(SEED)
    cluster.cli("key", "refresh", name)
    assert plugin.status().key_id == old.key_id
    cluster.cli("key", "rotate", name)
    wait_for("a new key id", lambda: plugin.status().key_id != old.key_id)
    assert plugin.encrypt(SEED).key_id == plugin.status().key_id != old.key_id
    assert plugin.decrypt(old.ciphertext, old.key_id) == SEED


def test_the_socket_is_private_and_belongs_to_one_agent(cluster, name, plugin, socket, start_plugin):
    assert stat.S_IMODE(socket.stat().st_mode) == 0o600
    second = run(BIN / "symbolon-agent", "--kubernetes", socket, "--key", name, env=cluster.env(), check=False)
    assert second.returncode != 0 and "another program is listening" in second.stderr
    wrapped = plugin.encrypt(SEED)

    plugin.agent.kill()
    successor = start_plugin(cluster)
    assert successor.decrypt(wrapped.ciphertext, wrapped.key_id) == SEED
    assert successor.agent.stop() == 0
    assert not socket.exists()


def test_bad_requests_are_refused_for_good(plugin):
    wrapped = plugin.encrypt(SEED)
    altered = wrapped.ciphertext[:-1] + bytes([wrapped.ciphertext[-1] ^ 1])
    failures = {
        "altered": failure(plugin.decrypt, altered, wrapped.key_id),
        "cut short": failure(plugin.decrypt, wrapped.ciphertext[:20], wrapped.key_id),
        "empty": failure(plugin.decrypt, b"", ""),
        "another key id": failure(plugin.decrypt, wrapped.ciphertext, wrapped.key_id + "0"),
    }
    assert {case: error.code() for case, error in failures.items()} == dict.fromkeys(
        failures, grpc.StatusCode.INVALID_ARGUMENT
    )
    assert failure(plugin.encrypt, bytes(1 << 20)).code() == grpc.StatusCode.OUT_OF_RANGE
    assert failure(plugin.call, "Encrypt", b"\xff\xff").code() == grpc.StatusCode.INTERNAL
    assert failure(plugin.call, "Version", b"").code() == grpc.StatusCode.UNIMPLEMENTED
    assert plugin.status().healthz == "ok"


def test_no_ciphertext_is_longer_than_kube_apiserver_accepts(plugin):
    longest = 1024 - len(plugin.encrypt(b"").ciphertext)
    assert len(plugin.encrypt(bytes(longest)).ciphertext) == 1024
    assert f"at most {longest} bytes" in failure(plugin.encrypt, bytes(longest + 1)).details()


def test_a_ciphertext_of_another_listener_does_not_open(name, plugin):
    transit = hvac.Client(plugin.agent.vault, plugin.agent.token).secrets.transit
    ciphertext = transit.encrypt_data(name, "c2VlZA==")["data"]["ciphertext"].removeprefix("vault:v1:")
    assert failure(plugin.decrypt, b64decode(ciphertext), plugin.status().key_id).code() == (
        grpc.StatusCode.INVALID_ARGUMENT
    )


def test_the_status_names_what_is_missing(cluster, name, start_plugin):
    identity = cluster.identity(name, ("encrypter", name))
    plugin = start_plugin(cluster, identity)
    missing = failure(plugin.status)
    assert missing.code() == grpc.StatusCode.NOT_FOUND and name in missing.details()

    cluster.cli("key", "create", name, "--purpose", "encrypt")
    assert failure(plugin.status).code() == grpc.StatusCode.PERMISSION_DENIED

    cluster.cli("client", "add", name, "--public-key", f"{identity}.pub", "--role", "decrypter", "--key", name)
    assert plugin.status().healthz == "ok"

    cluster.cli("key", "suspend", name)
    suspended = failure(plugin.status)
    assert suspended.code() == grpc.StatusCode.FAILED_PRECONDITION and "suspended" in suspended.details()


def test_a_signing_key_is_unhealthy(cluster, name, start_plugin):
    cluster.cli("key", "create", name)
    error = failure(start_plugin(cluster).status)
    assert error.code() != grpc.StatusCode.UNAVAILABLE and "encrypt" in error.details()


@pytest.mark.long
def test_an_agent_that_starts_before_the_cluster_is_unavailable_until_then(own_cluster, name, start_plugin, tmp_path):
    own_cluster.cli("key", "create", name, "--purpose", "encrypt")
    own_cluster.kill(1, 2, 3)
    (config := tmp_path / "agent.toml").write_text("timeout_seconds = 2")
    plugin = start_plugin(own_cluster, args=["--config", config])
    assert failure(plugin.status).code() == grpc.StatusCode.UNAVAILABLE

    own_cluster.start(1, 2, 3)
    assert eventually(plugin.status, despite=grpc.RpcError).healthz == "ok"
