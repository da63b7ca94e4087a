"""The unmodified `vault` command and `vault agent`, through what Vault's guides to policies and AppRole begin with."""

import json
import os
import re
from functools import partial
from pathlib import Path

import pytest

from auth_support import Api, at_once, deployment, output, vault_command
from harness import BIN, ROOT, Process, free_ports, run

WRITER = """
path "secret/data/notes/*" {
  capabilities = ["create", "update"]
}

path "secret/data/notes/rules" {
  capabilities = ["read"]
}
"""
READER = 'path "secret/data/shop/*" { capabilities = ["read"] }'


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    with deployment(tmp_path_factory.mktemp("guides")) as running:
        yield running.api


@pytest.fixture
def vault(tool, api):
    """Runs a command that must succeed, by default as the owner."""
    return lambda *words, token=api.token, input="": output(
        vault_command(tool("vault"), api._replace(token=token), *words, input=input)
    )


@pytest.fixture
def denied(tool, api):
    return lambda words, token: "Code: 403" in vault_command(tool("vault"), api._replace(token=token), words).stderr


def test_a_policy_narrows_a_token(vault, denied):
    assert "auth/token/lookup-self" in vault("policy read default")
    vault("policy write writer -", input=WRITER)
    assert {"default", "writer", "root"} <= set(vault("policy list").split())
    assert vault("policy read writer") == WRITER.strip()

    token = vault("token create -field=token -policy=writer")
    assert json.loads(vault("token lookup -format=json", token=token))["data"]["policies"] == ["default", "writer"]
    assert vault("token capabilities", token, "secret/data/notes/a") == "create, update"
    vault("kv put -mount=secret notes/a text=hello", token=token)
    assert denied("kv put -mount=secret notes/rules text=none", token)
    assert denied("kv get -mount=secret notes/a", token)

    vault("policy delete writer")
    assert denied("kv put -mount=secret notes/a text=again", token)
    vault("token revoke", token)
    assert denied("token lookup", token)


def test_an_application_logs_in_with_approle(vault, denied):
    vault("auth enable approle")
    vault("auth tune -max-lease-ttl=8h approle/")
    assert "approle/" in vault("auth list -detailed")
    vault("kv put secret/shop/db password=hunter2")
    vault("policy write builder -", input=READER)
    vault("write auth/approle/role/builder token_policies=builder token_ttl=1h token_max_ttl=4h secret_id_ttl=10m")
    assert vault("read -field=token_ttl auth/approle/role/builder") == "3600"
    assert "builder" in vault("list auth/approle/role").split()

    role_id = vault("read -field=role_id auth/approle/role/builder/role-id")
    secret_id = vault("write -force -field=secret_id auth/approle/role/builder/secret-id")
    token = vault(f"write -field=token auth/approle/login role_id={role_id} secret_id={secret_id}", token="")
    assert vault("kv get -field=password secret/shop/db", token=token) == "hunter2"
    assert denied("kv delete secret/shop/db", token)
    assert json.loads(vault("token renew -format=json", token=token))["auth"]["lease_duration"] > 3500

    vault("auth disable approle")
    assert denied("kv get secret/shop/db", token)


def test_vault_agent_logs_in_renews_renders_and_logs_in_again(api, tool, tmp_path):
    def content(name):
        return (tmp_path / name).read_text() if (tmp_path / name).exists() else None

    changes = {
        "sys/auth/machines": {"type": "approle"},
        "sys/policies/acl/web": {"policy": READER},
        "secret/data/shop/web": {"data": {"password": "hunter2"}},
    }
    at_once(lambda path: api.write(path, **changes[path]), changes)
    api.write("auth/machines/role/web", role_id="web-id", token_policies="web", token_ttl=6)
    (tmp_path / "role-id").write_text("web-id\n")
    (tmp_path / "secret-id").write_text(api.write("auth/machines/role/web/secret-id")["secret_id"])
    files = {"role_id_file_path": f"{tmp_path}/role-id", "secret_id_file_path": f"{tmp_path}/secret-id"}
    template = '{{ with secret "secret/shop/web" }}{{ .Data.data.password }}{{ end }}'
    config = {
        "vault": {"address": api.url},
        "auto_auth": {
            "method": [{"type": "approle", "mount_path": "auth/machines", "config": files}],
            "sinks": [{"sink": {"type": "file", "config": {"path": f"{tmp_path}/sink"}}}],
        },
        "template": [{"contents": template, "destination": f"{tmp_path}/rendered"}],
    }
    (tmp_path / "agent.json").write_text(json.dumps(config))
    command = [tool("vault"), "agent", f"-config={tmp_path}/agent.json"]
    with Process(command, tmp_path / "log", {"DBUS_SESSION_BUS_ADDRESS": "disabled:"}) as running:
        assert running.wait_for("the secret", partial(content, "rendered")) == "hunter2"
        running.wait_for("two renewals", lambda: running.log().count("renewed auth token") >= 2)
        token = content("sink")
        api.write("auth/token/revoke", token=token)
        running.wait_for("another login", lambda: content("sink") != token)
        assert Api(api.url, content("sink")).read("secret/data/shop/web")["data"] == {"password": "hunter2"}


def test_our_own_guide_works_as_written(own_cluster, tool, tmp_path):
    guide = (ROOT / "docs/vault-access.md").read_text().replace("8200", str(free_ports()))
    register, start, policies, approle, _, periodic = re.findall(r"```bash\n(.*?)```", guide, re.DOTALL)
    config = re.findall(r"```toml\n(.*?)```", guide, re.DOTALL)[0]
    script = [
        f"cd {tmp_path}",
        register,
        'printf %s "$CONFIG" >kms/owner.toml',
        start,
        "trap 'kill %1' EXIT",
        "until vault status >/dev/null; do kill -0 %1; sleep 0.1; done",
        policies,
        approle,
        periodic,
        *re.findall(r"```bash\n(.*?)```", (ROOT / "docs/vault-identity.md").read_text(), re.DOTALL),
    ]
    path = f"{BIN}:{Path(tool('vault')).parent}:{os.environ['PATH']}"
    env = own_cluster.env() | {"PATH": path, "CONFIG": config, "DBUS_SESSION_BUS_ADDRESS": "disabled:"}
    shown = run("bash", "-euo", "pipefail", "-c", "\n".join(script), env=env).stdout
    for line in (r"password +first", "deny", r'token_policies +\["default" "shop"\]'):
        assert re.search(f"^{line}$", shown, re.MULTILINE), line
