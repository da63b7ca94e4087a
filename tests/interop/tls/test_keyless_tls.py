"""`symbolon-agent --tls`, with curl and Python's OpenSSL as clients."""

import queue
import re
import socket
import socketserver
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from harness import BIN, PATIENCE_SECONDS, Process, run

UPLOADS = queue.Queue()


class Upstream(socketserver.StreamRequestHandler):
    """Answers HTTP with a greeting, counts an upload, or echoes as many bytes as the first line says."""

    def handle(self):
        first = self.rfile.readline()
        if first.startswith(b"GET"):
            while self.rfile.readline().strip():
                pass
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello")
        elif first == b"upload\n":
            self.connection.shutdown(socket.SHUT_WR)
            UPLOADS.put(len(self.rfile.read()))
        elif first:
            self.wfile.write(self.rfile.read(int(first)))


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 512


@pytest.fixture(scope="module")
def upstream():
    with Server(("127.0.0.1", 0), Upstream) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_address[1]}"
        server.shutdown()


class Site:
    def __init__(self, cluster, key, directory, upstream):
        self.cluster, self.key, self.directory = cluster, key, directory
        self.root, certificate, ca = directory / "root.crt", directory / "www.crt", f"{key}-ca"
        cluster.cli("key", "create", ca)
        cluster.cli("key", "create", key, "--payload", "tls13-server")
        cluster.cli("x509", "root", ca, "--subject", "CN=Root", "--out", self.root)
        names = ["--subject-key", key, "--subject", "CN=www", "--ip", "127.0.0.1"]
        cluster.cli("x509", "issue", ca, "--issuer", self.root, *names, "--out", certificate)
        self.command = [BIN / "symbolon-agent", "--tls", "127.0.0.1:0", "--upstream", upstream, "--cert", certificate]
        self.context = ssl.create_default_context(cafile=self.root)

    @contextmanager
    def serve(self):
        env = self.cluster.env(self.cluster.identity(self.key, ("signer", self.key)))
        with Process([*self.command, "--key", self.key], self.directory / "log", env) as self.agent:
            listening = self.agent.wait_for("--tls", lambda: re.search(r"--tls on \S+:(\d+)\n", self.agent.log()))
            self.port = int(listening[1])
            yield self

    def connect(self, session=None):
        plain = socket.create_connection(("127.0.0.1", self.port), PATIENCE_SECONDS)
        return self.context.wrap_socket(plain, server_hostname="127.0.0.1", session=session)

    def curl(self, *flags):
        return run("curl", "-qsS", "--cacert", self.root, *flags, f"https://127.0.0.1:{self.port}/", check=False)


def echo(connection, data):
    connection.sendall(b"%d\n" % len(data) + data)
    return connection.makefile("rb").read()


@pytest.fixture
def site(cluster, name, tmp_path, upstream, require):
    require("curl")
    return Site(cluster, name, tmp_path, upstream)


def test_clients_connect_until_the_key_is_revoked(site):
    with site.serve():
        assert site.curl().stdout == "hello"
        assert site.curl("--tls13-ciphers", "TLS_AES_128_GCM_SHA256").stdout == "hello"
        # The first key share is of a group that the server lacks, so the client must retry.
        assert site.curl("--curves", "X448:X25519").stdout == "hello"
        assert site.curl("--tls-max", "1.2").returncode != 0
        with site.connect() as first, site.connect() as established:
            large = bytes(range(256)) * 16_384
            assert echo(first, large) == large
            site.cluster.cli("key", "revoke", site.key, "--reason", "test")
            assert site.curl().returncode != 0
            with pytest.raises(OSError):
                site.connect(first.session)
            assert echo(established, b"still here") == b"still here"
        site.agent.wait_for("the reason", lambda: re.search("handshake not signed.*revoked", site.agent.log()))


def test_a_reload_takes_only_a_certificate_of_the_key(site):
    certificate = site.directory / "www.crt"

    def served():
        with site.connect() as connection:
            return connection.getpeercert()["subject"][0][0][1]

    with site.serve(), site.connect() as established:
        certificate.write_bytes(site.root.read_bytes())
        assert site.agent.reload().startswith("not reloaded") and served() == "www"
        names = ["--subject-key", site.key, "--subject", "CN=renewed", "--ip", "127.0.0.1"]
        site.cluster.cli("x509", "issue", f"{site.key}-ca", "--issuer", site.root, *names, "--out", certificate)
        assert site.agent.reload() == "reloaded" and served() == "renewed"
        assert echo(established, b"still here") == b"still here"


def test_a_burst_of_handshakes_waits_its_turn(site):
    def call(number):
        with site.connect() as connection:
            return int(echo(connection, b"%d" % number))

    with site.serve(), ThreadPoolExecutor(300) as clients:
        assert list(clients.map(call, range(300))) == list(range(300))


def test_an_upload_continues_after_the_response_has_ended(site):
    with site.serve(), site.connect() as connection:
        connection.sendall(b"upload\n")
        assert connection.recv(1) == b""
        connection.sendall(bytes(1_000_000))
        connection.unwrap()
        assert UPLOADS.get(timeout=PATIENCE_SECONDS) == 1_000_000


def test_the_key_signs_nothing_else(site):
    handshake = f"{'':64}TLS 1.3, server CertificateVerify\0{'':32}"
    site.cluster.cli("sign", site.key, "-", input=handshake)
    for payload in ("message", handshake.replace("server", "client"), f"{handshake} "):
        done = run(BIN / "symbolon", "sign", site.key, "-", input=payload, env=site.cluster.env(), check=False)
        assert done.returncode == 3 and "signs only `tls13-server`" in done.stderr


def test_a_certificate_of_another_key_or_version_is_named(site):
    other = run(*site.command, "--key", f"{site.key}-ca", env=site.cluster.env(), check=False)
    assert other.returncode == 2 and "certificate is not for the current version" in other.stderr
    with site.serve():
        site.cluster.cli("key", "rotate", site.key)
        assert site.curl().returncode != 0
        site.agent.wait_for("the reason", lambda: "certificate is not for the current version" in site.agent.log())


def test_handshakes_outlast_the_loss_of_a_node(own_cluster, tmp_path, upstream):
    with Site(own_cluster, "www", tmp_path, upstream).serve() as site:
        for node in own_cluster.NODES:
            own_cluster.kill(node)
            with site.connect() as connection:
                assert echo(connection, b"up") == b"up"
            own_cluster.start(node)
