"""Approvals of what delegated tokens ask for, and the rules that bind an owner's own commands."""

import secrets
from contextlib import contextmanager

import pytest

from delegated_tokens import (
    EVERYTHING,
    add_app_role,
    add_jwt_role,
    allowing,
    child_of,
    encrypt,
    encrypting,
    jwt_of,
    log_in,
    proposal_of,
    put_policies,
    records,
    side_by_side,
)
from engine_support import Api, Issuer
from owner_site import cedar_policy, refusal, serving

PERSON = "alice@example.com"


@pytest.fixture
def approver(cluster, name):
    """The first member of the group `name`."""
    identity = cluster.identity(f"{name}-erin", ("auditor", "*"))
    cluster.cli("group", "add", name, f"{name}-erin")
    return identity


@contextmanager
def guarded_key(cluster, name):
    """The key `name`, which takes one approval to rotate or to encrypt with."""
    cluster.cli("key", "create", name, "--purpose", "encrypt")
    actions = 'action in [Action::"rotate key", Action::"encrypt"]'
    forbid = f'@approval("1 of {name}") forbid (principal, {actions}, resource == Key::"{name}");'
    with cedar_policy(cluster, name, forbid):
        yield


def propose_rotation(api, key):
    return proposal_of(api.call("POST", f"/transit/keys/{key}/rotate"))


def state(cluster, proposal):
    return cluster.json("approval", "show", proposal)["state"]


def test_neither_the_owner_nor_the_subject_approves_for_a_token(cluster, approver, name, tmp_path):
    alice = cluster.identity(f"{name}-alice", ("auditor", "*"))
    cluster.cli("client", "subjects", f"{name}-alice", PERSON)
    with Issuer() as issuer, serving(cluster, name, tmp_path, allowing(issuer)) as owner, guarded_key(cluster, name):
        cluster.cli("group", "add", name, name, f"{name}-alice")
        add_jwt_role(owner.root, name, "staff", issuer, everything=EVERYTHING)
        jwts = (jwt_of(issuer, sub=subject) for subject in (PERSON, "bob"))
        hers, another = (log_in(owner.root, name, role="staff", jwt=jwt) for jwt in jwts)
        for api in hers, child_of(hers, display_name="bob"):
            for proposal in propose_rotation(api, name), proposal_of(encrypt(api, name)):
                for identity in owner.identity, alice:
                    assert "own" in refusal(cluster, "approval", "approve", proposal, identity=identity)
                assert state(cluster, proposal) == "waiting"
                assert "/staff/alice-example.com" in cluster.cli("approval", "show", proposal, identity=approver)

        cluster.cli("approval", "approve", proposal_of(encrypt(hers, name)), identity=approver)
        assert encrypt(hers, name).ok
        # The approval is hers alone.
        proposal_of(encrypt(owner.root, name))
        cluster.cli("approval", "approve", proposal_of(encrypt(another, name)), identity=alice)
        assert encrypt(another, name).ok


def test_a_token_cannot_cast_its_owners_vote(cluster, agent, approver, name, tmp_path):
    with serving(cluster, name, tmp_path) as owner, guarded_key(cluster, name):
        cluster.cli("group", "add", name, name)
        proposal = propose_rotation(Api(agent.vault, agent.token), name)
        put_policies(owner.root, everything=EVERYTHING)
        api = child_of(owner.root, "everything")
        assert not api.call("POST", "/sys/control-group/authorize", accessor=proposal).ok
        (tmp_path / "token").touch(0o600)
        (tmp_path / "token").write_text(api.token)
        assert api.token not in refusal(cluster, "approval", "approve", proposal, identity=tmp_path / "token")
        assert state(cluster, proposal) == "waiting"
        cluster.cli("approval", "approve", proposal, identity=owner.identity)
        assert state(cluster, proposal) != "waiting"


def test_proposals_lapse_when_a_policy_of_their_token_changes(cluster, approver, name, tmp_path):
    with serving(cluster, name, tmp_path) as owner, guarded_key(cluster, name):
        root = owner.root
        put_policies(root, **dict.fromkeys(("narrowed", "removed", "kept"), EVERYTHING))
        tokens = {policy: child_of(root, policy) for policy in ("narrowed", "removed", "kept")}
        tokens["written later"] = child_of(root, "kept", "later")
        proposals = {kind: propose_rotation(api, name) for kind, api in tokens.items()}
        side_by_side(
            lambda: put_policies(root, narrowed=encrypting(name), later='path "*" { capabilities = ["deny"] }'),
            lambda: root.ok("DELETE", "/sys/policies/acl/removed"),
        )
        kept = proposals.pop("kept")
        for kind, proposal in proposals.items():
            assert state(cluster, proposal) == "expired", kind
            assert "expired" in refusal(cluster, "approval", "approve", proposal, identity=approver)
        assert len(cluster.json("key", "show", name)["versions"]) == 1
        cluster.cli("approval", "approve", kept, identity=approver)
        assert len(cluster.json("key", "show", name)["versions"]) == 2


def test_a_proposal_does_not_outlast_the_role_of_its_token(cluster, approver, name, tmp_path):
    with serving(cluster, name, tmp_path) as owner, guarded_key(cluster, name):
        credentials = add_app_role(owner.root, name, "app", everything=EVERYTHING)
        proposal = propose_rotation(log_in(owner.root, name, **credentials), name)
        owner.root.ok("DELETE", f"/auth/{name}/role/app")
        owner.root.write(f"/auth/{name}/role/app", token_policies="everything")
        refusal(cluster, "approval", "approve", proposal, identity=approver)
        assert len(cluster.json("key", "show", name)["versions"]) == 1


def widening_calls(mount):
    """Every kind of command by which an owner can let somebody do more."""
    role = f"/auth/{mount}/role/app"
    return [
        ("POST", "/sys/policies/acl/new", {"policy": EVERYTHING}),
        ("POST", "/sys/policy/app", {"policy": EVERYTHING}),
        # It may be one that denies.
        ("DELETE", "/sys/policies/acl/app", {}),
        ("POST", f"/sys/auth/{mount}-new", {"type": "approle"}),
        ("POST", f"/sys/auth/{mount}/tune", {"max_lease_ttl": "9h"}),
        ("POST", f"/auth/{mount}/role/new", {"token_policies": "app"}),
        ("POST", role, {"token_policies": "app,new"}),
        ("POST", f"{role}/role-id", {"role_id": "chosen"}),
        ("POST", f"{role}/custom-secret-id", {"secret_id": secrets.token_hex(20)}),
        ("POST", f"{role}/secret-id", {}),
    ]


def forbid_adding(name):
    return f'forbid (principal == Client::"{name}", action == Action::"add client", resource);'


@pytest.mark.parametrize(
    ("annotation", "words", "has_tenant"),
    [
        ("", "policy", False),
        ("", "policy", True),
        ('@approval("1 of GROUP")', "approv", False),
        ('@second_factor("required")', "second", False),
    ],
    ids=["plain", "in a tenant", "approval", "second factor"],
)
def test_a_forbid_on_add_client_binds_an_owner(cluster, approver, annotation, words, has_tenant, name, tmp_path):
    with serving(cluster, name, tmp_path, tenant=name if has_tenant else None) as owner:
        add_app_role(owner.root, name, "app", app=encrypting(name))
        child, before = child_of(owner.root), records(owner.root)
        with cedar_policy(cluster, name, annotation.replace("GROUP", name) + forbid_adding(name)):
            for api in owner.root, child:
                for method, path, body in widening_calls(name):
                    api.refuses(403, words, path, method, **body)
            assert records(owner.root) == before
        put_policies(child, new=EVERYTHING)
        assert records(owner.root) == before | {"policy/new": EVERYTHING}


def test_the_approval_of_an_owners_command_carries_it_out(cluster, approver, name, tmp_path):
    with serving(cluster, name, tmp_path) as owner:
        cluster.cli("group", "add", name, name)
        with cedar_policy(cluster, name, f'@approval("1 of {name}")' + forbid_adding(name)):
            for policy, api in ("own", owner.root), ("childs", child_of(owner.root)):
                proposal = proposal_of(api.call("POST", f"/sys/policies/acl/{policy}", policy=encrypting("orders")))
                shown = cluster.cli("approval", "show", proposal, identity=approver)
                assert "".join(f"\n    | {line}" for line in encrypting("orders").splitlines()) in shown
                assert "own" in refusal(cluster, "approval", "approve", proposal, identity=owner.identity)
                assert f"policy/{policy}" not in records(owner.root)
                cluster.cli("approval", "approve", proposal, identity=approver)
                assert records(owner.root)[f"policy/{policy}"] == encrypting("orders")


def test_an_approved_policy_binds_when_the_approval_returns(cluster, approver, name, tmp_path):
    with serving(cluster, name, tmp_path) as owner:
        put_policies(owner.root, app=encrypting("orders"))
        token = child_of(owner.root, "app")
        with cedar_policy(cluster, name, f'@approval("1 of {name}")' + forbid_adding(name)):
            proposal = proposal_of(owner.root.call("POST", "/sys/policies/acl/app", policy=encrypting("other")))

            def rights():
                reply = token.call("POST", "/sys/capabilities-self", paths=["transit/encrypt/orders"])
                return reply.json()["capabilities"]

            assert rights() != ["deny"]
            cluster.cli("approval", "approve", proposal, identity=approver)
            assert rights() == ["deny"]
