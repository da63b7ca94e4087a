"""An unmodified `vault agent`, which logs in, renews its token and renders a secret."""

import json

import hvac
import pytest
import requests

from control_plane import ApiServer, Etcd
from harness import Process, wait_for
from issuer import AUDIENCE
from login_support import KEY, encrypt

ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"


def vault_agent(tool, directory, agent, method, secret):
    """Writes its token to `sink`, and the secret's password to `rendered`."""
    template = f'{{{{ with secret "secret/{secret}" }}}}{{{{ .Data.data.password }}}}{{{{ end }}}}'
    sink = {"type": "file", "config": {"path": f"{directory}/sink"}}
    config = {
        "vault": {"address": agent.vault},
        "auto_auth": {"method": [method], "sinks": [{"sink": sink}]},
        "template": [{"contents": template, "destination": f"{directory}/rendered"}],
    }
    (directory / "agent.json").write_text(json.dumps(config))
    command = [tool("vault"), "agent", f"-config={directory}/agent.json"]
    return Process(command, directory / "vault-agent.log", {"DBUS_SESSION_BUS_ADDRESS": "disabled:"})


def content(file):
    return file.read_text() if file.exists() else None


@pytest.fixture
def grants(cluster, name):
    cluster.cli("secret", "put", name, input='{"password": "hunter2"}')
    return [f"secret-reader={name}", f"encrypter={KEY}"]


def test_with_approle_it_renews_and_logs_in_again(broker, cluster, add_role, grants, tool, tmp_path):
    role = add_role("--ttl", "6s", method=["approle"], grants=grants)
    (tmp_path / "role-id").write_text(role)
    cluster.cli("login-role", "secret-id", role, "web1", "--out", tmp_path / "secret-id")
    files = {"role_id_file_path": f"{tmp_path}/role-id", "secret_id_file_path": f"{tmp_path}/secret-id"}
    with vault_agent(tool, tmp_path, broker, {"type": "approle", "config": files}, role) as running:
        assert running.wait_for("the secret", lambda: content(tmp_path / "rendered")) == "hunter2"
        running.wait_for("two renewals", lambda: running.log().count("renewed auth token") >= 2)
        token = content(tmp_path / "sink")
        cluster.cli("session", "revoke", "--role", role)
        running.wait_for("another login", lambda: content(tmp_path / "sink") != token)
        assert encrypt(hvac.Client(broker.vault, content(tmp_path / "sink")))


@pytest.mark.long
def test_with_the_token_of_a_service_account(cluster, broker_identity, add_role, grants, start_agent, tool, tmp_path):
    def token_of(account):
        server.request("POST", ACCOUNTS, {"metadata": {"name": account}}).raise_for_status()
        issued = server.request("POST", f"{ACCOUNTS}/{account}/token", {"spec": {"audiences": [AUDIENCE]}})
        return issued.json()["status"]["token"]

    with Etcd(tool, tmp_path) as etcd, ApiServer(tool, tmp_path, etcd) as server:
        server.wait_for("kube-apiserver", server.is_ready)
        server.wait_for("the namespace", lambda: server.request("GET", "/api/v1/namespaces/default").ok)
        method = ["kubernetes", "--issuer", server.url, "--audience", AUDIENCE, "--service-account", "default/web"]
        role, config = add_role(method=method, grants=grants), tmp_path / "broker.toml"
        (tmp_path / "api-token").write_text(server.token)
        access = f'url = "{server.url}"\nca_file = "tls.crt"\ntoken_file = "api-token"\n'
        config.write_text(f"[[login.issuer]]\n{access}[login.issuer.token_review]\n{access}")
        broker = start_agent(cluster, broker_identity, ["--config", config])
        with pytest.raises(hvac.exceptions.VaultError, match="claim `sub`"):
            hvac.Client(broker.vault).auth.kubernetes.login(role, token_of("other"))

        (tmp_path / "pod-token").write_text(token_of("web"))
        method = {"type": "kubernetes", "config": {"role": role, "token_path": f"{tmp_path}/pod-token"}}
        with vault_agent(tool, tmp_path, broker, method, role) as running:
            assert running.wait_for("the secret", lambda: content(tmp_path / "rendered")) == "hunter2"
        (session,) = cluster.json("session", "list", "--role", role)["sessions"]
        assert session["subject"] == "system:serviceaccount:default:web"

        def is_refused():
            body = {"role": role, "jwt": content(tmp_path / "pod-token")}
            return "no longer accepts" in requests.post(f"{broker.vault}/v1/auth/kubernetes/login", json=body).text

        assert not is_refused()
        server.request("DELETE", f"{ACCOUNTS}/web").raise_for_status()
        # The API server remembers a good token for ten seconds.
        wait_for("the refusal", is_refused, interval=1)
        server.kill()
