"""What policies rely on beyond Vault's algorithm: conditional writes, one path for each thing, and prompt changes."""

import hashlib
import re
import threading

import boto3
import pytest

from acl_support import EVERYTHING, Caller, hcl, in_parallel
from harness import Cluster
from owners import Owner

PLAIN = {"plaintext": "Y2FyZCA0MjQy"}
INPUT = {"input": "Y2FyZCA0MjQy"}
RIVALS = 6
# No call here connects.
CONNECTION = {
    "plugin_name": "postgresql-database-plugin",
    "connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1/shop",
    "username": "admin",
    "password": "unused",
    "verify_connection": False,
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def owner(cluster):
    return Owner(cluster, "platform")


@pytest.fixture(scope="module")
def root(owner, tmp_path_factory):
    with owner.agent(tmp_path_factory.mktemp("agent")) as agent:
        root = Caller(agent.vault, owner.token)
        for path, engine in {"kv": "kv-v2", "old": "kv", "cards": "transit", "db": "database"}.items():
            root.ok("POST", f"sys/mounts/{path}", {"type": engine})
        root.ok("POST", "kv/data/db", {"data": {"n": 0}})
        root.ok("POST", "old/db", {"n": 0})
        yield root


@pytest.fixture(scope="module")
def second(owner, tmp_path_factory):
    """The address of another agent."""
    with owner.agent(tmp_path_factory.mktemp("agent")) as agent:
        yield agent.vault


@pytest.fixture(scope="module")
def tokens(root):
    sets = {"creator": "create", "updater": "update", "anything": EVERYTHING}
    return dict(zip(sets, in_parallel(lambda some: root.allowing({"*": some}), sets.values()), strict=True))


def race(token, second, path, body):
    """The statuses of simultaneous writes through two agents. `body` gets each writer's number."""
    start = threading.Barrier(RIVALS)

    def write(number):
        start.wait()
        return (token._replace(url=second) if number % 2 else token).call("POST", path, body(number)).status

    return in_parallel(write, range(RIVALS))


@pytest.mark.parametrize(
    ("folder", "body", "field"),
    [
        ("kv/data", lambda number: {"data": {"n": number}}, lambda data: data["data"]["n"]),
        (
            "kv/metadata",
            lambda number: {"custom_metadata": {"n": str(number)}},
            lambda data: int(data["custom_metadata"]["n"]),
        ),
        ("old", lambda number: {"n": number}, lambda data: data["n"]),
        (
            "db/roles",
            lambda number: {"db_name": "shop", "creation_statements": "SELECT 1", "default_ttl": 60 + number},
            lambda data: data["default_ttl"] - 60,
        ),
    ],
    ids=["kv-v2", "metadata", "kv-v1", "database"],
)
def test_one_of_several_creators_wins_and_its_value_stays(root, second, tokens, name, folder, body, field):
    for path in (f"{folder}/{name}-{attempt}" for attempt in range(3)):
        assert tokens["updater"].call("POST", path, body(0)).status == 403
        statuses = race(tokens["creator"], second, path, body)
        (winner,) = (number for number, status in enumerate(statuses) if status < 300)
        assert set(statuses) <= {200, 204, 403}
        assert field(root.ok("GET", path)["data"]) == winner
        tokens["updater"].ok("POST", path, body(0))


def test_one_of_several_creators_encrypts_with_a_new_key(second, tokens, name):
    path = f"cards/encrypt/{name}"
    assert tokens["updater"].call("POST", path, PLAIN).status == 403
    assert sorted(race(tokens["creator"], second, path, lambda _: PLAIN)) == [200] + [403] * (RIVALS - 1)
    tokens["updater"].ok("POST", path, PLAIN)


def test_simultaneous_updaters_all_succeed(root, second, tokens, name):
    root.ok("POST", f"kv/data/{name}", {"data": {"n": 0}})
    assert race(tokens["updater"], second, f"kv/data/{name}", lambda number: {"data": {"n": number}}) == [200] * RIVALS


@pytest.mark.parametrize(("folder", "method"), [("old", "POST"), ("kv/metadata", "POST"), ("kv/metadata", "PATCH")])
def test_an_updater_does_not_bring_back_what_is_being_deleted(root, second, tokens, name, folder, method):
    updater = tokens["updater" if method == "POST" else "anything"]._replace(url=second)
    absent = 403 if method == "POST" else 404
    initial, one, another = ({"custom_metadata": {"n": number}} for number in "123")
    for path in (f"{folder}/{name}-{attempt}" for attempt in range(5)):
        root.ok("POST", path, initial)
        calls = [(root, "DELETE", path), (updater, method, path, one), (updater, method, path, another)]
        answers = in_parallel(lambda call: Caller.call(*call), calls)
        assert answers[0].ok and {answer.status for answer in answers} <= {204, absent}, answers
        assert root.call("GET", path).status == 404
        tokens["creator"].ok("POST", path, initial)


def test_a_deleted_version_still_counts_as_a_secret(root, tokens, name):
    root.ok("POST", f"kv/data/{name}", {"data": {"n": 0}})
    root.ok("DELETE", f"kv/data/{name}")
    assert tokens["creator"].call("POST", f"kv/data/{name}", {"data": {"n": 1}}).status == 403
    tokens["updater"].ok("POST", f"kv/data/{name}", {"data": {"n": 1}})


def test_check_and_set_stays_required(root, tokens, name):
    root.ok("POST", f"sys/mounts/{name}", {"type": "kv-v2"})
    root.ok("POST", f"{name}/config", {"cas_required": True})
    for version, token in enumerate(tokens.values()):
        for options in ({}, {"cas": version + 1}):
            answer = token.call("POST", f"{name}/data/db", {"data": {"n": 1}, "options": options})
            assert answer.status == 400 and "check-and-set" in answer.text
        token.ok("POST", f"{name}/data/db", {"data": {"n": 1}, "options": {"cas": version}})


@pytest.mark.parametrize("change", ["narrowed", "denied", "deleted"])
def test_a_changed_policy_binds_a_busy_second_agent_when_the_call_returns(root, second, name, change):
    root.put_policy(name, hcl({"old/*": "read"}))
    token = root.child([name, f"{name}-later"])._replace(url=second)
    assert token.call("GET", "old/db").ok
    returned = threading.Event()

    def keep_reading():
        """So that the agent's copy of the policy is as recent as it can be."""
        while not returned.is_set():
            token.call("GET", "old/db")

    reader = threading.Thread(target=keep_reading)
    reader.start()
    try:
        if change == "narrowed":
            root.put_policy(name, hcl({"old/other": "read"}))
        elif change == "denied":
            root.put_policy(f"{name}-later", hcl({"old/db": "deny"}))
        else:
            root.ok("DELETE", f"sys/policies/acl/{name}")
        assert token.call("GET", "old/db").status == 403
    finally:
        returned.set()
        reader.join()


def test_a_changed_policy_binds_an_agent_that_was_idle(root, second, name):
    root.put_policy(name, hcl({"old/*": "read"}))
    token = root.child([name])._replace(url=second)
    assert token.call("GET", "old/db").ok
    root.put_policy(name, hcl({"old/other": "read"}))
    assert token.call("GET", "old/db").status == 403


def test_a_secret_has_no_path_through_another_mount(root, tokens):
    token = tokens["anything"]
    root.ok("POST", "secret/data/top", {"data": {"n": 0}})
    root.ok("POST", "db/config/shop", CONNECTION)
    root.ok("POST", "loose/data/db", {"data": {"n": 0}})
    assert root.ok("GET", "secret/data/@kv/db")["data"]["data"] == {"n": 0}
    for method, path in [
        *(("GET", f"secret/{word}/{at}kv/db") for word in ("data", "metadata", "subkeys") for at in ("@", "%40")),
        ("GET", "secret/data/@db/config/shop"),
        ("LIST", "secret/metadata/@kv"),
    ]:
        assert token.call(method, path).status == 404, path
    token.ok("POST", "secret/data/@kv/db", {"data": {"n": 1}})
    assert token.ok("GET", "secret/data/@kv/db")["data"]["data"] == {"n": 1}
    token.ok("DELETE", "secret/metadata/@kv/db")
    assert root.ok("GET", "kv/data/db")["data"]["data"] == {"n": 0}
    for caller in (root, token):
        assert caller.ok("LIST", "secret/metadata")["data"]["keys"] == ["top"]
    root.ok("POST", "kv/data/team/db", {"data": {"n": 0}})
    for path in ("loose/data/db", "kv/team/data/db", "secret/team/data/db"):
        assert token.call("GET", path).status == 404, path


def test_a_key_has_no_path_under_the_name_that_the_cluster_gives_it(cluster, root, tokens, name):
    token = tokens["anything"]
    long = name + "x" * 50
    root.ok("POST", f"cards/keys/{long}", {"type": "hmac"})
    digest = hashlib.sha256(f"cards/{long}".encode()).hexdigest()[:24]
    shortened = f"{f'cards/{long}'[:39]}.{digest}"
    assert shortened in cluster.cli("key", "list")
    token.ok("POST", f"cards/hmac/{long}", INPUT)
    assert token.call("POST", shortened.replace("/", "/hmac/"), INPUT).status == 403

    # A key that is created again, and the key for its MACs, lie where a mount with the key's name has its keys.
    root.ok("POST", f"transit/keys/{name}")
    root.ok("POST", f"transit/hmac/{name}", INPUT)
    root.ok("POST", f"sys/mounts/{name}", {"type": "transit"})
    assert token.call("POST", f"{name}/hmac/hmac", INPUT).status == 403
    root.ok("POST", f"transit/keys/{name}/config", {"deletion_allowed": True})
    root.ok("DELETE", f"transit/keys/{name}")
    token.ok("POST", f"transit/keys/{name}")
    token.ok("POST", f"transit/encrypt/{name}", PLAIN)
    names = cluster.cli("key", "list").split()
    (successor,) = (one.split("/")[1] for one in names if one.startswith(f"{name}/") and "/hmac" not in one)
    assert root.call("POST", f"{name}/encrypt/{successor}", PLAIN).ok
    assert token.call("POST", f"{name}/encrypt/{successor}", PLAIN).status == 403
    # Nor may it take such a name before the agent needs it.
    assert token.call("POST", f"{name}/keys/0123abcd").status == 403


def test_a_key_has_no_path_through_an_alias(owner, root, tokens, start_agent, name):
    agent = start_agent(owner.cluster)
    kms = boto3.Session(agent.access_key, agent.secret_key).client("kms", "us-east-1", endpoint_url=agent.aws)
    kms.create_alias(AliasName=f"alias/{name}", TargetKeyId=kms.create_key()["KeyMetadata"]["KeyId"])
    root.ok("POST", "sys/mounts/aws/alias", {"type": "transit"})
    root.ok("POST", f"aws/alias/encrypt/{name}", PLAIN)
    answer = tokens["anything"].call("POST", f"aws/alias/encrypt/{name}", PLAIN)
    assert answer.status == 403 and "has another path" in answer.text


def test_an_authority_gets_no_key_from_outside_its_mount(cluster, root, tokens, name):
    token = tokens["anything"]
    for key in (f"{name}-pki/own", f"{name}-pki-other/key"):
        cluster.cli("key", "create", key)
    for engine in ("pki", "ssh"):
        token.ok("POST", f"sys/mounts/{name}-{engine}", {"type": engine})
    for path in ("pki/root/generate/existing", "pki/intermediate/generate/existing", "ssh/config/ca"):
        answer = token.call("POST", f"{name}-{path}", {"common_name": "CA", "key_ref": f"{name}-pki-other/key"})
        assert answer.status == 403 and "names only keys below" in answer.text, path
    token.ok("POST", f"{name}-pki/root/generate/existing", {"common_name": "CA", "key_ref": f"{name}-pki/own"})

    # In Vault, `+` covers the id of every key.
    path = f"{name}-pki/key/{name}-pki/own"
    assert token.call("GET", path).ok
    assert root.allowing({"*": "read", f"{name}-pki/key/+": "deny"}).call("GET", path).status == 403


def test_a_token_stays_in_its_namespace_however_that_is_spelt(cluster, root, tokens, tmp_path):
    tenant = Owner(cluster, "acme-platform", tenant="acme")
    with tenant.agent(tmp_path) as agent:
        own = Caller(agent.vault, tenant.token)
        own.ok("POST", "sys/mounts/kv", {"type": "kv-v2"})
        for path in ("open", "closed"):
            own.ok("POST", f"kv/data/{path}", {"data": {"n": 0}})
        token = own.allowing({"*": "read", "kv/data/closed": "deny"})
        for prefix, namespace in [("", ""), ("acme/", ""), ("", "acme"), ("", "root/acme/"), ("acme/", "root")]:
            answers = [token.call("GET", f"{prefix}kv/data/{path}", namespace=namespace) for path in ("open", "closed")]
            assert [answer.status for answer in answers] == [200, 403], (prefix, namespace)
        for path, namespace in [("data/closed", "acme/kv"), ("acme/kv/data/closed", "acme"), ("kv/data/db", "other")]:
            assert not token.call("GET", path, namespace=namespace).ok, (path, namespace)

    assert root.call("GET", "acme/kv/data/open").ok
    for path, namespace in [
        ("kv/data/open", "acme"),
        ("acme/kv/data/open", ""),
        ("sys/mounts/acme/kv", ""),
        ("sys/internal/ui/mounts/acme/kv", ""),
        ("sys/leases/lookup/acme/db?list=true", ""),
        ("data/db", "kv"),
    ]:
        assert tokens["anything"].call("GET", path, namespace=namespace).status == 403, path
    root.ok("POST", "sys/mounts/acme-like/kv", {"type": "kv-v2"})
    assert "acme/kv/" in root.ok("GET", "sys/mounts")["data"]
    for path in ("sys/mounts", "sys/internal/ui/mounts"):
        listed = tokens["anything"].call("GET", path).text
        assert "acme-like/kv/" in listed and "acme/" not in listed, path


def test_an_authority_gets_no_transit_key_that_is_named_like_its_own(cluster, root, tokens, name):
    root.ok("POST", f"transit/keys/{name}", {"type": "ed25519"})
    root.ok("POST", f"transit/keys/{name}/config", {"deletion_allowed": True})
    root.ok("DELETE", f"transit/keys/{name}")
    root.ok("POST", f"transit/keys/{name}", {"type": "ed25519"})
    (successor,) = set(re.findall(rf"{name}/[0-9a-f]{{8}}", cluster.cli("key", "list")))
    root.ok("POST", f"sys/mounts/{name}", {"type": "ssh"})
    answer = tokens["anything"].call("POST", f"{name}/config/ca", {"key_ref": successor})
    assert answer.status == 403 and "names only keys below" in answer.text


def test_another_agent_knows_a_new_kv_version_when_the_call_returns(root, second, name):
    other = Caller(second, root.token)
    root.ok("POST", f"sys/mounts/{name}", {"type": "kv"})
    other.ok("POST", f"{name}/app", {"n": 1})
    root.ok("POST", f"sys/mounts/{name}/tune", {"options": {"version": "2"}})
    other.ok("POST", f"{name}/data/app", {"data": {"n": 2}})
    assert root.call("GET", f"{name}/data/app").json["data"]["data"] == {"n": 2}
