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
    alias_templates,
    at_once,
    beside_vault,
    deployment,
    differences,
    may_read,
    surprises,
    warnings_of,
)
from harness import Agent, MeteredCluster, wait_for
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
    api.call("DELETE", path).raise_for_status()
    assert not token.is_valid()


def test_the_alias_is_the_role_id_with_metadata_that_cannot_name_another_role(twins):
    fields = ("name", "metadata.role_name", "metadata.host")
    policy, _ = twins.each(lambda api: alias_templates(api, "approle", *fields))
    path, login = add_role(twins, {"token_policies": policy}, {"metadata": '{"host": "a", "role_name": "admin"}'})
    own = [f"name/{login['role_id']}", f"metadata.role_name/{path.rpartition('/')[2]}", "metadata.host/a"]

    def reads(api):
        return may_read(api.using(api.write("auth/approle/login", **login)), *own, "metadata.role_name/admin")

    assert twins.each(reads) == ([True, True, True, False],) * 2


def test_an_entity_has_one_id(twins):
    (_, login), (_, other) = at_once(add_role, [twins, twins])
    for api in twins:
        first, again, another = (api.write("auth/approle/login", **one) for one in (login, login, other))
        token = api.using(first)
        own = [again, token.read("auth/token/lookup-self"), token.write("auth/token/renew-self")]
        assert {one["entity_id"] for one in own} == {first["entity_id"]}
        assert len(first["entity_id"]) == 36 and first["entity_id"] != another["entity_id"]


@pytest.mark.parametrize(
    ("role", "later", "increment", "minutes"),
    [
        ({"token_period": "10m"}, {"token_period": "30m"}, "9h", 30),
        ({"token_period": "10m"}, {"token_period": 0, "token_ttl": "40m"}, None, 40),
        ({"token_period": "10m"}, {"token_period": 0, "token_max_ttl": "50m"}, "9h", 50),
        ({"token_period": "10m", "token_explicit_max_ttl": "20m"}, {"token_period": "1h"}, None, 20),
        ({"token_period": "10m", "token_policies": "a"}, {"token_policies": "b"}, None, 10),
        ({"token_ttl": "10m"}, {"token_ttl": "30m"}, None, 30),
        ({"token_ttl": "10m"}, {"token_period": "30m"}, "9h", 30),
    ],
    ids=lambda value: "-".join(value) if isinstance(value, dict) else None,
)
def test_a_renewal_follows_the_changed_role_as_in_vault(twins, role, later, increment, minutes):
    path, login = add_role(twins, role)

    def renewed(api):
        granted = api.write("auth/approle/login", **login)
        api.write(path, **later)
        if "token_explicit_max_ttl" in role:
            # The time that is left cuts a period only once a whole second has passed.
            token, aged = api.using(granted), granted["lease_duration"] - 2
            wait_for("two seconds of the token's life", lambda: token.read("auth/token/lookup-self")["ttl"] < aged)
        reply = api.using(granted).call("POST", "auth/token/renew-self", increment=increment)
        auth = reply.json()["auth"]
        assert auth["policies"] == granted["policies"]
        return round(auth["lease_duration"] / 60), [text.split(" exceeded")[0] for text in warnings_of(reply)]

    vault, agent = twins.each(renewed)
    assert agent == vault and agent[0] == minutes


def test_a_periodic_token_has_no_end_unless_an_explicit_limit_binds_it(running, twins, tmp_path):
    def limits(role):
        _, login = add_role(twins, {"token_period": "10m", "token_max_ttl": "1h"} | role)
        replies = twins.each(lambda api: api.log_in("approle", **login))
        assert [warnings_of(reply) for reply in replies] == [[], []]
        granted = [reply.json()["auth"] for reply in replies]
        shown = [api.using(one).read("auth/token/lookup-self") for api, one in zip(twins, granted, strict=True)]
        return granted[1]["accessor"], [one["explicit_max_ttl"] for one in shown]

    (endless, none), (bound, some) = at_once(limits, [{}, {"token_explicit_max_ttl": "2h"}])
    assert (none, some) == ([0, 0], [7200, 7200])
    listed = {one["id"]: one["renewable_until"] for one in running.cluster.json("session", "list")["sessions"]}
    assert listed[bound] < listed[endless] == "9999-12-31T23:59:59Z"
    lines = running.cluster.cli("session", "list").splitlines()
    assert ["no end" in next(line for line in lines if one in line) for one in (endless, bound)] == [True, False]
    with Agent(running.cluster, tmp_path, args=["--console", "127.0.0.1:0"]) as agent:
        page = requests.get(f"{agent.address('console')}/sessions", auth=("", agent.token), timeout=60).text
    rows = page.split("<tr")
    assert ["no end" in next(row for row in rows if one in row) for one in (endless, bound)] == [True, False]


@pytest.mark.parametrize(
    "role",
    [
        {"token_ttl": "8760h"},
        {"token_period": "2h", "token_max_ttl": "90m"},
        {"token_ttl": 90, "token_explicit_max_ttl": 70},
    ],
    ids=lambda role: "-".join(role),
)
def test_a_lifetime_that_is_cut_gets_vaults_warning_at_the_login_and_at_the_write(twins, role):
    path, login = add_role(twins, role)
    vault, agent = twins.each(lambda api: warnings_of(api.log_in("approle", **login)))
    assert vault == agent == warnings_of(twins.agent.call("POST", path, **role)) != []


def test_whatever_else_ends_early_or_cannot_work_is_told_at_the_write(twins):
    api = twins.agent
    assert (
        "32 days"
        in warnings_of(api.call("POST", "sys/auth/long", type="approle", config={"max_lease_ttl": "8760h"}))[0]
    )
    cases = {
        "approle/role/a": ({"token_max_ttl": "8760h"}, "will be truncated"),
        "approle/role/b": ({"secret_id_ttl": "2160h"}, 'secret_id_ttl of "2160h" exceeded'),
        "approle/role/c": ({"token_period": 60, "token_explicit_max_ttl": "8760h"}, "ends after 32 days"),
        "approle/role/d": ({"token_policies": "default,deny-prd"}, 'Policy "deny-prd" does not exist'),
        "long/role/e": ({"token_ttl": 60}, "ends after 32 days"),
    }
    found = at_once(lambda path: warnings_of(api.call("POST", f"auth/{path}", **cases[path][0])), cases)
    for (_, part), warnings in zip(cases.values(), found, strict=True):
        assert len(warnings) == 1 and part in warnings[0], warnings
    assert "2160h" in warnings_of(api.call("POST", f"{ROLES}/b/secret-id"))[0]


def test_networks_and_metadata_that_no_token_can_hold_are_refused_at_the_write(twins):
    api = twins.agent
    networks = [f"127.0.{third}.0/24" for third in range(130)]
    assert "no login would succeed" in api.refusal(f"{ROLES}/wide", token_bound_cidrs=networks)
    path, login = add_role(twins, {"token_bound_cidrs": networks[:100]})
    assert admit(twins, login) == BOTH
    assert "no login would succeed" in api.refusal(f"{path}/secret-id", metadata=json.dumps({"a": "b" * 1000}))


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
