"""Runs the pods of a Helm release as Docker containers, in place of the controllers and the kubelet.

Commands, environment, user, mounts and probes come from the objects in kube-apiserver.
"""

import os
import re
import shutil
from base64 import b64decode
from itertools import count
from pathlib import Path

from harness import BIN, ROOT, run

# What the chart, setup.sh, the guide and these tests take from the Debian base of the real image.
UTILITIES = ("sh", "cat", "chmod", "chown", "grep", "mv", "rm", "sed", "sleep", "sync", "tee", "find", "tar")
PREFIX = f"symbolon-helm-{os.getpid()}"


def docker(*args, **options):
    return run("docker", *args, env={"DOCKER_BUILDKIT": "0"}, **options)


def container_name(prefix, namespace, pod):
    return f"{prefix}-{namespace}-{pod}"


def address_of(container):
    return docker(
        "inspect", "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", container
    ).stdout.strip()


def build_image(context):
    """Dockerfile.prebuilt with this machine's utilities added, so that no registry is asked."""
    run(ROOT / "scripts/image-context.sh", context, BIN)
    for utility in UTILITIES:
        program = shutil.which(utility, path=os.defpath)
        shutil.copy(program, context / "root/usr/local/bin" / utility)
        for library in re.findall(r"(/\S+) \(0x", run("ldd", program).stdout):
            target = context / "root" / library.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(library, target)
    image = f"{PREFIX}:local"
    docker("build", "--quiet", "--tag", image, "--file", context / "Dockerfile.prebuilt", context, timeout=600)
    return image


class Pod:
    def __init__(self, name, container, spec):
        self.name, self.container, self.spec = name, container, spec

    def exec(self, *command, **options):
        return docker("exec", self.container, *command, **options)

    def passes(self, kind):
        """Runs a probe once."""
        probe = self.spec[kind]
        if "exec" in probe:
            return self.exec(*probe["exec"]["command"], check=False, timeout=probe["timeoutSeconds"]).returncode == 0
        get = probe["httpGet"]
        address, port = self.endpoint(get["port"])
        url = f"{get['scheme'].lower()}://{address}:{port}{get['path']}"
        # The kubelet does not verify certificates either.
        return run("curl", "-qsfk", "--max-time", "1", url, check=False).returncode == 0

    def endpoint(self, port):
        address = address_of(self.container)
        assert address, f"{self.name} has ended:\n{self.log()}"
        return address, next(one["containerPort"] for one in self.spec["ports"] if one["name"] == port)

    def log(self):
        done = docker("logs", self.container)
        return done.stdout + done.stderr

    def delete(self):
        """Returns the exit code after SIGTERM."""
        docker("stop", "--time=30", self.container)
        code = int(docker("wait", self.container).stdout)
        docker("rm", self.container)
        return code


class Machine:
    """A private network, and a directory for the volumes. Leaving its `with` block removes the containers."""

    def __init__(self, kubernetes, image, directory):
        self.kubernetes, self.image, self.directory = kubernetes, image, directory
        self._serials = count()
        docker("network", "create", "--internal", PREFIX)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        containers = docker("ps", "--all", f"--filter=label={PREFIX}", "--format={{.Names}}").stdout.split()
        for container in containers:
            done = docker("logs", "--tail=20", container, check=False)
            print(f"the end of the log of {container}:\n{done.stdout}{done.stderr}")
        docker("rm", "--force", *containers, check=False)
        docker("network", "rm", PREFIX)
        self.as_root(f"chown -R {os.getuid()} .")

    def as_root(self, script):
        """Runs a script in the directory of the volumes."""
        flags = ["--rm", "--user=0", "--network=none", f"--volume={self.directory}:/volumes", "--workdir=/volumes"]
        docker("run", *flags, "--entrypoint=sh", self.image, "-ec", script)

    def claim(self, namespace, pod):
        """The directory of a pod's persistent volume."""
        return Path(f"{namespace}-data-{pod}")

    def start(self, namespace, workload, ordinal):
        """Creates a pod of a workload, such as `statefulset/prod`."""
        found = self.kubernetes.get(namespace, workload)
        name, pod = f"{found['metadata']['name']}-{ordinal}", found["spec"]["template"]["spec"]
        (spec,) = pod["containers"]
        env = {one["name"]: one.get("value") or self._field(one, name) for one in spec["env"]}
        owner, limits = pod["securityContext"], spec["securityContext"]
        container = container_name(PREFIX, namespace, name)

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda variable: env.get(variable[1], variable[0]), text)

        flags = [f"--name={container}", f"--label={PREFIX}", f"--network={PREFIX}"]
        flags += [f"--user={owner['runAsUser']}:{owner['runAsGroup']}", f"--group-add={owner['fsGroup']}"]
        flags += [f"--env={variable}={value}" for variable, value in env.items()]
        flags += [f"--cap-drop={capability}" for capability in limits["capabilities"]["drop"]]
        flags += ["--read-only"] * limits["readOnlyRootFilesystem"]
        flags += ["--security-opt=no-new-privileges"] * (not limits["allowPrivilegeEscalation"])
        flags += [f"--network-alias={host}" for host in self._hosts(namespace, name, found["spec"].get("serviceName"))]

        volumes, script = {volume["name"]: volume for volume in pod["volumes"]}, []
        for mount in spec["volumeMounts"]:
            volume = volumes.get(mount["name"])
            if volume and "emptyDir" in volume:
                flags.append(f"--tmpfs={mount['mountPath']}")
                continue
            source = self._project(namespace, volume) if volume else self.claim(namespace, name)
            (self.directory / source).mkdir(exist_ok=True)
            # The worst that fsGroup does: some storage drivers repeat it for every file at every mount.
            script.append(f"chown -hR {'0' if volume else ''}:{owner['fsGroup']} {source}")
            script.append(
                f"chmod -R g+r{'' if volume else 'w'}X {source}; find {source} -type d -exec chmod g+s {{}} +"
            )
            script += [] if volume else [f"chown 0 {source}"]
            path = (self.directory / source / expand(mount.get("subPathExpr", ""))).resolve()
            flags.append(f"--volume={path}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}")
        self.as_root("\n".join(script))

        program, *args = map(expand, spec["command"] + spec.get("args", []))
        docker("run", "--detach", *flags, f"--entrypoint={program}", spec["image"], *args)
        return Pod(name, container, spec)

    @staticmethod
    def _field(variable, pod):
        return {"metadata.name": pod}[variable["valueFrom"]["fieldRef"]["fieldPath"]]

    def _hosts(self, namespace, pod, subdomain):
        """The DNS names that a pod has before it is ready."""
        for service in self.kubernetes.get(namespace, "services")["items"]:
            metadata, spec = service["metadata"], service["spec"]
            if not spec.get("publishNotReadyAddresses"):
                continue
            if metadata["name"] == subdomain and spec["clusterIP"] == "None":
                yield f"{pod}.{subdomain}.{namespace}.svc.cluster.local"
            elif spec["selector"] == {"statefulset.kubernetes.io/pod-name": pod}:
                yield metadata["annotations"]["external-dns.alpha.kubernetes.io/hostname"]

    def _project(self, namespace, volume):
        """Writes a ConfigMap or a Secret as the kubelet does, behind two symbolic links."""
        if source := volume.get("secret"):
            data = self.kubernetes.get(namespace, "secret", source["secretName"])["data"]
            files = {key: b64decode(value) for key, value in data.items()}
        else:
            source = volume["configMap"]
            data = self.kubernetes.get(namespace, "configmap", source["name"])["data"]
            files = {key: value.encode() for key, value in data.items()}
        root = self.directory / f"projected-{next(self._serials)}"
        (root / "..1").mkdir(parents=True)
        (root / "..data").symlink_to("..1")
        for key, content in files.items():
            (root / key).symlink_to(f"..data/{key}")
            (root / key).write_bytes(content)
            (root / key).chmod(source["defaultMode"])
        return root.relative_to(self.directory)
