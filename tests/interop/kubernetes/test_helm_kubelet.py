"""docs/operating/helm.md, on three machines with real kubelets, under the real controllers and scheduler."""

import re
import secrets
import threading
import time
from base64 import b64decode, b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import requests
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from requests.adapters import HTTPAdapter

import kubelets
from administrator import Administrator, restart_function
from chart import CHART
from docker_pods import PREFIX, build_image, docker
from harness import BIN, PATIENCE_SECONDS, STRICT, eventually, run, wait_for
from kubelets import is_ready

pytestmark = pytest.mark.long
NODES = ("prod-0", "prod-1", "prod-2")
NEWER = f"{PREFIX}:newer"
SIGNING = """
[keys.release]
purpose = "sign"

[login_roles.build]
method = "approle"
brokers = ["prod-agent"]
roles = ["signer=release"]
"""


class Release:
    """`prod` in the namespace `kms`, as Kubernetes and its administrator see it."""

    def __init__(self, kubernetes, alice):
        self.kubernetes, self.alice = kubernetes, alice

    def kubectl(self, *args, **options):
        return self.kubernetes.kubectl("kms", *args, **options)

    def pods(self, component="nodes"):
        found = self.kubernetes.get("kms", "pods", f"--selector=app.kubernetes.io/component={component}")
        return {pod["metadata"]["name"]: pod for pod in found["items"]}

    def ready(self):
        """The nodes' pods that are ready, and not being deleted."""
        pods = self.pods().items()
        return {name: pod for name, pod in pods if is_ready(pod) and "deletionTimestamp" not in pod["metadata"]}

    def connect(self, *pods):
        self.alice.env["SYMBOLON_ENDPOINTS"] = ",".join(f"{pod['status']['podIP']}:7401" for pod in pods)

    def wait_until_whole(self):
        """Every pod is ready, and every node reaches the others. Returns the pods of the nodes."""
        pods = wait_for("three ready nodes", lambda: len(ready := self.ready()) == len(NODES) and ready, 1)
        for pod in pods.values():
            self.connect(pod)
            self.alice.wait_for_nodes(len(NODES))
        self.connect(*pods.values())
        self.kubectl("rollout", "status", "deployment/prod-agent")
        self.kubectl("rollout", "status", "statefulset/prod-backup")
        return pods

    def upgrade(self, *flags):
        self.kubernetes.helm("kms", "upgrade", "prod", CHART, *flags)

    def drain(self, machine, seconds=PATIENCE_SECONDS, **options):
        flags = ["--delete-emptydir-data", f"--timeout={seconds}s"]
        return self.kubectl("drain", machine, *flags, timeout=2 * PATIENCE_SECONDS, **options)

    def report(self):
        print(self.kubectl("get", "pods,poddisruptionbudgets,events", "--output=wide", check=False).stdout)
        logs = ["--selector=app.kubernetes.io/name=symbolon", "--prefix", "--tail=40"]
        print(self.kubectl("logs", *logs, check=False).stdout)


class ByServiceName(HTTPAdapter):
    """Checks the certificate for the name that pods resolve."""

    def init_poolmanager(self, *args, **options):
        super().init_poolmanager(*args, server_hostname="prod-agent.kms.svc", **options)


class Application:
    """Logs in at the agents' Service and signs there. Each call has a new connection, and none is repeated."""

    def __init__(self, release):
        alice, get = release.alice, release.kubernetes.get
        self.ca, secret_id = alice.home / "agent.crt", alice.home / "secret-id"
        self.ca.write_bytes(b64decode(get("kms", "secret", "prod-agent-tls")["data"]["tls.crt"]))
        self.url = f"https://{get('kms', 'service', 'prod-agent')['spec']['clusterIP']}:8200/v1"
        self.key = load_pem_public_key(alice.cli("key", "export-public", "release", "--format", "pem").stdout.encode())
        proposed = alice.cli("login-role", "secret-id", "build", "job", "--out", secret_id, check=False)
        digest = re.search(r"as proposal (\w+)", proposed.stderr)[1]
        run(BIN / "symbolon", "approval", "approve", digest, env=alice.env | {"SYMBOLON_IDENTITY": f"{alice.home}/bob"})
        login = self.post("auth/approle/login", {"role_id": "build", "secret_id": secret_id.read_text().strip()})
        self.token = login["auth"]["client_token"]

    def post(self, path, body, token=""):
        with requests.Session() as session:
            session.mount("https://", ByServiceName())
            headers = {"X-Vault-Token": token}
            answer = session.post(f"{self.url}/{path}", json=body, headers=headers, verify=str(self.ca), timeout=60)
        assert answer.ok, answer.text
        return answer.json()

    def sign(self):
        message = secrets.token_bytes()
        signed = self.post("transit/sign/release", {"input": b64encode(message).decode()}, self.token)
        self.key.verify(b64decode(signed["data"]["signature"].rpartition(":")[2]), message)

    @contextmanager
    def signing(self, occasion):
        """Signs from before the block until after it, and fails if one signature does."""
        durations, failures, done = [], [], threading.Event()

        def keep_signing():
            while not done.wait(0.2):
                start = time.monotonic()
                try:
                    self.sign()
                except (AssertionError, InvalidSignature, requests.RequestException) as error:
                    failures.append(f"{time.strftime('%T')}: {error!r}")
                durations.append(time.monotonic() - start)

        self.sign()
        with ThreadPoolExecutor(1) as pool:
            signer = pool.submit(keep_signing)
            try:
                yield
            finally:
                done.set()
                signer.result()
        print(f"{occasion}: {len(durations)} signatures, the slowest in {max(durations):.1f} s")
        assert not failures, "\n".join(failures)
        self.sign()


@pytest.fixture(scope="module")
def image(require, tmp_path_factory):
    require("docker", "jq", *kubelets.PROGRAMS)
    if obstacle := kubelets.obstacle():
        pytest.skip(obstacle)
    image = build_image(tmp_path_factory.mktemp("image"))
    yield image
    docker("rmi", image)


@pytest.fixture(scope="module")
def founded(tool, image, tmp_path_factory):
    """With the chart's default values, except that the nodes are sealed with passphrases."""
    directory = tmp_path_factory.mktemp("k8s")
    with (
        kubelets.image_archive(image, NEWER, directory) as archive,
        kubelets.whole_cluster(tool, directory, archive) as kubernetes,
    ):
        alice = Administrator(kubernetes, tmp_path_factory.mktemp("alice"))
        release = Release(kubernetes, alice)
        kubernetes.create_namespace("kms")
        release.kubectl("config", "set-context", "--current", "--namespace=kms")
        passphrases = [f"--from-literal={node}={secrets.token_hex()}" for node in NODES]
        release.kubectl("create", "secret", "generic", "seal", *passphrases)
        seal = {"method": "passphrase", "secret": "seal"}
        kubernetes.install("kms", "prod", {"image": image, "nodes": {"seal": seal}})
        config = alice.home / "cluster.toml"
        config.write_text(alice.example_file("prod-agent") + SIGNING)
        try:
            alice.setup("--config", config, "--wait", str(2 * PATIENCE_SECONDS), "kms/prod", timeout=600)
            release.wait_until_whole()
        except BaseException:
            release.report()
            raise
        yield release


@pytest.fixture
def release(founded):
    founded.wait_until_whole()
    yield founded
    founded.report()


@pytest.fixture(scope="module")
def application(founded):
    return Application(founded)


def test_a_founded_release_is_spread_signs_and_is_fit_for_production(release, application):
    assert len({pod["spec"]["nodeName"] for pod in release.pods().values()}) == len(NODES)
    assert release.alice.signs()
    application.sign()
    release.alice.cli("config", "plan", release.alice.home / "cluster.toml")
    wait_for("doctor", lambda: release.alice.cli("doctor", "--production", check=False).returncode == 0, 1)


def test_a_pod_rejoins_at_another_address(release, application):
    before = release.pods()["prod-1"]
    with application.signing("a deleted pod"):
        release.kubectl("delete", "pod", "prod-1")
        after = release.wait_until_whole()["prod-1"]
    assert after["status"]["podIP"] != before["status"]["podIP"]
    # This needs every node, and goes through the new address first. A strict client must also reach a majority.
    release.connect(after, *([release.pods()["prod-0"]] if STRICT else []))
    release.alice.cli("key", "refresh", "release")
    assert release.alice.signs()


def test_an_upgrade_fails_no_signature(release, application):
    def identities():
        return {name: pod["metadata"]["uid"] for name, pod in release.pods().items()}

    before = identities()
    with application.signing("an upgrade"):
        release.upgrade("--reset-then-reuse-values", f"--set=image={NEWER}")
        release.wait_until_whole()
        assert identities() == before
        for node in reversed(NODES):
            run("bash", "-c", f"{restart_function()}; restart {node}", env=release.alice.env)
            wait_for(f"{node} to be ready", lambda node=node: node in release.ready(), 1)
        release.wait_until_whole()
    for component in ("nodes", "agent", "backup"):
        for pod in release.pods(component).values():
            (status,) = pod["status"]["containerStatuses"]
            assert (pod["spec"]["containers"][0]["image"], status["restartCount"]) == (NEWER, 0)


def test_the_disruption_budget_keeps_a_majority_through_drains(release, application):
    first, second, _ = (release.pods()[node]["spec"]["nodeName"] for node in NODES)
    with application.signing("two drains"):
        release.drain(first)
        # Its volume ties the pod to that machine.
        wait_for("prod-0 to wait", lambda: release.pods().get("prod-0", {}).get("status", {}).get("phase") == "Pending")
        refused = release.drain(second, seconds=20, check=False)
        assert refused.returncode != 0
        assert re.search(r'"prod-1".*would violate the pod\'s disruption budget', refused.stderr), refused.stderr
        assert set(release.ready()) == {"prod-1", "prod-2"}

        # The second drain proceeds as soon as Kubernetes allows it.
        release.kubectl("uncordon", first)
        release.drain(second)
        assert set(release.ready()) == {"prod-0", "prod-2"}
        release.kubectl("uncordon", second)
        release.wait_until_whole()


def test_a_stopped_node_can_be_repaired_and_starts_in_the_same_pod(release, application):
    with application.signing("a repair"):
        release.upgrade("--reuse-values", "--set=nodes.stopped={prod-1}")
        release.kubectl("delete", "pod", "prod-1")
        wait_for("prod-1 to stop", lambda: "nodes.stopped" in release.kubectl("logs", "prod-1", check=False).stdout, 1)
        repair = release.kubectl("exec", "prod-1", "--", "symbolond", "repair", "--config", "/data/node/pod.toml")
        assert "nothing to repair" in repair.stdout
        stopped = release.pods()["prod-1"]
        release.upgrade("--reuse-values", "--set-json=nodes.stopped=[]")
        started = release.wait_until_whole()["prod-1"]
    assert started["metadata"]["uid"] == stopped["metadata"]["uid"]
    assert started["status"]["containerStatuses"][0]["restartCount"] == 0


def test_the_cluster_returns_after_all_addresses_have_changed(release, application):
    before = {pod["status"]["podIP"] for pod in release.pods().values()}
    release.kubectl("delete", "pod", *NODES)
    after = {pod["status"]["podIP"] for pod in release.wait_until_whole().values()}
    assert not before & after
    assert release.alice.signs()
    eventually(application.sign, despite=AssertionError)
