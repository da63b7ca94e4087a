"""An owner's records and sessions, as its identity, its role and the cluster change."""

import pytest

from delegated_tokens import (
    EVERYTHING,
    add_app_role,
    child_of,
    encrypt,
    encrypting,
    issue,
    listed,
    log_in,
    put_policies,
    records,
    try_login,
)
from engine_support import Api
from harness import wait_for
from owner_site import marking, refusal, serving


def set_up(cluster, owner):
    """Makes a key and a mount with the owner's name. Returns the parameters of a login, and tokens of every kind."""
    cluster.cli("key", "create", owner.name, "--purpose", "encrypt")
    credentials = add_app_role(owner.root, owner.name, "app", app=EVERYTHING)
    logged_in = log_in(owner.root, owner.name, **credentials)
    tokens = [logged_in, child_of(logged_in), child_of(owner.root, "app"), child_of(owner.root, "app", no_parent=True)]
    assert statuses(tokens, owner.name) == {200}
    return credentials, tokens


def statuses(tokens, key):
    return {encrypt(api, key).status_code for api in tokens}


@pytest.mark.parametrize("overlap", [(), ("--overlap", "1h")], ids=["at once", "with an overlap"])
def test_a_new_identity_keeps_the_records_and_ends_the_sessions(cluster, overlap, name, tmp_path):
    with serving(cluster, name, tmp_path) as owner:
        credentials, tokens = set_up(cluster, owner)
        before = records(owner.root)
        owner.identity = cluster.identity(f"{name}-next")
        cluster.cli("client", "set-identity", name, "--public-key", f"{owner.identity}.pub", *overlap)
        assert statuses(tokens, name) == {403}
        if overlap:
            # Agents get the new identity one after the other.
            assert records(owner.root) == before
            assert encrypt(log_in(owner.root, name, **credentials), name).ok

    with owner.agent(tmp_path) as agent:
        root = Api(agent.vault, owner.token)
        assert records(root) == before
        assert statuses([Api(agent.vault, api.token) for api in tokens], name) == {403}
        assert encrypt(log_in(root, name, **credentials), name).ok


@pytest.mark.parametrize("removal", [("remove-role", "--role", "delegator"), ("remove",)], ids=["role", "client"])
def test_records_and_sessions_end_with_the_owner(cluster, removal, name, tmp_path):
    with serving(cluster, name, tmp_path) as owner:
        credentials, tokens = set_up(cluster, owner)
        cluster.cli("client", *removal, name)
        assert statuses(tokens, name) == {403}
        assert not try_login(owner.root, name, **credentials).ok
        assert owner.root.call("POST", "/sys/policies/acl/new", policy=EVERYTHING).status_code == 403

        add = "client", "add", name, "--public-key", f"{owner.identity}.pub"
        cluster.cli(*add, "--role", "delegator,encrypter", "--key", name)
        wait_for("the agent to see the owner", lambda: owner.root.call("GET", "/sys/auth").ok)
        assert records(owner.root) == {} and not listed(owner.root, "/auth/token/accessors")
        # The same names bring no session and no secret id back.
        again = add_app_role(owner.root, name, "app", app=EVERYTHING)
        assert statuses(tokens, name) == {403}
        assert not try_login(owner.root, name, **again | {"secret_id": credentials["secret_id"]}).ok
        assert encrypt(log_in(owner.root, name, **again), name).ok


@pytest.mark.parametrize("nodes", [(1,), pytest.param((2, 3), marks=pytest.mark.long)], ids=str)
def test_everything_works_with_one_node_down(own_cluster, nodes, tmp_path):
    cluster = own_cluster
    for key in "orders", "payroll":
        cluster.cli("key", "create", key, "--purpose", "encrypt")
    with serving(cluster, "platform", tmp_path) as owner:
        root = owner.root
        for node in nodes:
            cluster.kill(node)
            mount = f"without{node}"
            add_app_role(root, mount, "app", app=encrypting("orders", "payroll"))
            once = issue(root, mount, "app", num_uses=1)
            logged_in, created = log_in(root, mount, **once), child_of(root, "app")
            assert not try_login(root, mount, **once).ok
            logged_in.ok("POST", "/auth/token/renew-self")
            assert statuses([logged_in, created], "payroll") == {200}

            put_policies(root, app=encrypting("orders"))
            assert statuses([logged_in, created], "payroll") == {403}
            assert statuses([logged_in, created], "orders") == {200}
            root.ok("POST", "/auth/token/revoke", token=created.token)
            root.ok("DELETE", f"/sys/auth/{mount}")
            assert statuses([logged_in, created], "orders") == {403}
            cluster.start(node)


def test_below_its_state_version_the_hint_is_to_upgrade(cluster_of_version_3, tmp_path):
    cluster = cluster_of_version_3
    cluster.cli("key", "create", "orders", "--purpose", "encrypt")
    identity = cluster.identity("platform", ("encrypter", "orders"))
    appoint = "client", "add", "platform", "--public-key", f"{identity}.pub", "--role", "delegator"
    assert "cluster upgrade --to 4" in refusal(cluster, *appoint)

    with marking(cluster, identity, tmp_path) as root:
        for method, path, body in (
            ("POST", "/sys/policies/acl/app", {"policy": EVERYTHING}),
            ("LIST", "/sys/policies/acl", {}),
            ("POST", "/sys/auth/approle", {"type": "approle"}),
            ("POST", "/auth/approle/role/app", {"token_policies": "app"}),
            ("POST", "/auth/token/create", {"policies": ["app"]}),
        ):
            root.refuses(400, "cluster upgrade", path, method, **body)
        assert statuses([root, child_of(root)], "orders") == {200}

        cluster.cli("cluster", "upgrade", "--to", "4", "--wait", "1m")
        cluster.cli(*appoint)
        credentials = add_app_role(root, "approle", "app", app=encrypting("orders"))
        assert encrypt(log_in(root, "approle", **credentials), "orders").ok

        accessor = root.ok("GET", "/sys/auth/approle").json()["data"]["accessor"]
        own_key = {"policy": encrypting(f"{{{{identity.entity.aliases.{accessor}.metadata.key}}}}")}
        of_version_5 = {
            "/sys/config/administration": {"by_policy": True},
            "/identity/group": {"type": "external"},
            "/sys/policies/acl/app": own_key,
        }
        for path, body in of_version_5.items():
            root.refuses(400, "cluster upgrade --to 5", path, "POST", **body)
        cluster.cli("cluster", "upgrade", "--to", "5", "--wait", "1m")
        wait_for("a group", lambda: root.call("POST", "/identity/group", type="external").ok)
        for path, body in of_version_5.items():
            root.write(path, **body)
        assert encrypt(log_in(root, "approle", **credentials), "orders").status_code == 403
        made = root.write("/auth/approle/role/app/secret-id", metadata='{"key": "orders"}')
        credentials["secret_id"] = made["secret_id"]
        assert encrypt(log_in(root, "approle", **credentials), "orders").ok
