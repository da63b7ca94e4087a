"""The Helm chart, and a control plane to install it in."""

import json
from contextlib import contextmanager

import yaml

from control_plane import ApiServer, Etcd
from harness import ROOT, STRICT, run

CHART = ROOT / "deploy/helm/symbolon"
IMAGE = {"image": "symbolon:local"}


def render(tool, values):
    """The manifests of a release named `prod`."""
    return run(tool("helm"), "template", "prod", CHART, "--values=-", input=json.dumps(IMAGE | values)).stdout


def objects(manifests):
    return [found for found in yaml.safe_load_all(manifests) if found]


class Kubernetes:
    """Runs the real kubectl and helm against a kube-apiserver. No controller, scheduler or kubelet runs."""

    CONTEXTS = ("east", "cloud/west")

    def __init__(self, tool, server, directory):
        self.tool = tool
        self.env = {"KUBECONFIG": str(directory / "kubeconfig")}
        cluster = {"server": server.url, "certificate-authority": str(server.certificate)}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": server.token}}],
            "contexts": [{"name": name, "context": {"cluster": "test", "user": "test"}} for name in self.CONTEXTS],
            "current-context": self.CONTEXTS[0],
        }
        (directory / "kubeconfig").touch(0o600)
        (directory / "kubeconfig").write_text(json.dumps(config))

    def kubectl(self, namespace, *args, **options):
        return run(self.tool("kubectl"), "--namespace", namespace, *args, env=self.env, **options)

    def get(self, namespace, *what):
        return json.loads(self.kubectl(namespace, "get", *what, "--output=json").stdout)

    def create_namespace(self, name):
        """It admits only pods that meet the Pod Security Standard "restricted"."""
        metadata = {"name": name, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
        self.kubectl(name, "create", "--filename=-", input=json.dumps(namespace))

    def helm(self, namespace, *args, **options):
        return run(self.tool("helm"), "--namespace", namespace, *args, env=self.env, **options)

    def install(self, namespace, release, values):
        """Installs or upgrades the release."""
        values = IMAGE | {"strict": STRICT} | values
        self.helm(namespace, "upgrade", "--install", release, CHART, "--values=-", input=json.dumps(values))


@contextmanager
def control_plane(tool, directory):
    with Etcd(tool, directory) as etcd:
        server = ApiServer(tool, directory, etcd)
        try:
            server.wait_for("kube-apiserver", server.is_ready)
            yield Kubernetes(tool, server, directory)
        finally:
            server.kill()
