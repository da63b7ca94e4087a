"""The agent counts the calls of SSH, PKCS#11, Kubernetes and TLS clients, each under its own label."""

import os
import re
import socket
import ssl
from urllib.request import urlopen

import grpc
import pytest

from harness import BIN, PATIENCE_SECONDS, run


def counts(agent, api):
    """The outcomes that have occurred."""
    with urlopen(f"{agent.address('metrics')}/metrics", timeout=PATIENCE_SECONDS) as response:
        page = response.read().decode()
    series = re.findall(rf'^symbolon_agent_calls_total{{api="{api}",outcome="(\w+)"}} (\d+)$', page, re.MULTILINE)
    assert len(series) == 3
    return {outcome: int(count) for outcome, count in series if count != "0"}


@pytest.fixture
def start(cluster, start_agent):
    return lambda *args: start_agent(cluster, None, [*args, "--metrics", "127.0.0.1:0"])


def test_ssh_and_pkcs11(cluster, name, start, tmp_path, require):
    require("ssh-add", "pkcs11-tool")
    cluster.cli("key", "create", name)
    agent = start("--ssh", tmp_path / "ssh", "--pkcs11", tmp_path / "p11", "--key", name)
    env = {**os.environ, "SSH_AUTH_SOCK": str(tmp_path / "ssh"), "SYMBOLON_PKCS11_SOCKET": str(tmp_path / "p11")}
    assert counts(agent, "ssh") == counts(agent, "pkcs11") == {}
    assert "ssh-ed25519" in run("ssh-add", "-L", env=env).stdout
    assert run("ssh-add", "-D", env=env, check=False).returncode != 0
    assert counts(agent, "ssh").keys() == {"ok", "refused"}
    assert counts(agent, "pkcs11") == {}
    run("pkcs11-tool", "--module", BIN / "libsymbolon_pkcs11.so", "--list-objects", env=env)
    assert counts(agent, "pkcs11").keys() == {"ok"}


def test_kubernetes(cluster, name, start, tmp_path):
    cluster.cli("key", "create", name, "--purpose", "encrypt")
    agent = start("--kubernetes", tmp_path / "kms", "--key", name)
    agent.wait_for("its own probe", lambda: counts(agent, "kubernetes") == {"ok": 1})
    with grpc.insecure_channel(agent.address("kubernetes"), [("grpc.default_authority", "localhost")]) as channel:
        channel.unary_unary("/v2.KeyManagementService/Status")(b"", timeout=PATIENCE_SECONDS)
        with pytest.raises(grpc.RpcError):
            channel.unary_unary("/v2.KeyManagementService/Decrypt")(b"", timeout=PATIENCE_SECONDS)
    assert counts(agent, "kubernetes") == {"ok": 2, "refused": 1}


def test_tls(cluster, name, start, tmp_path):
    root = tmp_path / "root.crt"
    leaf = tmp_path / "www.crt"
    cluster.cli("key", "create", f"{name}-ca")
    cluster.cli("key", "create", name, "--payload", "tls13-server")
    cluster.cli("x509", "root", f"{name}-ca", "--subject", "CN=Root", "--out", root)
    names = ["--subject-key", name, "--subject", "CN=www", "--ip", "127.0.0.1"]
    cluster.cli("x509", "issue", f"{name}-ca", "--issuer", root, *names, "--out", leaf)
    with socket.create_server(("127.0.0.1", 0)) as upstream:
        target = f"127.0.0.1:{upstream.getsockname()[1]}"
        agent = start("--tls", "127.0.0.1:0", "--upstream", target, "--cert", leaf, "--key", name)
        port = int(agent.address("tls").rpartition(":")[2])

        def handshake(newest):
            context = ssl.create_default_context(cafile=root)
            context.maximum_version = newest
            with socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS) as plain:
                return context.wrap_socket(plain, server_hostname="127.0.0.1")

        with pytest.raises(ssl.SSLError):
            handshake(ssl.TLSVersion.TLSv1_2)
        with handshake(ssl.TLSVersion.TLSv1_3):
            agent.wait_for("both handshakes", lambda: counts(agent, "tls") == {"ok": 1, "refused": 1})
    with handshake(ssl.TLSVersion.TLSv1_3):
        agent.wait_for("the lost upstream", lambda: counts(agent, "tls") == {"ok": 1, "refused": 1, "failed": 1})
