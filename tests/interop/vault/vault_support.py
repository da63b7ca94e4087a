"""Real Vault servers, and what the tests in this directory share."""

import base64
import json
import secrets

import hvac
import requests

from harness import Process, free_ports


def b64(data):
    return base64.b64encode(data).decode()


def client_of(agent):
    return hvac.Client(agent.vault, agent.token)


class Server:
    """Vault's HTTP API, of an agent or of Vault, with one token."""

    def __init__(self, url, token):
        self.url = url
        self.session = requests.Session()
        self.session.headers["X-Vault-Token"] = token

    def call(self, method, path, body=None):
        return self.session.request(method, f"{self.url}/v1/{path}", json=body, timeout=120)

    def using(self, reply):
        """With the token that a reply grants."""
        return Server(self.url, reply.json()["auth"]["client_token"])

    def child(self, options):
        return self.using(self.call("POST", "auth/token/create", options))


class Vault(Process):
    """`vault server`, which has answered once when this returns. It uses `port` and the one after it."""

    def __init__(self, program, directory, port, args, env):
        # Without this address, a database driver in Vault starts a D-Bus daemon.
        env = {"DBUS_SESSION_BUS_ADDRESS": "disabled:", **env}
        super().__init__([program, "server", *args], directory / "vault.log", env)
        self.url = f"http://127.0.0.1:{port}"
        self.wait_for("Vault to listen", self.seal_status)

    def seal_status(self):
        try:
            return requests.get(f"{self.url}/v1/sys/seal-status", timeout=60).json()
        except requests.ConnectionError:
            return None


class DevVault(Vault):
    """In memory and unsealed, with KV version 2 at `secret/`."""

    def __init__(self, program, directory, *more):
        port, self.token = free_ports(2), secrets.token_hex(16)
        args = ["-dev", "-dev-no-store-token", f"-dev-listen-address=127.0.0.1:{port}", *more]
        super().__init__(program, directory, port, args, {"VAULT_DEV_ROOT_TOKEN_ID": self.token})
        self.wait_for("Vault's set-up", lambda: "Development mode should NOT" in self.log())
        self.client = hvac.Client(self.url, self.token)

    def mount(self, path, engine):
        self.client.sys.enable_secrets_engine(engine, path)
        if engine == "kv-v2":
            # It refuses requests during an upgrade that runs in the background.
            config = f"{self.url}/v1/{path}/config"
            self.wait_for("the mount", lambda: requests.get(config, headers={"X-Vault-Token": self.token}, timeout=60))


class StoredVault(Vault):
    """Has its data and configuration in `directory`. Each of `seals` is the content of a `seal "transit"` block."""

    def __init__(self, program, directory, *seals, env=()):
        port, file = free_ports(2), directory / "vault.json"
        config = {
            "storage": {"file": {"path": str(directory / "data")}},
            "listener": [{"tcp": {"address": f"127.0.0.1:{port}", "tls_disable": True}}],
            "seal": [{"transit": {"mount_path": "transit/", **seal}} for seal in seals],
            "api_addr": f"http://127.0.0.1:{port}",
            "disable_mlock": True,
        }
        file.write_text(json.dumps({name: value for name, value in config.items() if value}))
        super().__init__(program, directory, port, [f"-config={directory}"], dict(env))

    def unsealed(self, token):
        """Waits, and returns a client."""
        self.wait_for("Vault to unseal", lambda: requests.get(f"{self.url}/v1/sys/health", timeout=60).ok)
        return hvac.Client(self.url, token)
