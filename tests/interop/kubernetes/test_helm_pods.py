"""docs/operating/helm.md, with a real kube-apiserver, and the chart's containers under Docker. No kubelet runs."""

import json
import re
import secrets
import sys
from base64 import b64decode
from pathlib import Path

import pytest
import requests

from administrator import Administrator, restart_function
from chart import control_plane
from docker_pods import PREFIX, Machine, build_image, docker
from harness import BIN, ROOT, STRICT, free_ports, run, wait_for

pytestmark = pytest.mark.long


class DockerAdministrator(Administrator):
    """Has the stand-in for kubectl."""

    def __init__(self, kubernetes, home, strict=STRICT):
        super().__init__(kubernetes, home, strict)
        kubectl = home / "bin/kubectl"
        kubectl.parent.mkdir()
        kubectl.write_text(f'#!/bin/sh\nexec "{sys.executable}" "{Path(__file__).parent}/docker_kubectl.py" "$@"\n')
        kubectl.chmod(0o755)
        self.env |= {
            "PATH": f"{kubectl.parent}:{self.env['PATH']}",
            "PYTHONPATH": str(ROOT / "tests/interop"),
            "REAL_KUBECTL": kubernetes.tool("kubectl"),
            "CONTAINER_PREFIX": PREFIX,
        }

    def fails(self, message, *args, cut_off_at=""):
        done = self.setup(*args, env={"CUT_OFF_AT": cut_off_at}, check=False)
        assert done.returncode != 0 and message in done.stderr, done.stderr

    def connect(self, *pods):
        """To these nodes only, as through `kubectl port-forward`."""
        self.env["SYMBOLON_ENDPOINTS"] = ",".join("{}:{}".format(*pod.endpoint("client")) for pod in pods)

    def connect_to_fewest(self, *pods):
        """To the first of these nodes, unless the cluster is strict and so needs a majority."""
        self.connect(*(pods if STRICT else pods[:1]))

    def restart_reaches_the_deletion(self, seconds):
        """Runs `restart` of the guide, with other ports. No pod is deleted."""
        first = free_ports(3)
        function = re.sub(r"741(\$n|\d)", rf"$(({first} + \1))", restart_function())
        env = self.env | {"CUT_OFF_AT": "delete pod prod-2"}
        done = run("timeout", str(seconds), "bash", "-c", f"{function}; restart prod-2", env=env, check=False)
        return "cut off" in done.stderr


@pytest.fixture(scope="module")
def image(require, tmp_path_factory):
    require("docker", "jq")
    image = build_image(tmp_path_factory.mktemp("image"))
    yield image
    docker("rmi", image)


@pytest.fixture(scope="module")
def kubernetes(tool, tmp_path_factory):
    with control_plane(tool, tmp_path_factory.mktemp("control-plane")) as kubernetes:
        yield kubernetes


@pytest.fixture
def machine(kubernetes, image, tmp_path_factory):
    with Machine(kubernetes, image, tmp_path_factory.mktemp("volumes")) as machine:
        yield machine


@pytest.fixture
def alice(kubernetes, tmp_path):
    return DockerAdministrator(kubernetes, tmp_path)


def wait_until_ready(*pods):
    for pod in pods:
        wait_for(f"{pod.name} to be ready", lambda pod=pod: pod.passes("readinessProbe"), 0.5)


def wait_until_waiting(pod):
    wait_for(f"{pod.name} to wait", lambda: "waiting for setup.sh" in pod.log(), 0.5)
    assert pod.passes("livenessProbe") and not pod.passes("readinessProbe")


def enrolment(pod):
    return pod.exec("cat", "/data/node/enrolment").stdout


def check_agents(kubernetes, machine, alice):
    """A token from one agent works at the other, over TLS that is valid for the name of the Service."""
    agents = [machine.start("kms", "deployment/prod-agent", ordinal) for ordinal in range(2)]
    wait_until_ready(*agents)
    ca, secret_id = alice.home / "ca.crt", alice.home / "secret-id"
    ca.write_bytes(b64decode(kubernetes.get("kms", "secret", "prod-agent-tls")["data"]["tls.crt"]))

    def post(agent, path, body, token=""):
        (address, port), host = agent.endpoint("vault"), "prod-agent.kms.svc"
        flags = ["-qsS", "--fail-with-body", "--cacert", ca, "--resolve", f"{host}:{port}:{address}"]
        flags += ["-H", f"X-Vault-Token: {token}", "-d", json.dumps(body)]
        return json.loads(run("curl", *flags, f"https://{host}:{port}/v1/{path}").stdout)

    alice.cli("key", "create", "orders", "--purpose", "encrypt")
    grants = ["--grant", "encrypter=orders", "--grant", "decrypter=orders"]
    alice.cli("login-role", "add", "shop", "--method", "approle", "--broker", "prod-agent", *grants)
    alice.cli("login-role", "secret-id", "shop", "web", "--out", secret_id)
    login = post(agents[0], "auth/approle/login", {"role_id": "shop", "secret_id": secret_id.read_text().strip()})
    token = login["auth"]["client_token"]
    sealed = post(agents[0], "transit/encrypt/orders", {"plaintext": "aGk="}, token)["data"]
    assert post(agents[1], "transit/decrypt/orders", sealed, token)["data"]["plaintext"] == "aGk="
    for agent in agents:
        # A network policy guards the metrics. An agent names its listeners beyond loopback only in a strict cluster.
        warnings = re.findall(r"WARN (?!--metrics has no TLS)(.*)", agent.log())
        assert all(warning.startswith("the cluster is strict, but") for warning in warnings), warnings
        assert bool(warnings) == STRICT
        assert agent.delete() == 0


def check_backup(machine, alice):
    backup = machine.start("kms", "statefulset/prod-backup", 0)
    custodians = [alice.home / name for name in ("bob", "carol")]
    for custodian in custodians:
        run("env", "-C", alice.home, BIN / "symbolon", "custodian", "new", *alice.new_flags, custodian.name)
    alice.cli("custodian", "set", "--threshold", "2", *(f"{custodian}.custodian" for custodian in custodians))
    alice.cli("cluster", "settings", "--recommended")
    # Returns once the service has written the key.
    alice.cli("key", "create", "saved", "--purpose", "encrypt", "--timeout", "90")

    def copy_has_the_key():
        copy = alice.home / secrets.token_hex(4)
        copy.mkdir()
        run("sh", "-c", f"docker exec {backup.container} tar -C /backup/folder -c state dealings | tar -C {copy} -x")
        verified = alice.cli("backup", "verify", copy, "--key", f"{custodians[0]}.key", check=False)
        return verified.returncode == 0 and "key versions: 1" in verified.stdout + verified.stderr

    wait_for("the backup", copy_has_the_key, 1)
    assert backup.delete() == 0


def test_a_release_is_founded_signs_and_outlives_restarts_and_a_lost_volume(kubernetes, machine, alice):
    def start(ordinal):
        return machine.start("kms", "statefulset/prod", ordinal)

    values = {"image": machine.image, "monitoring": {"enabled": True, "podMonitor": False, "rules": False}}
    kubernetes.create_namespace("kms")
    kubernetes.install("kms", "prod", values)
    # What an interrupted `init` leaves behind.
    claim = machine.claim("kms", "prod-0")
    (machine.directory / claim / "new").mkdir(parents=True)
    (machine.directory / claim / "new/identity").touch()
    machine.as_root(f"chown -R 10001 {claim}/new")
    nodes = [start(ordinal) for ordinal in range(3)]
    for node in nodes:
        wait_until_waiting(node)

    # Founding is cut off twice, and a pod is replaced in between.
    alice.fails("prod-1 did not join", "kms/prod", cut_off_at="prod-1 .* join")
    genesis, line = alice.genesis.read_text(), enrolment(nodes[1])
    assert nodes[0].passes("livenessProbe")
    assert nodes[1].delete() == 0
    nodes[1] = start(1)
    alice.fails("cut off", "kms/prod", cut_off_at="create secret generic prod-backup")
    alice.setup("kms/prod")
    assert (alice.genesis.read_text(), enrolment(nodes[1])) == (genesis, line)
    wait_until_ready(*nodes)

    alice.connect_to_fewest(*nodes)
    alice.wait_for_nodes(3)
    alice.cli("key", "create", "release", "--threshold", "2")
    assert alice.signs()
    metrics = requests.get("http://{}:{}/metrics".format(*nodes[0].endpoint("metrics")), timeout=30)
    assert "\nsymbolon_ready 1\n" in metrics.text
    check_agents(kubernetes, machine, alice)
    check_backup(machine, alice)
    assert alice.restart_reaches_the_deletion(seconds=90)

    # The liveness probe tells a hung node from one that has lost its majority.
    docker("kill", "--signal=STOP", nodes[2].container)
    assert not nodes[2].passes("livenessProbe")
    assert alice.signs() and not alice.restart_reaches_the_deletion(seconds=30)
    docker("kill", "--signal=CONT", nodes[2].container)
    assert [node.delete() for node in nodes[1:]] == [0, 0]
    wait_for("the last node to notice", lambda: not nodes[0].passes("readinessProbe"), 0.5)
    assert nodes[0].passes("livenessProbe")

    # All nodes restart, in a new release with another setting.
    assert nodes[0].delete() == 0
    kubernetes.helm("kms", "uninstall", "prod")
    kubernetes.install("kms", "prod", values | {"nodes": {"config": 'log_format = "json"'}})
    nodes = [start(ordinal) for ordinal in range(3)]
    wait_until_ready(*nodes)
    assert '"level":"INFO"' in nodes[0].log()
    alice.connect_to_fewest(*nodes)
    assert alice.signs()

    # A pod without its volume is no member, and founds nothing.
    nodes[2].delete()
    machine.as_root(f"rm -r {machine.claim('kms', 'prod-2')}")
    nodes[2] = start(2)
    wait_until_waiting(nodes[2])
    alice.fails("not a member of that cluster", "kms/prod")
    other = alice.home / "other"
    alice.fails("already belongs to a cluster", "--genesis", other, "kms/prod")
    assert not other.exists()
    other.write_text("another genesis file")
    alice.fails("belongs to another cluster", "--genesis", other, "kms/prod")
    wait_until_waiting(nodes[2])

    line, ticket = alice.home / "enrolment", alice.home / "ticket"
    line.write_text(enrolment(nodes[2]))
    alice.cli("member", "remove", "prod-2", "--lost", "--confirm", "prod-2")
    alice.cli("member", "add", line, "--id", "4", "--ticket", ticket)
    alice.setup("--ticket", f"prod-2={ticket}", "kms/prod")
    alice.connect_to_fewest(*nodes)
    alice.wait_for_nodes(3)
    alice.cli("key", "reshare", "release", "--roster", "prod-0,prod-1,prod-2")

    # A new identity does not pass for the registered agent's.
    kubernetes.kubectl("kms", "delete", "secret", "prod-agent-identity")
    alice.fails("cannot register prod-agent", "kms/prod")
    alice.cli("client", "remove", "prod-agent")
    alice.setup("kms/prod")
    nodes[1].delete()
    assert alice.signs()


def test_two_sites_with_passphrases_form_one_cluster_and_grow(kubernetes, machine, alice):
    def install(site, replicas, stopped=()):
        seal = {"method": "passphrase", "secret": "seal"}
        values = {
            "image": machine.image,
            "nodes": {"replicas": replicas, "zone": site, "seal": seal, "stopped": stopped},
            "external": {"domain": "kms.test", "cidrs": ["192.0.2.0/24"]},
            "agent": {"enabled": False},
            "backup": {"enabled": False},
        }
        kubernetes.install(site, site, values)

    for site, replicas in (("east", 2), ("west", 1)):
        kubernetes.create_namespace(site)
        passphrases = [f"--from-literal={site}-{ordinal}={secrets.token_hex()}" for ordinal in range(2)]
        kubernetes.kubectl(site, "create", "secret", "generic", "seal", *passphrases)
        install(site, replicas)
    pods = (("east", 0), ("east", 1), ("west", 0))
    nodes = [machine.start(site, f"statefulset/{site}", ordinal) for site, ordinal in pods]
    sites = ("east/east/east", "cloud/west/west/west")
    assert "west-0.kms.test:7400" in alice.setup("--name", "prod", *sites).stdout
    assert "method passphrase" in nodes[2].exec("symbolond", "seal", "show", "--config", "/data/node/pod.toml").stdout
    alice.connect_to_fewest(*reversed(nodes))
    alice.wait_for_nodes(3)
    alice.cli("key", "create", "release", "--threshold", "3")
    assert alice.signs()

    # A stopped node can be worked on, and keeps a changed seal.
    install("east", 2, stopped=["east-0"])
    nodes[0].delete()
    nodes[0] = machine.start("east", "statefulset/east", 0)
    wait_for("east-0 to stop", lambda: "nodes.stopped" in nodes[0].log(), 0.5)
    assert nodes[0].passes("livenessProbe")
    assert "nothing to repair" in nodes[0].exec("symbolond", "repair", "--config", "/data/node/pod.toml").stdout
    nodes[0].exec("symbolond", "seal", "migrate", "--config", "/data/node/symbolond.toml", "--key-file")
    install("east", 2)
    assert nodes[0].delete() == 0
    nodes[0] = machine.start("east", "statefulset/east", 0)
    assert alice.signs() and "method key-file" in nodes[0].log()

    install("west", 2)
    added = machine.start("west", "statefulset/west", 1)
    wait_until_waiting(added)
    line, ticket = alice.home / "enrolment", alice.home / "ticket"
    line.write_text(enrolment(added))
    alice.cli("member", "add", line, "--id", "4", "--ticket", ticket)
    alice.setup("--ticket", f"west-1={ticket}", sites[1])
    alice.connect_to_fewest(*reversed(nodes), added)
    alice.wait_for_nodes(4)
    alice.cli("member", "remove", "east-1", "--drain")
    install("east", 1)
    nodes[1].delete()
    assert alice.signs()


def test_a_strict_release_is_founded_from_the_example_file(kubernetes, machine, tmp_path):
    alice = DockerAdministrator(kubernetes, tmp_path, strict=True)
    text = alice.example_file("vault-agent")
    config = alice.home / "cluster.toml"
    arguments = ("--config", config, "filed/vault")
    kubernetes.create_namespace("filed")
    kubernetes.install("filed", "vault", {"image": machine.image, "strict": True})
    nodes = [machine.start("filed", "statefulset/vault", ordinal) for ordinal in range(3)]

    config.write_text(text, encoding="utf-16")
    alice.fails("in UTF-8", *arguments)
    foreign = text.replace("CLUSTER_ID", "0" * 64)
    config.write_text(foreign)
    alice.fails("names another cluster", *arguments)
    assert config.read_text() == foreign

    config.write_text(text)
    alice.fails("wait for a backup service", "--wait", "10", *arguments)
    completed = config.read_text()
    machine.start("filed", "statefulset/vault-backup", 0)
    alice.setup(*arguments)
    assert config.read_text() == completed
    alice.connect(*nodes)
    alice.cli("config", "plan", config)
    assert json.loads(alice.cli("status", "-o", "json").stdout)["strict"]
    wait_for("every production step", lambda: alice.cli("doctor", "--production", check=False).returncode == 0, 1)

    kubernetes.kubectl("filed", "delete", "secret", "vault-agent-identity")
    alice.fails("another identity for vault-agent", *arguments)
    assert config.read_text() == completed
