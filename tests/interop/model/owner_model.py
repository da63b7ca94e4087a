"""An owner in the model: its random commands, and what each of its tokens may do after them.

After a restore its records are those of the last backup, or under the backup service those of some later moment.
No token is left, and no secret id whose uses are counted.
"""

from collections import Counter
from copy import deepcopy
from dataclasses import dataclass, field

from delegated_tokens import (
    EVERYTHING,
    add_app_role,
    child_of,
    encrypt,
    granted,
    issue,
    log_in,
    put_policies,
    records,
    side_by_side,
    try_login,
)
from engine_support import Api
from fronts import Delegated
from model import FRONTS, Model
from owners import Owner
from world import World

KEYS = ("north", "south", "west")
POLICIES = ("red", "green", "blue")
ROLES = ("web", "batch")
MOUNT = "approle"
# Every token has it, so that any may have children.
PARENT = 'path "auth/token/create" { capabilities = ["update"] }'


class OwnerWorld(World):
    """Its agent marks the owner `platform`. `session` is a login whose policy allows everything."""

    owner = None

    @property
    def root(self):
        return Api(self.agent.vault, self.owner.token)

    def start_agent(self):
        self.owner = self.owner or Owner(self.cluster, "platform")
        self.agent_args = ("--config", self.owner.config(self.directory))
        super().start_agent()

    def __enter__(self):
        super().__enter__()
        try:
            self._credentials = add_app_role(self.root, "apps", "all", everything=EVERYTHING)
            self.log_in()
        except BaseException:
            self.close()
            raise
        return self

    def log_in(self):
        self.session = log_in(self.root, "apps", **self._credentials)


@dataclass
class Records:
    # The capability that each policy has for some keys.
    policies: dict = field(default_factory=dict)
    # The policies of each role.
    roles: dict = field(default_factory=dict)
    # By accessor: the role of each secret id, and its uses that are left if they are counted.
    secret_ids: dict = field(default_factory=dict)

    def saved(self):
        uncounted = {accessor: (role, None) for accessor, (role, uses) in self.secret_ids.items() if uses is None}
        return Records(deepcopy(self.policies), dict(self.roles), uncounted)

    def shown(self):
        """In the form of `Access.shown`."""
        shown = {f"policy/{name}": text_of(rules) for name, rules in self.policies.items()}
        for role, policies in self.roles.items():
            shown[f"{MOUNT}/{role}"] = policies, {one for one, of in self.secret_ids.items() if of[0] == role}
        return shown


def text_of(rules):
    return "\n".join(f'path "transit/encrypt/{key}" {{ capabilities = ["{what}"] }}' for key, what in rules.items())


@dataclass(eq=False)
class Token:
    text: str = field(repr=False)
    policies: frozenset
    role: str | None = None
    parent: "Token | None" = None
    has_ended: bool = False

    def is_valid(self):
        return not self.has_ended and (self.parent is None or self.parent.is_valid())


class Access:
    """Keeps to keys of its own, which the ledger's operations leave alone."""

    def __init__(self, world, rng):
        self.world, self.rng, self.records, self.done = world, rng, Records(), Counter()
        self.tokens, self._since_backup = [], []
        # The parameters of a login for every secret id that was ever issued, by accessor.
        self._logins = {}
        for key in KEYS:
            world.cli("key", "create", key, "--purpose", "encrypt", "--backup")
        side_by_side(
            lambda: world.root.write(f"/sys/auth/{MOUNT}", type="approle"),
            lambda: put_policies(world.root, parent=PARENT),
        )
        self.put_policy(dict.fromkeys(KEYS[:2], "update"))
        self.create_token(frozenset(self.records.policies))
        self.check(self.tokens[0])
        self.put_role()
        self.issue_secret_id()

    def step(self):
        """Tokens are checked as soon as a change has returned."""
        weights = {self.put_policy: 3, self.put_role: 1, self.create_token: 2}
        if self.records.policies:
            weights |= {self.remove_policy: 1}
        if self.records.roles:
            weights |= {self.issue_secret_id: 3, self.remove_role: 1}
        if self.records.secret_ids:
            weights |= {self.destroy_secret_id: 1}
        if self._logins:
            weights |= {self.log_in: 6}
        if self._valid():
            weights |= {self.create_child: 2, self.revoke: 1}
        [operation] = self.rng.choices(list(weights), weights.values())
        print(operation.__name__, operation())
        self.done[operation.__name__] += 1
        self._since_backup.append(self.records.saved())
        for token in self.tokens[-1], self.rng.choice(self.tokens), *self._valid()[-2:]:
            self.check(token)

    def _valid(self):
        return [token for token in self.tokens if token.is_valid()]

    def _some(self, items):
        return self.rng.sample(sorted(items), self.rng.randint(1, len(items)))

    def _api(self, token):
        return Api(self.world.agent.vault, token.text)

    def check(self, token):
        for key in KEYS:
            found = {self.records.policies.get(policy, {}).get(key) for policy in token.policies}
            is_allowed = token.is_valid() and "update" in found and "deny" not in found
            reply = encrypt(self._api(token), key)
            assert reply.status_code == (200 if is_allowed else 403), f"{token}, {key}: {reply.text}"
            self.done["allowed" if is_allowed else "denied"] += 1

    def put_policy(self, rules=None):
        name = self.rng.choice(POLICIES)
        rules = rules or {key: self.rng.choice(("update", "update", "deny")) for key in self._some(KEYS)}
        put_policies(self.world.root, **{name: text_of(rules)})
        self.records.policies[name] = rules
        return name, rules

    def remove_policy(self):
        name = self.rng.choice(sorted(self.records.policies))
        self.world.root.ok("DELETE", f"/sys/policies/acl/{name}")
        del self.records.policies[name]
        return name

    def put_role(self):
        """Tokens keep the policies that the role had when they logged in."""
        role, policies = self.rng.choice(ROLES), self._some(POLICIES)
        self.world.root.write(f"/auth/{MOUNT}/role/{role}", token_policies=[*policies, "parent"])
        self.records.roles[role] = frozenset(policies)
        return role, policies

    def remove_role(self):
        role = self.rng.choice(sorted(self.records.roles))
        self.world.root.ok("DELETE", f"/auth/{MOUNT}/role/{role}")
        del self.records.roles[role]
        self.records.secret_ids = {one: of for one, of in self.records.secret_ids.items() if of[0] != role}
        for token in self.tokens:
            token.has_ended |= token.role == role
        return role

    def issue_secret_id(self):
        role, uses = self.rng.choice(sorted(self.records.roles)), self.rng.choice((None, None, 1, 2))
        login = issue(self.world.root, MOUNT, role, num_uses=uses or 0)
        found = self.world.root.write(f"/auth/{MOUNT}/role/{role}/secret-id/lookup", secret_id=login["secret_id"])
        self._logins[found["secret_id_accessor"]] = login
        self.records.secret_ids[found["secret_id_accessor"]] = role, uses
        return role, uses

    def destroy_secret_id(self):
        accessor = self.rng.choice(list(self.records.secret_ids))
        role, _ = self.records.secret_ids.pop(accessor)
        self.world.root.write(f"/auth/{MOUNT}/role/{role}/secret-id-accessor/destroy", secret_id_accessor=accessor)
        return role

    def log_in(self, accessor=None):
        """Also with a secret id that has ended."""
        accessor = accessor or self.rng.choice(list(self._logins))
        reply = try_login(self.world.root, MOUNT, **self._logins[accessor])
        if accessor not in self.records.secret_ids:
            # Failures are limited.
            assert reply.status_code in (400, 429), reply.text
            return "refused"
        role, uses = self.records.secret_ids[accessor]
        self.records.secret_ids[accessor] = role, uses and uses - 1
        if uses == 1:
            del self.records.secret_ids[accessor]
        self.tokens.append(Token(granted(self.world.root, reply).token, self.records.roles[role], role))
        return self.tokens[-1]

    def create_token(self, policies=None):
        policies = policies or frozenset(self._some(POLICIES))
        api = child_of(self.world.root, *sorted(policies), "parent", no_parent=self.rng.random() < 0.5)
        self.tokens.append(Token(api.token, policies))
        return self.tokens[-1]

    def create_child(self):
        """With fewer policies it may do more, since one may deny."""
        parent = self.rng.choice([token for token in self._valid() if token.parent is None])
        policies = frozenset(self._some(parent.policies))
        self.tokens.append(Token(child_of(self._api(parent), *sorted(policies)).token, policies, parent=parent))
        return self.tokens[-1]

    def revoke(self):
        token = self.rng.choice(self._valid())
        self.world.root.ok("POST", "/auth/token/revoke", token=token.text)
        token.has_ended = True
        return token

    def shown(self):
        """The text of each policy, and of each role its policies and the accessors of its secret ids."""
        found = records(self.world.root)
        shown = {place: found[place] for name in POLICIES if (place := f"policy/{name}") in found}
        for place in (f"{MOUNT}/{role}" for role in ROLES):
            if role := found.get(place):
                shown[place] = set(role["token_policies"]) - {"parent"}, role["secret_ids"]
        return shown

    def note_backup(self):
        self._since_backup = [self.records.saved()]

    def note_restore(self):
        shown = self.shown()
        possible = self._since_backup if self.world.has_service else self._since_backup[:1]
        matching = [one for one in possible if one.shown() == shown]
        assert matching, f"the restored records were never backed up: {shown}"
        self.records = matching[-1]
        for token in self.tokens:
            token.has_ended = True
        self.check_all()

    def check_all(self):
        assert self.shown() == self.records.shown()
        # Those that work come first, before the failures reach their limit.
        for accessor in sorted(self._logins, key=lambda one: one not in self.records.secret_ids):
            self.log_in(accessor)
        for token in self.tokens:
            self.check(token)


class OwnerModel(Model):
    """Some of its keys are used with a delegated token, and the owner's commands fall between its steps."""

    fronts = (*FRONTS, Delegated)

    def __init__(self, world, rng):
        self.access = Access(world, rng)
        super().__init__(world, rng)

    def step(self):
        super().step()
        if self.rng.random() < 0.5:
            self.access.step()

    def back_up(self, _=None):
        super().back_up()
        self.access.note_backup()

    def lose_every_node(self):
        super().lose_every_node()
        self.world.log_in()
        self.access.note_restore()

    def check_ledger(self):
        self.access.check_all()
        return super().check_ledger()
