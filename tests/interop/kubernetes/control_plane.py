"""A real etcd and kube-apiserver."""

import json
import re
import secrets
from base64 import b64decode, b64encode

import requests

from harness import BIN, Process, free_ports, run

ENCRYPTION_CONFIGURATION = """\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - kms:
          apiVersion: v2
          name: symbolon
          endpoint: unix://{socket}
          timeout: 10s
      - identity: {{}}
"""
DEFAULT = "/api/v1/namespaces/default"
SECRETS = "/api/v1/namespaces/kube-system/secrets"


class Etcd(Process):
    def __init__(self, tool, directory):
        port = free_ports(2)
        self.url, peer = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{port + 1}"
        self.etcdctl = [tool("etcdctl"), f"--endpoints={self.url}", "--write-out=json"]
        flags = [
            f"--data-dir={directory}/etcd",
            f"--listen-client-urls={self.url}",
            f"--advertise-client-urls={self.url}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
        ]
        super().__init__([tool("etcd"), *flags], directory / "etcd.log")
        self.wait_for("etcd", lambda: run(*self.etcdctl, "endpoint", "health", check=False).returncode == 0)

    def stored(self, secret):
        found = json.loads(run(*self.etcdctl, "get", f"/registry/secrets/kube-system/{secret}").stdout)
        return b64decode(found["kvs"][0]["value"])

    def key_version(self, secret):
        """From the key id, which is stored beside the ciphertext."""
        return int(re.search(rb"[0-9a-f]{32}/(\d+)", self.stored(secret))[1])


class ApiServer(Process):
    """With `socket`, it encrypts its Secrets through the plugin that listens there.

    The issuer of its tokens is its own URL, unless `issuer` is given. `more` has further flags.
    """

    def __init__(self, tool, directory, etcd, socket=None, issuer=None, more=()):
        port, self.token = free_ports(), secrets.token_hex()
        self.url = f"https://127.0.0.1:{port}"
        self.certificate, key = directory / "tls.crt", directory / "tls.key"
        run(BIN / "symbolon-agent", "--init", directory)  # for its certificate
        # RSA, as kubeadm makes it. A strict cluster takes no token that is signed on a curve.
        self.token_key = directory / "sa.key"
        if not self.token_key.exists():
            run("openssl", "genrsa", "-out", self.token_key, "2048")
        (directory / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        (directory / "encryption.yaml").write_text(ENCRYPTION_CONFIGURATION.format(socket=socket))
        flags = [
            *([f"--encryption-provider-config={directory}/encryption.yaml"] if socket else []),
            f"--etcd-servers={etcd.url}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            f"--secure-port={port}",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.0.0.0/24",
            f"--tls-cert-file={self.certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={directory}/tokens.csv",
            f"--service-account-issuer={issuer or self.url}",
            f"--service-account-key-file={self.token_key}",
            f"--service-account-signing-key-file={self.token_key}",
            *more,
        ]
        super().__init__([tool("kube-apiserver"), *flags], directory / "kube-apiserver.log")

    def request(self, method, path, body=None):
        headers = {"Authorization": f"Bearer {self.token}"}
        return requests.request(
            method, self.url + path, json=body, headers=headers, verify=str(self.certificate), timeout=60
        )

    def is_ready(self):
        try:
            return self.request("GET", "/readyz").ok
        except requests.ConnectionError:
            return False

    def create(self, kind, name, **fields):
        """An object in the namespace `default`."""
        self.request("POST", f"{DEFAULT}/{kind}", {"metadata": {"name": name}, **fields}).raise_for_status()

    def token_of(self, account, **spec):
        issued = self.request("POST", f"{DEFAULT}/serviceaccounts/{account}/token", {"spec": spec})
        issued.raise_for_status()
        return issued.json()["status"]["token"]

    def start_pod(self, name, account):
        """Returns the token that a kubelet would give it."""
        self.create("pods", name, spec={"serviceAccountName": account, "containers": [{"name": "a", "image": "a"}]})
        return self.token_of(account, boundObjectRef={"apiVersion": "v1", "kind": "Pod", "name": name})

    def write(self, secret, value):
        body = {"metadata": {"name": secret}, "data": {"password": b64encode(value).decode()}}
        self.request("POST", SECRETS, body).raise_for_status()

    def rewrite(self, secret):
        """What `kubectl get | kubectl replace` does: the same content, stored under the current key id."""
        path = f"{SECRETS}/{secret}"
        self.request("PUT", path, self.request("GET", path).json()).raise_for_status()

    def read(self, secret):
        response = self.request("GET", f"{SECRETS}/{secret}")
        response.raise_for_status()
        return b64decode(response.json()["data"]["password"])
