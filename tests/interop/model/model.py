"""Ordinary operations, and a ledger of what they acknowledged.

Each record must give its bytes at the end, unless its destruction was acknowledged and waited out, or it was lost with
the cluster before a backup had to hold it. No record ever gives other bytes. Most waiting times last a week, so a date
of destruction that nobody asked for counts as a loss at once.
"""

import itertools
import re
from collections import Counter
from contextlib import contextmanager, suppress

from fronts import Aws, Cli, Google, Secrets, Vault
from harness import wait_for
from world import Refused, Unknown

FRONTS = (Cli, Vault, Aws, Google)
# Requests that the agent makes for one call, at most about.
REQUESTS = 8


class Loss(AssertionError):
    """The ledger and the cluster disagree."""


class Model:
    fronts = FRONTS

    def __init__(self, world, rng):
        self.world, self.rng, self.records, self.done = world, rng, [], Counter()
        self._numbers = itertools.count()
        self.secrets = Secrets(world)
        self.keys, self._withdrawn = [self.secrets], [self.secrets]
        self.put_secret(self.secrets)
        self.back_up()

    def step(self):
        """A random operation, which may meet a rejected approval or a killed agent."""
        weights = {
            self.create: 2, self.write: 10, self.read: 2, self.put_secret: 2, self.rotate: 5, self.rewrap: 3,
            self.trim: 3, self.restore_version: 1, self.suspend: 1, self.resume: 4, self.delete: 3, self.cancel: 3,
            self.create_again: 1, self.destroy: 1, self.back_up: 1, self.restart_service: 1,
        }  # fmt: skip
        [operation] = self.rng.choices(list(weights), weights.values())
        # Faults show where operations meet, so many go to a key that was just withdrawn.
        undoes = operation in (self.resume, self.cancel, self.restore_version, self.create_again)
        key = self.rng.choice(self._withdrawn[-2:] if undoes or self.rng.random() < 0.3 else self.keys)
        if operation in (self.delete, self.trim, self.suspend) and key is not self.secrets:
            self._withdrawn.append(key)
        action, request = self.rng.choice(("destroy", "revoke", "suspend")), self.rng.randint(1, REQUESTS)
        match self.rng.randrange(8):
            case 0 | 1 if operation in (self.delete, self.trim, self.suspend):
                with self.approval_rejected(f"{action} key"):
                    self.run(operation, key)
            case 2 | 3 if not isinstance(key, Cli):
                with self.agent_killed(request):
                    self.run(operation, key)
            case _:
                self.run(operation, key)
        self.check_dates(key)

    def run(self, operation, key):
        try:
            operation(key)
            self.done[operation.__name__] += 1
            print(operation.__name__, key)
        except (Refused, Unknown) as error:
            print(operation.__name__, key, f"{type(error).__name__}: {error}"[:300])

    @contextmanager
    def approval_rejected(self, action):
        world, policy = self.world, self.world.path("approval", "cedar")
        print("approval is needed to", action)
        policy.write_text(f'@approval("1 of custodians") forbid (principal, action == Action::"{action}", resource);')
        world.cli("policy", "put", "approval", policy)
        yield
        for proposal in world.json("approval", "list", identity=world.approver)["proposals"]:
            world.cli("approval", "reject", proposal["digest"], identity=world.approver)
            self.done["rejection"] += 1
        world.cli("policy", "remove", "approval")

    @contextmanager
    def agent_killed(self, request):
        world = self.world
        world.relay.kill_before(request, world.agent.kill)
        yield
        world.relay.kill_before(0, None)
        if world.agent.process.poll() is not None:
            print("the agent was killed before its request", request)
            self.done["kill"] += 1
            world.start_agent()
            # A change that was on its way is ordered before this one.
            world.cli("group", "add", f"fence{next(self._numbers)}", "erin")

    def create(self, _=None, front=None, for_macs=None):
        front = front or self.rng.choice(self.fronts)
        for_macs = self.rng.random() < 0.4 if for_macs is None else for_macs
        self.keys.append(front(self.world, f"key{next(self._numbers)}", for_macs))
        return self.keys[-1]

    def create_again(self, key):
        key.create_again()

    def write(self, key):
        record = key.write(self._data())
        record.is_backed_up = self.world.has_service
        self.records.append(record)

    def put_secret(self, _):
        # A path that no backup knows starts again at version 1 after a restore.
        counts = Counter(one.stored for one in self.records if one.key is None and not one.may_be_lost)
        path = self.rng.choice([path for path, count in counts.items() if count < 3] + [f"s{next(self._numbers)}"])
        self.records.append(self.secrets.put(path, self._data(), through_vault=self.rng.random() < 0.5))

    def _data(self):
        return f"data{next(self._numbers)}-{self.rng.getrandbits(64):x}".encode()

    def read(self, _):
        self._read(self.rng.choice(self.records))

    @staticmethod
    def _read(record):
        if record.read(record.stored) != record.expected:
            raise Loss(f"other bytes from version {record.version} of {record.key or record.stored}")

    def _under(self, names, versions=None):
        return [one for one in self.records if one.key in names and (versions is None or one.version in versions)]

    def _any_version(self, key):
        return self.rng.choice(self.world.json("key", "show", key.names()[0])["versions"])["version"]

    def rotate(self, key):
        key.rotate()

    def rewrap(self, key):
        if key is self.secrets:
            self.world.cli("secret", "rewrap", "--all")
        for record in [one for one in self._under(key.names()[:1]) if one.is_ciphertext][-3:]:
            record.stored = key.rewrap(record)
            record.version, record.deletions = key.current(), set()

    def suspend(self, key):
        key.suspend()

    def resume(self, key):
        key.resume()

    @contextmanager
    def _deleting(self, records, deletion):
        """A deletion counts unless it is refused."""
        affected = [record for record in records if deletion not in record.deletions]
        for record in affected:
            record.deletions.add(deletion)
        try:
            yield
        except Refused:
            for record in affected:
                record.deletions.discard(deletion)
            raise

    def delete(self, key):
        with self._deleting(self._under(key.names()), "key"):
            key.delete()

    def cancel(self, key):
        key.cancel()
        for record in self._under(key.names()):
            record.deletions.discard("key")

    def trim(self, key):
        version = self._any_version(key)
        with self._deleting(self._under(key.names()[:1], key.trimmed(version)), "version"):
            key.trim(version)

    def restore_version(self, key):
        version = self._any_version(key)
        if isinstance(key, Google):
            key.restore_version(version)
        else:
            key.administer("undelete", "--version", version)
        for record in self._under(key.names()[:1], {version}):
            record.deletions.discard("version")

    def destroy(self, key):
        """Waits out a deletion. Only keys of the command line have no minimum waiting time."""
        if not isinstance(key, Cli):
            raise Refused("it would take a week")
        version = self._any_version(key)
        with self._deleting(self._under(key.names(), {version}), "version"), suppress(Unknown):
            key.trim(version, wait="1s")
        for record in self._under(key.names(), {version}):
            record.may_be_lost = True

        def is_destroyed():
            versions = self.world.json("key", "show", key.name)["versions"]
            return any(one["version"] == version and one["state"] == "destroyed" for one in versions)

        wait_for("the erasure", is_destroyed)

    def back_up(self, _=None):
        self.world.back_up()
        for record in self.records:
            record.is_backed_up = True

    def restart_service(self, _):
        if self.world.has_service:
            self.world.service.kill()
            self.world.start_service()

    def lose_every_node(self):
        print("every node is lost")
        self.world.lose_every_node()
        with suppress(Refused):
            self.world.cli("policy", "remove", "approval")
        for record in self.records:
            record.may_be_lost |= not record.is_backed_up
            # A restored deletion has no date.
            record.deletions = set()
        for key in self.keys:
            self.check_dates(key)

    def check_dates(self, key):
        """Nothing is due to be destroyed unless that was asked for after it was written."""
        for name in key.names():
            kept = [one for one in self._under([name]) if not one.deletions and not one.may_be_lost]
            shown = self.world.json("key", "show", name) if kept else {"versions": [], "scheduled": []}
            dated = {one["version"] for one in shown["versions"] if one["destroy_at"] or one["state"] == "destroyed"}
            dated |= {one["version"] for one in shown["scheduled"] if one["action"] == "destroy"}
            for record in kept:
                if dated & {record.version, None}:
                    raise Loss(f"a destruction that nobody asked for awaits version {record.version} of {name}")

    def check_ledger(self):
        """Undoes what an administrator can, and reads everything. Returns how many records gave their bytes."""
        for key in self.keys:
            self.check_dates(key)
            if isinstance(key, Vault):
                self._try("catalog", "remove", key.name)
        for key in self.world.json("key", "list")["keys"]:
            self._recover(key["name"])
        self.world.agent.stop()
        self.world.start_agent()
        count = 0
        for record in self.records:
            try:
                self._read(record)
                count += 1
            except Refused as error:
                if not record.may_be_lost:
                    raise Loss(f"version {record.version} of {record.key or record.stored} is lost: {error}") from error
        return count

    def _recover(self, name):
        # The first may only cancel the deletion of the whole key.
        for command in "undelete", "undelete", "resume":
            self._try("key", command, name)
        shown = self.world.json("key", "show", name)
        if (shown["min_version"] or 1) > 1:
            self._try("key", "policy", name, "--min-version", 1)
        for version in (one["version"] for one in shown["versions"] if one["state"] == "revoked"):
            if proposal := re.search("[0-9a-f]{64}", self._try("key", "reopen", name, "--version", version)):
                self.world.cli("approval", "approve", proposal[0], identity=self.world.approver)

    def _try(self, *command):
        """Returns the refusal, if any."""
        try:
            self.world.cli(*command)
        except Refused as error:
            return str(error)
        return ""
