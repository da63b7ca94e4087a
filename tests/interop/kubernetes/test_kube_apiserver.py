"""A real kube-apiserver that keeps its Secrets in etcd, encrypted through the agent."""

import secrets
from base64 import b64encode
from contextlib import contextmanager

import pytest
import requests

from control_plane import SECRETS, ApiServer, Etcd
from harness import eventually, wait_for

pytestmark = pytest.mark.long


@pytest.fixture
def etcd(tool, tmp_path):
    with Etcd(tool, tmp_path) as etcd:
        yield etcd


@pytest.fixture
def control_plane(cluster, name, etcd, start_agent, tool, tmp_path):
    """Runs a new agent and a new kube-apiserver on the same key and etcd."""
    cluster.cli("key", "create", name, "--purpose", "encrypt")
    identity, socket = cluster.identity(name, ("encrypter", name), ("decrypter", name)), tmp_path / "kms.sock"

    @contextmanager
    def running():
        with start_agent(cluster, identity, ["--kubernetes", socket, "--key", name]):
            server = ApiServer(tool, tmp_path, etcd, socket)
            try:
                yield server
            finally:
                server.kill()

    return running


def test_a_secret_is_stored_encrypted_and_read_after_restarts_and_a_rotation(cluster, name, etcd, control_plane):
    password = secrets.token_hex().encode()
    with control_plane() as server:
        server.wait_for("kube-apiserver", server.is_ready)
        server.write("database", password)
    stored = etcd.stored("database")
    assert stored.startswith(b"k8s:enc:kms:v2:symbolon:")
    assert password not in stored and b64encode(password) not in stored
    assert etcd.key_version("database") == 1

    with control_plane() as server:
        server.wait_for("kube-apiserver", server.is_ready)
        assert server.read("database") == password

        def is_rewritten():
            server.rewrite("database")
            return etcd.key_version("database") == 2

        server.write("untouched", password)
        cluster.cli("key", "rotate", name)
        # kube-apiserver asks for the key id once a minute.
        wait_for("the new key version to be used", is_rewritten, interval=1)

    with control_plane() as server:
        server.wait_for("kube-apiserver", server.is_ready)
        assert etcd.key_version("untouched") == 1
        assert server.read("database") == server.read("untouched") == password


def test_a_restarted_apiserver_reads_no_secret_while_the_key_is_suspended(cluster, name, control_plane):
    with control_plane() as server:
        server.wait_for("kube-apiserver", server.is_ready)
        server.write("database", b"password")
    cluster.cli("key", "suspend", name)

    with control_plane() as server:
        refused = eventually(lambda: server.request("GET", f"{SECRETS}/database"), despite=requests.ConnectionError)
        assert refused.status_code == 500
        assert "suspended" in server.request("GET", "/readyz/kms-providers").text

        cluster.cli("key", "resume", name)
        server.wait_for("kube-apiserver", server.is_ready)
        assert server.read("database") == b"password"
