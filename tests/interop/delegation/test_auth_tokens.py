"""Tokens with policies, beside Vault's."""

import time

import pytest

from auth_support import BOTH, NEITHER, ONLY_VAULT, at_once, beside_vault, deployment, differences, surprises
from harness import wait_for

CREATE = "auth/token/create"
PARENT = 'path "auth/token/create*" { capabilities = ["update"] }'


@pytest.fixture(scope="module")
def twins(tool, tmp_path_factory):
    directory = tmp_path_factory.mktemp("tokens")
    with deployment(directory) as running, beside_vault(tool("vault"), directory, running.api) as twins:
        policies = {"parent": PARENT, "reader": 'path "secret/data/*" { capabilities = ["read"] }'}
        at_once(lambda name: twins.write(f"sys/policies/acl/{name}", policy=policies[name]), policies)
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
    # Every token has a limit here.
    varying = "accessor creation_time expire_time issue_time ttl explicit_max_ttl"
    assert differences(*found, varying) == {}


def test_a_child_has_a_subset_of_the_policies(twins):
    def decide(parent, options, path=CREATE):
        def create(api):
            reply = child(api, **parent).call("POST", path, **options)
            granted[api] = reply.ok and reply.json()["auth"]["policies"]
            return reply

        granted = {}
        decided = twins.accept(create)
        assert decided != BOTH or granted[twins.vault] == granted[twins.agent], options
        return decided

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
    }
    assert surprises(cases, decide) == {}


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
