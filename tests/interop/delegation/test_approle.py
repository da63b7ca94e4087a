"""An owner's AppRole mounts, beside Vault's."""

import json
import re
import secrets
import time
from collections import Counter
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest
import requests

from auth_support import (
    BOTH,
    ELSEWHERE,
    NEITHER,
    ONLY_VAULT,
    Api,
    at_once,
    beside_vault,
    deployment,
    differences,
    surprises,
)
from harness import MeteredCluster, wait_for
from owners import Owner

ROLES = "auth/approle/role"


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with deployment(tmp_path_factory.mktemp("approle")) as running:
        yield running


@pytest.fixture(scope="module")
def twins(running, tool, tmp_path_factory):
    with beside_vault(tool("vault"), tmp_path_factory.mktemp("vault"), running.api) as twins:
        twins.write("sys/auth/approle", type="approle")
        twins.vault.write("sys/auth/approle/tune", user_lockout_config={"lockout_disable": True})
        yield twins


def add_role(twins, role=None, secret=None):
    """Returns the path of a new role, and what logs in under it."""
    name = secrets.token_hex(6)
    login = {"role_id": f"Id-{name}", "secret_id": secrets.token_hex(16)}
    twins.write(f"{ROLES}/{name}", role_id=login["role_id"], **role or {})
    twins.write(f"{ROLES}/{name}/custom-secret-id", secret_id=login["secret_id"], **secret or {})
    return f"{ROLES}/{name}", login


def admit(twins, login):
    return twins.accept(lambda api: api.log_in("approle", **login))


def test_replies_are_those_of_vault(twins):
    settings = {"token_policies": ["web"], "token_ttl": "1h", "secret_id_ttl": "1h", "secret_id_num_uses": 3}
    settings |= {"secret_id_bound_cidrs": "127.0.0.0/8", "token_bound_cidrs": "127.0.0.0/8"}
    path, login = add_role(twins, settings, {"metadata": '{"host": "a"}', "cidr_list": "127.0.0.0/24"})
    granted = twins.write("auth/approle/login", **login)
    own = [api.using(one).read("auth/token/lookup-self") for api, one in zip(twins, granted, strict=True)]
    found = {
        "role": differences(*twins.each(lambda api: api.read(path))),
        "role id": differences(*twins.each(lambda api: api.read(f"{path}/role-id"))),
        "new": differences(*twins.write(f"{path}/secret-id"), "secret_id secret_id_accessor"),
        "lookup": differences(
            *twins.write(f"{path}/secret-id/lookup", secret_id=login["secret_id"]),
            "secret_id_accessor creation_time expiration_time last_updated_time",
        ),
        "login": differences(*granted, "client_token accessor entity_id"),
        "token": differences(*own, "id accessor entity_id creation_time expire_time issue_time ttl"),
    }
    assert {name: one for name, one in found.items() if one} == {"token": {"explicit_max_ttl": (0, 32 * 86400)}}


def test_logins_are_decided_as_in_vault(twins):
    def decide(role, secret, later=None):
        path, login = add_role(twins, role, secret)
        if later:
            twins.write(path, **later)
        return admit(twins, login)

    near, far = {"secret_id_bound_cidrs": "127.0.0.0/24"}, {"secret_id_bound_cidrs": ELSEWHERE}
    cases = {
        "the role's network": (BOTH, near, {}),
        "another network of the role": (NEITHER, far, {}),
        "the secret id's network": (BOTH, {}, {"cidr_list": "127.0.0.1/32"}),
        "another network of the secret id": (NEITHER, near, {"cidr_list": "127.0.0.2/32"}),
        "a role that has moved": (NEITHER, {}, {}, far),
        "a secret id that is wider than its role": (NEITHER, {}, {"cidr_list": "127.0.0.0/8"}, near),
        "a token for another network": (BOTH, {"token_bound_cidrs": ELSEWHERE}, {}),
    }
    assert surprises(cases, decide) == {}


def test_a_login_takes_the_role_id_and_a_secret_id_of_that_role(twins):
    (path, login), (_, other) = at_once(add_role, [twins, twins])
    cases = {
        "both": (BOTH, login),
        "no secret id": (NEITHER, {"role_id": login["role_id"]}),
        "another role's": (NEITHER, login | {"secret_id": other["secret_id"]}),
        "the role's name": (NEITHER, login | {"role_id": path.rpartition("/")[2]}),
        "another case": (NEITHER, login | {"role_id": login["role_id"].lower()}),
        "another method's parameters": (NEITHER, {"role": login["role_id"], "jwt": login["secret_id"]}),
    }
    assert surprises(cases, lambda body: admit(twins, body)) == {}
    assert twins.accept(lambda api: api.call("POST", f"{path}/role-id", role_id=other["role_id"])) == NEITHER
    twins.write(f"{path}/role-id", role_id="chosen later")
    assert (admit(twins, login), admit(twins, login | {"role_id": "chosen later"})) == (NEITHER, BOTH)


def test_a_role_may_be_called_login(twins):
    twins.write(f"{ROLES}/login", token_ttl=60)
    assert twins.each(lambda api: api.read(f"{ROLES}/login")["token_ttl"]) == (60, 60)


def test_a_secret_id_stays_within_its_role(twins):
    limits = {"secret_id_ttl": 600, "secret_id_num_uses": 5, "secret_id_bound_cidrs": "127.0.0.0/24"}
    path, login = add_role(twins, limits | {"token_bound_cidrs": "127.0.0.0/24"})
    cases = {
        "less": (BOTH, {"ttl": 60, "num_uses": 1, "cidr_list": "127.0.0.1/32", "token_bound_cidrs": "127.0.0.1/32"}),
        "longer": (NEITHER, {"ttl": 601}),
        "for ever": (NEITHER, {"ttl": 0}),
        "more uses": (NEITHER, {"num_uses": 6}),
        "any uses": (NEITHER, {"num_uses": 0}),
        "negative uses": (NEITHER, {"num_uses": -1}),
        "a wider network": (NEITHER, {"cidr_list": "127.0.0.0/8"}),
        "a wider network for tokens": (NEITHER, {"token_bound_cidrs": "127.0.0.0/8"}),
        "no network": (NEITHER, {"cidr_list": "localhost"}),
        "twice": (NEITHER, {"secret_id": login["secret_id"]}),
        "short": (ONLY_VAULT, {"secret_id": "guessable"}),
    }

    def decide(body):
        body = {"secret_id": secrets.token_hex(16)} | body
        return twins.accept(lambda api: api.call("POST", f"{path}/custom-secret-id", **body))

    assert surprises(cases, decide) == {}


def test_a_secret_id_lasts_no_longer_than_its_mount_allows(twins):
    twins.write("sys/auth/brief", type="approle", config={"max_lease_ttl": "1h"})
    at_once(lambda ttl: twins.write(f"auth/brief/role/r{ttl}", secret_id_ttl=ttl), [0, 7200])
    for ttl, expected in ((0, 0), (7200, 3600)):
        assert [one["secret_id_ttl"] for one in twins.write(f"auth/brief/role/r{ttl}/secret-id")] == [expected] * 2


def test_a_secret_id_expires(twins):
    api = twins.agent
    path, login = add_role(twins)
    started = time.monotonic()
    login["secret_id"] = api.write(f"{path}/secret-id", ttl=4)["secret_id"]
    token = api.using(api.write("auth/approle/login", **login))
    wait_for("its end", lambda: not api.write(f"{path}/secret-id/lookup", secret_id=login["secret_id"]), 0.2)
    assert time.monotonic() - started > 3.9
    assert "invalid role or secret ID" in api.refusal("auth/approle/login", **login)
    assert len(api.read(f"{path}/secret-id", "LIST")["keys"]) == 1
    assert token.is_valid()


def test_a_secret_id_ends_with_its_uses_or_its_role_or_when_it_is_destroyed(twins):
    path, login = add_role(twins, {"secret_id_num_uses": 2})
    assert [admit(twins, login) for _ in range(3)] == [BOTH, BOTH, NEITHER]

    def destroy_by_accessor(api):
        accessor = api.write(f"{path}/secret-id/lookup", secret_id=login["secret_id"])["secret_id_accessor"]
        assert api.read(f"{path}/secret-id", "LIST")["keys"] == [accessor]
        api.write(f"{path}/secret-id-accessor/destroy", secret_id_accessor=accessor)

    def replace_role(api):
        api.call("DELETE", path).raise_for_status()
        api.write(path, role_id=login["role_id"])

    def destroy(api):
        api.write(f"{path}/secret-id/destroy", secret_id=login["secret_id"])

    for end in (destroy, destroy_by_accessor, replace_role):
        twins.write(f"{path}/custom-secret-id", secret_id=login["secret_id"])
        assert admit(twins, login) == BOTH
        twins.each(end)
        assert admit(twins, login) == NEITHER, end.__name__


def test_concurrent_logins_on_two_agents_get_exactly_the_uses(running, twins, tmp_path):
    _, login = add_role(twins, {"secret_id_num_uses": 7})
    with running.owner.agent(tmp_path) as second:
        apis = [twins.agent, Api(second.vault)]
        replies = at_once(lambda api: api.log_in("approle", **login), apis * 10)
        assert Counter(reply.status_code for reply in replies) == {200: 7, 400: 13}, {one.text for one in replies}
        assert all(api.using(reply.json()["auth"]).is_valid() for api in apis for reply in replies if reply.ok)
    assert login["secret_id"] not in second.log() + running.agent.log()


def test_a_token_works_only_from_its_networks(twins):
    def decide(role, secret):
        _, login = add_role(twins, role, secret)
        return twins.each(lambda api: api.using(api.write("auth/approle/login", **login)).is_valid())

    cases = {
        "here": (BOTH, {"token_bound_cidrs": "127.0.0.1"}, {}),
        "by the role": (NEITHER, {"token_bound_cidrs": ELSEWHERE}, {}),
        "by the secret id": (NEITHER, {"token_bound_cidrs": "127.0.0.0/8"}, {"token_bound_cidrs": "127.0.0.2/32"}),
    }
    assert surprises(cases, decide) == {}


@pytest.mark.parametrize(
    "role",
    [
        {},
        {"token_ttl": 600, "token_max_ttl": 1200, "token_policies": "B,a"},
        {"token_ttl": 600, "token_explicit_max_ttl": 900, "policies": "a"},
        {"token_max_ttl": 900},
        {"period": 600},
        {"token_period": 900, "token_max_ttl": 600},
        {"token_type": "batch", "token_ttl": 600},
        {"token_no_default_policy": True, "token_policies": "a"},
    ],
    ids=lambda role: "-".join(role),
)
def test_a_role_gives_its_tokens_the_terms_that_vault_does(twins, role):
    _, login = add_role(twins, role)

    def terms(api):
        granted = api.write("auth/approle/login", **login)
        renewed = api.using(granted).call("POST", "auth/token/renew-self", increment=7200)
        # A renewal never shortens a life here.
        lease = (
            round(max(renewed.json()["auth"]["lease_duration"], granted["lease_duration"]) / 60) if renewed.ok else 0
        )
        return [lease, *(granted[name] for name in ("lease_duration", "renewable", "token_type", "policies", "orphan"))]

    vault, agent = twins.each(terms)
    assert agent == vault


def test_a_changed_role_binds_renewals_and_a_removed_one_ends_its_tokens(twins):
    api = twins.agent
    path, login = add_role(twins, {"token_ttl": 60})
    token = api.using(api.write("auth/approle/login", **login))
    api.write(path, token_max_ttl=300)
    assert 200 < token.write("auth/token/renew-self", increment=7200)["lease_duration"] <= 300
    api.write(path, token_policies="other")
    assert "policies have changed" in token.refusal("auth/token/renew-self")
    api.call("DELETE", path).raise_for_status()
    assert not token.is_valid()


def test_a_token_is_not_renewed_past_a_lowered_limit(twins):
    api = twins.agent
    path, login = add_role(twins)
    token = api.using(api.write("auth/approle/login", **login))
    api.write(path, token_max_ttl=1)
    assert "past the max TTL" in token.refusal("auth/token/renew-self")


def test_only_its_owners_tokens_renew_a_token_for_it(running, twins):
    _, login = add_role(twins, {"token_bound_cidrs": ELSEWHERE})
    token = twins.agent.write("auth/approle/login", **login)["client_token"]
    stranger = Api(running.agent.vault, running.agent.token)
    for action in ("lookup", "renew"):
        assert "another owner's" in stranger.refusal(f"auth/token/{action}", token=token)
        twins.agent.write(f"auth/token/{action}", token=token)


def test_an_address_that_keeps_failing_logs_in_only_with_a_secret_id_that_is_known(twins):
    path, login = add_role(twins)
    _, other = add_role(twins)
    api = twins.agent
    assert api.log_in("approle", **login).ok

    def is_limited(secret_id):
        return api.log_in("approle", **login | {"secret_id": secret_id}).status_code == 429

    def refuses_a_new_one():
        new = api.write(f"{path}/secret-id")["secret_id"]
        wait_for("the limit", lambda: is_limited("wrong"), interval=0)
        return is_limited(new)

    wait_for("a login while the limit is reached", refuses_a_new_one)
    assert api.log_in("approle", **login).ok and api.log_in("approle", **other).ok


def test_a_secret_id_that_was_refused_is_not_known(twins):
    path, login = add_role(twins)
    api = twins.agent
    assert api.log_in("approle", **login).ok

    def is_limited(secret_id):
        return api.log_in("approle", **login | {"secret_id": secret_id}).status_code == 429

    def is_refused_unread():
        """A read would find it valid again."""
        api.write(path, secret_id_bound_cidrs=ELSEWHERE)
        assert not api.log_in("approle", **login).ok
        api.write(path, secret_id_bound_cidrs=[])
        wait_for("the limit", lambda: is_limited("wrong"), interval=0)
        return is_limited(login["secret_id"])

    wait_for("a login while the limit is reached", is_refused_unread)


def test_simultaneous_wrong_logins_do_not_each_cost_a_read(tmp_path):
    with MeteredCluster(tmp_path / "cluster") as cluster, ExitStack() as stack:
        owner = Owner(cluster, "platform")
        api = Api(stack.enter_context(owner.agent(tmp_path)).vault, owner.token)
        api.write("sys/auth/approle", type="approle")
        api.write(f"{ROLES}/app", role_id="app-id")

        def requests_to_nodes():
            pages = (
                requests.get(f"http://{cluster.metrics_address(node)}/metrics", timeout=60) for node in cluster.NODES
            )
            counts = re.findall(
                r"^symbolon_requests_total.* (\d+)$", "".join(page.text for page in pages), re.MULTILINE
            )
            return sum(map(int, counts))

        address = api.url.removeprefix("http://")
        callers = [stack.enter_context(closing(HTTPConnection(address, timeout=120))) for _ in range(200)]
        before, start = requests_to_nodes(), time.monotonic()
        for caller in callers:
            login = {"role_id": "app-id", "secret_id": secrets.token_hex(16)}
            caller.request("POST", "/v1/auth/approle/login", json.dumps(login))
        assert {caller.getresponse().status for caller in callers} == {400, 429}
        # The limit allows 20, 16 may be under way, and each second adds a few.
        reads = 20 + 16 + 5 * (1 + time.monotonic() - start)
        assert 0 < requests_to_nodes() - before <= reads * len(cluster.NODES)
