"""Seeded random mounts and paths, against a real Vault and the agent. SYMBOLON_PATH_SEEDS=FIRST:END selects seeds.

The agent never reports success where Vault refuses, and whatever both read is the same.
"""

import json
import random
from urllib.parse import quote

import pytest

from harness import Agent, Cluster
from owners import Owner
from sweeps import seeded
from vault_support import DevVault, Server

CALLS = 250
# Names that are also endpoints of an engine.
WORDS = ["a", "b", "data", "metadata", "keys", "config", "delete", "encrypt", "random"]
# Names that are stored in another form, and some of those forms.
NAMES = ["a,b", "a+2Cb+@", "a+2B2Cb+2B+40+@", "-a", "+2Da+@", "@z", "+40z+@", "a b", "é", "*", "%2C", "#?", "a"]
# In a policy, `*` is a wildcard, and Vault refuses a `+` beside other characters.
DENIABLE = [name for name in NAMES if not {"*", "+"} & set(name)]
# A method, an endpoint and a body. A written secret gets the number of its call.
KV = [("POST", "data", "data"), ("GET", "data", None)] * 3 + [
    *((method, "metadata", None) for method in ("GET", "LIST", "DELETE")),
    *(("POST", endpoint, {"versions": [1]}) for endpoint in ("delete", "undelete", "destroy")),
    ("DELETE", "data", None),
    ("POST", "config", {"password": "x"}),
]
TRANSIT = [("POST", "keys", {}), ("GET", "keys", None), ("LIST", "keys", None), ("POST", "encrypt", {"plaintext": ""})]


@pytest.fixture(scope="module")
def servers(tool, tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.cli("cluster", "settings", "--enable", "strict-mounts")
        directories = map(tmp_path_factory.mktemp, ("vault", "agent"))
        with DevVault(tool("vault"), next(directories)) as vault, Agent(cluster, next(directories)) as agent:
            vault.mount("transit", "transit")
            yield vault, Server(vault.url, vault.token), Server(agent.vault, agent.token)


def content(reply):
    """A secret's value, or the names in a list."""
    data = (reply.json().get("data") if reply.content else None) or {}
    keys = data.get("keys")
    # The key of the agent's secrets is also a Transit key.
    return data.get("data"), [name for name in keys if name != "secrets"] if isinstance(keys, list) else None


@seeded("SYMBOLON_PATH_SEEDS", range(3), quick=1)
def test_the_agent_succeeds_only_where_vault_does(servers, seed):
    (vault, theirs, ours), chance, root = servers, random.Random(seed), f"m{seed}"

    def words(most):
        return chance.choices(WORDS[: chance.choice([2, len(WORDS)])], k=chance.randint(0, most))

    mounts = {}
    for _ in range(12):
        path, engine = "/".join([root, chance.choice(WORDS), *words(2)]), chance.choice(["kv-v2", "kv-v2", "transit"])
        is_enabled = ours.call("POST", f"sys/mounts/{path}", {"type": engine}).ok
        if is_enabled and mounts.get(path) != engine:
            vault.mount(path, engine)
            mounts[path] = engine
        elif not is_enabled:
            assert not theirs.call("POST", f"sys/mounts/{path}", {"type": engine}).ok, path

    successes = 0
    for number in range(CALLS):
        mount, engine = chance.choice([*mounts.items(), ("secret", "kv-v2"), ("transit", "transit")])
        method, endpoint, body = chance.choice(KV if engine == "kv-v2" else TRANSIT)
        own = [root if "/" not in mount else chance.choice(WORDS[:3]), *words(chance.choice([0, 0, 2]))]
        segments = [*mount.split("/"), endpoint, *own]
        # Half of the calls are well-formed.
        match chance.choice(["", "", "", "", "insert", "remove", "engine", "method"]):
            case "insert":
                segments.insert(chance.randint(1, len(segments)), chance.choice(WORDS))
            case "remove":
                segments.pop(chance.randrange(1, len(segments)))
            case "engine":
                method, segments[-len(own) - 1], body = chance.choice(KV + TRANSIT)
            case "method":
                method = chance.choice(["GET", "LIST", "POST", "DELETE"])
        path, body = "/".join(segments), {"data": {"n": number}} if body == "data" else body
        # What the agent refuses is not sent to Vault, so that both keep the same state.
        if not (reply := ours.call(method, path, body)).ok:
            assert reply.status_code < 500, (number, method, path, body, reply.text)
            if method == "GET" and "data" in path.split("/"):
                assert content(theirs.call(method, path))[0] is None, (number, path, reply.text)
            continue
        expected, successes = theirs.call(method, path, body), successes + 1
        assert expected.ok, (number, method, path, body, mounts, expected.text)
        assert content(reply) == content(expected), (number, method, path, body, mounts)
    assert successes > CALLS // 5


@pytest.fixture(scope="module", params=[None, "acme"], ids=["root", "tenant"])
def nesting_servers(request, tool, tmp_path_factory):
    """Vault without `secret/`, so that it takes mounts below that path, and an owner's token at the agent."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        owner = Owner(cluster, "platform", tenant=request.param)
        directories = map(tmp_path_factory.mktemp, ("vault", "agent"))
        with DevVault(tool("vault"), next(directories)) as vault, owner.agent(next(directories)) as agent:
            vault.client.sys.disable_secrets_engine("secret")
            yield vault, Server(vault.url, vault.token), Server(agent.vault, owner.token)


@seeded("SYMBOLON_PATH_SEEDS", range(3), quick=1)
def test_names_nested_mounts_and_disabling_have_vaults_effects(nesting_servers, seed):
    (vault, theirs, ours), chance = nesting_servers, random.Random(seed)
    nested = {f"secret/m{seed}/a": "kv-v2", f"secret/m{seed}/b": "kv-v2", f"secret/v{seed}": "kv"}
    for mount, engine in nested.items():
        assert ours.call("POST", f"sys/mounts/{mount}", {"type": engine}).ok
        vault.mount(mount, engine)
    # In Vault, this stands for the agent's default mount.
    vault.mount(default := f"default{seed}", "kv-v2")
    written = {mount: set() for mount in (*nested, "secret")}

    denied = [(mount, name + end) for mount in written for name in chance.sample(DENIABLE, 3) for end in ("", "/*")]

    def limited(server, own_default):
        """A token that may do everything, except with the denied names."""
        rules = {"*": {"capabilities": ["create", "read", "update", "delete", "list"]}}
        for mount, name in denied:
            for word in [""] if nested.get(mount) == "kv" else ["data/", "metadata/"]:
                rules[f"{own_default if mount == 'secret' else mount}/{word}{name}"] = {"capabilities": ["deny"]}
        assert server.call("POST", f"sys/policies/acl/p{seed}", {"policy": json.dumps({"path": rules})}).ok
        return server.child({"policies": [f"p{seed}"]})

    def both(method, mount, word, path, body=None, callers=(ours, theirs)):
        rest = quote(path) if nested.get(mount) == "kv" else f"{word}/{quote(path)}"
        reply = callers[0].call(method, f"{mount}/{rest}", body)
        expected = callers[1].call(method, f"{default if mount == 'secret' else mount}/{rest}", body)
        assert (reply.status_code, content(reply)) == (expected.status_code, content(expected)), (method, mount, rest)

    def empty(mount, word, method, body=None):
        for path in sorted(written[mount]):
            both(method, mount, word, path, body)

    tokens = [(ours, theirs), (limited(ours, "secret"), limited(theirs, default))]
    for number in range(CALLS):
        mount, callers = chance.choice(list(written)), chance.choice(tokens)
        new = "/".join(chance.choices(NAMES, k=chance.randint(1, 2)))
        path = chance.choice([new, chance.choice(sorted(written[mount] | {new}))])
        match chance.choice(["write", "write", "read", "read", "list", "delete"]):
            case "write":
                both("POST", mount, "data", path, {"data": {"n": number}}, callers)
                written[mount].add(path)
            case "read":
                both("GET", mount, "data", path, callers=callers)
            case "list":
                both("LIST", mount, "metadata", path.rpartition("/")[0], callers=callers)
            case "delete":
                both("DELETE", mount, chance.choice(["data", "metadata"]), path, callers=callers)

    mount = next(iter(nested))
    empty(mount, "data", "DELETE")
    assert not ours.call("DELETE", f"sys/mounts/{mount}").ok
    empty(mount, "destroy", "POST", {"versions": list(range(1, 17))})
    for server in (ours, theirs):
        assert server.call("DELETE", f"sys/mounts/{mount}").ok
    assert ours.call("POST", f"sys/mounts/{mount}", {"type": "kv-v2"}).ok
    vault.mount(mount, "kv-v2")
    for other in written:
        empty(other, "metadata", "GET")
        both("LIST", other, "metadata", "")
    empty("secret", "metadata", "DELETE")
