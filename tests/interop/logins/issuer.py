"""An issuer of tokens on loopback. It signs whatever a test asks for, and is strict about PKCE and the device flow."""

import json
import secrets
import threading
import time
from base64 import urlsafe_b64encode
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from harness import STRICT

# A strict cluster takes no token that is signed on a curve. RSA keys take longer to generate.
ALGORITHM = "RS256" if STRICT else "ES256"
AUDIENCE = "symbolon"
PERSON = "alice@example.com"
NEW_KEY = {
    "RS256": lambda: rsa.generate_private_key(65537, 2048),
    "PS256": lambda: rsa.generate_private_key(65537, 2048),
    "ES256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ES384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "ES512": lambda: ec.generate_private_key(ec.SECP521R1()),
    "EdDSA": ed25519.Ed25519PrivateKey.generate,
}


def b64url(data):
    return urlsafe_b64encode(data).rstrip(b"=").decode()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        target = urlsplit(self.path)
        form = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        status, answer = self.server.answer(target.path, dict(parse_qsl(form or target.query)))
        self.server.authorizations.add(self.headers.get("authorization"))
        body = answer if isinstance(answer, bytes) else json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        if status == 302:
            self.send_header("location", answer)
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


class Issuer(ThreadingHTTPServer):
    """Serves during its `with` block. `devices` has a person's answer for each user code: an error, or None."""

    def __init__(self, algorithm=ALGORITHM):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url, self.algorithm = f"http://127.0.0.1:{self.server_port}", algorithm
        self.codes, self.devices, self.key_fetches, self.exchanges = {}, {}, 0, 0
        self.jwks_uri = f"{self.url}/jwks_uri"
        # The values of that header in all requests so far.
        self.authorizations = set()
        self.rotate()

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def rotate(self):
        self.key, self.key_id = NEW_KEY[self.algorithm](), secrets.token_hex(4)

    def key_set(self):
        key = jwt.get_algorithm_by_name(self.algorithm).to_jwk(self.key.public_key(), as_dict=True)
        return {"keys": [key | {"kid": self.key_id}]}

    def claims(self, **changes):
        """A claim that is None is left out."""
        claims = {"iss": self.url, "aud": AUDIENCE, "sub": "job-1", "exp": int(time.time()) + 600} | changes
        return {name: value for name, value in claims.items() if value is not None}

    def token(self, **changes):
        return jwt.encode(self.claims(**changes), self.key, self.algorithm, {"kid": self.key_id})

    def answer(self, path, given):
        match path:
            case "/.well-known/openid-configuration":
                endpoints = ("authorization_endpoint", "token_endpoint", "device_authorization_endpoint")
                urls = {name: f"{self.url}/{name}" for name in endpoints}
                return 200, {"issuer": self.url, "jwks_uri": self.jwks_uri} | urls
            case "/jwks_uri" | "/openid/v1/jwks":
                self.key_fetches += 1
                return 200, self.key_set()
            case "/authorization_endpoint" if given["code_challenge_method"] == "S256":
                code = secrets.token_hex()
                self.codes[code] = given
                return 302, f"{given['redirect_uri']}?{urlencode({'code': code, 'state': given['state']})}"
            case "/device_authorization_endpoint":
                code = secrets.token_hex(4)
                self.devices[code] = "authorization_pending"
                answer = {"user_code": code, "device_code": f"device-{code}", "verification_uri": self.url}
                return 200, answer | {"interval": 1, "expires_in": 120}
            case "/token_endpoint" if given["grant_type"] == "authorization_code":
                self.exchanges += 1
                asked = self.codes.pop(given["code"], None)
                proof = b64url(sha256(given["code_verifier"].encode()).digest()), given["redirect_uri"]
                if asked and proof == (asked["code_challenge"], asked["redirect_uri"]):
                    return 200, {"id_token": self.token(sub=PERSON, aud=given["client_id"], nonce=asked["nonce"])}
            case "/token_endpoint":
                error = self.devices[given["device_code"].removeprefix("device-")]
                return (400, {"error": error}) if error else (200, {"id_token": self.token(sub=PERSON)})
        return 400, {"error": "invalid_grant"}
