"""What a restore gives back to an owner, and what it says of the changes that its backup lacks."""

from functools import partial

import pytest

from delegated_tokens import (
    add_app_role,
    add_jwt_role,
    allowing,
    child_of,
    encrypt,
    encrypting,
    issue,
    jwt_of,
    listed,
    log_in,
    put_policies,
    records,
    side_by_side,
    try_login,
)
from engine_support import Api, Issuer
from harness import Agent
from owners import Owner
from world import World

KEYS = ("orders", "payroll")
DENIAL = 'path "transit/encrypt/*" { capabilities = ["deny"] }'


class Team:
    """An owner with the policy `app`, and a mount of its own name with the role `app`."""

    def __init__(self, world, name, more="", tenant=None):
        self.world, self.name, self._more = world, name, more
        self.owner = Owner(world.cluster, name, tenant, grants=[("encrypter", "*")])
        self.start()
        self.credentials = add_app_role(self.root, name, "app", app=encrypting(*KEYS))

    def start(self):
        """Starts its agent, for the world's present cluster."""
        config = self.owner.config(self.world.directory, self._more)
        agent = Agent(self.world.cluster, self.world.path(self.name, "agent"), args=["--config", config])
        self.root = Api(self.world.enter_context(agent).vault, self.owner.token)

    def logs_in(self, credentials):
        return try_login(self.root, self.name, **credentials).ok

    def usable_keys(self, credentials=None):
        session = log_in(self.root, self.name, **credentials or self.credentials)
        return [key for key in KEYS if encrypt(session, key).ok]

    def has_nothing(self):
        return not self.root.call("GET", "/sys/policies/acl/app").ok and not self.logs_in(self.credentials)


def create_keys(world):
    for key in (*KEYS, "secrets"):
        world.cli("key", "create", key, "--purpose", "encrypt", "--backup")


def steps(report):
    return "\n".join(step["what"] for step in report["steps"])


@pytest.mark.parametrize(
    "route", ["file", *(pytest.param(route, marks=pytest.mark.long) for route in ("folder", "directories"))]
)
def test_records_come_back_with_their_owner_and_sessions_do_not(route, tmp_path):
    with Issuer() as issuer, World(tmp_path, service=route == "folder") as world:
        create_keys(world)
        team, distrusted = Team(world, "platform", allowing(issuer)), Team(world, "distrusted")
        add_jwt_role(team.root, "jwt", "staff", issuer, staff=encrypting("orders"))
        team.root.write("/sys/auth/platform/tune", max_lease_ttl="2h", description="applications")
        expiring = issue(team.root, "platform", "app", ttl="1h")
        before = records(team.root)
        tenants = Team(world, "tenants", tenant="acme")
        tenants.root.write("/sys/auth/platform", type="jwt")
        of_tenant = records(tenants.root)
        counted = issue(team.root, "platform", "app", num_uses=3)
        tokens = [log_in(team.root, "platform", **counted), child_of(team.root, "app"), child_of(team.root)]
        assert all(encrypt(api, "orders").ok for api in tokens)
        world.back_up()

        world.apply_restore(strict=True, from_directories=route == "directories")
        for one in team, distrusted:
            one.start()
            assert one.has_nothing()
        world.confirm_restore("--except-client", "distrusted")

        for one, saved in (team, before), (tenants, of_tenant):
            one.start()
            assert records(one.root) == saved
        assert not listed(team.root, "/auth/token/accessors") and not world.json("session", "list")["sessions"]
        assert [encrypt(Api(team.root.url, api.token), "orders").status_code for api in tokens] == [403] * 3
        assert team.usable_keys() == team.usable_keys(expiring) == list(KEYS)
        assert not team.logs_in(counted)
        person = log_in(team.root, "jwt", role="staff", jwt=jwt_of(issuer))
        assert [key for key in KEYS if encrypt(person, key).ok] == ["orders"]

        key = f"{distrusted.owner.identity}.pub"
        world.cli("client", "add", "distrusted", "--public-key", key, "--role", "delegator")
        distrusted.start()
        assert records(distrusted.root) == {} and distrusted.has_nothing()


class Withdrawals:
    """Adds to a team what `withdraw` takes away again."""

    def __init__(self, team):
        root, mount = team.root, team.name
        self.team = team
        side_by_side(
            lambda: root.write(f"/auth/{mount}/role/removed", token_policies="app"),
            lambda: root.write(f"/auth/{mount}/role/narrowed", token_policies="app"),
            lambda: root.write(f"/auth/{mount}/role/denied", token_policies="app,denial"),
        )
        logins = (issue(root, mount, role) for role in ("removed", "narrowed", "denied", "app"))
        self.removed, self.narrowed, self.denied, self.destroyed = logins

    def withdraw(self):
        root, roles = self.team.root, f"/auth/{self.team.name}/role"
        side_by_side(
            lambda: put_policies(root, app=encrypting("orders"), denial=encrypting("orders").replace("update", "deny")),
            lambda: root.ok("DELETE", f"{roles}/removed"),
            lambda: root.write(f"{roles}/narrowed", token_policies="default"),
            lambda: root.write(f"{roles}/app/secret-id/destroy", secret_id=self.destroyed["secret_id"]),
        )


def test_an_export_carries_later_withdrawals_over(tmp_path):
    with World(tmp_path, service=False) as world:
        create_keys(world)
        world.cli("audit", "init")
        names = "platform", "dismissed", "pruned", "removed"
        team, dismissed, pruned, removed = side_by_side(*(partial(Team, world, name) for name in names))
        later = Withdrawals(team)
        world.back_up()
        later.withdraw()
        narrowed = records(team.root)
        team.root.write("/auth/platform/role/added", token_policies="app")
        world.cli("client", "remove-role", "dismissed", "--role", "delegator")
        world.cli("client", "remove", "removed")
        head, rest = world.cli("config", "show").split("[clients.pruned]")
        file = f"{head}[clients.pruned]" + rest.replace(', "delegator"', "", 1)
        world.cli("config", "apply", "-", "--prune", "--loosen", input=file)
        assert pruned.has_nothing()
        world.cli("audit", "export", "--out", world.path("history"))

        report = world.apply_restore(strict=True, apply=["--history", world.path("history")])
        updates = "\n".join(report["updates"])
        assert "ACL policy `app` of `platform` was written" in updates
        assert "role `removed` of auth mount `platform` of `platform` was removed" in updates
        assert "role `added` of auth mount `platform` of `platform` was written, and is not restored" in steps(report)
        world.confirm_restore()

        for one in team, dismissed, pruned, removed:
            one.start()
        assert records(team.root) == narrowed
        assert team.usable_keys() == ["orders"]
        assert team.usable_keys(later.narrowed) == team.usable_keys(later.denied) == []
        assert not team.logs_in(later.removed) and not team.logs_in(later.destroyed)
        for one in dismissed, pruned:
            assert one.has_nothing() and encrypt(one.root, "orders").ok
        assert removed.has_nothing()


def test_an_earlier_state_names_the_owners_that_withdrew_something(tmp_path):
    with World(tmp_path, service=True) as world:
        create_keys(world)
        changes = {
            "narrowing": lambda root: put_policies(root, app=encrypting("orders")),
            "removing": lambda root: root.ok("DELETE", "/auth/removing/role/app"),
            "denying": lambda root: put_policies(root, default=DENIAL),
            "dismissed": lambda _: world.cli("client", "remove-role", "dismissed", "--role", "delegator"),
            "widening": lambda root: issue(root, "widening", "app"),
        }
        teams = {team.name: team for team in side_by_side(*(partial(Team, world, name) for name in changes))}
        world.back_up()
        entry = world.json("status")["applied_index"]
        side_by_side(*(partial(change, teams[name].root) for name, change in changes.items()))
        world.back_up()

        named = steps(world.apply_restore(strict=True, deal=["--as-of", entry]))
        assert {name for name in changes if f"client `{name}`" in named} == set(changes) - {"widening"}
        world.confirm_restore("--client", "narrowing")

        for name, team in teams.items():
            team.start()
            if name in ("narrowing", "widening"):
                assert team.usable_keys() == list(KEYS), name
            else:
                assert team.has_nothing(), name
