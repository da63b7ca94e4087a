"""Seeded random changes at a real Vault and at the agent. SYMBOLON_CHANGE_SEEDS=FIRST:END selects seeds.

After each step both sides log in and read with what it has touched. They must accept the same changes, and give equal
answers. The agent may be stricter only where a comment here says so, as docs/reference/compatibility.md does.
"""

import random
from collections import Counter
from dataclasses import dataclass
from itertools import count

import pytest

from acl_support import Caller, hcl, in_parallel
from auth_support import ELSEWHERE, deployment
from furnished_vault import PUBLIC_KEY, signed
from harness import wait_for
from sweeps import seeded
from vault_support import DevVault

# A change takes a second, so each seed runs several histories side by side.
HISTORIES = 8
STEPS = 12
# The newest tokens and secret ids, which are used again after each step.
KEPT = 4
# For a created token, the agent gives the seconds that are left when it answers. A login's lease is exact.
LONGEST_CREATION_S = 10
NETWORKS = [None, [], ["127.0.0.0/8"], ["127.0.0.0/8"], [ELSEWHERE]]
GRANTED = ("policies", "token_policies", "identity_policies", "renewable", "metadata", "orphan")
OF_TOKENS = {
    "token_ttl": [None, 0, "10m", 1200],
    "token_max_ttl": [None, 0, "30m", "5h"],
    "token_explicit_max_ttl": [None, 0, "15m"],
    "token_period": [None, 0, "5m"],
    "token_no_default_policy": [None, False, True],
    "token_bound_cidrs": NETWORKS,
}
OF_ROLES = {
    "approle": {
        "secret_id_num_uses": [None, 0, 1, 2],
        "secret_id_ttl": [None, 0, "1h"],
        "secret_id_bound_cidrs": NETWORKS,
    },
    "jwt": {
        "bound_audiences": [None, ["vault"], ["vault", "other"], ["other"]],
        "bound_subject": [None, "", "nobody"],
        "bound_claims": [None, {}, {"team": "a"}, {"team": ["a", "b"]}, {"team": "a*"}],
        "bound_claims_type": ["string", "glob"],
        "claim_mappings": [None, {}, {"team": "team"}],
        "groups_claim": [None, "", "groups"],
    },
}
# Values of a claim that a template takes.
TEAMS = ["a", "a", "a", "b", "ab", "*", "+", ""]


@dataclass
class Token:
    callers: list[Caller]
    accessors: list[str]
    # The mount and role of its login, or of its ancestor's.
    role: tuple[str, str] | None = None
    # The claim `team` of that login.
    team: str | None = None


class History:
    """Auth mounts, policies, groups and a KV mount of its own, on both sides. Pairs have Vault's part first."""

    def __init__(self, roots, name):
        self.roots, self.name, self.chance = roots, name, random.Random(name)
        self.log, self.tokens, self.secret_ids, self.numbers = [], [], [], count()
        self.policies, self.groups = ([f"{name}{kind}{number}" for number in range(3)] for kind in (":p", "-g"))
        self.paths = [f"secret/data/{name}/{path}" for path in ("a", "a/db", "b", "b,prod", "ab")]
        self.accessors = {"jwt": ["auth_jwt_none"] * 2}
        self.has_kv = False
        self.grants = Counter()

    def require(self, condition, otherwise):
        if not condition:
            raise AssertionError("\n".join([f"{self.name}: {otherwise}", *self.log]))

    def send(self, method, path, body=None, callers=None):
        """A path or body that differs between the sides is a function of the side's index."""

        def at(side, caller):
            return caller.call(method, *(part(side) if callable(part) else part for part in (path, body)))

        theirs, ours = (at(side, caller) for side, caller in enumerate(callers or self.roots))
        shown = f"{method} {path}: Vault {str(theirs)[:200]}, agent {str(ours)[:200]}"
        self.require(ours.status < 500 and theirs.ok == ours.ok, shown)
        return (theirs, ours) if ours.ok else None

    def change(self, method, path, body=None, callers=None):
        self.log.append(" ".join(str(part(1) if callable(part) else part) for part in (method, path, body)))
        answers = self.send(method, path, body, callers)
        self.log[-1] += "" if answers else " (refused)"
        return answers

    def some(self, items, least=0):
        return self.chance.sample(list(items), self.chance.randint(least, min(len(items), 3)))

    def settings(self, choices):
        return {name: self.chance.choice(choices[name]) for name in self.some(choices, 1)}

    def policy_names(self):
        return self.chance.choice([None, self.some(self.policies), *[self.some(self.policies, 1)] * 2])

    def mount(self, method):
        return f"auth/{self.name}-{method}"

    # Using what was written.

    def keep(self, answers, role, team, most_elapsed_s=0):
        if not answers:
            return
        grants = [answer.json["auth"] for answer in answers]
        theirs, ours = ({field: grant.get(field) or None for field in GRANTED} for grant in grants)
        self.require(theirs == ours, f"Vault grants {theirs}, the agent {ours}")
        whole, left = (grant["lease_duration"] for grant in grants)
        self.require(0 <= whole - left <= most_elapsed_s, f"Vault grants {whole} s, the agent {left} s")
        callers = [root._replace(token=grant["client_token"]) for root, grant in zip(self.roots, grants, strict=True)]
        self.tokens = [*self.tokens, Token(callers, [grant["accessor"] for grant in grants], role, team)][-KEPT:]
        self.grants[role and role[0]] += 1

    def log_in(self, method, role, body, team=None):
        anybody = [root._replace(token="") for root in self.roots]
        self.keep(self.change("POST", f"{self.mount(method)}/login", body, anybody), (method, role), team)

    def use_jwt_role(self, role):
        # In Vault a login also changes the earlier tokens of its subject.
        claims = {"sub": f"user{next(self.numbers)}", "aud": "vault", "groups": self.some(self.groups, 1)}
        claims["team"] = self.chance.choice(TEAMS)
        self.log.append(f"claims {claims}")
        self.log_in("jwt", role, {"role": role, "jwt": signed(claims)}, claims["team"])

    def use_secret_id(self, role, issued):
        self.log_in("approle", role, lambda side: {"role_id": f"id-{role}", "secret_id": issued[side]["secret_id"]})

    def use_role(self, method, role):
        if method == "jwt":
            self.use_jwt_role(role)
        else:
            for earlier in [one for one in self.secret_ids if one[0] == role][-1:]:
                self.use_secret_id(*earlier)
            self.issue_secret_id(role)

    def forget_former_members(self):
        """Only the agent refuses a token once the alias of one of its groups has changed."""
        for token in list(self.tokens):
            if "log in again" in token.callers[1].call("GET", self.paths[0]).text:
                self.tokens.remove(token)

    def use_tokens(self):
        for token in self.tokens:
            asked = [{"token": caller.token, "paths": self.paths} for caller in token.callers]
            answers = self.send("POST", "sys/capabilities", asked.__getitem__) or ()
            allowed = [{path: sorted(answer.json["data"][path]) for path in self.paths} for answer in answers]
            shown = f"token {self.tokens.index(token)} may {allowed}"
            read = self.chance.choice(self.paths)
            # At the agent, a template with a wildcard as its value sets a ceiling on the other rules.
            if allowed and token.team in ("*", "+"):
                theirs, ours = allowed
                self.require(all(set(ours[path]) <= {*theirs[path], "deny"} for path in self.paths), shown)
                answer = token.callers[1].call("GET", read)
                self.require(answer.status < 500 and (not answer.ok or "read" in ours[read]), f"{shown}, {read}")
            else:
                self.require(allowed[:1] == allowed[1:], shown)
                self.send("GET", read, callers=token.callers)

    # The steps.

    def write_policy(self, name=None):
        team = "{{identity.entity.aliases.ACCESSOR.metadata.team}}"
        group = f"{{{{identity.groups.names.{self.chance.choice(self.groups)}.metadata.folder}}}}"
        # A `deny` whose template cannot be filled is stricter at the agent.
        choices = dict.fromkeys(["*", "+", "a*", "a/*", "b,prod", "+/db"], ("read", "read", "read list", "deny"))
        choices |= dict.fromkeys([team, f"{team}/*", group], ("read", "list"))
        rules = {f"secret/data/{self.name}/{path}": some for path, some in self.settings(choices).items()}
        text = hcl(rules | {"auth/token/create": "update"})
        path = f"sys/policies/acl/{name or self.chance.choice(self.policies)}"
        self.change("PUT", path, lambda side: {"policy": text.replace("ACCESSOR", self.accessors["jwt"][side])})

    def delete_policy(self):
        self.change("DELETE", f"sys/policies/acl/{self.chance.choice(self.policies)}")

    def enable(self, method):
        mount = self.mount(method)
        self.change("POST", f"sys/{mount}", {"type": method})
        self.accessors[method] = [answer.json["data"]["accessor"] for answer in self.send("GET", f"sys/{mount}")]
        if method == "jwt":
            self.change("POST", f"{mount}/config", {"jwt_validation_pubkeys": [PUBLIC_KEY]})
        else:
            # The agent locks nobody out after failed logins.
            self.roots[0].ok("POST", f"sys/{mount}/tune", {"user_lockout_config": {"lockout_disable": True}})

    def replace_mount(self):
        method = self.chance.choice(list(OF_ROLES))
        self.change("DELETE", f"sys/{self.mount(method)}")
        self.use_tokens()
        self.enable(method)
        self.use_role(method, "r0")
        self.create_role(method, "r0")

    def tune_mount(self):
        method = self.chance.choice(list(OF_ROLES))
        tuning = self.settings({"default_lease_ttl": [None, "system", "7m"], "max_lease_ttl": [None, "system", "8m"]})
        self.change("POST", f"sys/{self.mount(method)}/tune", tuning)
        self.use_role(method, "r0")

    def any_role(self):
        return self.chance.choice(list(OF_ROLES)), self.chance.choice(["r0", "r0", "r0", "r1"])

    def write_role(self, method, role, settings):
        needed = {"role_type": "jwt", "user_claim": "sub"} if method == "jwt" else {"role_id": f"id-{role}"}
        self.change("POST", f"{self.mount(method)}/role/{role}", needed | settings)
        self.use_role(method, role)

    def create_role(self, method, role):
        usual = {"bound_audiences": "vault", "groups_claim": "groups", "claim_mappings": {"team": "team"}}
        self.write_role(
            method, role, {"token_policies": self.some(self.policies, 1)} | (usual if method == "jwt" else {})
        )

    def rewrite_role(self):
        method, role = self.any_role()
        self.write_role(method, role, self.settings(OF_ROLES[method] | OF_TOKENS))

    def change_policies_of_role(self):
        field = self.chance.choice(["token_policies", "token_policies", "policies"])
        self.write_role(*self.any_role(), {field: self.policy_names()})

    def delete_role(self):
        method, role = self.any_role()
        self.change("DELETE", f"{self.mount(method)}/role/{role}")
        # Only at the agent does that end its tokens.
        for token in [token for token in self.tokens if token.role == (method, role)]:
            self.require(token.callers[1].call("GET", "auth/token/lookup-self").status == 403, "a token lives on")
            self.tokens.remove(token)
        self.use_role(method, role)
        self.create_role(method, role)

    def issue_secret_id(self, role="r0"):
        options = self.chance.choice([{}, {}, {"num_uses": 1}, {"cidr_list": [ELSEWHERE]}, {"cidr_list": None}])
        if answers := self.change("POST", f"{self.mount('approle')}/role/{role}/secret-id", options):
            self.secret_ids = [*self.secret_ids, (role, [answer.json["data"] for answer in answers])][-KEPT:]
            self.use_secret_id(*self.secret_ids[-1])

    def destroy_secret_id(self):
        for role, issued in self.some(self.secret_ids)[:1]:
            field, named = (
                self.chance.choice(["secret_id", "secret_id_accessor"]),
                self.chance.choice([role, role, "r1"]),
            )
            path = f"{self.mount('approle')}/role/{named}/{field.replace('_', '-')}/destroy"
            self.change("POST", path, lambda side, field=field, issued=issued: {field: issued[side][field]})
            self.use_secret_id(role, issued)

    def write_group(self, name=None):
        name = name or self.chance.choice(self.groups)
        settings = self.settings(
            {"policies": [self.policy_names()], "metadata": [None, {"folder": "a"}, {"folder": "b"}]}
        )
        self.change("POST", f"identity/group/name/{name}", {"type": "external"} | settings)
        return name

    def shown_group(self, name):
        return [answer.json["data"] for answer in self.send("GET", f"identity/group/name/{name}") or ()]

    def write_alias(self, name=None):
        name = self.write_group(name)
        shown, alias = self.shown_group(name), self.chance.choice([name, name, name, *self.groups])

        def body(side):
            return {"name": alias, "mount_accessor": self.accessors["jwt"][side], "canonical_id": shown[side]["id"]}

        self.change("POST", "identity/group-alias", body)
        self.forget_former_members()
        self.use_jwt_role("r0")

    def delete_group_or_alias(self):
        name = self.chance.choice(self.groups)
        aliases = [group["alias"] for group in self.shown_group(name)]
        if aliases and all(aliases) and self.chance.random() < 0.5:
            self.change("DELETE", lambda side: f"identity/group-alias/id/{aliases[side]['id']}")
            self.forget_former_members()
        else:
            self.change("DELETE", f"identity/group/name/{name}")
        self.use_jwt_role("r0")

    def create_token(self):
        parent = self.chance.choice([None, *self.tokens])
        options = {"policies": self.some(self.policies, 0 if parent else 1), "ttl": "1m"}
        options |= self.settings(
            {"no_default_policy": [None, True], "renewable": [True, False], "meta": [{"team": "b"}]}
        )
        self.log.append(f"as token {parent and self.tokens.index(parent)}")
        answers = self.change("POST", "auth/token/create", options, parent and parent.callers)
        self.keep(answers, parent and parent.role, parent and parent.team, LONGEST_CREATION_S)

    def revoke_token(self):
        for token in self.some(self.tokens, min(len(self.tokens), 1))[:1]:
            self.log.append(f"token {self.tokens.index(token)}")
            if self.chance.random() < 0.5:
                self.change("POST", "auth/token/revoke", [{"token": one.token} for one in token.callers].__getitem__)
            else:
                self.change("POST", "auth/token/revoke-self", callers=token.callers)

    def change_kv_mount(self):
        mount, versions = f"{self.name}-kv", {"versions": self.some([1, 2, 3], 1)}
        changes = [("DELETE", "data", None), ("DELETE", "metadata", None), ("POST", "metadata", {"max_versions": 1})]
        changes += [("POST", action, versions) for action in ("delete", "undelete", "destroy")]
        if not self.has_kv:
            self.has_kv = bool(self.change("POST", f"sys/mounts/{mount}", {"type": "kv", "options": {"version": "2"}}))
            wait_for("Vault's mount", lambda: self.roots[0].call("GET", f"{mount}/config").ok)
        for _ in range(3):
            method, endpoint, body = self.chance.choice(
                [("POST", "data", {"data": {"n": next(self.numbers)}})] * 5 + changes
            )
            self.change(method, f"{mount}/{endpoint}/a,b", body)
            self.read_versions(mount)
        # The agent refuses while a version can be recovered.
        if self.roots[1].call("DELETE", f"sys/mounts/{mount}").ok:
            self.roots[0].ok("DELETE", f"sys/mounts/{mount}")
            self.has_kv = False
            self.read_versions(mount)

    def read_versions(self, mount):
        for version in range(4):
            values = [one.json["data"]["data"] for one in self.send("GET", f"{mount}/data/a,b?version={version}") or ()]
            self.require(values[:1] == values[1:], f"version {version} is {values}")

    def run(self):
        for path in self.paths:
            self.send("POST", path, {"data": {"n": 1}})
        for method in OF_ROLES:
            self.enable(method)
        self.write_policy(self.policies[0])
        self.write_policy(self.policies[1])
        for method in OF_ROLES:
            self.create_role(method, "r0")
        self.write_alias(self.groups[0])
        steps = [self.write_policy, self.delete_policy, self.replace_mount, self.tune_mount, self.delete_role]
        steps += [self.change_policies_of_role, self.issue_secret_id, self.destroy_secret_id, self.write_group]
        steps += [self.write_alias, self.delete_group_or_alias, self.create_token, self.revoke_token]
        steps += [self.change_kv_mount, *[self.rewrite_role] * 4]
        for step in self.chance.sample(steps, STEPS):
            step()
            self.use_tokens()


@pytest.fixture(scope="module")
def roots(tool, tmp_path_factory):
    with (
        DevVault(tool("vault"), tmp_path_factory.mktemp("vault")) as vault,
        deployment(tmp_path_factory.mktemp("agent")) as ours,
    ):
        yield [Caller(vault.url, vault.token), Caller(ours.api.url, ours.api.token)]


@seeded("SYMBOLON_CHANGE_SEEDS", range(8))
def test_each_change_has_the_effect_that_it_has_in_vault(roots, seed):
    def fault(history):
        try:
            return history.run()
        except AssertionError as error:
            return str(error)

    histories = [History(roots, f"s{seed}h{number}") for number in range(HISTORIES)]
    faults = list(filter(None, in_parallel(fault, histories)))
    if faults:
        pytest.fail("\n\n".join(faults), pytrace=False)
    # Otherwise it would have compared little but refusals.
    assert all(sum(history.grants[method] for history in histories) > HISTORIES for method in OF_ROLES)
