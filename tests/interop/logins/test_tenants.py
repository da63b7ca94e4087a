"""Two tenants with every role on every name. Neither reaches anything of the other, or of the root."""

import hvac
import pytest
from botocore.exceptions import ClientError
from google.api_core.exceptions import GoogleAPICallError
from hvac.exceptions import Forbidden, VaultError

import aws_client
import gcp_client
from harness import BIN, Agent, Cluster, run, wait_for
from issuer import AUDIENCE
from login_support import TEXT, assume_role, decrypt, encrypt, log_in

ROLES = ["key-admin", "signer", "encrypter", "decrypter", "deriver", "secret-reader", "secret-writer", "secret-admin"]


class Tenant:
    """Has the same names as every other: the Transit key `orders`, the secret `db`, an AWS alias and a Google key."""

    def __init__(self, name, agent, token, aws):
        self.name, self.agent, self.token = name, agent, token
        self.vault, self.kms = hvac.Client(agent.vault, token), aws_client.connect(agent, **aws)
        self.google, self.location = gcp_client.connect(agent, token), f"projects/{name}/locations/global"
        self.vault.secrets.transit.create_key("orders")
        self.vault.secrets.transit.update_key_configuration("orders", deletion_allowed=True)
        self.ciphertext = encrypt(self.vault, "orders")
        self.vault.secrets.kv.v2.create_or_update_secret("db", {"owner": name})
        self.vault.sys.enable_secrets_engine("kv-v2", f"kv-{name}")
        self.arn = aws_client.create(self.kms)
        self.kms.create_alias(AliasName="alias/cards", TargetKeyId=self.arn)
        self.blob = aws_client.encrypt(self.kms, "alias/cards")
        ring = self.google.create_key_ring(parent=self.location, key_ring_id=f"ring-{name}", key_ring={}).name
        self.google_key = gcp_client.create(self.google, ring, "files")
        self.google_ciphertext = gcp_client.encrypt(self.google, self.google_key)

    def assert_intact(self):
        assert decrypt(self.vault, self.ciphertext, "orders") == TEXT
        assert self.vault.read("secret/data/db")["data"]["data"] == {"owner": self.name}
        assert aws_client.decrypt(self.kms, self.blob, KeyId="alias/cards") == b"data"
        assert gcp_client.decrypt(self.google, self.google_key, self.google_ciphertext) == b"data"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.cli("secret", "put", "root-secret", input="of the root")
        cluster.cli("key", "create", "root-key", "--purpose", "encrypt")
        yield cluster


@pytest.fixture(scope="module")
def acme(cluster, tmp_path_factory):
    """With a client's identity, and credentials from files."""
    cluster.cli("tenant", "add", "acme")
    identity = cluster.identity("acme-app", *((role, "*") for role in ROLES), tenant="acme")
    with Agent(cluster, tmp_path_factory.mktemp("agent"), identity) as agent:
        tenant = Tenant("acme", agent, agent.token, {})
        tenant.identity = identity
        yield tenant


@pytest.fixture(scope="module")
def shop(cluster, issuer, tmp_path_factory):
    """With sessions."""
    cluster.cli("tenant", "add", "shop")
    identity = cluster.identity("broker", ("broker", None))
    method = ["--method", "jwt", "--issuer", issuer.url, "--audience", AUDIENCE, "--claim", "sub=*"]
    grants = [f"--grant={role}=*" for role in ROLES]
    cluster.cli("login-role", "add", "shop", "--broker", "broker", "--tenant", "shop", *method, *grants)
    with Agent(cluster, tmp_path_factory.mktemp("agent"), identity, ["--broker"]) as agent:
        token = log_in(agent, "shop", issuer.token()).token
        yield Tenant("shop", agent, token, assume_role(agent, "shop", issuer.token()))


@pytest.fixture(params=["client", "session"])
def pair(request, acme, shop):
    """An intruder, and the other tenant."""
    yield (acme, shop) if request.param == "client" else (shop, acme)
    acme.assert_intact()
    shop.assert_intact()


def test_their_names_lie_below_the_tenant(cluster, acme, shop):
    keys = {key["name"] for key in cluster.json("key", "list")["keys"]}
    assert {"acme/transit/orders", "shop/transit/orders", "shop/secrets", "acme/ring-acme/files"} <= keys
    assert cluster.cli("secret", "get", "@shop/secret/db", "--field", "owner") == "shop"
    assert [(one["name"], one["clients"], one["login_roles"]) for one in cluster.json("tenant", "list")["tenants"]] == [
        ("acme", ["acme-app"], []),
        ("shop", [], ["shop"]),
    ]


def test_replacing_a_role_does_not_free_it_from_its_tenant_by_omission(cluster, acme, shop):
    with pytest.raises(AssertionError, match="from tenant shop"):
        cluster.cli("login-role", "add", "shop", "--replace", "--method", "approle", "--broker", "broker")
    assert "only in tenant acme" in cluster.cli("client", "list")


def test_confining_a_client_names_the_patterns_that_it_loses(cluster, acme, name):
    public = f"{cluster.identity(name, ('signer', 'release'), ('secret-reader', 'db/*'), ('auditor', '*'))}.pub"
    confine = ["client", "add", name, "--public-key", public, "--tenant", "acme", "--role", "broker"]
    told = run(BIN / "symbolon", *confine, env=cluster.env()).stderr
    assert "`release` covers nothing" in told and "`db/*` covers nothing" in told and "`*`" not in told


def test_through_vault(pair):
    own, other = pair
    calls = [
        ("GET", "transit/keys/orders", None),
        ("POST", "transit/decrypt/orders", {"ciphertext": other.ciphertext}),
        ("DELETE", "transit/keys/orders", None),
        ("GET", "secret/data/db", None),
        ("DELETE", "secret/metadata/db", None),
        ("DELETE", f"sys/mounts/kv-{other.name}", None),
    ]
    inside = hvac.Client(own.vault.url, own.token, namespace=other.name)
    for method, path, body in calls:
        with pytest.raises(Forbidden):
            inside.adapter.request(method, f"/v1/{path}", json=body)
    for method, path, body in calls[:2] + calls[3:4]:
        for prefix in (f"{other.name}/", f"%2e%2e%2f{other.name}/", f"{own.name}/%2e%2e%2f{other.name}/"):
            with pytest.raises(VaultError):
                own.vault.adapter.request(method, f"/v1/{prefix}{path}", json=body)
    with pytest.raises(VaultError):
        decrypt(own.vault, other.ciphertext, "orders")
    assert own.vault.read("secret/data/root-secret") is own.vault.read("transit/keys/root-key") is None
    assert own.vault.list("secret/metadata")["data"]["keys"] == ["db"]
    assert own.vault.list("transit/keys")["data"]["keys"] == ["orders"]
    assert own.vault.sys.list_mounted_secrets_engines()["data"].keys() == {"secret/", "transit/", f"kv-{own.name}/"}


def test_through_aws(pair):
    own, other = pair
    uuid = other.arn.rpartition("/")[2]
    for key in (other.arn, uuid, f"{other.name}/aws/{uuid}", f"../{other.name}/secrets", "alias/root-key", "root-key"):
        for call, more in (
            (own.kms.describe_key, {}),
            (own.kms.decrypt, {"CiphertextBlob": other.blob}),
            (own.kms.schedule_key_deletion, {}),
        ):
            with pytest.raises(ClientError):
                call(KeyId=key, **more)
        with pytest.raises(ClientError):
            own.kms.update_alias(AliasName="alias/cards", TargetKeyId=key)
    with pytest.raises(ClientError):
        aws_client.decrypt(own.kms, other.blob)
    assert [alias["TargetKeyId"] for alias in own.kms.list_aliases()["Aliases"]] == [own.arn.rpartition("/")[2]]
    listed = {key["KeyId"] for key in own.kms.list_keys()["Keys"]}
    assert listed == {own.arn.rpartition("/")[2], "transit/orders", "secrets", f"ring-{own.name}/files"}


@pytest.mark.parametrize("connect", [gcp_client.connect, gcp_client.connect_grpc])
def test_through_google(pair, connect):
    own, other = pair
    google = connect(own.agent, own.token)
    moved = other.google_key.replace(other.location, own.location)
    for key in (other.google_key, moved, f"{own.location}/keyRings/{other.name}/cryptoKeys/secrets"):
        with pytest.raises(GoogleAPICallError):
            gcp_client.decrypt(google, key, other.google_ciphertext)
        with pytest.raises(GoogleAPICallError):
            google.destroy_crypto_key_version(name=gcp_client.version(key))
    with gcp_client.refused("PERMISSION_DENIED"):
        google.list_key_rings(parent=other.location)
    rings = {ring.name.rpartition("/")[2] for ring in google.list_key_rings(parent=own.location)}
    assert f"ring-{own.name}" in rings and not any(other.name in ring for ring in rings)


def test_through_the_command_line(cluster, acme, shop):
    def attempt(*args):
        return run(BIN / "symbolon", *args, "-o", "json", env=cluster.env(acme.identity), check=False)

    for command in (
        ["key", "show", "shop/transit/orders"],
        ["key", "show", "shop/absent"],
        ["key", "suspend", "root-key"],
        ["key", "create", "shop/planted"],
        ["secret", "get", "@shop/secret/db"],
        ["secret", "delete", "root-secret"],
        ["catalog", "remove", "shop/aws/alias/cards"],
        ["client", "list"],
        ["session", "list"],
        ["login-role", "show", "shop"],
        ["tenant", "list"],
    ):
        assert "permission_denied" in attempt(*command).stderr, command
    assert "start with its name and a slash" in attempt("key", "create", "orders").stderr
    for listing in ("key", "secret", "catalog"):
        shown = attempt(listing, "list").stdout
        assert "acme/" in shown and "shop/" not in shown and "root-" not in shown, listing
    for command in ("audit log", "audit log --node node1", "events", "status", "backup status"):
        assert "shop/" not in attempt(*command.split()).stdout, command


@pytest.mark.long
def test_a_warning_about_backups_counts_no_key_of_another(cluster, acme, shop):
    auditor = cluster.identity("acme-auditor", ("auditor", "*"), tenant="acme")
    wait_for("the event", lambda: "no backup of" in cluster.cli("events", identity=auditor), interval=2)
    assert "key versions" not in cluster.cli("events", identity=auditor)
