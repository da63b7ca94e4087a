"""The same policies and calls at a real Vault and at the agent.

The agent never allows what Vault refuses, and refuses what Vault allows only as `STRICTER` says.
`test_identity_differential.py` does the same for templates, groups and administration.
"""

import itertools
import json
import random
import re
from typing import NamedTuple
from urllib.parse import unquote

import pytest

from acl_calls import CALLS, MOUNTS, Call, mount_all, populate
from acl_support import EVERYTHING, Caller, hcl, in_parallel
from harness import Cluster
from owners import Owner
from postgres_server import Postgres
from vault_support import DevVault

CAPABILITIES = EVERYTHING.split()
PREFLIGHT = "sys/internal/ui/mounts/"
# The agent's words when it refuses what Vault allows, and the calls for which it may.
STRICTER = {
    "subset|parent": r"POST auth/token/create .*foreign.*",
    "stays in its owner's namespace": r".* in elsewhere",
    "does not belong to": r"PUT sys/(leases/)?renew.*",
    # Vault ignores a final slash in some reads and deletions, after its policies have decided the path with it.
    "unsupported path": r"(GET|DELETE) \S+/ .*",
    # Here the agent ignores it too, and requires both spellings to be allowed.
    "do not allow `read`": r"GET sys/mounts/\S+/ .*",
    # Vault also answers for a rule that denies. `test_the_preflight...` shows that no useful answer is missing.
    "preflight": rf"GET {PREFLIGHT}.*",
}
# The agent gives these to anybody. Vault does not with a final slash, and has the last only as `issuer/default/json`.
PUBLISHED = re.compile(r"(pki/(ca/pem|cert/ca|crl/pem|issuer/default/json)|ssh/public_key)/|pki/issuer/default/?")
NUMBERS = itertools.count()


class Pair(NamedTuple):
    vault: Caller
    agent: Caller

    def put_policies(self, policies):
        in_parallel(lambda each: each[0].put_policy(*each[1]), itertools.product(self, policies.items()))

    def child(self, policies, has_default=False):
        return Pair(*(root.child(policies, has_default) for root in self))


@pytest.fixture(scope="module")
def roots(tool, tmp_path_factory):
    with (
        DevVault(tool("vault"), tmp_path_factory.mktemp("vault")) as vault,
        Cluster(tmp_path_factory.mktemp("cluster")) as cluster,
    ):
        owner = Owner(cluster, "platform")
        with owner.agent(tmp_path_factory.mktemp("agent")) as agent:
            root = Caller(agent.vault, owner.token)
            root.ok("POST", "sys/config/administration", {"by_policy": True})
            yield Pair(Caller(vault.url, vault.token), root)


@pytest.fixture(scope="module")
def send(roots, require, tmp_path_factory):
    """Makes a call with a token, at that token's server."""

    def send(caller, call):
        text = json.dumps([call.path, call.body]).replace("NEW", f"new{next(NUMBERS)}")
        for variable, value in values[caller.url].items():
            text = text.replace(variable, value)
        return caller.call(call.method, *json.loads(text), namespace=call.namespace)

    with Postgres(tmp_path_factory.mktemp("postgres"), require) as postgres:
        values = {root.url: populate(root, postgres) for root in roots}
        yield send


def disagreement(send, tokens, call, plain=None):
    """`plain` is the call that this one spells in another way, for which Vault has many kinds of refusal."""
    theirs, ours = (send(token, call) for token in tokens)
    shown = f"{call.method} {call.path} {json.dumps(call.body)[:60]} in {call.namespace}"
    if theirs.ok == ours.ok and (plain or (theirs.status == 403) == (ours.status == 403)):
        return None
    if ours.ok:
        is_known = PUBLISHED.fullmatch(unquote(call.path).removesuffix("?list=false"))
    else:
        spellings = [shown.replace(call.path, path, 1) for path in (unquote(call.path), (plain or call).path)]
        is_known = theirs.status != 403 and any(
            re.search(words, ours.text) and re.fullmatch(calls, one)
            for words, calls in STRICTER.items()
            for one in spellings
        )
    return None if is_known else f"{shown}: Vault {str(theirs)[:150]}, agent {str(ours)[:250]}"


def assert_none(faults):
    faults = list(filter(None, faults))
    assert not faults, "\n".join(faults)


def test_the_calls_work_for_a_token_that_may_do_everything(roots, send):
    """Otherwise the other tests could compare two failures."""
    roots.put_policies({"everything": hcl({"*": EVERYTHING})})
    tokens = roots.child(["everything"])
    assert [call[:2] for call in CALLS if send(tokens.vault, call).ok == call.fails] == []
    assert_none(disagreement(send, tokens, call) for call in CALLS)


@pytest.mark.parametrize(
    "sets",
    [
        pytest.param(["update"], id="one"),
        pytest.param(["create sudo", "read", "list patch delete"], id="few", marks=pytest.mark.long),
        pytest.param(
            [*CAPABILITIES, *(EVERYTHING.replace(one, "") for one in CAPABILITIES)], id="all", marks=pytest.mark.long
        ),
    ],
)
def test_each_call_takes_the_capabilities_that_it_takes_in_vault(roots, send, sets):
    policies = {"-".join(some.split()): hcl({"*": some}) for some in sets}
    roots.put_policies(policies)

    def faults(name):
        tokens = roots.child([name])
        return [f"{name}: {fault}" for call in CALLS if (fault := disagreement(send, tokens, call))]

    assert_none(fault for name in policies for fault in faults(name))


@pytest.mark.long
def test_a_token_with_policies_makes_no_call_that_vault_lacks(roots, send, tool, tmp_path):
    """Such a call would be a second way to do something, which no policy's author has thought of denying."""
    below_issuer = [call.path.replace("pki/", "pki/issuer/default/", 1) for call in CALLS if "pki/" in call.path]
    others = ["pki/sign-intermediate", "sys/leases/lookup/$LEASE", "sys/leases/lookup", "transit/config", "old"]
    bodies = dict.fromkeys([*below_issuer, *others]) | {call.path: call.body for call in CALLS}
    known = {call[:2] for call in CALLS}
    methods = ("GET", "LIST", "POST", "PATCH", "DELETE")
    calls = [Call(method, *each) for each in bodies.items() for method in methods if (method, each[0]) not in known]
    # The calls that it has are destructive.
    with DevVault(tool("vault"), tmp_path) as vault:
        spare = Caller(vault.url, vault.token)

        def is_lacking(call):
            if call.method == "DELETE" and call.path.startswith("sys/mounts"):
                return False
            answer = spare.call(call.method, call.path.replace("$LEASE", "db/creds/web/1"), call.body)
            return answer.status == 405 or "unsupported path" in answer.text

        mount_all(spare)
        lacking = list(filter(is_lacking, calls))
    token = roots.agent.allowing({"*": EVERYTHING})
    assert len(lacking) > len(CALLS)
    assert [call[:2] for call in lacking if send(token, call).ok] == []


def test_the_default_policy_lets_a_token_keep_its_own_lease(roots, send):
    roots.put_policies({"creds": hcl({"db/creds/web": "read"})})
    for token in roots.child(["creds"], has_default=True):
        lease = {"lease_id": token.ok("GET", "db/creds/web")["lease_id"]}
        statuses = [token.call("PUT", f"sys/leases/{action}", lease).status for action in ("lookup", "renew", "revoke")]
        assert statuses == [200, 200, 403]


def pattern_near(rng, path):
    """It matches the path, or nearly does."""
    segments = path.replace("NEW", "new").split("/")
    if rng.random() < 0.5:
        segments = segments[: rng.randint(1, len(segments))] if rng.random() < 0.8 else [*segments, "+"]
    text = "/".join("+" if rng.random() < 0.25 else one for one in segments)
    cut = text[: rng.randint(0, len(text))]
    text = rng.choice([text, text, text, f"{text}/", f"{text}/*", f"{text}/*", f"{text}*", f"{cut}*", f"/{text}"])
    return text.replace("+*", "+/*").replace("$", "")


def random_policy(rng, calls):
    def capabilities():
        some = " ".join(one for one in CAPABILITIES if rng.random() < 0.6)
        return rng.choice([some] * 6 + ["deny", f"{some} deny"])

    paths = (rng.choice(calls).path for _ in range(rng.randint(2, 9)))
    rules = [(pattern_near(rng, path), capabilities()) for path in paths]
    if rng.random() < 0.3:
        return json.dumps({"path": {path: {"capabilities": some.split()} for path, some in rules}})
    return "".join(hcl(dict([rule])) for rule in rules)


def respelt(rng, call):
    segments = call.path.split("/")
    at = rng.randrange(len(segments))
    before, one, after = segments[:at], segments[at], segments[at + 1 :]
    inserted = [[""], ["."], ["x", ".."], ["%2e"], ["root"]]
    changed = [one] if one in ("NEW", "$LEASE") else [f"%{ord(one[0]):02x}{one[1:]}", one.upper(), f"{one}%20"]
    paths = [
        *("/".join([*before, *more, one, *after]) for more in rng.sample(inserted, 2) if more != ["root"] or not at),
        # Another name would be another key or secret, which a write creates.
        *("/".join([*before, other, *after]) for other in changed[: 3 if call.method in ("GET", "LIST") else 1]),
        call.path.replace("/", "%2F"),
        f"{call.path}/",
        f"{call.path}%2f",
    ]
    others = [call._replace(namespace=name) for name in ("root", "/", "elsewhere")]
    if call.method == "LIST":
        others += [Call("GET", f"{call.path}{query}") for query in ("?list=true", "/?list=1", "?list=false")] * 2
    if call.method == "GET":
        others += [call._replace(method="HEAD"), call._replace(path=f"{call.path}?list=false")]
    return rng.choice([*(call._replace(path=path) for path in paths), *others])


def compare_random_policies(roots, send, seed, areas, tokens_each):
    rng = random.Random(seed)
    firsts = sorted({call.path.split("/")[0] for call in CALLS})
    plans, policies = [], {}
    for area in range(areas):
        # Patterns overlap only if they are about the same few calls.
        first = firsts[area % len(firsts)]
        near = [call for call in CALLS if call.path.startswith(f"{first}/") or call.path == first]
        near = rng.sample(near, min(len(near), 8))
        own = {f"random-{seed}-{area}-{number}": random_policy(rng, near) for number in range(4)}
        policies |= own
        plans += [(near, rng.sample(list(own), rng.randint(1, 4)), rng.random() < 0.5) for _ in range(tokens_each)]
    roots.put_policies(policies)
    for near, names, has_default in plans:
        tokens = roots.child(names, has_default)
        faults = [disagreement(send, tokens, call) for call in [*near, *rng.sample(CALLS, 4)]]
        faults += [disagreement(send, tokens, respelt(rng, call), call) for call in near]
        paths = [call.path.replace("NEW", "new") + end for call in near for end in ("", "/", "/x")]
        theirs, ours = (root.capabilities(token, paths) for root, token in zip(roots, tokens, strict=True))
        faults += [f"{path}: Vault {theirs[path]}, agent {ours[path]}" for path in paths if theirs[path] != ours[path]]
        faults.append(disagreement(send, tokens, Call("POST", "auth/token/revoke-self")))
        if any(faults):
            assert_none([*faults, f"with default: {has_default}", *(policies[name] for name in names)])


def test_random_policies_decide_as_in_vault(roots, send):
    compare_random_policies(roots, send, seed=0, areas=11, tokens_each=1)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_many_random_policies_decide_as_in_vault(roots, send, seed):
    compare_random_policies(roots, send, seed, areas=33, tokens_each=4)


@pytest.mark.parametrize("count", [12, pytest.param(60, marks=pytest.mark.long)])
def test_overlapping_patterns_have_vaults_priorities(roots, count):
    """Few letters make many patterns match each path, and their capabilities tell which one has won."""
    rng = random.Random(count)

    def path(*words):
        return "/".join(rng.choices(words, k=rng.randint(1, 4)))

    def policy():
        patterns = (path("a", "ab", "b", "+", "+", "a+", "+b") + rng.choice(["", "/", "*", "/*"]) for _ in range(25))
        return hcl({one.replace("+*", "*"): " ".join(rng.sample(CAPABILITIES, 3)) for one in patterns})

    policies = {f"overlap-{count}-{number}": policy() for number in range(count)}
    roots.put_policies(policies)
    for name, text in policies.items():
        tokens = roots.child([name])
        for _ in range(4):
            paths = [path("a", "a", "ab", "b", "a+", "+b") + rng.choice(["", "/"]) for _ in range(32)]
            theirs, ours = (root.capabilities(token, paths) for root, token in zip(roots, tokens, strict=True))
            assert ours == theirs, text


def test_the_preflight_answers_for_each_mount_in_which_a_call_is_allowed(roots, send):
    patterns = ["old", "old/", "+", "o*", "+/app/db", "old/+", "team/+/data/*", "+/+/config", "team/kv", "te*", "s/*"]
    policies = {f"preflight-{number}": hcl({one: "read list"}) for number, one in enumerate(patterns)}
    roots.put_policies(policies)
    for name, pattern in zip(policies, patterns, strict=True):
        tokens = roots.child([name])
        for mount in ("old", "secret", "team/kv"):
            reads = [call for call in CALLS if call.method in ("GET", "LIST") and call.path.startswith(mount)]
            is_used = any(send(tokens.vault, call).ok for call in reads)
            theirs, ours = (token.call("GET", f"{PREFLIGHT}{mount}/app").ok for token in tokens)
            assert is_used <= ours <= theirs, (pattern, mount)
        theirs, ours = (set(token.ok("GET", PREFLIGHT[:-1])["data"]["secret"]) for token in tokens)
        assert ours <= theirs & {f"{mount}/" for mount in MOUNTS}, pattern


READ = 'capabilities = ["read"]'
TEXTS = [
    f'path "a/*" {{ {READ} }}',
    f'path "a/*"\n{{\n{READ},\n}}\r\npath "a/b" {{ capabilities = [\n"list", # why\n"deny",\n] }}',
    '/* x */ path "/a/b" { "capabilities"=["read"] } // y\nname = "other"',
    f'path "a/b" {{ {READ} }}, path "a/b" {{ capabilities = ["list"] }}',
    f'path "//a/b" {{ {READ} }}',
    f'path "A/b" {{ {READ} }}',
    f'path " a/b" {{ {READ} }}',
    f'path "a\\u002fb" {{ {READ} }}',
    f'path "a\\/b" {{ {READ} }}',
    f'path "a/**" {{ {READ} }}',
    f'path "*/b" {{ {READ} }}',
    f'path "a/+*" {{ {READ} }}',
    f'path "" {{ {READ} }}',
    f"path a {{ {READ} }}",
    f'"path" "a/b" {{ {READ} }}',
    f'PATH "a/b" {{ {READ} }}',
    f'path {{ "a/b" {{ {READ} }} }}',
    f'path = {{ "a/b" = {{ {READ} }} }}',
    f'path "a/b" = {{ {READ} }}',
    f"path 'a/b' {{ {READ} }}",
    f'path "a/b" {{ {READ} }};',
    f'path "a/b" {{ {READ}',
    f'path "a/b" {{ {READ} }} }}',
    f'path "a/b" {{ {READ} capabilities = ["list"] }}',
    f'path "a/b" {{ {READ} comment = "why" }}',
    f'path "a/b" {{ {READ} policy = "write" }}',
    f'path "a/b" {{ {READ} policy = "deny" }}',
    f'path "a/b" {{ {READ} colour = "red" }}',
    'path "a/*" { policy = "sudo" } path "a/b" {}',
    'path "a/*" { policy = "read" } path "a/b" { capabilities = [] }',
    'path "a/b" { policy = "list" }',
    'path "a/b" { capabilities = "read" }',
    'path "a/b" { capabilities = ["read" "list"] }',
    'path "a/b" { capabilities = ["Read"] }',
    'path "a/b" { capabilities = ["root"] }',
    'path "a/b" { capabilities = [""] }',
    'path "a/b" { capabilities = ["subscribe", "recover", "patch"] }',
    'path "a/b" { capabilities = [["read"]] }',
    'path "a/b" { capabilities: ["read"] }',
    "# Nothing.",
    "{}",
    '{"path": {"a/b": {"capabilities": ["read"]}, "a/*": {"policy": "write"}}}',
    '{"path": {"a/b": [{"capabilities": ["read"]}, {"capabilities": ["deny"]}]}}',
    '{"path": {"a/b": {"capabilities": ["deny"]}, "a/b": {"capabilities": ["read"]}}}',
    '{"path": {"a/b": {"capabilities": ["read"]}}, "path": {"a/*": {"capabilities": ["list"]}}}',
    '{"name": "other", "path": {"a\\u002fb": {"capabilities": ["read"], "comment": "why"}}}',
    '{"path": {"a/*": {"capabilities": ["read"]}, "a/b": {}}}',
    '{"path": {"a/*": {"capabilities": ["read"]}, "a/b": {"capabilities": []}}}',
    '{"path": {"a/b": {"capabilities": null}}}',
    '{"path": {}}',
]
# Only Vault takes these: features that the agent does not enforce, rare syntax, and mistakes that Vault passes over.
REFUSED = [
    f'# x\rpath "a/b" {{ {READ} }}',
    f'path "a/b" {{ {READ} allowed_parameters = {{ "n" = [] }} }}',
    f'path "a/b" {{ {READ} required_parameters = ["n"] }}',
    f'path "a/b" {{ {READ} max_wrapping_ttl = "1h" }}',
    f'path "a/{{{{identity.entity.id}}}}" {{ {READ} }}',
    f'path "a/${{name}}" {{ {READ} }}',
    f'path "a\\x2fb" {{ {READ} }}',
    f"path a-b.c {{ {READ} }}",
    f'path "a/b" {{ {READ}\ncomment = <<END\nwhy\nEND\n}}',
    '{"path": {"a/b": {"capabilities": ["read"],}}}',
    f'path "a" "b" {{ {READ} }}',
    f"path {{ {READ} }}",
    'path "a/b" { policy = "" }',
    'path "a/b" { capabilities = ["deny", "nonsense"] }',
]
# Only the agent takes these.
TOLERATED = [
    '{"path": [{"a/b": [{"capabilities": ["read"]}]}, {"a/*": [{"capabilities": ["list"]}]}]}',
    f'\ufeffpath "a/b" {{ {READ} }}',
    f"path {{ a {{ {READ} }} }}",
    '{"path": [{"a/b": [{"capabilities": ["read"]}]}, {"a/b": {"capabilities": ["list"]}}]}',
    '{"path": {"a/*": {"capabilities": ["read"]}, "a/b": []}}',
]


def test_a_text_that_both_take_means_the_same(roots):
    paths = ["a", "a/b", "a/c", "a-b.c", "a/*x", "*/b", "A/b", "b"]

    def meaning(root, name, text):
        is_taken = root.call("PUT", f"sys/policies/acl/{name}", {"policy": text}).ok
        return root.capabilities(root.child([name]), paths) if is_taken else None

    def fault(numbered):
        number, text = numbered
        theirs, ours = (meaning(root, f"text-{number}", text) for root in roots)
        if text in TEXTS:
            is_expected = ours == theirs
        else:
            is_expected = (theirs is not None, ours is not None) == (text in REFUSED, text in TOLERATED)
        return not is_expected and f"{text!r}: Vault {theirs}, agent {ours}"

    vaults_default = roots.vault.ok("GET", "sys/policies/acl/default")["data"]["policy"]
    roots.agent.put_policy("vaults-default", vaults_default)
    assert_none(in_parallel(fault, enumerate([*TEXTS, *REFUSED, *TOLERATED])))
