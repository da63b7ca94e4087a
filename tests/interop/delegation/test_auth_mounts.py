"""Auth mounts: their replies, their paths in tenants, and the names that their roles share with login roles."""

import pytest

from auth_support import BOTH, NEITHER, ONLY_VAULT, Api, at_once, beside_vault, deployment, differences, surprises
from harness import BIN, Agent, run, wait_for
from owners import Owner

SECRET_ID = "5f0c1b9e6a7d4c3b8e2f9a1d0c7b6e54"


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with deployment(tmp_path_factory.mktemp("mounts")) as running:
        yield running


@pytest.fixture(scope="module")
def twins(running, tool, tmp_path_factory):
    with beside_vault(tool("vault"), tmp_path_factory.mktemp("vault"), running.api) as twins:
        at_once(lambda method: twins.write(f"sys/auth/{method}", type=method), ["approle", "kubernetes", "jwt"])
        yield twins


def test_mounts_are_shown_as_in_vault(twins):
    twins.write("sys/auth/shop/ci", type="approle", description="CI", config={"default_lease_ttl": "1h"})
    twins.write("sys/mounts/auth/shop/ci/tune", max_lease_ttl="2h", listing_visibility="unauth")
    varying = "accessor uuid running_plugin_version"
    found = {
        "list": differences(*twins.each(lambda api: api.read("sys/auth")["shop/ci/"]), varying),
        "one": differences(*twins.each(lambda api: api.read("sys/auth/shop/ci")), varying),
        "as a mount": differences(*twins.each(lambda api: api.read("sys/mounts/auth/shop/ci")), varying),
        "tuning": differences(*twins.each(lambda api: api.read("sys/auth/shop/ci/tune"))),
    }
    assert {name: one for name, one in found.items() if one} == {}
    for path in ("shop", "shop/ci", "shop/ci/more", "token"):
        assert twins.accept(lambda api, path=path: api.call("POST", f"sys/auth/{path}", type="jwt")) == NEITHER, path


def test_what_stays_refused_names_its_alternative(twins):
    api = twins.agent
    for method, alternative in {"userpass": "sign in with oidc", "ldap": "sign in with oidc", "aws": "use jwt"}.items():
        assert alternative in api.refusal(f"sys/auth/{method}", type=method)
    assert "short `token_ttl`" in api.refusal("auth/approle/role/counted", token_num_uses=10)


ACCOUNTS = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop"}
JOBS = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "shop"}


def test_roles_are_shown_as_in_vault(twins):
    roles = {"approle": {}, "kubernetes": ACCOUNTS | {"audience": "shop"}, "jwt": JOBS}

    def compare(method):
        twins.write(f"auth/{method}/role/Plain", token_ttl=0, **roles[method])
        assert twins.each(lambda api: "plain" in api.read(f"auth/{method}/role", "LIST")["keys"]) == BOTH
        return differences(*twins.each(lambda api: api.read(f"auth/{method}/role/plain")))

    assert at_once(compare, roles) == [{}, {}, {}]


def test_no_role_is_stored_that_vault_refuses(twins):
    cases = {
        "a lifetime above its limit": (NEITHER, "approle", {"token_ttl": 60, "token_max_ttl": 30}),
        "a negative lifetime": (NEITHER, "approle", {"token_ttl": -5}),
        "negative uses": (NEITHER, "approle", {"secret_id_num_uses": -1}),
        "a periodic batch token": (NEITHER, "approle", {"token_type": "batch", "token_period": 60}),
        "an unknown type": (NEITHER, "approle", {"token_type": "other"}),
        "no network": (NEITHER, "approle", {"secret_id_bound_cidrs": "300.0.0.0/8"}),
        "root": (ONLY_VAULT, "approle", {"token_policies": "root"}),
        "counted tokens": (ONLY_VAULT, "approle", {"token_num_uses": 10}),
        "no secret id": (ONLY_VAULT, "approle", {"bind_secret_id": False, "token_bound_cidrs": "127.0.0.1/32"}),
        "no accounts": (NEITHER, "kubernetes", ACCOUNTS | {"bound_service_account_names": ""}),
        "no namespaces": (NEITHER, "kubernetes", {"bound_service_account_names": "web"}),
        "all accounts and one": (NEITHER, "kubernetes", ACCOUNTS | {"bound_service_account_names": "*,web"}),
        "no bounds": (NEITHER, "jwt", {"role_type": "jwt", "user_claim": "sub"}),
        "no user": (NEITHER, "jwt", JOBS | {"user_claim": ""}),
        "no redirect": (NEITHER, "jwt", JOBS | {"role_type": "oidc"}),
        "a number as a glob": (NEITHER, "jwt", JOBS | {"bound_claims_type": "glob", "bound_claims": {"n": 1}}),
        "a reserved key": (NEITHER, "jwt", JOBS | {"claim_mappings": {"a": "role"}}),
        "one key twice": (NEITHER, "jwt", JOBS | {"claim_mappings": {"a": "key", "b": "key"}}),
    }

    def decide(method, role):
        path = f"auth/{method}/role/r{id(role)}"
        return twins.accept(lambda api: api.call("POST", path, **role))

    assert surprises(cases, decide) == {}


def test_a_role_and_a_login_role_never_share_a_name(running):
    cluster, api = running.cluster, running.api

    def add_login_role(name):
        flags = ["--broker", "broker", "--method", "approle", "--grant", "secret-reader=*"]
        return run(BIN / "symbolon", "login-role", "add", name, *flags, env=cluster.env(), check=False)

    cluster.identity("broker", ("broker", None))
    api.write("sys/auth/clash", type="approle")
    api.write("auth/clash/role/delegated", role_id="its-id")
    for name in ("delegated", "Delegated", "its-id"):
        assert "a role in an auth mount" in add_login_role(name).stderr, name

    assert add_login_role("Brokered").returncode == 0
    assert "that of a login role" in api.refusal("auth/clash/role/brokered")
    assert "that of a login role" in api.refusal("auth/clash/role/other", role_id="Brokered")
    assert "that of a login role" in api.refusal("auth/clash/role/delegated/role-id", role_id="Brokered")

    api.call("DELETE", "sys/auth/clash").raise_for_status()
    assert add_login_role("its-id").returncode == 0


def test_a_login_role_works_at_the_path_of_a_mount(running, tmp_path):
    cluster = running.cluster
    broker = cluster.identity("shared-broker", ("broker", None))
    flags = ["--broker", "shared-broker", "--method", "approle", "--grant", "secret-reader=*"]
    cluster.cli("login-role", "add", "old", *flags)
    cluster.cli("login-role", "secret-id", "old", "host", "--out", tmp_path / "secret-id")
    running.api.write("sys/auth/shared", type="approle")
    running.api.write("auth/shared/role/new", role_id="new-id", token_policies="new")
    running.api.write("auth/shared/role/new/custom-secret-id", secret_id=SECRET_ID)
    with Agent(cluster, tmp_path / "agent", broker, ["--broker", "--config", running.owner.config(tmp_path)]) as agent:
        api = Api(agent.vault)
        old = api.write("auth/shared/login", role_id="old", secret_id=(tmp_path / "secret-id").read_text())
        new = api.write("auth/shared/login", role_id="new-id", secret_id=SECRET_ID)
        assert (old["metadata"]["subject"], new["policies"]) == ("host", ["default", "new"])
        assert not api.log_in("shared", role_id="old", secret_id=SECRET_ID).ok

        # A broker that fails does not stop the owner's logins.
        cluster.cli("client", "remove", "shared-broker")
        wait_for("its failure", lambda: api.log_in("shared", role_id="absent", secret_id=SECRET_ID).status_code != 400)
        assert api.log_in("shared", role_id="new-id", secret_id=SECRET_ID).ok


def test_a_path_has_one_owner_in_a_tenant_and_a_login_names_the_namespace(running, tmp_path):
    places = {"red": "red", "red-too": "red", "blue": "blue"}
    owners = [Owner(running.cluster, f"of-{name}", tenant) for name, tenant in places.items()]
    with owners[0].agent(tmp_path, "".join(owner.config(tmp_path).read_text() for owner in owners[1:])) as agent:
        red, red_too, blue = (
            Api(agent.vault, one.token, tenant) for one, tenant in zip(owners, places.values(), strict=True)
        )

        def set_up(api):
            api.write("sys/auth/apps", type="approle")
            api.write("sys/policies/acl/all", policy='path "*" { capabilities = ["read"] }')
            api.write("auth/apps/role/app", role_id="app-id", token_policies="all")
            api.write("secret/data/whose", data={"tenant": api.namespace})
            return {"role_id": "app-id", "secret_id": api.write("auth/apps/role/app/secret-id")["secret_id"]}

        of_red, of_blue = at_once(set_up, [red, blue])
        for path in ("apps", "apps/inner"):
            assert "already in use" in red_too.refusal(f"sys/auth/{path}", type="jwt")
        assert "apps/" not in red_too.read("sys/auth")
        assert red_too.call("POST", "auth/apps/role/app/secret-id").status_code == 404
        red_too.call("DELETE", "sys/auth/apps")

        outside = Api(agent.vault)
        by_header = outside.using(red.log_in("apps", **of_red).json()["auth"])
        by_path = outside.using(outside.write("blue/auth/apps/login", **of_blue))
        assert by_header.read("red/secret/data/whose")["data"] == {"tenant": "red"}
        assert by_path._replace(namespace="blue").read("secret/data/whose")["data"] == {"tenant": "blue"}
        # The `vault` command sends whatever token it has.
        revoked = blue.log_in("apps", **of_blue).json()["auth"]
        blue.write("auth/token/revoke-accessor", accessor=revoked["accessor"])
        for token in (blue.token, revoked["client_token"], "expired"):
            assert outside.using(Api(agent.vault, token).write("blue/auth/apps/login", **of_blue)).is_valid()
        assert Api(agent.vault, "expired").call("POST", "blue/auth/other/login", **of_blue).status_code == 403
        red.write("sys/mounts/blue", type="kv")
        Api(agent.vault, red.token).write("blue/auth/apps/login", note="of red")
        assert red.read("blue/auth/apps/login") == {"note": "of red"}
        assert not by_header.call("GET", "blue/secret/data/whose").ok
        assert [api.log_in("apps", **of_red).status_code for api in (blue, outside)] == [400, 403]
        assert not red._replace(namespace="blue").call("POST", "auth/apps/role/app/secret-id").ok
