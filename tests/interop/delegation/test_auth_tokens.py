"""Tokens with policies, beside Vault's."""

import time
from functools import partial

import pytest

from auth_support import (
    BOTH,
    NEITHER,
    ONLY_VAULT,
    at_once,
    beside_vault,
    deployment,
    differences,
    may_read,
    surprises,
    warnings_of,
)
from harness import wait_for

CREATE = "auth/token/create"
PARENT = 'path "auth/token/create*" { capabilities = ["update"] }'
POLICIES = {
    "parent": PARENT,
    "reader": 'path "secret/data/*" { capabilities = ["read"] }',
    "issuer": 'path "auth/token/create" { capabilities = ["update", "sudo"] }',
    "keeper": 'path "auth/token/*" { capabilities = ["update", "list"] }',
    "lister": 'path "auth/token/accessors" { capabilities = ["list", "sudo"] }',
}
OPT_IN = "vault write sys/config/administration by_policy=true"


@pytest.fixture(scope="module")
def twins(tool, tmp_path_factory):
    directory = tmp_path_factory.mktemp("tokens")
    with deployment(directory) as running, beside_vault(tool("vault"), directory, running.api) as twins:
        at_once(lambda name: twins.write(f"sys/policies/acl/{name}", policy=POLICIES[name]), POLICIES)
        yield twins


def child(api, **options):
    return api.using(api.write(CREATE, **options))


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"ttl": "10m", "display_name": "nightly job", "meta": {"team": "shop"}},
        {"ttl": "2h", "explicit_max_ttl": "1h"},
        {"ttl": "10m", "renewable": False},
        {"ttl": "1000h"},
        {"period": "10m"},
        {"period": "10m", "ttl": "1h"},
        {"period": "30m", "explicit_max_ttl": "1h"},
        {"no_parent": True},
        {"policies": ["Reader", "absent", "reader"]},
        {"policies": ["reader", "default"], "no_default_policy": True},
    ],
    ids=lambda options: "-".join(options),
)
def test_replies_are_those_of_vault(twins, options):
    granted = twins.write(CREATE, **{"policies": ["reader"]} | options)
    found = [
        api.write("auth/token/lookup-accessor", accessor=one["accessor"])
        for api, one in zip(twins, granted, strict=True)
    ]
    assert differences(*granted, "client_token accessor") == {}
    varying = "accessor creation_time expire_time issue_time ttl"
    # Only a periodic token can be without a limit here.
    varying += "" if "period" in options else " explicit_max_ttl"
    assert differences(*found, varying) == {}


def create_in_both(twins, parent, options, path=CREATE):
    """Whether each creates the token. If both do, the two tokens are alike and may read the same."""

    def create(api):
        reply = child(api, **parent).call("POST", path, **options)
        if reply.ok:
            auth = reply.json()["auth"]
            terms = [auth[name] for name in ("policies", "orphan")]
            granted[api] = terms + may_read(api.using(auth), "a")
        return reply

    granted = {}
    decided = twins.accept(create)
    assert decided != BOTH or granted[twins.vault] == granted[twins.agent], options
    return decided


def test_a_child_has_a_subset_of_the_policies(twins):
    parent = {"policies": ["parent", "reader"]}
    bare = parent | {"no_default_policy": True}
    cases = {
        "all": (BOTH, parent, {}),
        "some": (BOTH, parent, {"policies": ["reader"]}),
        "without default": (BOTH, parent, {"no_default_policy": True}),
        "of a parent without default": (BOTH, bare, {"policies": ["reader"]}),
        "default": (NEITHER, bare, {"policies": ["default"]}),
        "another": (NEITHER, parent, {"policies": ["reader", "other"]}),
        "root": (NEITHER, parent, {"policies": ["root"]}),
        "without the right": (NEITHER, {"policies": ["reader"]}, {}),
        "of a batch token": (NEITHER, parent | {"type": "batch"}, {}),
        "periodic": (NEITHER, parent, {"period": "1h"}),
        "no parent": (NEITHER, parent, {"no_parent": True}),
        "an orphan": (ONLY_VAULT, parent, {}, f"{CREATE}-orphan"),
        "counted": (ONLY_VAULT, parent, {"num_uses": 1}),
        "another, with sudo": (ONLY_VAULT, {"policies": ["issuer"]}, {"policies": ["reader"]}),
    }
    assert surprises(cases, partial(create_in_both, twins)) == {}


def test_revoking_a_token_ends_its_descendants_but_no_orphan(twins):
    def survivors(api):
        root = child(api, ttl="1h")
        parent = child(root, policies=["parent"])
        orphan = root.using(root.write(f"{CREATE}-orphan", policies=["reader"]))
        tokens = [parent, child(parent), child(root, policies=["reader"], no_parent=True), orphan]
        assert all(token.is_valid() for token in tokens)
        api.write("auth/token/revoke", token=root.token)
        return [token.is_valid() for token in tokens]

    assert twins.each(survivors) == ([False, False, True, True],) * 2


def test_the_owner_alone_uses_accessors(twins):
    def steps(api):
        granted = api.write(CREATE, policies=["reader"], ttl="10m", explicit_max_ttl="1h")
        token, accessor = api.using(granted), {"accessor": granted["accessor"]}
        assert granted["accessor"] in api.read("auth/token/accessors", "LIST")["keys"]
        assert not api._replace(token=granted["accessor"]).is_valid()
        assert "permission denied" in token.refusal("auth/token/lookup-accessor", **accessor)
        assert api.write("sys/capabilities-accessor", path="secret/data/a", **accessor)["capabilities"] == ["read"]
        renewed = api.write("auth/token/renew-accessor", increment="2h", **accessor)
        assert (renewed["client_token"], round(renewed["lease_duration"] / 60)) == ("", 60)
        api.write("auth/token/revoke-accessor", **accessor)
        assert not token.is_valid()
        again = (
            api.call("POST", f"auth/token/{action}-accessor", **accessor) for action in ("lookup", "renew", "revoke")
        )
        return [reply.status_code for reply in again]

    vault, agent = twins.each(steps)
    assert agent == vault


def test_there_are_no_token_roles(twins):
    assert twins.each(lambda api: api.call("LIST", "auth/token/roles").json()) == ({"errors": []},) * 2


def test_renewals_give_what_vault_gives(twins):
    def minutes(api, options, increment):
        reply = child(api, policies=["reader"], **options).call("POST", "auth/token/renew-self", increment=increment)
        return round(reply.json()["auth"]["lease_duration"] / 60) if reply.ok else reply.status_code

    for options, increment, expected in [
        ({"ttl": "10m"}, None, 10),
        ({"ttl": "10m"}, "1h", 60),
        ({"ttl": "10m", "explicit_max_ttl": "20m"}, "1h", 20),
        ({"period": "10m"}, "1h", 10),
        ({"ttl": "10m", "renewable": False}, "1h", 400),
        ({"ttl": "10m", "type": "batch"}, "1h", 400),
    ]:
        assert [minutes(api, options, increment) for api in twins] == [expected] * 2, options


def test_a_token_ends_on_time_with_its_children_unless_it_is_renewed(twins):
    api = twins.agent
    periodic = child(api, policies=["reader"], period=4)
    started = time.monotonic()
    parent = child(api, policies=["parent"], ttl=6)
    tokens = [parent, child(parent, ttl="1h")]

    def have_ended():
        periodic.write("auth/token/renew-self")
        return not any(token.is_valid() for token in tokens)

    wait_for("their end", have_ended, 0.3)
    assert time.monotonic() - started > 5
    assert periodic.is_valid()
    assert parent.call("POST", "auth/token/renew-self").status_code == 403
    wait_for("the end of the period", lambda: not periodic.is_valid(), 0.3)


def test_a_mistyped_policy_gets_vaults_warning(twins):
    found = twins.each(lambda api: api.call("POST", CREATE, policies=["reader", "raeder"]).json()["warnings"])
    assert found == (['Policy "raeder" does not exist'],) * 2


def test_a_refusal_to_administer_names_no_capability(twins):
    assert "by_policy=true" in child(twins.agent, policies=["reader"]).refusal("sys/policies/acl/x", policy="#")


def test_a_lifetime_that_is_cut_gets_vaults_warning(twins):
    for options in ({"ttl": "8760h"}, {"period": "8760h"}, {"ttl": "2h", "explicit_max_ttl": "90m"}):
        vault, agent = (warnings_of(api.call("POST", CREATE, policies=["reader"], **options)) for api in twins)
        assert agent == vault != [], options
    assert "is capped" in warnings_of(twins.agent.call("POST", CREATE, ttl="8760h"))[0]
    limited = child(twins.agent, ttl="1h").call("POST", CREATE, policies=["reader"], period="10m")
    assert "ends with its parent" in warnings_of(limited)[0]
    assert twins.accept(lambda api: api.call("POST", CREATE, policies=["reader"], period=60, type="batch")) == NEITHER


def test_without_the_opt_in_a_refusal_names_it(twins):
    token = child(twins.agent, policies=["issuer", "keeper", "lister"])
    accessor = token.read("auth/token/lookup-self")["accessor"]
    for options in ({"policies": ["reader"]}, {"period": "1h"}, {"no_parent": True}):
        assert OPT_IN in token.refusal(CREATE, **options)
    assert OPT_IN in token.refusal(f"{CREATE}-orphan")
    assert OPT_IN in token.refusal("auth/token/lookup-accessor", accessor=accessor)
    assert OPT_IN in token.call("LIST", "auth/token/accessors").text


@pytest.fixture
def by_policy(twins):
    twins.agent.write("sys/config/administration", by_policy=True)
    yield twins
    twins.agent.write("sys/config/administration", by_policy=False)


def test_under_administration_by_policy_tokens_are_created_as_in_vault(by_policy):
    plain, sudo = {"policies": ["parent"]}, {"policies": ["parent", "issuer"]}
    bare, other, orphan = sudo | {"no_default_policy": True}, {"policies": ["reader"]}, f"{CREATE}-orphan"
    cases = {
        "another policy": (BOTH, sudo, other),
        "another policy without sudo": (NEITHER, plain, other),
        "its own policies": (BOTH, bare, {}),
        "default from a parent without it": (BOTH, bare, other),
        "without default": (BOTH, sudo, other | {"no_default_policy": True}),
        "root": (NEITHER, sudo, {"policies": ["root"]}),
        "root among others": (NEITHER, sudo, {"policies": ["reader", "Root"]}),
        "periodic": (BOTH, sudo, {"period": "1h"}),
        "periodic without sudo": (NEITHER, plain, {"period": "1h"}),
        "no parent": (BOTH, sudo, other | {"no_parent": True}),
        "no parent without sudo": (NEITHER, plain, {"no_parent": True}),
        "of a batch token": (NEITHER, sudo | {"type": "batch"}, other),
        "an orphan": (BOTH, plain, {}, orphan),
        "an orphan with another policy": (NEITHER, plain, other, orphan),
        "an orphan with sudo at the other path": (NEITHER, sudo, other, orphan),
        "a periodic orphan": (NEITHER, plain, {"period": "1h"}, orphan),
    }
    assert surprises(cases, partial(create_in_both, by_policy)) == {}


def test_an_issued_orphan_outlives_its_creator_and_its_role_does_not_bind_its_renewals(by_policy):
    def steps(api):
        api.write("sys/auth/pipeline", type="approle")
        api.write("auth/pipeline/role/ci", role_id="ci-id", token_policies="issuer", token_max_ttl="10m")
        secret_id = api.write("auth/pipeline/role/ci/secret-id")["secret_id"]
        creator = api.using(api.write("auth/pipeline/login", role_id="ci-id", secret_id=secret_id))
        orphan = child(creator, policies=["reader"], no_parent=True, period="1h")
        dependent = child(creator, policies=["reader"], ttl=60)
        creator.write("auth/token/revoke-self")
        shown = orphan.read("auth/token/lookup-self")
        minutes = round(orphan.write("auth/token/renew-self")["lease_duration"] / 60)
        return [dependent.is_valid(), minutes, *(shown[name] for name in ("explicit_max_ttl", "entity_id", "path"))]

    assert by_policy.each(steps) == ([False, 60, 0, "", CREATE],) * 2


def test_under_administration_by_policy_other_tokens_are_used_as_in_vault(by_policy):
    def steps(api, policy):
        caller = child(api, policies=[policy])
        found = [caller.call("LIST", "auth/token/accessors").status_code]
        for suffix, name, field in (("-accessor", "accessor", "accessor"), ("", "token", "client_token")):
            granted = api.write(CREATE, policies=["reader"], ttl="10m")
            target, named = api.using(granted), {name: granted[field]}
            found.append(caller.call("POST", f"auth/token/lookup{suffix}", **named).status_code)
            caller.call("POST", f"auth/token/renew{suffix}", increment="1h", **named)
            found.append(round(target.read("auth/token/lookup-self")["ttl"] / 600))
            caller.call("POST", f"auth/token/revoke{suffix}", **named)
            found.append(target.is_valid())
        return found

    for policy, expected in (("keeper", [403, *[200, 6, False] * 2]), ("lister", [200, *[403, 1, True] * 2])):
        assert by_policy.each(partial(steps, policy=policy)) == (expected,) * 2, policy
