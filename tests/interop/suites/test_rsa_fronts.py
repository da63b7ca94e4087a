"""RSA generation through each API of the agent.

Calls that must find their job unfinished queue behind jobs of 4096 bits, which are then cancelled. Only the long
tests finish a generation.
"""

import base64
import hashlib
import json
import re
import secrets
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
import requests
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding
from hvac.exceptions import VaultDown

import aws_client
import gcp_client
from engine_support import Api
from harness import BIN, PATIENCE_SECONDS, Agent, Cluster, Process, run, wait_for
from owners import Owner
from suite_support import MESSAGE, RsaKey, written
from vault_support import b64, client_of

MODULE = BIN / "libsymbolon_pkcs11.so"
GENERATION_SECONDS = 900
GOES_ON = "The job goes on"
RING = f"{gcp_client.LOCATION}/keyRings/default"
ROOT_CA = {"common_name": "Root", "ttl": "24h"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def agent(cluster, tmp_path_factory):
    directory = tmp_path_factory.mktemp("agent")
    with Agent(cluster, directory, args=["--pkcs11", directory / "socket", "--pkcs11-generate", "hsm/"]) as agent:
        yield agent


@pytest.fixture(scope="module")
def vault(agent):
    return Api(agent.vault, agent.token)


def pkcs11_command(*args):
    return ["pkcs11-tool", "--module", MODULE, "--token-label", "rsa", *args]


def pkcs11_env(agent):
    return {"SYMBOLON_PKCS11_SOCKET": str(agent.directory / "socket")}


def google_rsa(algorithm):
    return {"purpose": "ASYMMETRIC_SIGN", "version_template": {"algorithm": f"RSA_SIGN_{algorithm}"}}


def states(cluster, prefix):
    """Those of each version, for each key below a prefix."""
    keys = [key for key in cluster.json("key", "list")["keys"] if key["name"].startswith(prefix)]
    return {key["name"]: [version["state"] for version in key["versions"]] for key in keys}


def only_key(cluster, prefix):
    [(name, versions)] = states(cluster, prefix).items()
    return name, versions


def ssh_ca_name(mount, number):
    """A name that the agent derives for the RSA key of an SSH CA."""
    tag = b"symbolon/agent-key-name/v1"
    digest = hashlib.sha256(len(tag).to_bytes(4, "big") + tag + number.to_bytes(4, "big") + b"ssh")
    return f"{mount}/ca-{digest.hexdigest()[:8]}"


def finish(cluster, key):
    run(BIN / "symbolon", "key", "wait", key, env=cluster.env(), timeout=GENERATION_SECONDS)


def repeat(api, path, /, **body):
    """Repeats a call for as long as its job goes on."""
    deadline = time.monotonic() + GENERATION_SECONDS
    while (reply := api.call("POST", path, **body)).status_code == 503 and time.monotonic() < deadline:
        pass
    assert reply.ok, reply.text
    return reply.json()


def assert_goes_on(reply):
    assert reply.status_code == 503 and GOES_ON in reply.text, reply.text


def cancel_all(cluster, prefix):
    for key, versions in reversed(states(cluster, prefix).items()):
        if "pending" in versions:
            # It may have finished since.
            run(BIN / "symbolon", "key", "cancel", key, env=cluster.env(), check=False)


def token_with(served, owner, *capabilities):
    """The API for a token that has these capabilities on every path."""
    root, policy = Api(served.vault, owner.token), "-".join(capabilities)
    root.write(f"/sys/policies/acl/{policy}", policy=f'path "*" {{ capabilities = {json.dumps(capabilities)} }}')
    return Api(served.vault, root.ok("POST", "/auth/token/create", policies=[policy]).json()["auth"]["client_token"])


@pytest.fixture(scope="module")
def first(cluster, agent, vault, tmp_path_factory, require):
    """The replies to calls whose jobs could not finish. They are made side by side, some also at a second agent."""
    require("pkcs11-tool")
    RsaKey(cluster, "old")
    for engine, mount in ("pki", "pki"), ("pki", "gone"), ("ssh", "ssh"):
        vault.enable(engine, mount)
    # One of these may be quick, but not all.
    for number in range(4):
        cluster.cli("key", "create", f"ahead/{number}", "--suite", "rsa", "--bits", "4096", "--no-wait")
    kms = aws_client.connect(agent)
    # As in an SDK's own retries.
    kms.meta.events.register("before-send", lambda request, **_: request.headers.update({"amz-sdk-invocation-id": "1"}))
    generate = [sys.executable, Path(__file__).with_name("generate_pair.py"), MODULE, "earlier", "mine"]
    with (
        Agent(cluster, tmp_path_factory.mktemp("second")) as other,
        Process(generate, other.directory / "pkcs11.log", pkcs11_env(agent)) as program,
        ThreadPoolExecutor(16) as pool,
    ):

        def at_both(path, **body):
            return [pool.submit(api.call, "POST", path, **body) for api in (vault, Api(other.vault, other.token))]

        calls = {
            "create": at_both("/transit/keys/new", type="rsa-3072"),
            "rotate": at_both("/transit/keys/old/rotate"),
            "root": at_both("/pki/root/generate/internal", **ROOT_CA),
            "request": at_both("/gone/intermediate/generate/internal", key_type="rsa"),
            "ssh": at_both("/ssh/config/ca", key_type=None),
            "aws": [pool.submit(kms.create_key, KeySpec="RSA_3072", KeyUsage="SIGN_VERIFY") for _ in range(2)],
        }
        replies = {name: [call.result() for call in both] for name, both in calls.items()}
        program.wait_for("its job", lambda: states(cluster, "hsm/"))
    return SimpleNamespace(**replies)


@pytest.fixture(scope="module")
def unblocked(cluster, first):
    """Only the jobs that tests finish are left."""
    for prefix in "new", "gone/", "ssh/", "aws/", "ahead/":
        cancel_all(cluster, prefix)


@pytest.mark.usefixtures("first")
class TestWhileTheJobRuns:
    def test_transit_has_one_job_for_a_key_and_deleting_cancels_it(self, cluster, agent, vault, first):
        for reply in first.create:
            assert_goes_on(reply)
        for other in ({"type": "rsa-2048"}, {"type": "ed25519"}, {"type": "rsa-3072", "auto_rotate_period": "720h"}):
            vault.refuses(400, "RSA with 3072 bits", "/transit/keys/new", **other)
        transit = client_of(agent).secrets.transit
        for call in (transit.read_key, transit.rotate_key, lambda name: transit.sign_data(name, b64(MESSAGE))):
            with pytest.raises(VaultDown, match="being generated"):
                call("new")
        assert "new" not in transit.list_keys()["data"]["keys"]
        transit.delete_key("new")
        assert states(cluster, "new") == {"new": ["failed"]}
        vault.refuses(404, "", "/transit/keys/new", "GET")
        assert vault.write("/transit/keys/new", type="ed25519")["type"] == "ed25519"

    def test_encrypting_begins_no_job(self, cluster, vault):
        vault.refuses(400, "not supported", "/transit/encrypt/upsert", type="rsa-2048", plaintext="")
        assert not states(cluster, "upsert")

    def test_a_rotation_has_one_job_and_the_old_version_signs(self, cluster, vault, first):
        for reply in first.rotate:
            assert_goes_on(reply)
        assert states(cluster, "old") == {"old": ["active", "pending"]}
        assert vault.write("/transit/sign/old", input=b64(MESSAGE))["key_version"] == 1

    def test_joining_a_rotation_takes_the_right_to_rotate(self, cluster, tmp_path):
        with Agent(cluster, tmp_path, cluster.identity("only-signs", ("signer", "*"))) as signer:
            Api(signer.vault, signer.token).refuses(403, "rotate key", "/transit/keys/old/rotate")

    @pytest.mark.parametrize("actions", ['Action::"rotate key"', 'Action::"rotate key", Action::"set key policy"'])
    def test_a_rotation_that_was_approved_is_joined(self, cluster, tmp_path, name, actions):
        RsaKey(cluster, name)
        approver = cluster.identity(f"{name}-approver", ("auditor", "*"))
        cluster.cli("group", "add", name, f"{name}-approver")
        rule = f'forbid (principal, action in [{actions}], resource == Key::"{name}");'
        cluster.cli("policy", "put", name, "-", input=f'@approval("1 of {name}") {rule}')
        config = written(tmp_path / "agent.toml", "timeout_seconds = 2\n")
        with Agent(cluster, tmp_path / "agent", args=["--config", config]) as served:
            refused = Api(served.vault, served.token).call("POST", f"/transit/keys/{name}/rotate")
        assert refused.status_code == 403 and states(cluster, name) == {name: ["active"]}
        cluster.cli("approval", "approve", re.search("[0-9a-f]{64}", refused.text)[0], identity=approver)
        with Agent(cluster, tmp_path / "restarted", args=["--config", config]) as served:
            assert_goes_on(Api(served.vault, served.token).call("POST", f"/transit/keys/{name}/rotate"))
        assert states(cluster, name) == {name: ["active", "pending"]}
        assert "agent.awaited" not in cluster.cli("approval", "list")
        cancel_all(cluster, name)

    @pytest.mark.parametrize("labels_take_approvals", [False, True])
    def test_a_rotation_that_takes_a_second_factor_is_repeated(self, cluster, tmp_path, name, labels_take_approvals):
        RsaKey(cluster, name)
        if labels_take_approvals:
            cluster.cli("group", "add", name, "admin")
            rule = f'forbid (principal, action == Action::"set key policy", resource == Key::"{name}");'
            cluster.cli("policy", "put", f"{name}-labels", "-", input=f'@approval("1 of {name}") {rule}')
        identity, factor, token = cluster.identity(name, ("key-admin", "*")), tmp_path / "factor", tmp_path / "token"
        cluster.cli("identity", "new", "--file", factor)
        cluster.cli("client", "credential", "add", name, "--public-key", f"{factor}.pub")
        actions = 'action in [Action::"rotate key", Action::"set key policy"]'
        rule = f'@second_factor("required") forbid (principal, {actions}, resource == Key::"{name}");'
        cluster.cli("policy", "put", name, "-", input=rule)
        written(token, secrets.token_hex(16)).chmod(0o600)
        client = f'[[client]]\nidentity = "{identity}"\nsecond_factor = "{factor}"\ntoken_file = "{token}"\n'
        config = written(tmp_path / "agent.toml", f"timeout_seconds = 2\n{client}")
        with Agent(cluster, tmp_path / "agent", args=["--config", config]) as served:
            for _ in range(2):
                assert_goes_on(Api(served.vault, token.read_text()).call("POST", f"/transit/keys/{name}/rotate"))
            Api(served.vault, served.token).refuses(403, "second", f"/transit/keys/{name}/rotate")
        assert states(cluster, name) == {name: ["active", "pending"]}
        assert "agent.awaited" not in cluster.cli("approval", "list")
        cancel_all(cluster, name)

    def test_a_token_that_may_only_create_begins_no_job(self, cluster, tmp_path, name):
        owner = Owner(cluster, name)
        with owner.agent(tmp_path) as served:
            token = token_with(served, owner, "create")
            token.refuses(403, "`update`", f"/transit/keys/{name}", type="rsa-2048")
            token.refuses(400, "not supported", f"/transit/encrypt/{name}", type="rsa-2048", plaintext="")
        assert not states(cluster, name)

    def test_a_ca_skips_the_names_that_others_have_taken(self, cluster, vault, tmp_path):
        ca, names = vault.enable("ssh", "taken"), [ssh_ca_name("taken", number) for number in range(3)]
        # The same creator, but no deletion wait.
        cluster.cli("key", "create", names[0], "--suite", "rsa", "--bits", "4096", "--no-wait")
        rival = cluster.identity("rival", ("key-admin,signer", "*"))
        with Agent(cluster, tmp_path, rival) as other, ThreadPoolExecutor() as pool:
            # The same settings, but another creator.
            for api, name in zip((Api(other.vault, other.token, "taken"), ca), names[1:], strict=True):
                call = pool.submit(api.call, "POST", "config/ca")
                wait_for("a job or a reply", lambda name=name, call=call: states(cluster, name) or call.done())
                assert states(cluster, name) == {name: ["pending"]}, call.result().text
            cancel_all(cluster, "taken/")

    def test_a_root_has_one_job_of_vaults_default_size(self, cluster, vault, first):
        for reply in first.root:
            assert_goes_on(reply)
        vault.refuses(400, "RSA with 2048 bits", "/pki/root/generate/internal", key_bits=4096, **ROOT_CA)
        assert only_key(cluster, "pki/")[1] == ["pending"]
        vault.refuses(404, "", "/pki/issuers", "LIST")

    def test_disabling_a_mount_cancels_its_job_unless_it_is_refused(self, cluster, vault, first, tmp_path):
        for reply in first.request:
            assert_goes_on(reply)
        identity = cluster.identity("only-cancels", ("key-admin", "gone/ca-*"), ("auditor", "*"))
        with Agent(cluster, tmp_path, identity) as other:
            Api(other.vault, other.token).refuses(403, "", "/sys/mounts/gone", "DELETE")
        assert only_key(cluster, "gone/")[1] == ["pending"]
        vault.ok("DELETE", "/sys/mounts/gone")
        assert only_key(cluster, "gone/")[1] == ["failed"]

    def test_an_ssh_ca_is_told_of_the_job_that_it_leaves(self, cluster, vault, first):
        for reply in first.ssh:
            assert_goes_on(reply)
        key, _ = only_key(cluster, "ssh/")
        vault.refuses(400, "RSA with 4096 bits", "/ssh/config/ca", key_bits=2048)
        assert key in vault.warnings("/ssh/config/ca", key_type="ed25519")
        vault.ok("DELETE", "/ssh/config/ca")
        assert states(cluster, key) == {key: ["failed"]}

    def test_aws_shows_a_key_as_creating(self, cluster, agent, first):
        kms, (shown, again) = (aws_client.connect(agent), (reply["KeyMetadata"] for reply in first.aws))
        key = shown["Arn"]
        assert shown == again == aws_client.describe(kms, key)
        assert (shown["KeyState"], shown["Enabled"], shown["KeySpec"]) == ("Creating", False, "RSA_3072")
        assert key in [listed["KeyArn"] for listed in kms.list_keys()["Keys"]]
        kms.create_alias(AliasName="alias/release", TargetKeyId=key)
        kms.tag_resource(KeyId=key, Tags=[{"TagKey": "team", "TagValue": "build"}])
        with aws_client.refused("KMSInvalidState", "being created"):
            kms.sign(KeyId="alias/release", Message=MESSAGE, SigningAlgorithm="RSASSA_PSS_SHA_256")
        for call in kms.get_public_key, kms.disable_key, kms.enable_key:
            with aws_client.refused("KMSInvalidState", "being created"):
                call(KeyId=key)
        kms.schedule_key_deletion(KeyId=key)
        assert only_key(cluster, "aws/")[1] == ["failed"]
        with aws_client.refused("NotFound", "cancelled"):
            aws_client.describe(kms, key)

    @pytest.mark.parametrize("connect", [gcp_client.connect, gcp_client.connect_grpc])
    def test_google_shows_a_version_as_pending(self, agent, name, connect):
        client, settings = connect(agent), google_rsa("PKCS1_4096_SHA512")
        key = gcp_client.create(client, RING, name, settings, labels={"team": "build"})
        version = gcp_client.version(key)
        [shown] = client.list_crypto_key_versions(parent=key)
        assert (shown.state.name, shown.algorithm.name) == ("PENDING_GENERATION", "RSA_SIGN_PKCS1_4096_SHA512")
        assert not shown.generate_time
        assert [dict(one.labels) for one in client.list_crypto_keys(parent=RING) if one.name == key] == [
            {"team": "build"}
        ]
        with gcp_client.refused("ALREADY_EXISTS"):
            gcp_client.create(client, RING, name, settings)
        for call in (
            lambda: client.asymmetric_sign({"name": version, "data": MESSAGE}),
            lambda: client.get_public_key(name=version),
            lambda: gcp_client.add_version(client, key),
        ):
            with gcp_client.refused("FAILED_PRECONDITION", "PENDING_GENERATION"):
                call()
        failed = client.destroy_crypto_key_version(name=version)
        assert failed.state.name == "GENERATION_FAILED" and "cancelled" in failed.generation_failure_reason
        gcp_client.create(client, RING, name, gcp_client.ED25519)
        assert not client.get_crypto_key(name=key).labels

    def test_google_adds_a_pending_version_to_an_imported_key(self, cluster, agent, name):
        client, key = (gcp_client.connect(agent), f"{RING}/cryptoKeys/{RsaKey(cluster, name).name}")
        second = gcp_client.add_version(client, key)
        shown = [version.state.name for version in client.list_crypto_key_versions(parent=key)]
        assert shown == ["ENABLED", "PENDING_GENERATION"]
        client.destroy_crypto_key_version(name=second)
        assert states(cluster, name) == {name: ["active", "failed"]}

    def test_a_program_that_asks_for_another_size_under_its_label_is_refused(self, cluster, agent):
        command = pkcs11_command("--keypairgen", "--key-type", "rsa:3072", "--label", "mine")
        assert run(*command, env=pkcs11_env(agent), check=False).returncode
        assert only_key(cluster, "hsm/")[1] == ["pending"]

    @pytest.mark.parametrize("tenant", [None, "acme"])
    def test_a_token_with_policies_begins_and_cancels_jobs(self, cluster, tmp_path, name, tenant):
        owner = Owner(cluster, name, tenant=tenant)
        with owner.agent(tmp_path) as served, ThreadPoolExecutor() as pool:
            root = Api(served.vault, owner.token)
            token = token_with(served, owner, "create", "update", "delete")
            prefix = f"{tenant}/{name}" if tenant else name
            for engine, path, body in (("ssh", "config/ca", {}), ("transit", "keys/new", {"type": "rsa-4096"})):
                mount = token.at(root.enable(engine, f"{name}-{engine}").mount)
                waiting = pool.submit(mount.call, "POST", path, **body)
                wait_for("its job", lambda below=f"{prefix}-{engine}/": states(cluster, below))
                mount.ok("DELETE", path)
                # A client would repeat the call after a 5xx, and so begin the job again.
                assert waiting.result().status_code == 400 or GOES_ON in waiting.result().text
                assert only_key(cluster, f"{prefix}-{engine}/")[1] == ["failed"]


@pytest.mark.long
@pytest.mark.usefixtures("unblocked")
class TestOnceTheJobIsDone:
    def test_a_late_repeat_of_a_rotation_does_not_rotate_again(self, cluster, agent, vault, start_agent):
        finish(cluster, "old")
        reply = vault.ok("POST", "/transit/keys/old/rotate").json()
        assert "earlier call" in reply["warnings"][0]
        shown = reply["data"]
        assert (shown["latest_version"], shown["type"], shown["imported_key"]) == (2, "rsa-2048", True)
        assert shown["imported_key_allow_rotation"]
        assert states(cluster, "old") == {"old": ["rotated", "active"]}

        der = vault.ok("GET", "/transit/export/public-key/old/2?format=der").json()["data"]["keys"]["2"]
        signature = vault.write("/transit/sign/old", input=b64(MESSAGE), signature_algorithm="pkcs1v15")["signature"]
        signature = base64.b64decode(signature.removeprefix("vault:v2:"))
        public = serialization.load_der_public_key(base64.b64decode(der))
        public.verify(signature, MESSAGE, padding.PKCS1v15(), hashes.SHA256())

        assert aws_client.describe(aws_client.connect(agent), "old")["Origin"] == "AWS_KMS"
        versions = gcp_client.connect(agent).list_crypto_key_versions(parent=f"{RING}/cryptoKeys/old")
        assert [(bool(one.import_time), bool(one.generate_time)) for one in versions] == [(True, False), (False, True)]
        console = start_agent(cluster, args=["--console", "127.0.0.1:0"])
        url, headers = (f"{console.address('console')}/key?name=old", {"Authorization": f"Bearer {console.token}"})
        page = requests.get(url, headers=headers, timeout=PATIENCE_SECONDS).text
        assert "version 1 was once whole" in page and "threshold 2: the private key of version 2 was never" in page

        with ThreadPoolExecutor() as pool:
            pool.submit(vault.call, "POST", "/transit/keys/old/rotate")
            wait_for("the next rotation", lambda: len(states(cluster, "old")["old"]) == 3)
            cancel_all(cluster, "old")

    def test_the_vault_command_gets_the_root_that_an_earlier_call_began(self, cluster, agent, vault, tool):
        key, _ = only_key(cluster, "pki/")
        finish(cluster, key)
        env = {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token, "DBUS_SESSION_BUS_ADDRESS": "disabled:"}
        fields = [f"{name}={value}" for name, value in ROOT_CA.items()]
        made = run(tool("vault"), "write", "-field=certificate", "pki/root/generate/internal", *fields, env=env)
        root = x509.load_pem_x509_certificate(made.stdout.encode())
        root.verify_directly_issued_by(root)
        assert root.public_key().key_size == 2048
        assert states(cluster, "pki/") == {key: ["active"]}

        # The same call never brings back a key that has left the mount.
        vault.ok("DELETE", "/pki/root")
        with ThreadPoolExecutor() as pool:
            pool.submit(vault.call, "POST", "/pki/root/generate/internal", **ROOT_CA)
            [second] = wait_for("another job", lambda: states(cluster, "pki/").keys() - {key})
            vault.call("DELETE", f"/pki/key/{second}")
        assert states(cluster, second)[second] != ["pending"]

    def test_a_program_that_is_started_again_gets_its_key(self, cluster, agent, tmp_path):
        key, _ = only_key(cluster, "hsm/")
        command = pkcs11_command("--keypairgen", "--key-type", "rsa:2048", "--label", "mine")
        made = run(*command, env=pkcs11_env(agent), timeout=GENERATION_SECONDS).stdout
        assert "never extractable, local" in made
        assert states(cluster, "hsm/") == {key: ["active"]}
        listed = run(*pkcs11_command("--list-objects"), env=pkcs11_env(agent)).stdout
        assert len(re.findall("label: +mine", listed)) == 2 and "earlier" not in listed
        files = ["--input-file", written(tmp_path / "message", MESSAGE), "--output-file", tmp_path / "signature"]
        key_id = re.search(r"ID: +(\w+)", made)[1]
        run(*pkcs11_command("--sign", "--id", key_id, "--mechanism", "SHA256-RSA-PKCS", *files), env=pkcs11_env(agent))
        public = serialization.load_pem_public_key(cluster.cli("key", "export-public", key).encode())
        public.verify((tmp_path / "signature").read_bytes(), MESSAGE, padding.PKCS1v15(), hashes.SHA256())


@pytest.mark.long
def test_google_enables_a_version_once_it_is_generated(cluster, agent, name):
    client = gcp_client.connect_grpc(agent)
    version = gcp_client.version(gcp_client.create(client, RING, name, google_rsa("PSS_2048_SHA256")))
    finish(cluster, name)
    shown = client.get_crypto_key_version(name=version)
    assert (shown.state.name, shown.algorithm.name) == ("ENABLED", "RSA_SIGN_PSS_2048_SHA256") and shown.generate_time
    public = serialization.load_pem_public_key(client.get_public_key(name=version).pem.encode())
    signature = client.asymmetric_sign({"name": version, "data": MESSAGE}).signature
    public.verify(signature, MESSAGE, padding.PSS(padding.MGF1(hashes.SHA256()), 32), hashes.SHA256())


def test_a_ca_is_told_if_the_agents_threshold_rules_rsa_out(cluster, start_agent, tmp_path, name):
    agent = start_agent(cluster, args=["--config", written(tmp_path / "agent.toml", "[new_keys]\nthreshold = 3\n")])
    vault = Api(agent.vault, agent.token)
    ca = vault.enable("ssh", name)
    for asked in {"key_type": "ssh-rsa"}, {"key_bits": 4096}:
        ca.refuses(400, "takes 5 nodes", "config/ca", **asked)
    assert re.search("is ed25519, and not RSA.*takes 5 nodes.*generate the CA again", ca.warnings("config/ca"))
    vault.refuses(400, r"takes 5 nodes.*threshold 2.*`\[new_keys\]`", f"/transit/keys/{name}", type="rsa-2048")
    with aws_client.refused("UnsupportedOperation", "takes 5 nodes"):
        aws_client.create(aws_client.connect(agent), KeySpec="RSA_2048", KeyUsage="SIGN_VERIFY")


@pytest.fixture
def staging(tmp_path):
    """An agent whose cluster stages each new version, because its backup service has stopped."""
    with Cluster(tmp_path / "cluster") as cluster, Agent(cluster, tmp_path / "agent") as agent:
        public = [tmp_path / f"{name}.pub" for name in ("ann", "bob")]
        for file in public:
            cluster.cli("custodian", "new", file.stem, "--key", file.with_suffix(".key"), "--out", file)
        cluster.cli("custodian", "set", "--threshold", "2", *public)
        for key in "old", "reimported":
            RsaKey(cluster, key, "--backup")
        command = [BIN / "symbolon", "backup", "run", "--dir", tmp_path / "backups"]
        with Process(command, tmp_path / "service.log", cluster.env(cluster.identity("job", ("backup", None)))):
            cluster.cli("cluster", "settings", "--enable", "backup-require")

        def wait_until_staged(count):
            deadline = time.monotonic() + GENERATION_SECONDS
            while sum(bool(key["staged_version"]) for key in cluster.json("backup", "status")["keys"]) < count:
                assert time.monotonic() < deadline
                time.sleep(1)

        yield SimpleNamespace(cluster=cluster, agent=agent, wait=wait_until_staged)


@pytest.mark.long
def test_a_staged_version_is_unfinished_at_every_front(staging, tmp_path):
    cluster, agent = staging.cluster, staging.agent
    vault = Api(agent.vault, agent.token)
    ca = vault.enable("ssh", "ssh")
    cluster.cli("key", "rotate", "old", "--no-wait")
    assert_goes_on(ca.call("POST", "config/ca", key_bits=2048))
    newer = written(tmp_path / "newer.pem", run("openssl", "genrsa", "2048").stdout)
    newer.chmod(0o600)
    reimport = ["key", "rotate", "reimported", "--import", newer, "--timeout", "9s"]
    assert "is staged" in run(BIN / "symbolon", *reimport, env=cluster.env(), check=False).stderr
    staging.wait(3)
    origins = [cluster.json("key", "show", key)["versions"][1]["origin"] for key in ("old", "reimported")]
    assert origins == ["generated", "imported"]
    refused = vault.call("POST", "/transit/keys/reimported/rotate")
    assert not refused.ok and "is staged" in refused.text
    key, _ = only_key(cluster, "ssh/")
    assert_goes_on(ca.call("POST", "config/ca", key_bits=2048))
    assert states(cluster, "ssh/") == {key: ["pending"]}
    assert_goes_on(vault.call("POST", "/transit/keys/old/rotate"))
    shown = aws_client.describe(aws_client.connect(agent), key)
    assert (shown["KeyState"], shown["KeySpec"]) == ("Creating", "RSA_2048")
    ca.refuses(400, "RSA with 2048 bits", "config/ca", key_bits=4096)
    versions = gcp_client.connect(agent).list_crypto_key_versions(parent=f"{RING}/cryptoKeys/old")
    assert [version.state.name for version in versions] == ["ENABLED", "PENDING_GENERATION"]
    assert f"`{key}` stays" in vault.ok("DELETE", "/sys/mounts/ssh").json()["warnings"][0]


@pytest.mark.long
def test_transit_keeps_the_settings_of_the_creating_call_also_after_a_deletion(vault, name):
    transit, keys = vault.at("transit"), set()
    for _ in range(2):
        shown = repeat(transit, f"keys/{name}", type="rsa-2048", auto_rotate_period="720h")["data"]
        assert (shown["type"], shown["auto_rotate_period"], shown["imported_key"]) == ("rsa-2048", 720 * 3600, False)
        keys.add(transit.ok("GET", f"keys/{name}").json()["data"]["keys"]["1"]["public_key"])
        transit.write(f"keys/{name}/config", deletion_allowed=True)
        transit.ok("DELETE", f"keys/{name}")
    assert len(keys) == 2


@pytest.mark.long
def test_boto3_signs_with_a_generated_key(cluster, agent):
    kms = aws_client.connect(agent)
    key = kms.create_key(KeySpec="RSA_2048", KeyUsage="SIGN_VERIFY", Description="Releases")["KeyMetadata"]["KeyId"]
    finish(cluster, f"aws/{key}")
    shown = aws_client.describe(kms, key)
    assert (shown["KeyState"], shown["Origin"], shown["Description"]) == ("Enabled", "AWS_KMS", "Releases")
    signature = kms.sign(KeyId=key, Message=MESSAGE, SigningAlgorithm="RSASSA_PKCS1_V1_5_SHA_256")["Signature"]
    public = serialization.load_der_public_key(kms.get_public_key(KeyId=key)["PublicKey"])
    public.verify(signature, MESSAGE, padding.PKCS1v15(), hashes.SHA256())


@pytest.mark.long
def test_each_finished_call_of_a_ca_gets_a_key_of_its_own(cluster, vault, name):
    pki = vault.enable("pki", name)
    made = [repeat(pki, "intermediate/generate/internal", common_name="Issuing")["data"] for _ in range(2)]
    assert all(x509.load_pem_x509_csr(one["csr"].encode()).is_signature_valid for one in made)
    assert states(cluster, f"{name}/") == {one["key_id"]: ["active"] for one in made}
    assert made[0]["key_id"] != made[1]["key_id"]
    ssh = vault.enable("ssh", f"{name}-ssh")
    assert repeat(ssh, "config/ca", key_bits=2048)["data"]["public_key"].startswith("ssh-rsa ")


@pytest.mark.long
def test_a_first_version_that_no_call_has_returned_is_not_taken_for_a_rotation(cluster, agent, vault, tmp_path):
    known = states(cluster, "hsm/").keys()
    command = pkcs11_command("--keypairgen", "--key-type", "rsa:2048", "--label", "left")
    with Process(command, tmp_path / "log", pkcs11_env(agent)) as program:
        [key] = program.wait_for("its job", lambda: states(cluster, "hsm/").keys() - known)
    finish(cluster, key)
    rotated = repeat(vault.enable("transit", "hsm"), f"keys/{key.removeprefix('hsm/')}/rotate")
    assert rotated["data"]["latest_version"] == 2
