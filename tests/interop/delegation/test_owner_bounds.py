"""A delegated token never exceeds its owner, and opens nothing but the Vault API of an agent that marks that owner."""

import pytest
import requests
from botocore.exceptions import ClientError

import aws_client
from delegated_tokens import (
    EVERYTHING,
    TEXT,
    add_app_role,
    add_jwt_role,
    allowing,
    child_of,
    encrypt,
    jwt_of,
    log_in,
    try_login,
)
from engine_support import Api, Issuer
from harness import BIN, PATIENCE_SECONDS, Agent, run
from owner_site import cedar_policy, marking, refusal, serving
from owners import Owner


@pytest.fixture
def admin(agent):
    return Api(agent.vault, agent.token)


def every_kind(owner):
    """The owner's token, and those that can be made from it with a policy that allows everything."""
    credentials = add_app_role(owner.root, owner.name, "app", everything=EVERYTHING)
    logged_in = log_in(owner.root, owner.name, **credentials)
    return {
        "owner": owner.root,
        "created": child_of(owner.root, "everything"),
        "orphan": child_of(owner.root, "everything", no_parent=True),
        "logged in": logged_in,
        "its child": child_of(logged_in),
    }


def assert_statuses(callers, status, method, path, /, **body):
    found = {kind: api.call(method, path, **body).status_code for kind, api in callers.items()}
    assert found == dict.fromkeys(callers, status), f"{method} {path}"


def test_a_token_has_no_more_than_the_owners_grants(cluster, admin, name, tmp_path):
    for which in "own", "other":
        admin.write(f"/transit/keys/{name}-{which}")
        admin.write(f"/secret/data/{name}/{which}", data={"of": which})
    ciphertext = encrypt(admin, f"{name}-own").json()["data"]["ciphertext"]
    grants = ("encrypter", f"{name}-own"), ("secret-reader", f"{name}/own")
    with serving(cluster, name, tmp_path, grants=grants) as owner:
        callers = every_kind(owner)
        assert_statuses(callers, 200, "POST", f"/transit/encrypt/{name}-own", plaintext=TEXT)
        assert_statuses(callers, 200, "GET", f"/secret/data/{name}/own")
        assert_statuses(callers, 403, "POST", f"/transit/encrypt/{name}-other", plaintext=TEXT)
        assert_statuses(callers, 403, "POST", f"/transit/decrypt/{name}-own", ciphertext=ciphertext)
        assert_statuses(callers, 403, "POST", f"/transit/keys/{name}-own/rotate")
        assert_statuses(callers, 403, "POST", f"/transit/keys/{name}-new")
        assert_statuses(callers, 403, "GET", f"/secret/data/{name}/other")
        assert_statuses(callers, 403, "POST", f"/secret/data/{name}/own", data={})
        assert_statuses(callers, 403, "DELETE", f"/secret/metadata/{name}/own")
        assert_statuses(callers, 403, "POST", f"/sys/mounts/{name}", type="transit")

        cluster.cli("client", "remove-role", name, "--role", "encrypter", "--key", f"{name}-own")
        cluster.cli("client", "remove-role", name, "--role", "secret-reader", "--secret", f"{name}/own")
        assert_statuses(callers, 403, "POST", f"/transit/encrypt/{name}-own", plaintext=TEXT)
        assert_statuses(callers, 403, "GET", f"/secret/data/{name}/own")


def test_a_forbid_on_the_owner_binds_its_tokens(cluster, admin, name, tmp_path):
    for which in "free", "named", "grouped":
        admin.write(f"/transit/keys/{name}-{which}")
    for which in "open", "closed":
        admin.write(f"/secret/data/{name}/{which}", data={"of": which})
    forbids = f"""
        forbid (principal == Client::"{name}", action, resource == Key::"{name}-named");
        forbid (principal in Group::"{name}", action, resource == Key::"{name}-grouped");
        forbid (principal == Client::"{name}", action == Action::"read secret", resource)
        when {{ context.path like "*/closed" }};"""
    with serving(cluster, name, tmp_path) as owner:
        callers = every_kind(owner)
        cluster.cli("group", "add", name, name)
        assert_statuses(callers, 200, "POST", f"/transit/encrypt/{name}-named", plaintext=TEXT)
        with cedar_policy(cluster, name, forbids):
            for which, status in ("free", 200), ("named", 403), ("grouped", 403):
                assert_statuses(callers, status, "POST", f"/transit/encrypt/{name}-{which}", plaintext=TEXT)
            assert_statuses(callers, 403, "POST", f"/transit/keys/{name}-named/rotate")
            assert_statuses(callers, 200, "GET", f"/secret/data/{name}/open")
            assert_statuses(callers, 403, "GET", f"/secret/data/{name}/closed")


def test_a_forbid_on_opening_sessions_stops_logins_and_new_tokens(cluster, name, tmp_path):
    forbid = f'forbid (principal == Client::"{name}", action == Action::"open session", resource);'
    with serving(cluster, name, tmp_path) as owner:
        credentials = add_app_role(owner.root, name, "app", everything=EVERYTHING)
        callers = {"owner": owner.root, "logged in": log_in(owner.root, name, **credentials)}
        with cedar_policy(cluster, name, forbid):
            assert_statuses(callers, 403, "POST", "/auth/token/create", policies=["everything"])
            assert try_login(owner.root, name, **credentials).status_code == 403


def test_a_token_stays_in_the_owners_tenant(cluster, admin, name, tmp_path):
    own, other = f"{name}-own", f"{name}-other"
    cluster.cli("tenant", "add", other)
    with serving(cluster, name, tmp_path, tenant=own) as owner:
        for namespace in "", f"/{own}", f"/{other}":
            admin.write(f"{namespace}/secret/data/{name}", data={"of": namespace})
        admin.write(f"/transit/keys/{name}")
        ciphertext = encrypt(admin, name).json()["data"]["ciphertext"]
        credentials = add_app_role(owner.root, name, "app", everything=EVERYTHING)
        assert not try_login(owner.root, name, **credentials).ok
        assert not Api(owner.root.url).call("POST", f"/{other}/auth/{name}/login", **credentials).ok
        login = Api(owner.root.url).ok("POST", f"/{own}/auth/{name}/login", **credentials)

        for token in login.json()["auth"]["client_token"], child_of(owner.root, "everything").token:
            api = Api(owner.root.url, token)

            def read(prefix="", namespace="", token=token):
                headers = {"X-Vault-Token": token, "X-Vault-Namespace": namespace}
                url = f"{owner.root.url}/v1{prefix}/secret/data/{name}"
                reply = requests.get(url, headers=headers, timeout=PATIENCE_SECONDS)
                return reply.json()["data"]["data"]["of"] if reply.ok else None

            assert [read(), read(f"/{own}"), read(namespace=own)] == [f"/{own}"] * 3
            assert [read(f"/{other}"), read(namespace=other), read(f"/{other}", own)] == [None] * 3
            assert read(namespace="root") in (None, f"/{own}")
            assert not api.call("POST", f"/transit/decrypt/{name}", ciphertext=ciphertext).ok
            assert not api.call("POST", f"/{other}/secret/data/{name}", data={}).ok


def test_all_tokens_share_the_owners_rate_limit(cluster, admin, name, tmp_path):
    rate = 2
    # With every holder in every use, each counts them all.
    cluster.cli("key", "create", name, "--purpose", "encrypt", "--threshold", "3", "--rate", str(rate))
    with serving(cluster, name, tmp_path) as owner:
        callers = [*every_kind(owner).values()]
        callers += [child_of(owner.root, "everything", display_name=f"app{number}") for number in range(5)]
        statuses = [encrypt(api, name).status_code for api in reversed(callers)]
        # The limit refills while they are made.
        assert set(statuses) == {200, 429} and rate <= statuses.count(200) <= 2 * rate, statuses
        assert encrypt(admin, name).ok


def test_only_the_vault_api_takes_a_token(cluster, admin, name, tmp_path):
    admin.write(f"/transit/keys/{name}")
    owner = Owner(cluster, name)
    args = "--config", owner.config(tmp_path), "--console", "127.0.0.1:0"
    with Agent(cluster, tmp_path / "agent", args=args) as agent:
        owner.root = Api(agent.vault, owner.token)
        key = f"{agent.gcp}/v1/projects/p/locations/global/keyRings/default/cryptoKeys/{name}"

        def statuses(token):
            bearer = {"headers": {"Authorization": f"Bearer {token}"}, "timeout": PATIENCE_SECONDS}
            return [
                requests.post(f"{key}:encrypt", json={"plaintext": TEXT}, **bearer).status_code,
                requests.get(agent.address("console"), **bearer).status_code,
                requests.get(agent.address("console"), auth=("", token), timeout=PATIENCE_SECONDS).status_code,
            ]

        callers = every_kind(owner)
        for api in callers.pop("owner"), child_of(owner.root):
            assert statuses(api.token) == [200] * 3
        for kind, api in callers.items():
            assert encrypt(api, name).ok and statuses(api.token) == [401] * 3, kind
            keys = dict.fromkeys(("aws_secret_access_key", "aws_session_token"), api.token)
            with pytest.raises(ClientError, match="UnrecognizedClient"):
                aws_client.encrypt(aws_client.connect(agent, aws_access_key_id="ASIA" + "A" * 16, **keys), name)
            assert not api.call("POST", "/auth/token/create", policies=["root"]).ok, kind


def test_sts_and_the_command_line_take_neither_a_token_nor_an_owners_role(cluster, name, tmp_path):
    broker = cluster.identity(f"{name}-broker", ("broker", None))
    with Issuer() as issuer:
        more = f'{allowing(issuer)}[login]\nidentity = "{broker}"\n'
        method = "--method", "jwt", "--issuer", issuer.url, "--audience", issuer.claims()["aud"], "--claim", "sub=*-1"
        cluster.cli("login-role", "add", name, "--broker", f"{name}-broker", *method, "--grant", f"encrypter={name}")
        with serving(cluster, name, tmp_path, more) as owner:
            add_jwt_role(owner.root, name, f"{name}-jobs", issuer, everything=EVERYTHING)
            token = log_in(owner.root, name, role=f"{name}-jobs", jwt=jwt_of(issuer)).token

            def accepted(role, credential):
                form = {"Action": "AssumeRoleWithWebIdentity", "WebIdentityToken": credential}
                form["RoleArn"] = f"arn:aws:iam::123456789012:role/{role}"
                login = "login", "--agent", owner.root.url, "--role", role, "--token-file", "-"
                env = {"XDG_CONFIG_HOME": str(tmp_path / "config")}
                return [
                    requests.post(owner.served.aws, data=form, timeout=PATIENCE_SECONDS).ok,
                    run(BIN / "symbolon", *login, input=credential, env=env, check=False).returncode == 0,
                ]

            for role, credential in (name, token), (f"{name}-jobs", token), (f"{name}-jobs", jwt_of(issuer)):
                assert accepted(role, credential) == [False, False]
            assert accepted(name, jwt_of(issuer)) == [True, True]


def test_only_an_agent_that_marks_the_owner_takes_a_token(cluster, admin, start_agent, name, tmp_path):
    admin.write(f"/transit/keys/{name}")
    with serving(cluster, name, tmp_path) as owner:
        callers = every_kind(owner) | {"child": child_of(owner.root)}
        config = owner.config(tmp_path / "second")
        marking = start_agent(cluster, args=["--config", config])
        config.write_text(config.read_text().replace("delegator = true\n", ""))
        others = [start_agent(cluster, args=["--config", config])]
        # A broker's tokens have no parent in a file, like those of an owner's logins.
        others.append(start_agent(cluster, owner.identity, ["--broker", "--token-file", tmp_path / f"{name}.token"]))
        for kind, api in callers.items():
            assert encrypt(Api(marking.vault, api.token), name).ok, kind
            for other in others:
                status = 200 if kind in ("owner", "child") else 403
                assert encrypt(Api(other.vault, api.token), name).status_code == status, kind
                lookup = Api(other.vault, owner.token).call("POST", "/auth/token/lookup", token=api.token)
                assert lookup.status_code == status, kind
        for other in others:
            root = Api(other.vault, owner.token)
            root.refuses(404, "delegator = true", "/sys/policies/acl/new", policy=EVERYTHING)
            root.refuses(400, "`policies` is not supported", "/auth/token/create", policies=["everything"])


def test_no_policy_lets_a_token_administer(cluster, name, tmp_path):
    with serving(cluster, name, tmp_path) as owner:
        callers = every_kind(owner)
        del callers["owner"]
        assert_statuses(callers, 403, "POST", "/sys/policies/acl/new", policy=EVERYTHING)
        assert_statuses(callers, 403, "DELETE", "/sys/policy/everything")
        assert_statuses(callers, 403, "POST", f"/sys/auth/{name}-new", type="approle")
        assert_statuses(callers, 403, "POST", f"/auth/{name}/role/app/secret-id")
        assert_statuses(callers, 403, "LIST", "/auth/token/accessors")
        assert_statuses(callers, 403, "POST", "/auth/token/create-orphan")
        assert_statuses(callers, 400, "POST", "/auth/token/create", policies=["everything", "another"])


def test_an_owner_is_never_an_administrator_or_operator(own_cluster, tmp_path):
    cluster = own_cluster
    owner = Owner(cluster, "platform", grants=())
    for role in "admin", "operator":
        assert "cannot be both" in refusal(
            cluster, "client", "add", "platform", "--public-key", f"{owner.identity}.pub", "--role", role
        )
        add = "client", "add", f"an-{role}", "--public-key", f"{cluster.identity(f'an-{role}', (role, None))}.pub"
        assert "cannot be both" in refusal(cluster, *add, "--role", "delegator")
        for number, roles in enumerate((f"{role},delegator", f"delegator,{role}")):
            name = f"{role}{number}"
            add = "client", "add", name, "--public-key", f"{cluster.identity(name)}.pub"
            assert "cannot be both" in refusal(cluster, *add, "--role", roles)

    file = tmp_path / "cluster.toml"
    shown = cluster.cli("config", "show")
    for role in "delegator", "operator":
        assert f'roles = ["{role}"]' in shown
        file.write_text(shown.replace(f'roles = ["{role}"]', 'roles = ["delegator", "operator"]', 1))
        assert "cannot be both" in refusal(cluster, "config", "apply", file, "--prune", "--loosen")
    assert cluster.cli("config", "show") == shown


def test_marking_an_administrator_does_not_make_it_an_owner(cluster, tmp_path):
    with marking(cluster, cluster.admin, tmp_path) as root:
        root.refuses(403, "delegator", "/sys/policies/acl/everything", policy=EVERYTHING)
        root.refuses(403, "except to an administrator", "/sys/auth/approle", type="approle")
        root.refuses(403, "delegator", "/auth/token/create", policies=["default"])


def test_a_revocation_that_the_cluster_refuses_is_no_success(cluster, name, tmp_path):
    with serving(cluster, name, tmp_path) as owner:
        accessor = owner.root.call("POST", "/auth/token/create", policies=["default"]).json()["auth"]["accessor"]
        cluster.cli("client", "remove-role", "--role", "delegator", name)
        owner.root.refuses(403, "delegator", "/auth/token/revoke-accessor", accessor=accessor)
