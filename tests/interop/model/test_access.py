"""A restore gives back the same rules: random ones, by each of the three routes.

SYMBOLON_MODEL_SEEDS=FIRST:END selects the seeds. Each takes the next route.
"""

import random
import tomllib
from base64 import b64encode

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from engine_support import Api
from postgres_server import Postgres, Shop
from sweeps import seeded
from vault_support import client_of
from world import Refused, World

ROUTES = ("file", "folder", "directories")
TENANTS = ("acme", "globex")
MOUNTS = ("apps/prod", "apps/staging")
KEYS = ("plain", "acme/a", "globex/a")
DOMAINS = ("example.org", "example.net")
ACCOUNTS = ("ann", "deploy")
TEXT = b64encode(b"text").decode()
SSH_KEY = (
    ed25519.Ed25519PrivateKey.generate()
    .public_key()
    .public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    .decode()
)


class BrokerWorld(World):
    """Its agent has a registered identity, since the administrator changes with the cluster."""

    def start_agent(self):
        identity = self.path("broker")
        if not identity.exists():
            self.cli("identity", "new", "--file", identity)
            self.cli("client", "add", "broker", "--public-key", f"{identity}.pub", "--role", "broker")
        self.path("agent", "toml").write_text(f'[login]\nidentity = "{identity}"\n')
        self.agent_args = ("--config", self.path("agent", "toml"))
        super().start_agent()


class Rules:
    """Random rules, and the calls that they decide."""

    def __init__(self, world, dice):
        self.world, self.dice, self.clients, self.revoked = world, dice, {}, set()
        self._add_keys()
        self._add_people()
        self._add_authorities()

    @property
    def admin(self):
        return Api(self.world.agent.vault, self.world.agent.token)

    def _some(self, items):
        return self.dice.sample(items, self.dice.randint(1, len(items) - 1))

    def _add_keys(self):
        cli = self.world.cli
        for tenant in TENANTS:
            cli("tenant", "add", tenant)
        for key in (*KEYS, "secrets"):
            cli("key", "create", key, "--purpose", "encrypt", "--backup")
        self.locked = self._some(KEYS)
        for key in self.locked:
            cli("key", "policy", key, "--deletion-lock", "on", "--min-deletion-wait", f"{self.dice.randint(1, 9)}d")
        for mount in MOUNTS:
            self.admin.write(f"/sys/mounts/{mount}", type="kv-v2")
            self.admin.write(f"/{mount}/data/db", data={"of": mount})
        self.admin.write(f"/{self.dice.choice(MOUNTS)}/config", cas_required=True)
        cli("cluster", "settings", "--enable", "strict-mounts")

    def _add_people(self):
        cli = self.world.cli
        for tenant in (*TENANTS, None):
            self.clients[tenant] = self.world.cluster.identity(f"of-{tenant}", ("encrypter", "*"), tenant=tenant)
        grants = [f"encrypter={key}" for key in self._some(KEYS)]
        grants += [f"secret-reader=@{self.dice.choice(MOUNTS)}/*", "key-admin=plain"]
        cli("login-role", "add", "ci", "--method", "approle", "--broker", "broker", *(f"--grant={g}" for g in grants))
        cli("login-role", "secret-id", "ci", "erin", "--out", self.world.path("secret-id"))
        cli("client", "subjects", "erin", "erin")
        cli("group", "add", "leads", "erin")
        policy = self.world.path("policy")
        policy.write_text(
            '@approval("1 of leads") forbid (principal, action == Action::"rotate key", resource);\n'
            f'forbid (principal == Client::"of-None", action, resource == Key::"{self.dice.choice(KEYS)}");'
        )
        cli("policy", "put", "rules", policy)

    def _add_authorities(self):
        pki, ssh = self.admin.enable("pki", "pki"), self.admin.enable("ssh", "ssh")
        for key in "pki/ca", "ssh/ca":
            self.world.cli("key", "create", key, "--backup")
        pki.write("root/generate/existing", key_ref="pki/ca", common_name="Root", ttl="8760h")
        ssh.write("config/ca", key_ref="ssh/ca")
        domain = self.dice.choice(DOMAINS)
        pki.write("roles/web", allowed_domains=domain, allow_subdomains=True, key_type="ec", ttl="1h")
        ssh.write("roles/users", key_type="ca", allow_user_certificates=True, allowed_users=self.dice.choice(ACCOUNTS))
        for certificate in self._some([pki.write("issue/web", common_name=f"www.{domain}") for _ in range(4)]):
            pki.write("revoke", certificate=certificate["certificate"])
            self.revoked.add(int(certificate["serial_number"].replace(":", ""), 16))

    def _succeeds(self, *args, **more):
        try:
            self.world.cli(*args, **more)
        except Refused:
            return False
        return True

    def decisions(self):
        """Whether each call is allowed. None of them changes a rule."""
        secret_id = self.world.path("secret-id").read_text().strip()
        login = self.admin.ok("POST", "/auth/approle/login", role_id="ci", secret_id=secret_id)
        session = Api(self.world.agent.vault, login.json()["auth"]["client_token"])
        found = {}
        for key in KEYS:
            for tenant, identity in self.clients.items():
                out = self.world.path("sealed")
                found["encrypt", tenant, key] = self._succeeds("encrypt", key, "--out", out, identity=identity)
        found["session encrypts"] = session.call("POST", "/transit/encrypt/plain", plaintext=TEXT).ok
        for key in self.locked:
            found["delete", key] = self._succeeds("key", "delete", key, "--confirm", key)
        for mount in (*MOUNTS, "apps/other"):
            read = session.call("GET", f"/{mount}/data/db")
            found["read", mount] = read.ok and read.json()["data"]["data"]["of"]
            found["write", mount] = self.admin.call("POST", f"/{mount}/data/new", data={}).ok
        for domain in DOMAINS:
            found["issue", domain] = self.admin.call("POST", "/pki/issue/web", common_name=f"www.{domain}").ok
        for account in ACCOUNTS:
            signed = self.admin.call("POST", "/ssh/sign/users", public_key=SSH_KEY, valid_principals=account)
            found["log in as", account] = signed.ok
        found["rotate"] = session.call("POST", "/transit/keys/plain/rotate").ok
        (proposal,) = self.world.json("approval", "list")["proposals"]
        approve = ("approval", "approve", proposal["digest"])
        found["approve one's own"] = self._succeeds(*approve, identity=self.world.approver)
        return found

    def listed_as_revoked(self):
        return {entry.serial_number for entry in x509.load_der_x509_crl(self.admin.ok("GET", "/pki/crl").content)}

    def configuration(self):
        """Without the cluster's id and its administrators, which founding gives it."""
        shown = tomllib.loads(self.world.cli("config", "show"))
        shown["clients"] = {name: one for name, one in shown["clients"].items() if "admin" not in one.get("roles", ())}
        return shown | {"cluster": None}


@pytest.fixture(scope="module")
def postgres(tmp_path_factory, require):
    with Postgres(tmp_path_factory.mktemp("postgres"), require) as postgres:
        yield postgres


@seeded("SYMBOLON_MODEL_SEEDS", range(3))
def test_a_restore_keeps_every_rule_and_allows_nothing_new(seed, postgres, name, tmp_path):
    route = ROUTES[seed % len(ROUTES)]
    with BrokerWorld(tmp_path, service=route == "folder") as world:
        rules = Rules(world, random.Random(seed))
        shop = Shop(world.agent, postgres, name)
        lease = shop.lease()
        decisions, configuration = rules.decisions(), rules.configuration()
        assert not decisions["approve one's own"] and {True, False} <= set(decisions.values())
        world.back_up()

        world.lose_every_node(strict=True, from_directories=route == "directories")
        left = {step["kind"] for step in world.json("restore", "status")["steps"]}
        assert left - {"backup", "steward", "lost"} == {"database"}
        assert rules.configuration() == configuration
        assert rules.decisions() == decisions
        assert rules.listed_as_revoked() == rules.revoked
        world.cli("restore", "confirm", "--mount", "db")
        shop.vault = client_of(world.agent)
        assert shop.holds(lease)
        shop.vault.sys.revoke_lease(lease.id)
        assert shop.holds()
