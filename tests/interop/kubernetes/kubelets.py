"""A whole Kubernetes cluster in namespaces of its own: a control plane, CoreDNS, and machines with real kubelets.

The control plane and the test share one network namespace, which routes between the machines and has no way out.
Machine N has the address 10.1.N.2 and the pods 10.2.N.0/24.
"""

import json
import os
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

from chart import Kubernetes
from control_plane import ApiServer, Etcd
from docker_pods import PREFIX, docker
from harness import Process, eventually, run
from namespaces import inside, ip, network_namespace

# scripts/interop.sh --install-long puts these beside the virtual environment.
POD_NETWORK = Path(sys.prefix).parent / "pod_network"
COREDNS, CNI_PLUGINS = POD_NETWORK / "bin/coredns", POD_NETWORK / "lib/cni"
PROGRAMS = ("containerd", "ctr", "runc", "ip", "iptables", "nsenter", "unshare", "findmnt", str(COREDNS))
HUB, PODS, SERVICES = "10.1.0.1", "10.2.0.0/16", "10.0.0.0/24"
MACHINES = (1, 2, 3)
PAUSE = f"{PREFIX}:pause"

CONTAINERD = """\
version = 2
root = "{directory}/containerd"
state = "/run/containerd"
grpc.address = "{directory}/containerd.sock"
# It would create a directory in /opt.
disabled_plugins = ["io.containerd.internal.v1.opt"]

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
# No pod is better protected from the host's OOM killer than the test is.
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{ bin_dir = "{plugins}", conf_dir = "{directory}/cni" }}
"""
# Answers are cached for as long as in most clusters, so a pod's old address outlives it.
COREFILE = """\
cluster.local {{
    bind {address}
    errors
    kubernetes {{
        kubeconfig {kubeconfig} test
        ttl 30
    }}
    cache 30
}}
"""


def own_cgroups():
    """The directory of this process in each hierarchy of version 1, and in the unified one beside them."""
    paths = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    mounts = run("findmnt", "--raw", "--noheadings", "--types=cgroup,cgroup2", "--output=FSTYPE,FS-OPTIONS,TARGET")
    for kind, options, target in map(str.split, mounts.stdout.splitlines()):
        wanted = {""} if kind == "cgroup2" else set(options.split(","))
        yield next(Path(target + path) for names, path in paths.items() if set(names.split(",")) <= wanted)


def obstacle():
    """Why this host cannot run the machines, if it cannot."""
    if os.geteuid() != 0:
        return "kubelets need root"
    if not Path("/sys/fs/cgroup/memory/tasks").exists():
        return "the machines nest their cgroups in those of the test, which needs cgroup v1"
    return None


@contextmanager
def cgroups(name):
    """A child of each of the test's cgroups, so that the test's limits also hold for the pods."""

    def remove(root):
        for directory, _, _ in os.walk(root, topdown=False):
            # It is busy until its last process has ended.
            eventually(Path(directory).rmdir, despite=OSError)

    with ExitStack() as stack:
        children = [parent / name for parent in own_cgroups()]
        for child in children:
            child.mkdir()
            stack.callback(remove, child)
            for setting in ("cpuset.cpus", "cpuset.mems"):
                if (child / setting).exists():
                    (child / setting).write_text((child.parent / setting).read_text())
        yield children


def write_kubeconfig(file, server):
    """For the components, which reach kube-apiserver at an address that its certificate does not name."""
    cluster = {
        "server": server.url.replace("127.0.0.1", HUB),
        "certificate-authority": str(server.certificate),
        "tls-server-name": "localhost",
    }
    config = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": server.token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    file.write_text(json.dumps(config))
    return file


@contextmanager
def image_archive(image, newer, directory):
    """The image, a copy with another id under the name `newer`, and one that holds a pod's namespaces open."""
    with ExitStack() as stack:
        for tag, instruction in ((newer, "LABEL newer=true"), (PAUSE, 'ENTRYPOINT ["sleep", "infinity"]')):
            docker("build", "--quiet", "--tag", tag, "-", input=f"FROM {image}\n{instruction}\n")
            stack.callback(docker, "rmi", tag)
        archive = directory / "images.tar"
        stack.callback(archive.unlink, missing_ok=True)
        docker("save", "--output", archive, image, newer, PAUSE, timeout=600)
        yield archive


def configure_machine(number, directory, kubeconfig):
    (directory / "cni").mkdir(parents=True)
    (directory / "kubeconfig").symlink_to(kubeconfig)
    (directory / "containerd.toml").write_text(CONTAINERD.format(directory=directory, pause=PAUSE, plugins=CNI_PLUGINS))
    # This allocator takes the next address, not the one that has just been freed.
    addresses = {"type": "host-local", "subnet": f"10.2.{number}.0/24", "routes": [{"dst": "0.0.0.0/0"}]}
    files = {
        "cni/pods.conf": {"cniVersion": "0.4.0", "name": "pods", "type": "ptp", "ipam": addresses},
        "kubelet.json": {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": f"unix://{directory}/containerd.sock",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "clusterDNS": [HUB],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            "volumePluginDir": "/var/lib/kubelet/volume-plugins",
            # It ends rather than change a setting of the host's kernel.
            "protectKernelDefaults": True,
            "oomScoreAdj": int(Path("/proc/self/oom_score_adj").read_text()),
            # How full the host is must neither evict a pod nor remove an image.
            "failSwapOn": False,
            "evictionHard": {"memory.available": "1Mi"},
            "imageGCHighThresholdPercent": 100,
        },
        "kube-proxy.json": {
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "clientConnection": {"kubeconfig": str(kubeconfig)},
            "clusterCIDR": PODS,
            "oomScoreAdj": int(Path("/proc/self/oom_score_adj").read_text()),
            # Leaves the kernel's limits as they are.
            "conntrack": {"maxPerCore": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
        },
    }
    for name, content in files.items():
        (directory / name).write_text(json.dumps(content))


@contextmanager
def machine(tool, number, hub, directory, archive):
    name, address, gateway = f"machine-{number}", f"10.1.{number}.2", f"10.1.{number}.1"
    with network_namespace(f"{PREFIX}-{number}") as network, cgroups(f"{PREFIX}-{number}") as groups:
        ip(
            hub,
            f"link add {name} up type veth peer name eth0 netns {network}",
            f"address add {gateway}/24 dev {name}",
            f"route add 10.2.{number}.0/24 via {address}",
            f"route append {SERVICES} via {address}",
        )
        ip(network, "link set eth0 up", f"address add {address}/24 dev eth0", f"route add default via {gateway}")
        join = "".join(f"echo $$ >{group}/cgroup.procs; " for group in groups)
        command = ["sh", "-ec", f'{join}exec "$@"', "sh", "nsenter", f"--net=/run/netns/{network}"]
        command += ["unshare", "--cgroup", "--uts", "--ipc", "--pid", "--mount-proc", "--kill-child"]
        command += [Path(__file__).with_name("machine.sh"), name, address, directory, archive]
        path = f"{Path(tool('kubelet')).parent}:{os.environ['PATH']}"
        process = Process(command, directory / "machine.log", {"PATH": path})
        try:
            yield process
        finally:
            process.kill()


def volumes(name, directory):
    """Local volumes, to which the kubelet applies fsGroup: one for a node, and one for the backup service."""
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [name]}
    for size in ("32Gi", "8Gi"):
        (directory / size).mkdir()
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": size},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(directory / size)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        }
        metadata = {"name": f"{name}-{size.lower()}"}
        yield {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}


STORAGE_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "kubernetes.io/no-provisioner",
    "volumeBindingMode": "WaitForFirstConsumer",
}


def is_ready(found):
    """Of a machine or a pod."""
    conditions = found["status"].get("conditions", [])
    return any((one["type"], one["status"]) == ("Ready", "True") for one in conditions)


@contextmanager
def whole_cluster(tool, directory, archive):
    """Three machines, each in a zone of its own. Within the `with` block, this thread reaches pods and Services."""
    with ExitStack() as stack:

        def start(program, *args):
            process = Process([program, *args], directory / f"{Path(program).name}.log")
            stack.callback(process.kill)

        hub = stack.enter_context(network_namespace(PREFIX))
        ip(hub, f"address add {HUB}/32 dev lo")
        stack.enter_context(inside(hub))
        etcd = stack.enter_context(Etcd(tool, directory))
        flags = ["--bind-address=0.0.0.0", "--kubelet-preferred-address-types=InternalIP"]
        server = ApiServer(tool, directory, etcd, more=flags)
        stack.callback(server.kill)
        server.wait_for("kube-apiserver", server.is_ready)
        kubernetes = Kubernetes(tool, server, directory)

        kubeconfig = write_kubeconfig(directory / "components.kubeconfig", server)
        flags = [f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        start(tool("kube-scheduler"), *flags)
        # It creates this directory, by default in /usr.
        start(tool("kube-controller-manager"), *flags, f"--flex-volume-plugin-dir={directory}/volume-plugins")
        (directory / "Corefile").write_text(COREFILE.format(address=HUB, kubeconfig=kubeconfig))
        start(COREDNS, "-conf", directory / "Corefile")

        def has_joined(name):
            joined = kubernetes.get("default", "nodes")["items"]
            return any(found["metadata"]["name"] == name and is_ready(found) for found in joined)

        machines = {}
        for number in MACHINES:
            name = f"machine-{number}"
            configure_machine(number, directory / name, kubeconfig)
            machines[name] = stack.enter_context(machine(tool, number, hub, directory / name, archive))
        storage = [STORAGE_CLASS]
        for name, process in machines.items():
            process.wait_for(name, lambda name=name: has_joined(name))
            kubernetes.kubectl("default", "label", "node", name, f"topology.kubernetes.io/zone={name}")
            storage += volumes(name, directory / name)
        kubernetes.kubectl("default", "create", "--filename=-", input="\n".join(map(json.dumps, storage)))
        yield kubernetes
