"""What the three HTTP listeners refuse, each in its protocol's form, and what they log."""

import json
import secrets
import socket
from types import SimpleNamespace
from urllib.parse import urlsplit

import hvac
import pytest
import requests
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from applications import APPLICATIONS, Gcp, encoded, outcome


class Listener:
    """Sends authenticated encryption requests with any body."""

    def __init__(self, agent, protocol, key):
        self.agent, self.protocol = agent, protocol
        path, body, self.limit = {
            "vault": (f"/v1/transit/encrypt/{key}", {"plaintext": "eA=="}, 32 << 20),
            "aws": ("/", {"KeyId": key, "Plaintext": "eA=="}, 128 << 10),
            "gcp": (f"/v1/{Gcp.KEYS}/{key}:encrypt", {"plaintext": "eA=="}, 512 << 10),
        }[protocol]
        self.url, self.valid = getattr(agent, protocol) + path, json.dumps(body).encode()

    def headers(self, body, extra):
        if self.protocol != "aws":
            return {"Authorization": f"Bearer {self.agent.token}", **extra}
        request = AWSRequest("POST", self.url, {"X-Amz-Target": "TrentService.Encrypt", **extra}, body)
        SigV4Auth(Credentials(self.agent.access_key, self.agent.secret_key), "kms", "us-east-1").add_auth(request)
        return dict(request.headers)

    def post(self, body=None, chunked=False, **headers):
        body = self.valid if body is None else body
        data = iter([body]) if chunked else body
        return requests.post(self.url, data, headers=self.headers(body, headers), timeout=60)

    def error(self, response):
        """The status and message of an error, which must have the protocol's form."""
        match self.protocol, response.json():
            case ("vault", {"errors": [message]}) | ("aws", {"__type": _, "message": message}):
                return response.status_code, message
            case "gcp", {"error": {"code": response.status_code, "status": _, "message": message}}:
                return response.status_code, message
        pytest.fail(f"no {self.protocol} error: {response.status_code} {response.text}")

    def connect(self):
        address = urlsplit(self.url)
        return socket.create_connection((address.hostname, address.port), timeout=60)


@pytest.fixture(params=["vault", "aws", "gcp"])
def listener(request, agent, shared_key):
    return Listener(agent, request.param, shared_key)


def test_requests_from_web_pages_are_refused(listener):
    response = listener.post(Origin="http://localhost:3000")
    assert listener.error(response) == (403, "requests from web pages are refused")
    assert "Access-Control-Allow-Origin" not in response.headers
    assert listener.post().ok


def test_a_host_name_must_be_configured(listener, cluster, shared_key, start_agent, tmp_path):
    assert listener.post(Host="localhost:8200").ok
    status, message = listener.error(listener.post(Host="kms.example"))
    assert status == 403 and "`hosts`" in message

    (tmp_path / "agent.toml").write_text("hosts = ['kms.example']")
    named = Listener(start_agent(cluster, args=["--config", tmp_path / "agent.toml"]), listener.protocol, shared_key)
    assert named.post(Host="kms.example:8200").ok
    assert named.post(Host="other.example").status_code == 403


@pytest.mark.parametrize("chunked", [False, True], ids=["declared", "chunked"])
def test_a_body_may_reach_the_limit_but_not_pass_it(listener, chunked):
    limit = min(listener.limit, 4 << 20) if chunked else listener.limit
    assert listener.post(listener.valid.ljust(limit), chunked).ok
    status, message = listener.error(listener.post(listener.valid.ljust(limit + 1), chunked))
    assert status == (400 if listener.protocol == "gcp" else 413)
    assert f"{limit} bytes" in message


def test_malformed_bodies_are_the_callers_fault(listener):
    bodies = {
        "cut short": listener.valid[:-3],
        "trailing text": listener.valid + b"x",
        "no object": b"[1]",
        "no UTF-8": listener.valid.replace(b"eA==", b"\xff\xfe"),
        "no base64": listener.valid.replace(b"eA==", b"!!"),
        "wrong type": listener.valid.replace(b'"eA=="', b'{"a": []}'),
        "deeply nested": b'{"a":' * 10_000,
    }
    statuses = {case: listener.error(listener.post(body))[0] for case, body in bodies.items()}
    assert statuses == dict.fromkeys(bodies, 400)


@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [(b"hello\r\n\r\n", b"400"), (b"GET / HTTP/1.1\r\nCookie: ".ljust(32 << 10, b"x"), b"431")],
    ids=["no HTTP", "long header"],
)
def test_a_malformed_head_is_refused(listener, request_bytes, status):
    with listener.connect() as connection:
        connection.sendall(request_bytes)
        assert connection.recv(1024).split()[1] == status


def test_stalled_requests_hold_up_no_other(listener):
    headers = listener.headers(listener.valid, {"Host": "localhost", "Content-Length": "1000"})
    head = f"POST {urlsplit(listener.url).path} HTTP/1.1\r\n" + "".join(f"{k}: {v}\r\n" for k, v in headers.items())
    with listener.connect() as in_head, listener.connect() as in_body:
        in_head.sendall(head.encode())
        in_body.sendall(head.encode() + b"\r\n{")
        assert listener.post().ok


def test_the_log_names_refusals_and_holds_no_secret(cluster, shared_key, start_agent):
    agent = start_agent(cluster)
    plaintext = secrets.token_hex(12).encode()
    wrong = SimpleNamespace(token=secrets.token_hex(), access_key=agent.access_key, secret_key=secrets.token_hex())
    for application in APPLICATIONS:
        client = application(agent)
        ciphertext = client.encrypt(shared_key, plaintext)
        assert client.decrypt(shared_key, ciphertext) == plaintext
        assert outcome(client.decrypt, shared_key, client.altered(ciphertext)) == application.UNAUTHENTIC
        assert outcome(application(agent, wrong).decrypt, shared_key, ciphertext) != plaintext
    for protocol in ("vault", "aws", "gcp"):
        listener = Listener(agent, protocol, shared_key)
        # As base64 with a stray character, as a list, and outside any string.
        for value in (b'"%s!"', b'["%s"]', b"%s"):
            assert listener.post(listener.valid.replace(b'"eA=="', value % plaintext)).status_code == 400
    vault = hvac.Client(agent.vault, agent.token)
    assert vault.auth.token.lookup_self()["data"]["id"] == agent.token
    # Old clients put the token in the path.
    assert not requests.get(f"{agent.vault}/v1/auth/token/lookup/{agent.token}", timeout=60).ok

    assert agent.stop() == 0
    log = agent.log()
    for protocol in ("vault", "aws", "gcp"):
        assert f"{protocol}: POST" in log
    for secret in (plaintext.decode(), encoded(plaintext), agent.token, agent.secret_key, wrong.token):
        assert secret not in log
