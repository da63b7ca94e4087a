"""The `vault` command against the agent."""

import json

import pytest

from harness import run
from vault_support import b64

pytestmark = pytest.mark.long


@pytest.fixture
def vault(tool, agent, tmp_path):
    """Runs the command, checks its exit code, and returns what it printed: JSON as a value."""
    program = tool("vault")

    def call(line, *, code=0, input="", token=agent.token):
        env = {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": token, "HOME": str(tmp_path)}
        done = run(program, *line.split(), input=input, env=env, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return json.loads(done.stdout) if "-format=json" in line else done.stdout + done.stderr

    return call


def test_status_needs_no_token(vault):
    assert ["Sealed", "false"] in [line.split() for line in vault("status", token="").splitlines()]


def test_login_stores_a_token_that_later_commands_use(vault, agent):
    assert "permission denied" in vault("login -", input="wrong", token="", code=2)
    assert "permission denied" in vault("token lookup", token="", code=2)
    assert "Success!" in vault("login -", input=agent.token, token="")
    assert vault("token lookup -format=json", token="")["data"]["id"] == agent.token


def test_transit(vault, name):
    assert "Success!" in vault(f"secrets enable -path={name} transit")
    assert "No value found" in vault(f"list {name}/keys", code=2)
    vault(f"write {name}/keys/orders auto_rotate_period=30d")
    # `base64` ends its output with a line break.
    ciphertext = vault(f"write -field=ciphertext {name}/encrypt/orders plaintext=-", input=b64(b"card 4242") + "\n")
    vault(f"write -f {name}/keys/orders/rotate")
    assert vault(f"write -field=plaintext {name}/decrypt/orders ciphertext={ciphertext}") == b64(b"card 4242")

    vault(f"write {name}/keys/orders/config min_decryption_version=2 deletion_allowed=true")
    assert "too old" in vault(f"write {name}/decrypt/orders ciphertext={ciphertext}", code=2)
    key = vault(f"read -format=json {name}/keys/orders")["data"]
    assert (list(key["keys"]), key["auto_rotate_period"]) == (["2"], 30 * 86400)
    assert vault(f"list -format=json {name}/keys") == ["orders"]
    vault(f"delete {name}/keys/orders")
    assert "No value found" in vault(f"read {name}/keys/orders", code=2)


@pytest.mark.parametrize("prefix", ["secret/", "-mount=secret ", "-mount=team/kv "])
def test_kv_put_get_and_list(vault, name, prefix):
    vault(f"kv put {prefix}{name}/db user=ann password=-", input="correct horse")
    vault(f"kv put {prefix}{name}/mail/smtp port=25")
    assert vault(f"kv get -field=password {prefix}{name}/db") == "correct horse"
    assert vault(f"kv list -format=json {prefix}{name}") == ["db", "mail/"]
    assert "No value found" in vault(f"kv get {prefix}{name}/absent", code=2)


def test_kv_versions(vault, name):
    path = f"secret/{name}"

    def get(options=""):
        return vault(f"kv get -format=json {options} {path}")["data"]["data"]

    vault(f"kv put -cas=0 {path} a=1 b=2")
    assert "check-and-set" in vault(f"kv put -cas=0 {path} a=0", code=2)
    vault(f"kv patch -remove-data=a {path} c=3")
    vault(f"kv patch -method=rw {path} d=4")
    assert get() == {"b": "2", "c": "3", "d": "4"}

    vault(f"kv delete {path}")
    assert get() is None
    vault(f"kv undelete -versions=3 {path}")
    assert get()["d"] == "4"
    vault(f"kv rollback -version=1 {path}")
    assert get() == {"a": "1", "b": "2"}

    vault(f"kv destroy -versions=1 {path}")
    vault(f"kv delete -versions=2,3 {path}")
    assert get("-version=1") is None
    versions = vault(f"kv metadata get -format=json {path}")["data"]["versions"]
    states = {number: (one["destroyed"], bool(one["deletion_time"])) for number, one in versions.items()}
    assert states == {"1": (True, False), "2": (False, True), "3": (False, True), "4": (False, False)}
    assert "Version 4" in vault(f"kv metadata get {path}")
    assert "at most 16" in vault(f"kv metadata put -max-versions=17 {path}", code=2)
    vault(f"kv metadata delete {path}")
    assert "No value found" in vault(f"kv metadata get {path}", code=2)
