"""Vault's names and sizes in KV, nested mounts, disabling, and what one engine must not reach of another."""

import json
from urllib.parse import quote

import pytest
import requests

from acl_support import EVERYTHING, Caller
from harness import Cluster
from owners import Owner

NAMES = ["application,prod", "db:5432", "a=b", "*.a.org", "My App", "5%", "#1", "a?b", "clé", "-a", "@a", "a+2Cb+@"]
PLAIN = {"plaintext": "Y2FyZCA0MjQy"}
INPUT = {"input": "Y2FyZCA0MjQy"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture(scope="module", params=[None, "acme"], ids=["root", "tenant"])
def site(request, cluster, tmp_path_factory):
    """An owner, with callers that have its token, a policy that allows everything, and the administrator's token."""
    owner = Owner(cluster, f"owner-{request.param}", tenant=request.param)
    with owner.agent(tmp_path_factory.mktemp("agent")) as agent:
        owner.tenant, owner.root, owner.admin = (
            request.param,
            Caller(agent.vault, owner.token),
            Caller(agent.vault, agent.token),
        )
        owner.anything = owner.root.allowing({"*": EVERYTHING})
        yield owner


def put(caller, path, value=0):
    return caller.call("POST", path, {"data": {"n": value}})


def get(caller, path):
    return caller.ok("GET", path)["data"]["data"]["n"]


def keys(caller, path):
    answer = caller.call("LIST", path)
    assert answer.status in (200, 404), answer
    return answer.json["data"]["keys"] if answer.ok else []


def assert_refused(answer, status, words):
    assert answer.status == status and words in answer.text, answer


def test_the_keys_of_the_cluster_are_no_transit_keys(site):
    token = site.anything
    for key in () if site.tenant else ("secrets", "%73ecrets", "audit-log"):
        for method, path, body in [
            ("POST", f"keys/{key}", {"type": "ed25519"}),
            ("POST", f"encrypt/{key}", PLAIN),
            ("POST", f"hmac/{key}", INPUT),
            ("POST", f"keys/{key}/rotate", None),
            ("POST", f"keys/{key}/config", {"deletion_allowed": True}),
            ("GET", f"keys/{key}", None),
        ]:
            assert_refused(token.call(method, f"transit/{path}", body), 403, "reserved")
    if site.tenant:
        # There the name is free: the tenant's own key lies outside its mounts.
        token.ok("POST", "transit/keys/secrets", {"type": "ed25519"})
        token.ok("POST", "transit/keys/secrets/config", {"deletion_allowed": True})
        token.ok("DELETE", "transit/keys/secrets")
    assert put(token, "secret/data/first").ok
    assert "secrets" not in keys(token, "transit/keys")
    if not site.tenant:
        assert token.call("DELETE", "transit/keys/secrets").status == 403
        assert "secrets" in keys(site.admin, "transit/keys")
        site.admin.ok("POST", "transit/encrypt/secrets", PLAIN)


AUTHORITIES = {
    "pki": ("root/generate/internal", {"common_name": "CA", "key_type": "ed25519"}),
    "ssh": ("config/ca", {"key_type": "ed25519"}),
}


@pytest.mark.parametrize("engine", AUTHORITIES)
def test_the_key_of_a_disabled_authority_is_no_transit_key(site, name, engine):
    token = site.anything
    path, body = AUTHORITIES[engine]
    token.ok("POST", f"sys/mounts/{name}", {"type": engine})
    assert "Transit" not in str(token.ok("POST", f"{name}/{path}", body)["warnings"])
    token.ok("DELETE", f"sys/mounts/{name}")
    token.ok("POST", f"sys/mounts/{name}", {"type": "transit"})
    (key,) = keys(site.root, f"{name}/keys")
    assert keys(token, f"{name}/keys") == []
    assert token.call("POST", f"{name}/keys/{key}/rotate").status == 403
    token.ok("POST", f"{name}/keys/ca-20240101", {"type": "ed25519"})
    token.ok("POST", f"{name}/sign/ca-20240101", INPUT)


def test_an_owner_is_told_if_transit_has_the_key_of_its_authority(site, name):
    site.root.ok("POST", f"transit/keys/{name}", {"type": "ed25519"})
    site.root.ok("POST", f"sys/mounts/{name}", {"type": "ssh"})
    key = f"acme/transit/{name}" if site.tenant else name
    assert "a Transit key too" in str(site.root.ok("POST", f"{name}/config/ca", {"key_ref": key})["warnings"])


@pytest.mark.parametrize("engine", ["default", "kv-v2", "kv"])
def test_every_name_is_its_own_secret(site, name, engine):
    mount = "secret" if engine == "default" else name
    if engine != "default":
        site.root.ok("POST", f"sys/mounts/{mount}", {"type": engine})
    data, metadata = (mount, mount) if engine == "kv" else (f"{mount}/data", f"{mount}/metadata")
    paths = [*NAMES, "a,b", *(f"{one}/{one}" for one in NAMES)]
    for path in paths:
        assert put(site.root, f"{data}/{quote(path)}", path).ok, path
    assert [get(site.anything, f"{data}/{quote(path)}") for path in paths] == paths
    for caller in (site.root, site.anything):
        assert set(keys(caller, metadata)) >= {*NAMES, *(f"{one}/" for one in NAMES)}
        assert [keys(caller, f"{metadata}/{quote(one)}") for one in NAMES] == [[one] for one in NAMES]

    token = site.root.allowing({f"{data}/*": "read", f"{data}/application,prod": "deny"})
    assert get(token, f"{data}/a,b") == "a,b"
    for spelling, status in {"application,prod": 403, "application%2Cprod": 403, "application+2Cprod+@": 404}.items():
        assert token.call("GET", f"{data}/{spelling}").status == status, spelling
    for path, cause in {"," * 90: "the limit is 255", "a%FFb": "not UTF-8", "a%0Ab": "not printable"}.items():
        assert_refused(put(site.root, f"{data}/{path}"), 400, cause)
        assert_refused(token.call("GET", f"{data}/{path}"), 404, cause)


def test_the_command_line_and_grants_take_such_names(cluster, site, name):
    put(site.admin, f"secret/data/{name}/My%20App/application,prod", "one")
    put(site.admin, f"secret/data/{name}/My%20App/other", "two")
    stored = f"{name}/My+20App+@/application+2Cprod+@"
    reader = cluster.identity(name, ("secret-reader", f"{name}/My App/application,*"))
    for path in (f"{name}/My App/application,prod", stored):
        assert cluster.cli("secret", "get", path, "--field", "n", identity=reader) == "one"
    listed = cluster.json("secret", "list", f"{name}/My App/", identity=reader)["secrets"]
    assert [one["path"] for one in listed] == [stored]
    assert stored in cluster.cli("audit", "search", "--csv", "--secret", f"{name}/My App/application,prod")

    cluster.cli("secret", "put", "--", f"-{name}/db:password", input="three")
    assert f"+2D{name}+@/db+3Apassword+@" in cluster.cli("secret", "list", "--", f"-{name}/")
    assert cluster.cli("secret", "run", f"--env-prefix=-{name}/", "--", "printenv", "DB_PASSWORD").strip() == "three"
    with pytest.raises(AssertionError, match=r"path=application\+2Cprod\+@"):
        cluster.cli("policy", "check", "--client", name, "--action=read-secret", "--context", "path=application,prod")


def test_no_name_that_the_default_mount_lists_means_another_mount(cluster, name, tmp_path):
    owner = Owner(cluster, name)
    with owner.agent(tmp_path) as agent:
        root = Caller(agent.vault, owner.token)
        token = root.allowing({"secret/*": EVERYTHING})
        assert put(root, f"secret/data/@{name}/db", "own").ok and put(token, f"secret/data/+40{name}+@/db", "odd").ok
        root.ok("POST", f"sys/mounts/{name}", {"type": "kv-v2"})
        put(root, f"{name}/data/db", "mount")
        # A writer in `secret` cannot redirect the calls that reach the mount.
        assert [get(caller, f"secret/data/@{name}/db") for caller in (root, token)] == ["mount", "own"]

        folders = [one for one in keys(root, "secret/metadata") if name in one]
        paths = [folder + one for folder in folders for one in keys(root, f"secret/metadata/{folder}")]
        assert sorted(get(root, f"secret/data/{path}") for path in paths) == ["odd", "own"]
        for path in paths * 2:
            root.ok("DELETE", f"secret/metadata/{path}")
        assert get(root, f"{name}/data/db") == "mount"
        assert not any(name in one for one in keys(token, "secret/metadata"))


def test_without_an_owner_or_strict_mounts_a_nested_mount_leaves_the_default_one_free(own_cluster, start_agent):
    agent = start_agent(own_cluster)
    admin = Caller(agent.vault, agent.token)
    for default, engine in {"secret": "kv-v2", "transit": "transit"}.items():
        assert "not recorded" in admin.ok("POST", f"sys/mounts/{default}/team", {"type": engine})["warnings"][0]
        admin.ok("POST", f"sys/mounts/{default}", {"type": engine, "description": "shared"})
    admin.ok("POST", "secret/config", {"max_versions": 5})
    assert put(admin, "secret/team/data/db", 1).ok and get(admin, "secret/team/data/db") == 1


def test_a_nested_mount_and_the_default_one_share_nothing(site, name):
    root, token, nested = site.root, site.anything, f"secret/{name}/a"
    put(root, f"secret/data/{name}-used/db", "default")
    assert_refused(root.call("POST", f"sys/mounts/secret/{name}-used", {"type": "kv-v2"}), 400, "has secrets")
    assert_refused(root.call("POST", "sys/mounts/secret/data", {"type": "kv-v2"}), 400, "names an endpoint")
    for path, engine in {nested: "kv-v2", f"secret/{name}-db": "kv", f"transit/{name}": "transit"}.items():
        answer = root.call("POST", f"sys/mounts/{path}", {"type": engine})
        assert answer.ok and ("also covers this mount" in answer.text) == bool(site.tenant), answer
    database = root.call("POST", f"sys/mounts/secret/{name}-sql", {"type": "database"})
    assert (database.status, "passwords" in database.text) == ((400, True) if site.tenant else (204, False))
    assert root.ok("GET", f"sys/internal/ui/mounts/{nested}/db")["data"]["path"] == f"{nested}/"
    assert put(token, f"{nested}/data/db", "nested").ok
    for caller in (root, token):
        assert caller.call("GET", f"secret/data/{name}/a/db").status == 404
        assert f"{name}/" not in keys(caller, "secret/metadata")
        assert keys(caller, f"secret/metadata/{name}") == keys(caller, f"secret/metadata/{name}/a") == []
        caller.call("DELETE", f"secret/metadata/{name}/a/db")
        for path in (f"{name}/a/db", f"{name}-db/config/shop"):
            assert put(caller, f"secret/data/{path}").ok == (not site.tenant)
            caller.call("DELETE", f"secret/metadata/{path}")
    assert get(token, f"{nested}/data/db") == "nested" and keys(token, f"{nested}/metadata") == ["db"]
    assert put(token, f"secret/data/{name}/b").ok
    assert f"{name}/" in keys(token, "secret/metadata") and keys(token, f"secret/metadata/{name}") == ["b"]

    token.ok("POST", f"transit/keys/{name}")
    token.ok("POST", f"transit/hmac/{name}", INPUT)
    token.ok("POST", f"transit/{name}/encrypt/inner", PLAIN)
    assert keys(token, f"transit/{name}/keys") == ["inner"] and "inner" not in keys(token, "transit/keys")
    assert token.call("POST", f"transit/{name}/hmac/hmac", INPUT).status == 403


def test_a_mount_is_disabled_only_without_recoverable_versions_and_comes_back_empty(site, name):
    root, mount = site.root, f"sys/mounts/{name}"
    root.ok("POST", mount, {"type": "kv-v2"})
    for value in range(2):
        put(root, f"{name}/data/a,b", value)
    root.ok("POST", f"{name}/metadata/a,b", {"custom_metadata": {"owner": "ann"}, "cas_required": True})
    for method, word, body in [("DELETE", "data", None), ("POST", "destroy", {"versions": [2]})]:
        root.ok(method, f"{name}/{word}/a,b", body)
        assert_refused(root.call("DELETE", mount), 400, "vault kv metadata delete")
    assert root.ok("GET", f"{name}/data/a,b?version=1")["data"]["data"] == {"n": 0}
    root.ok("POST", f"{name}/destroy/a,b", {"versions": [1]})
    root.ok("DELETE", mount)
    root.ok("POST", mount, {"type": "kv-v2"})
    assert root.call("GET", f"{name}/metadata/a,b").status == 404
    root.ok("DELETE", mount)
    root.ok("POST", mount, {"type": "kv"})
    assert keys(root, name) == []


def test_custom_metadata_is_as_large_as_vaults(site, name):
    def largest(letter):
        return {f"{letter}{number:0127}": "v" * 512 for number in range(64)}

    path, creator = f"secret/metadata/{name}", site.root.allowing({"*": "create"})
    for caller, letter in (creator, "z"), (site.root, "a"):
        caller.ok("POST", path, {"custom_metadata": largest(letter)})
        assert site.root.ok("GET", path)["data"]["custom_metadata"] == largest(letter)
    for method, labels in [
        ("POST", largest("b") | {"one": "more"}),
        ("POST", {"long": "v" * 5000}),
        ("PATCH", {"one": "more"}),
    ]:
        assert_refused(site.root.call(method, path, {"custom_metadata": labels}), 400, "`custom_metadata`")
    assert site.root.ok("GET", path)["data"]["custom_metadata"] == largest("a")


def test_a_secrets_size_is_that_of_compact_json(site, name):
    url, headers = f"{site.root.url}/v1/secret/data/{name}", {"X-Vault-Token": site.root.token}
    body = '{"data": {"z": 1.50, "a": ' + json.dumps("ж" * 12_000) + "}}"
    assert requests.post(url, data=body, headers=headers, timeout=60).ok
    assert '{"z":1.50,"a":"' + "ж" * 12_000 in requests.get(url, headers=headers, timeout=60).content.decode()
    site.root.ok("PATCH", f"secret/data/{name}", {"data": {"a": "я" * 12_000}})
    for method in ("PATCH", "POST"):
        answer = site.root.call(method, f"secret/data/{name}", {"data": {"b": "ж" * 12_500}})
        assert_refused(answer, 400, "24576 bytes as compact JSON")


def test_below_state_version_5_the_agent_keeps_versions_safe_and_lists_folders(cluster_of_version_3, start_agent):
    agent = start_agent(cluster_of_version_3)
    admin = Caller(agent.vault, agent.token)
    admin.ok("POST", "sys/mounts/team", {"type": "kv-v2"})
    for _ in range(2):
        assert put(admin, "team/data/My%20App/db").ok
    assert keys(admin, "team/metadata") == ["My App/"] and keys(admin, "team/metadata/My%20App") == ["db"]
    admin.ok("DELETE", "team/data/My%20App/db")
    assert_refused(admin.call("DELETE", "sys/mounts/team"), 400, "delete_all_versions")
    labels = {"custom_metadata": {str(number): "v" * 100 for number in range(50)}}
    for path, body in {"team/metadata/db": labels, "sys/mounts/secret/team": {"type": "kv"}}.items():
        assert_refused(admin.call("POST", path, body), 400, "cluster upgrade --to 5")
