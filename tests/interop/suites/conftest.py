"""Keys and servers that the tests of signature suites share."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from suite_support import Key, symbolon


@pytest.fixture(scope="session")
def p256(cluster):
    """A key without a payload rule, whose holders have finished their set-ups."""
    key = Key(cluster, "p256", "ecdsa-p256")
    key.sign()
    return key


@pytest.fixture(scope="session")
def p256_ca(cluster, tmp_path_factory):
    """A key with its self-signed certificate, `root`."""
    names = ["--subject", "CN=*", "--dns", "*.example.org", "--ip", "127.0.0.1/32"]
    rule = ["--payload", "x509", *names, "--authority", "--allow-csr", "--allow-crl", "--max-validity", "1y"]
    key = Key(cluster, "p256-ca", "ecdsa-p256", *rule)
    key.root = tmp_path_factory.mktemp("ca") / "root.crt"
    symbolon(cluster, "x509", "root", key.name, "--subject", "CN=Root", "--out", key.root)
    return key


class Greeting(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", "8")
        self.end_headers()
        self.wfile.write(b"upstream")


@pytest.fixture(scope="session")
def upstream():
    """The address of an HTTP server that answers GET with `upstream`, and refuses anything else."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Greeting) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()
