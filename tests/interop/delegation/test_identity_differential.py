"""Templates, external groups and administration by policy, at a real Vault and at the agent.

Whoever logs in chooses the claims. Whatever they are, the agent never allows what Vault refuses.
"""

import itertools
import random
import time
from typing import NamedTuple

import jwt
import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from acl_support import EVERYTHING, Caller, hcl, in_parallel
from auth_support import deployment
from logins.issuer import ALGORITHM, NEW_KEY
from vault_support import DevVault

KEY = NEW_KEY[ALGORITHM]()
PUBLIC_KEY = KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
CAPABILITIES = EVERYTHING.split()
# No two differ only in case: Vault would take both for the alias that logged in first.
PLAIN = ["a", "b", "ab", "C", "a b", "a.b", "é", "{{a}}"]
HOSTILE = ["", ".", "..", "*", "+", "a*", "*a", "a+", "+a", "a+b", "+*", "a/b", "a/", "/", "+/b", "a/*", "../a"]
NUMBERS = itertools.count()


class Side(NamedTuple):
    """Vault or the agent, with the JWT mounts `jobs` and `other`."""

    root: Caller
    accessors: dict[str, str]

    def put_policy(self, name, text):
        """`$NAME`, `$TEAM` and `$OTHER` stand for templates, and `$GROUP` for the name of the group `dev`."""
        jobs, other = (f"identity.entity.aliases.{self.accessors[mount]}" for mount in ("jobs", "other"))
        templates = {"NAME": f"{jobs}.name", "TEAM": f"{jobs}.metadata.team", "OTHER": f"{other}.metadata.team"}
        for word, template in (templates | {"GROUP": "identity.groups.names.dev.name"}).items():
            text = text.replace(f"${word}", f"{{{{{template}}}}}")
        self.root.put_policy(name, text)

    def put_role(self, name, policies, mount="jobs", **more):
        role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": ["vault"], "groups_claim": "groups"}
        role |= {"claim_mappings": {"team": "team"}, "token_policies": policies}
        self.root.ok("POST", f"auth/{mount}/role/{name}", role | more)

    def put_group(self, name, policies, mount="jobs"):
        group = self.root.ok("POST", "identity/group", {"name": name, "type": "external", "policies": policies})
        alias = {"name": name, "mount_accessor": self.accessors[mount], "canonical_id": group["data"]["id"]}
        self.root.ok("POST", "identity/group-alias", alias)

    def log_in(self, role, mount="jobs", **claims):
        now = int(time.time())
        claims = {"aud": "vault", "iat": now, "exp": now + 600, "sub": "a", "team": "a", "groups": []} | claims
        login = {"role": role, "jwt": jwt.encode(claims, KEY, ALGORITHM)}
        granted = Caller(self.root.url, "").ok("POST", f"auth/{mount}/login", login)
        return Caller(self.root.url, granted["auth"]["client_token"])

    def allowed(self, token, paths):
        found = self.root.capabilities(token, paths)
        return {(path, one) for path in paths for one in found[path] if one != "deny"}


def prepare(root):
    def enable(mount):
        root.ok("POST", f"sys/auth/{mount}", {"type": "approle" if mount == "apps" else "jwt"})
        if mount != "apps":
            root.ok("POST", f"auth/{mount}/config", {"jwt_validation_pubkeys": [PUBLIC_KEY]})
        return mount, root.ok("GET", f"sys/auth/{mount}")["data"]["accessor"]

    return Side(root, dict(in_parallel(enable, ["jobs", "other", "apps"])))


@pytest.fixture(scope="module")
def sides(tool, tmp_path_factory):
    with (
        DevVault(tool("vault"), tmp_path_factory.mktemp("vault")) as vault,
        deployment(tmp_path_factory.mktemp("agent")) as running,
    ):
        agent = Caller(running.api.url, running.api.token)
        agent.ok("POST", "sys/config/administration", {"by_policy": True})
        yield in_parallel(prepare, [Caller(vault.url, vault.token), agent])


def at_both(sides, method, items):
    in_parallel(lambda each: method(each[0], *each[1]), itertools.product(sides, items))


def random_templates(rng):
    def pattern():
        words = ["a", "b", "+", "$TEAM", "$TEAM", "$NAME", "a$TEAM", "$TEAM$NAME"]
        text = "/".join(["kv", *rng.choices(words, k=rng.randint(0, 3))]) + rng.choice(["", "/", "*", "/*", "/*"])
        return text.replace("+*", "+/*")

    def capabilities():
        return "deny" if rng.random() < 0.1 else " ".join(rng.sample(CAPABILITIES, 4))

    return "".join(hcl({pattern(): capabilities()}) for _ in range(10))


def compare_templates(sides, seed, count):
    rng = random.Random(seed)
    policies = {f"templates-{seed}-{number}": random_templates(rng) for number in range(count)}
    at_both(sides, Side.put_policy, policies.items())
    at_both(sides, Side.put_role, [(name, [name]) for name in policies])
    granted = 0
    for name, text in policies.items():
        for team in [*rng.sample(PLAIN, 2), *rng.sample(HOSTILE, 6)]:
            subject = rng.choice(PLAIN if team in PLAIN else [*PLAIN, *HOSTILE[1:]])
            words = ["a", "b", team, team, subject, f"a{team}", team + subject]
            paths = ["/".join(["kv", *rng.choices(words, k=rng.randint(1, 4))]) for _ in range(32)]
            theirs, ours = (side.allowed(side.log_in(name, sub=subject, team=team), paths) for side in sides)
            assert ours == theirs if team in PLAIN else ours <= theirs, (subject, team, ours ^ theirs, text)
            granted += len(ours)
    assert granted > 100 * count


def test_random_templates_allow_what_vault_does_and_no_more_for_hostile_claims(sides):
    compare_templates(sides, seed=0, count=6)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 4))
def test_many_random_templates(sides, seed):
    compare_templates(sides, seed, count=24)


def test_a_token_fills_templates_from_its_login_and_never_from_its_own_metadata(sides):
    rules = {"kv/$TEAM": "read", "other/$OTHER": "read", "auth/token/create": "update"}
    at_both(sides, Side.put_policy, [("own-team", hcl(rules))])
    at_both(sides, Side.put_role, [("own-team", ["own-team"])])
    paths = ["kv/a", "kv/b", "other/a", "other/b"]
    for side in sides:
        for parent, expected in [(side.log_in("own-team"), {("kv/a", "read")}), (side.root, set())]:
            child = parent.ok("POST", "auth/token/create", {"policies": ["own-team"], "meta": {"team": "b"}})
            assert side.allowed(parent._replace(token=child["auth"]["client_token"]), paths) == expected


def test_random_groups_give_the_policies_that_they_give_in_vault(sides):
    rng = random.Random(0)
    paths = [f"kv/{one}" for one in "abcdef"] + ["kv/dev"]

    def policy():
        return hcl({path: rng.choice(["deny", *CAPABILITIES]) for path in rng.sample([*paths, "kv/*"], 3)})

    policies = {f"of-group-{number}": policy() for number in range(6)} | {"by-name": hcl({"kv/$GROUP": "patch"})}
    names = ["dev", "Ops", "a/b", "*", "a b", "elsewhere"]
    groups = [(name, rng.sample(list(policies), 2), "other" if name == "elsewhere" else "jobs") for name in names]
    at_both(sides, Side.put_policy, policies.items())
    at_both(sides, Side.put_role, [("member", ["of-group-0", "by-name"])])
    at_both(sides, Side.put_group, groups)
    tokens = []
    for number in range(16):
        claim = rng.sample([*names, "DEV", "ops", "dev ", "de*", "+", "dev,Ops"], rng.randint(0, 4))
        tokens.append((claim, [side.log_in("member", sub=f"member-{number}", groups=claim) for side in sides]))

    def compare():
        found = [[side.allowed(*each, paths) for side, *each in zip(sides, pair, strict=True)] for _, pair in tokens]
        assert [claim for (claim, _), (theirs, ours) in zip(tokens, found, strict=True) if theirs != ours] == []
        return found

    before = compare()
    assert len({frozenset(ours) for _, ours in before}) > 3
    for side in sides:
        side.root.ok("POST", "identity/group/name/ops", {"policies": ["of-group-5"]})
        side.root.ok("DELETE", "identity/group/name/dev")
    assert compare() != before


@pytest.mark.parametrize("change", ["rename", "move", "delete"])
def test_changing_an_alias_gives_its_tokens_nothing(sides, change):
    """Neither is the group's denial lifted, nor do they join the next group that has the alias."""
    paths = ["kv/denied", "kv/next"]
    for side in sides:
        side.put_policy("reads", hcl({"kv/denied": "read"}))
        side.put_policy("denies", hcl({"kv/denied": "deny"}))
        side.put_policy("of-next", hcl({"kv/next": "read"}))
        side.put_role("reader", ["reads"])
        side.put_group(change, ["denies"])
        token = side.log_in("reader", sub=change, groups=[change])
        group = side.root.ok("GET", f"identity/group/name/{change}")["data"]
        alias = {"name": change, "mount_accessor": side.accessors["jobs"]}
        changed = {"rename": {"name": "renamed"}, "move": {"mount_accessor": side.accessors["other"]}}.get(change)
        body = changed and alias | changed | {"canonical_id": group["id"]}
        side.root.ok("POST" if body else "DELETE", f"identity/group-alias/id/{group['alias']['id']}", body)
        following = side.root.ok("POST", "identity/group", {"type": "external", "policies": ["of-next"]})["data"]
        side.root.ok("POST", "identity/group-alias", alias | {"canonical_id": following["id"]})
        answers = [token.call("GET", path) for path in paths]
        assert [answer.status for answer in answers] == [403, 403]
        assert side.root.ok("POST", "auth/token/lookup", {"token": token.token})["data"]["entity_id"]
        again = side.log_in("reader", sub=f"{change}-later", groups=[change])
        assert side.allowed(again, paths) == {(path, "read") for path in paths}
    assert "log in again" in answers[0].text


POLICY = {"policy": "# Nothing."}
JWT_ROLE = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": ["vault"]}
# None of them changes what another one does.
ADMINISTRATION = [
    *(("GET", f"sys/{path}", None) for path in ("policy", "policy/app", "policies/acl/app", "policies/acl", "auth")),
    *(("GET", f"sys/{path}", None) for path in ("auth/apps", "auth/apps/tune", "mounts/auth/apps/tune")),
    *(("LIST", path, None) for path in ("sys/policy", "sys/policies/acl", "auth/apps/role", "auth/jobs/role")),
    *(("PUT", f"sys/{path}", POLICY) for path in ("policy/app", "policies/acl/app", "policies/acl/NEW")),
    *(("DELETE", f"sys/{path}/absent", None) for path in ("policy", "policies/acl", "auth")),
    *(("POST", f"sys/{path}/apps/tune", {"description": "Apps"}) for path in ("auth", "mounts/auth")),
    *(("POST", f"sys/{path}/NEW", {"type": "approle"}) for path in ("auth", "mounts/auth")),
    ("DELETE", "sys/mounts/auth/other", None),
    ("GET", "auth/jobs/config", None),
    ("POST", "auth/other/config", {"jwt_validation_pubkeys": [PUBLIC_KEY]}),
    *(("POST", f"auth/jobs/role/{name}", JWT_ROLE) for name in ("app", "NEW")),
    *(("POST", f"auth/apps/role/{name}", {"token_ttl": 60}) for name in ("app", "NEW", "app/token-ttl")),
    *(("GET", f"auth/apps/role/app{path}", None) for path in ("", "/role-id", "/policies", "/secret-id-ttl")),
    *(("DELETE", f"auth/apps/role/{path}", None) for path in ("absent", "app/period")),
    ("POST", "auth/apps/role/app/secret-id", None),
    ("POST", "auth/apps/role/app/secret-id/destroy", {"secret_id": "absent"}),
    ("LIST", "auth/apps/role/app/secret-id", None),
    *(("POST", f"identity/group/name/{name}", {"type": "external"}) for name in ("app", "NEW")),
    ("POST", "identity/group", {"type": "external"}),
    ("POST", "identity/lookup/group", {"name": "app"}),
    ("GET", "identity/group/name/app", None),
    *(("LIST", f"identity/group/{by}", None) for by in ("name", "id")),
    *(("DELETE", f"identity/{path}/absent", None) for path in ("group/name", "group-alias/id")),
]


@pytest.fixture(scope="module")
def administered(sides):
    for side in sides:
        side.put_policy("app", POLICY["policy"])
        side.put_role("app", [])
        side.root.ok("POST", "identity/group/name/app", {"type": "external"})
        side.root.ok("POST", "auth/apps/role/app", {})
        side.root.ok("POST", "auth/apps/role/app/secret-id")
    return sides


def outcomes(sides, rules, calls):
    """Whether each call succeeds, and whether it is forbidden, at each side."""
    tokens = [side.root.allowing(rules) for side in sides]

    def outcome(call):
        method, path, body = call
        answers = [token.call(method, path.replace("NEW", f"new{next(NUMBERS)}"), body) for token in tokens]
        return [(answer.ok, answer.status == 403) for answer in answers]

    return dict(zip((call[:2] for call in calls), in_parallel(outcome, calls), strict=True))


def assert_same(sides, rules):
    found = outcomes(sides, rules, ADMINISTRATION)
    assert {call: pair for call, pair in found.items() if pair[0] != pair[1]} == {}, rules
    return {call for call, (_, (is_ok, _)) in found.items() if not is_ok}


def test_an_administrator_makes_every_call_that_vault_has(administered):
    lacking = {("GET", "sys/policies/acl"), ("POST", "sys/mounts/auth/NEW"), ("DELETE", "sys/mounts/auth/other")}
    assert assert_same(administered, {"*": EVERYTHING}) == lacking


@pytest.mark.parametrize("some", ["update read delete", "create list sudo"])
def test_administration_takes_the_capabilities_that_it_takes_in_vault(administered, some):
    assert_same(administered, {"*": some})


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 8))])
def test_random_policies_grant_administration_as_in_vault(administered, seed):
    rng = random.Random(seed)

    def pattern():
        segments = rng.choice(ADMINISTRATION)[1].replace("NEW", "+").split("/")
        kept = ["+" if rng.random() < 0.2 else one for one in segments[: rng.randint(2, 5)]]
        return ("/".join(kept) + rng.choice(["", "/*", "*"])).replace("+*", "*")

    some = (" ".join(rng.sample(CAPABILITIES, 4)) if rng.random() < 0.9 else "deny" for _ in range(30))
    assert_same(administered, {pattern(): one for one in some})


@pytest.mark.parametrize("narrower", ["deny", "list"])
def test_another_case_does_not_get_past_a_narrower_rule(administered, narrower):
    folders = ["sys/policy", "sys/policies/acl", "auth/apps/role", "identity/group/name"]
    calls = [("GET", f"{folder}/APP", None) for folder in folders]
    found = outcomes(administered, {"*": "read"} | {f"{folder}/app": narrower for folder in folders}, calls)
    assert list(found.values()) == [[(True, False), (False, True)]] * len(calls)
    found = outcomes(administered, {"*": "list"} | {path: "read" for _, path, _ in calls}, calls)
    assert list(found.values()) == [[(True, False)] * 2] * len(calls)


def test_the_workloads_of_nomad_read_their_own_secrets(sides):
    """The role and the policy that `nomad setup vault` writes."""
    for side in sides:
        metadata = f"identity.entity.aliases.{side.accessors['jobs']}.metadata"
        namespace, job = (f"{{{{{metadata}.{key}}}}}" for key in ("nomad_namespace", "nomad_job_id"))
        rules = {f"secret/data/{namespace}/{job}{end}": "read" for end in ("/*", "")}
        rules |= {f"secret/metadata/{namespace}/*": "list", "secret/metadata/*": "list"}
        assert side.root.call("PUT", "sys/policies/acl/nomad-workloads", {"policy": hcl(rules)}).status == 204
        role = {"role_type": "jwt", "bound_audiences": ["vault.io"], "token_type": "service", "token_period": "30m"}
        role |= {"user_claim": "/nomad_job_id", "user_claim_json_pointer": True, "token_explicit_max_ttl": 0}
        role |= {"claim_mappings": {key: key for key in ("nomad_namespace", "nomad_job_id", "nomad_task")}}
        role |= {"token_policies": ["nomad-workloads"]}
        assert side.root.call("POST", "auth/jobs/role/nomad-workloads", role).status == 204
        paths = ["prod/shop", "prod/shop/db", "prod/shopping", "prod/billing/db", "test/shop/db"]
        for path in paths:
            side.root.ok("POST", f"secret/data/{path}", {"data": {"password": "first"}})
        task = side.log_in(
            "nomad-workloads", aud="vault.io", nomad_namespace="prod", nomad_job_id="shop", nomad_task="a"
        )
        assert [task.call("GET", f"secret/data/{path}").status for path in paths] == [200, 200, 403, 403, 403]
        assert task.ok("LIST", "secret/metadata/prod")["data"]["keys"] == ["billing/", "shop", "shop/", "shopping"]
        assert task.ok("POST", "auth/token/renew-self")["auth"]["lease_duration"] in range(1790, 1801)
    nested = sides[1].log_in("nomad-workloads", aud="vault.io", nomad_namespace="prod", nomad_job_id="shop/db")
    assert "is not filled" in nested.call("GET", "secret/data/prod/shop/db").text
