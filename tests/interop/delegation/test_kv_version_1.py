"""Mounts of KV version 1, beside those of a real Vault."""

import json

import hvac
import pytest

from acl_support import Caller
from harness import BIN, Cluster, run, wait_for
from owners import Owner
from vault_support import DevVault


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """The default mount of a shared cluster has secrets of version 2."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def agent(cluster, tmp_path_factory):
    owner = Owner(cluster, "platform")
    with owner.agent(tmp_path_factory.mktemp("agent")) as agent:
        yield agent, owner


@pytest.fixture(scope="module")
def root(agent):
    return Caller(agent[0].vault, agent[1].token)


@pytest.fixture(scope="module")
def same(root, tool, tmp_path_factory):
    """Runs a script with the root token of each server, and compares what it yields."""

    def compare(script):
        assert list(script(root)) == list(script(theirs))

    with DevVault(tool("vault"), tmp_path_factory.mktemp("vault")) as vault:
        theirs = Caller(vault.url, vault.token)
        theirs.ok("DELETE", "sys/mounts/secret")
        yield compare


@pytest.fixture
def command(tool):
    def command(caller, line):
        env = {"VAULT_ADDR": caller.url, "VAULT_TOKEN": caller.token, "DBUS_SESSION_BUS_ADDRESS": "disabled:"}
        done = run(tool("vault"), *line.split(), env=env, check=False)
        return line, done.returncode, done.stdout

    return command


def seen(caller, method, path, body=None):
    answer = caller.call(method, path, body)
    return method, path, answer.status, answer.status == 200 and [answer.json["data"], answer.json["lease_duration"]]


@pytest.mark.parametrize("mount", ["secret", "team/old"])
def test_calls_get_vaults_answers(same, mount):
    def script(root):
        root.ok("POST", f"sys/mounts/{mount}", {"type": "kv"})
        for caller in (root, root.allowing({f"{mount}/*": "create read update delete list patch"})):
            yield seen(caller, "LIST", mount)
            # The words of version 2 and of Transit are plain names here.
            paths = ["a", "a/b", "data/a", "metadata/a", "config", "keys/a", "a/data/b", "a/config"]
            for path in paths:
                yield seen(caller, "PUT", f"{mount}/{path}", {"at": path, "data": {"n": 2**70}, "options": {"cas": 9}})
                yield seen(caller, "GET", f"{mount}/{path}")
            for body in ({"ttl": "1h"}, {"ttl": 90}, {"lease": "2m"}, {"ttl": "soon"}, {"n": None}, {}, None, [1]):
                yield seen(caller, "POST", f"{mount}/a", body)
                yield seen(caller, "GET", f"{mount}/a?version=1")
            for path in ("", "/", "/a", "/a/", "/a/b", "/data", "/metadata", "/absent"):
                yield seen(caller, "LIST", mount + path)
                yield seen(caller, "GET", mount + path)
            yield seen(caller, "PATCH", f"{mount}/a", {"n": 1})
            yield seen(caller, "PUT", f"{mount}/a/", {"n": 1})
            for path in [*paths, "absent"]:
                yield seen(caller, "DELETE", f"{mount}/{path}")
                yield seen(caller, "GET", f"{mount}/{path}")

    same(script)


@pytest.mark.parametrize(
    "settings",
    [
        {"type": "kv"},
        {"type": "kv-v1"},
        {"type": "kv", "options": {"version": "1"}, "config": {"default_lease_ttl": "1h"}},
    ],
)
def test_hvac_finds_the_mount_as_it_was_enabled(same, name, settings):
    def script(root):
        root.ok("POST", f"sys/mounts/{name}", settings)
        client = hvac.Client(*root)
        mount = client.sys.list_mounted_secrets_engines()["data"][f"{name}/"]
        yield mount["type"], mount["options"] or {}
        kv = client.secrets.kv.v1
        for number in (1, 2):
            kv.create_or_update_secret("app/db", {"n": number}, mount_point=name)
        secret = kv.read_secret("app/db", mount_point=name)
        yield secret["data"], secret["lease_duration"], secret["renewable"], secret["lease_id"]
        yield kv.list_secrets("app", mount_point=name)["data"]
        kv.delete_secret("app/db", mount_point=name)
        with pytest.raises(hvac.exceptions.InvalidPath):
            kv.read_secret("app/db", mount_point=name)

    same(script)


def test_the_command_works_before_and_after_the_upgrade_to_version_2(same, command, name):
    def script(root):
        yield command(root, f"secrets enable -path={name} kv")
        token = root.allowing({f"{name}/app/*": "create read update delete list"})
        for line in ("put M/app/db n=1", "put -mount=M app/web n=2", "get M/app/db", "list M/app", "delete M/app/web"):
            yield command(token, "kv " + line.replace("M", name))
        yield command(token, f"kv get {name}/other")
        yield command(root, f"kv metadata get {name}/app/db")
        yield command(root, f"kv enable-versioning {name}")
        wait_for("the upgrade", lambda: root.call("GET", f"{name}/data/app/db").ok)
        yield command(token, f"kv get {name}/app/db")
        yield json.loads(command(root, f"kv put -format=json {name}/app/db n=3")[2])["data"]["version"]
        yield command(root, f"kv get -field=n -version=1 {name}/app/db")
        yield root.call("POST", f"sys/mounts/{name}/tune", {"options": {"version": "1"}}).status

    same(script)


def test_an_overwritten_value_is_gone(cluster, root, name):
    root.ok("POST", f"sys/mounts/{name}", {"type": "kv"})
    for password in ("first", "second"):
        root.ok("POST", f"{name}/db", {"password": password})

    def stored(version):
        args = ["secret", "get", f"@{name}/db", "--version", version]
        return run(BIN / "symbolon", *args, env=cluster.env(), check=False)

    assert "second" in stored("2").stdout
    assert stored("1").returncode != 0
    root.ok("POST", f"sys/mounts/{name}/tune", {"options": {"version": "2"}})
    assert root.ok("GET", f"{name}/data/db")["data"]["data"] == {"password": "second"}
    assert root.call("GET", f"{name}/data/db?version=1").status == 404


def test_version_1_is_not_enabled_over_secrets_that_would_lose_their_history(root, name):
    root.ok("POST", f"{name}/data/db", {"data": {"n": 1}})
    answer = root.call("POST", f"sys/mounts/{name}", {"type": "kv"})
    assert answer.status == 400 and "already in use" in answer.text


def test_a_client_that_is_no_owner_uses_version_1_too(agent, name):
    client = hvac.Client(agent[0].vault, agent[0].token)
    client.sys.enable_secrets_engine("kv", name)
    client.secrets.kv.v1.create_or_update_secret("data/db", {"n": 1}, mount_point=name)
    assert client.secrets.kv.v1.read_secret("data/db", mount_point=name)["data"] == {"n": 1}
    assert client.secrets.kv.v1.list_secrets("", mount_point=name)["data"]["keys"] == ["data/"]
