"""An OpenID provider that is as strict as real ones are about clients and scopes, and an HTTP proxy."""

import select
import socket
import ssl
import threading
from base64 import b64decode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote_plus, unquote_plus

from harness import BIN, run
from issuer import AUDIENCE, PERSON, Handler, Issuer

BASIC, POST = "client_secret_basic", "client_secret_post"
# Each way of sending it must encode these characters.
SECRET = "s3cret: +&=/%"
DISCOVERY = "/.well-known/openid-configuration"


class HeaderKeeper(Handler):
    def do_GET(self):
        self.server.current.authorization = self.headers.get("authorization", "")
        super().do_GET()

    do_POST = do_GET


class Provider(Issuer):
    """Takes the client secret only in the way `takes`, and says that it `offers` those.

    `id_claims` go into ID tokens, as `groups` does under its scope. With `user_info` it has that endpoint. `canned` has
    fixed answers by path, and `paths` lists the requests so far.
    """

    def __init__(self, takes=None, offers=None):
        super().__init__()
        self.RequestHandlerClass, self.current = HeaderKeeper, threading.local()
        self.takes, self.offers = takes, offers
        self.id_claims, self.user_info, self.canned, self.paths = {}, None, {}, []
        self.reads_device_client_from_form = False

    def with_tls(self, directory):
        """Its certificate is `ca`."""
        run(BIN / "symbolon-agent", "--init", directory)
        self.ca = str(directory / "tls.crt")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.ca, directory / "tls.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.url, self.jwks_uri = (url.replace("http:", "https:") for url in (self.url, self.jwks_uri))
        return self

    def client_error(self, given):
        header = self.current.authorization.removeprefix("Basic ")
        if header and given.keys() & {"client_id", "client_secret"}:
            return {"error": "invalid_request", "error_description": "Cannot supply multiple client credentials."}
        if header:
            way, (client, secret) = BASIC, map(unquote_plus, b64decode(header).decode().split(":"))
        else:
            way, client, secret = POST, given.get("client_id"), given.get("client_secret")
        if client != AUDIENCE or (self.takes and (way, secret) != (self.takes, SECRET)):
            sent = header or quote_plus(secret or "")
            description = f"No client has the secret {secret} by {way}. It was sent as {sent}."
            return {"error": "invalid_client", "error_description": description}
        return None

    def answer(self, path, given):
        self.paths.append(path)
        match path:
            case _ if path in self.canned:
                return self.canned[path]
            case _ if path == DISCOVERY:
                more = {"token_endpoint_auth_methods_supported": self.offers} if self.offers else {}
                more |= {"userinfo_endpoint": f"{self.url}/userinfo"} if self.user_info else {}
                return 200, super().answer(path, given)[1] | more
            case "/userinfo":
                return (200, self.user_info) if self.current.authorization == "Bearer access" else (401, {})
            case "/device_authorization_endpoint" if self.reads_device_client_from_form:
                return super().answer(path, given) if "client_id" in given else (400, {"error": "invalid_request"})
            case "/token_endpoint" | "/device_authorization_endpoint" if error := self.client_error(given):
                return 401, error
            case "/token_endpoint" if asked := self.codes.get(given.get("code")):
                status, answer = super().answer(path, given | {"client_id": AUDIENCE})
                claims = {"sub": PERSON, "nonce": asked["nonce"]}
                claims |= {"groups": ["ops"]} if "groups" in asked["scope"].split() else {}
                tokens = {"id_token": self.token(**claims | self.id_claims), "access_token": "access"}
                return status, tokens if status == 200 else answer
        return super().answer(path, given)


class Tunnel(BaseHTTPRequestHandler):
    def do_CONNECT(self):
        if self.path != f"127.0.0.1:{self.server.port_behind}":
            self.send_error(403)
            return
        self.server.tunnels += 1
        with socket.create_connection(("127.0.0.1", self.server.port_behind)) as behind:
            self.send_response(200)
            self.end_headers()
            other = {self.connection: behind, behind: self.connection}
            while data := (source := select.select(other, [], [])[0][0]).recv(65536):
                other[source].sendall(data)

    def log_message(self, *_):
        pass


class Proxy(ThreadingHTTPServer):
    """Opens tunnels to one port on loopback, during its `with` block."""

    def __init__(self, port_behind):
        super().__init__(("127.0.0.1", 0), Tunnel)
        self.url, self.port_behind, self.tunnels = f"http://127.0.0.1:{self.server_port}", port_behind, 0

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
