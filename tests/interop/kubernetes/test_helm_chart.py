"""The rendered Helm chart, against Kubernetes' schemas and a real kube-apiserver."""

import json
import re

import pytest
import yaml

from chart import CHART, IMAGE, control_plane, objects, render
from harness import ROOT, run

DATABASE = {"to": [{"ipBlock": {"cidr": "192.0.2.9/32"}}], "ports": [{"port": 5432}]}
AVOIDED = {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "ci"}}}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PLACEMENT = {
    "nodeSelector": {"pool": "kms"},
    "tolerations": [{"key": "kms", "operator": "Exists"}],
    "affinity": {"podAntiAffinity": {REQUIRED: [AVOIDED]}},
    "priorityClassName": "system-cluster-critical",
    "podAnnotations": {"team": "kms"},
}
EXTRAS = {"secrets": ["one", "two"], "env": [{"name": "A", "value": "1"}]}
VALUES = {
    "usual": {},
    "least": {
        "nodes": {"replicas": 1, "strictSpread": False, "seal": {"method": "passphrase", "secret": "seal"}},
        "agent": {"enabled": False},
        "backup": {"enabled": False},
        "networkPolicy": {"enabled": False},
    },
    "most": {
        "imagePullSecrets": [{"name": "pull"}],
        "listenAddress": "[::]",
        "userId": 1000650000,
        "strict": True,
        "nodes": {
            "replicas": 5,
            "zone": "east",
            "seal": {"method": "pkcs11", "secret": "pins", "module": "/usr/lib/vendor.so"},
            "config": 'log_format = "json"\n[audit]\nretention_days = 90\n',
            "storage": {"className": "local", "labels": {"backup": "no"}, "annotations": {"snapshots": "no"}},
            **PLACEMENT,
            **EXTRAS,
        },
        "external": {"domain": "kms.example.com", "annotations": {"a": "b"}, "cidrs": ["192.0.2.0/24"]},
        "agent": {
            "listeners": ["console", "aws", "gcp"],
            "tlsSecret": "tls",
            "serviceAccountToken": True,
            "config": "[new_keys]\nthreshold = 3\n",
            **PLACEMENT,
            **EXTRAS,
        },
        "backup": {"args": ["--retain", "90d"], "env": EXTRAS["env"], **PLACEMENT},
        "networkPolicy": {"from": {"nodes": [{"podSelector": {}}]}, "egress": {"agent": [DATABASE]}},
        "monitoring": {"enabled": True, "podMonitor": False, "rules": False},
    },
}


@pytest.fixture(scope="module")
def rendered(tool):
    return {name: render(tool, values) for name, values in VALUES.items()}


@pytest.fixture(scope="module")
def kubernetes(tool, tmp_path_factory):
    with control_plane(tool, tmp_path_factory.mktemp("control-plane")) as kubernetes:
        yield kubernetes


def of_kind(manifests, *kinds):
    return {found["metadata"]["name"]: found for found in objects(manifests) if found["kind"] in kinds}


def test_helm_finds_no_fault(tool):
    run(tool("helm"), "lint", "--strict", CHART, "--set", "image=symbolon:local,monitoring.enabled=true")


@pytest.mark.long
def test_every_field_is_in_the_schemas_of_the_oldest_and_the_newest_kubernetes(tool, rendered, tmp_path):
    def validate(manifests, version):
        (tmp_path / "chart.yaml").write_text(manifests)
        return run(tool("kubernetes-validate"), "--strict", "-k", version, tmp_path / "chart.yaml", check=False)

    manifests = "".join(rendered.values())
    for version in ("1.30", "1.37"):
        done = validate(manifests, version)
        assert done.returncode == 0, done.stdout
        assert done.stdout.count(" passed for ") == len(objects(manifests)), done.stdout
    assert validate(rendered["least"].replace("readinessProbe", "readynessProbe"), "1.37").returncode != 0


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"image": ""}, "/image"),
        ({"node": {}}, "'node' not allowed"),
        ({"nodes": {"storage": {"class": "local"}}}, "'class' not allowed"),
        ({"networkPolicy": {"egress": {"agent": [{"too": []}]}}}, "'too' not allowed"),
        ({"userId": 0}, "/userId"),
        ({"strict": "false"}, "/strict"),
        ({"agent": {"affinity": {"nodeAfinity": {}}}}, "'nodeAfinity' not allowed"),
        ({"agent": {"listeners": ["azure"]}}, "/agent/listeners/0"),
        ({"nodes": {"seal": {"secret": "seal"}}}, "nodes.seal.secret is needed"),
        ({"nodes": {"seal": {"method": "passphrase"}}}, "nodes.seal.secret is needed"),
        ({"nodes": {"seal": {"method": "pkcs11", "secret": "pins"}}}, "needs nodes.seal.module"),
        ({"external": {"domain": "kms.example.com"}}, "needs external.cidrs"),
    ],
)
def test_wrong_values_are_refused(tool, values, message):
    done = run(tool("helm"), "template", CHART, "--values=-", input=json.dumps(IMAGE | values), check=False)
    assert done.returncode != 0 and message in done.stderr, done.stderr


def test_the_values_in_the_guide_render(tool):
    blocks = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/operating/helm.md").read_text(), re.DOTALL)
    assert blocks and all(render(tool, yaml.safe_load(block)) for block in blocks)


@pytest.mark.parametrize(
    ("nodes", "seconds"), [({}, 45), ({"readyAfterSeconds": 0}, 0), ({"readyAfterSeconds": None}, 45)]
)
def test_a_node_is_not_ready_before_dns_caches_have_expired(tool, nodes, seconds):
    pod = of_kind(render(tool, {"nodes": nodes}), "StatefulSet")["prod"]["spec"]["template"]["spec"]
    assert pod["containers"][0]["readinessProbe"]["initialDelaySeconds"] == seconds


def test_nodes_start_together_are_spread_and_keep_their_volumes(rendered):
    nodes = of_kind(rendered["usual"], "StatefulSet")["prod"]["spec"]
    assert nodes["podManagementPolicy"] == "Parallel"
    assert set(nodes["persistentVolumeClaimRetentionPolicy"].values()) == {"Retain"}
    zones = nodes["template"]["spec"]["topologySpreadConstraints"][0]
    assert (zones["topologyKey"], zones["whenUnsatisfiable"]) == ("topology.kubernetes.io/zone", "DoNotSchedule")
    budget = of_kind(rendered["usual"], "PodDisruptionBudget")["prod"]["spec"]
    assert (budget["maxUnavailable"], budget["unhealthyPodEvictionPolicy"]) == (1, "AlwaysAllow")
    assert budget["selector"] == zones["labelSelector"] == {"matchLabels": nodes["template"]["metadata"]["labels"]}
    for name, service in of_kind(rendered["most"], "Service").items():
        assert service["spec"].get("publishNotReadyAddresses", False) == (name != "prod-agent")


def test_every_pod_takes_its_values_and_nodes_stay_apart(rendered):
    workloads = of_kind(rendered["most"], "StatefulSet", "Deployment")
    assert len(workloads) == 3
    for name, workload in workloads.items():
        metadata, pod = (workload["spec"]["template"][part] for part in ("metadata", "spec"))
        apart = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": metadata["labels"]}}
        assert pod["affinity"]["podAntiAffinity"][REQUIRED] == ([AVOIDED, apart] if name == "prod" else [AVOIDED])
        assert (pod["priorityClassName"], metadata["annotations"]["team"]) == ("system-cluster-critical", "kms")
        assert ("checksum/config" in metadata["annotations"]) == (name != "prod-backup")
        assert {pod["securityContext"][field] for field in ("runAsUser", "runAsGroup", "fsGroup")} == {1000650000}
    claim = workloads["prod"]["spec"]["volumeClaimTemplates"][0]["metadata"]
    assert claim == {"name": "data", "labels": {"backup": "no"}, "annotations": {"snapshots": "no"}}


def test_the_platform_may_assign_the_user(tool):
    manifests = render(tool, {"platformAssignsUser": True})
    assert "runAsNonRoot: true" in manifests and not re.search("(runAsUser|runAsGroup|fsGroup):", manifests)


def test_the_values_of_an_earlier_chart_give_the_same_objects(tool, rendered):
    """`helm upgrade --reuse-values` does not add new defaults. Null removes one."""
    pod = dict.fromkeys(["affinity", "priorityClassName", "podAnnotations"])
    with_storage = pod | {"storage": dict.fromkeys(["labels", "annotations"])}
    values = {"userId": None, "platformAssignsUser": None, "nodes": with_storage, "backup": with_storage, "agent": pod}
    values |= {"strict": None, "backup": with_storage | {"env": None}}
    assert objects(render(tool, values)) == objects(rendered["usual"])


def test_only_a_strict_release_tells_its_nodes_and_the_script_so(rendered):
    for values, is_strict in (("usual", False), ("most", True)):
        [node] = of_kind(rendered[values], "StatefulSet")["prod"]["spec"]["template"]["spec"]["containers"]
        assert ("--strict" in node["args"]) == is_strict
        assert ("strict" in of_kind(rendered[values], "ConfigMap")["prod-setup"]["data"]) == is_strict


def test_every_pod_takes_further_variables(rendered):
    """The agent and the backup service of a cluster that has switched get SYMBOLON_STRICT_PIN this way."""
    for workload in of_kind(rendered["most"], "StatefulSet", "Deployment").values():
        assert EXTRAS["env"][0] in workload["spec"]["template"]["spec"]["containers"][0]["env"]


def test_only_an_agent_that_asks_gets_a_service_account_token(rendered):
    for values, expected in (("usual", []), ("most", ["prod-agent"])):
        workloads = of_kind(rendered[values], "StatefulSet", "Deployment")
        pods = {name: found["spec"]["template"]["spec"] for name, found in workloads.items()}
        assert [name for name, pod in pods.items() if pod["automountServiceAccountToken"]] == expected
        assert all(pod["containers"][0]["securityContext"]["readOnlyRootFilesystem"] for pod in pods.values())


def test_agents_shuffle_their_endpoints_unless_told_otherwise(tool, rendered):
    name = "SYMBOLON_SHUFFLE_ENDPOINTS"

    def values_in(manifests):
        [agent] = of_kind(manifests, "Deployment")["prod-agent"]["spec"]["template"]["spec"]["containers"]
        return [variable["value"] for variable in agent["env"] if variable["name"] == name]

    assert values_in(rendered["usual"]) == values_in(rendered["most"]) == ["true"]
    assert values_in(render(tool, {"agent": {"env": [{"name": name, "value": "false"}]}})) == ["false"]


def test_an_empty_list_of_peers_admits_nobody(tool, rendered):
    values = {"networkPolicy": {"from": {"agent": [], "metrics": []}}, "monitoring": {"enabled": True}}
    policies = of_kind(render(tool, values), "NetworkPolicy")
    ingress = {name: policy["spec"].get("ingress", []) for name, policy in policies.items()}
    assert ingress["prod-agent"] == ingress["prod-backup"] == []
    assert [(rule["ports"][0]["port"], len(rule["from"])) for rule in ingress["prod"]] == [(7400, 1), (7401, 3)]
    assert DATABASE in of_kind(rendered["most"], "NetworkPolicy")["prod-agent"]["spec"]["egress"]


def test_a_packaged_chart_has_the_alert_rules_of_the_project(tool, tmp_path):
    run(tool("helm"), "package", CHART, "--destination", tmp_path)
    monitoring = {"enabled": True, "labels": {"release": "prometheus"}}
    values = json.dumps(IMAGE | {"monitoring": monitoring, "agent": {"enabled": True}})
    manifests = run(tool("helm"), "template", "prod", *tmp_path.glob("*.tgz"), "--values=-", input=values).stdout
    rules, monitor = (of_kind(manifests, kind)["prod"] for kind in ("PrometheusRule", "PodMonitor"))
    assert rules["spec"] == yaml.safe_load((ROOT / "deploy/monitoring/alerts.yml").read_text())
    assert rules["metadata"]["labels"]["release"] == monitor["metadata"]["labels"]["release"] == "prometheus"
    relabelings = monitor["spec"]["podMetricsEndpoints"][0]["relabelings"]
    labels = {one["targetLabel"]: one.get("replacement") for one in relabelings}
    assert labels == {"job": "symbolon", "cluster": "prod", "instance": None}
    (of_agents,) = of_kind(manifests, "PodMonitor")["prod-agent"]["spec"]["podMetricsEndpoints"]
    (agent,) = of_kind(manifests, "Deployment")["prod-agent"]["spec"]["template"]["spec"]["containers"]
    assert of_agents["relabelings"][0]["replacement"] == "symbolon-agent"
    assert {"name": of_agents["port"], "containerPort": 7402} in agent["ports"]
    assert "--metrics=0.0.0.0:7402" in agent["args"]


@pytest.mark.parametrize("values", VALUES)
def test_kube_apiserver_accepts_the_objects_and_admits_the_pods_as_restricted(kubernetes, rendered, values):
    def create(manifests, *flags):
        return kubernetes.kubectl(
            values, "create", "--validate=strict", "--filename=-", *flags, input=manifests, check=False
        )

    kubernetes.create_namespace(values)
    manifests = rendered[values].replace('namespace: "default"', f"namespace: {values}")
    created = create(manifests, "--warnings-as-errors")
    assert created.returncode == 0, created.stderr

    # Pod Security is enforced on pods, and no controller runs that would create them.
    pods = []
    for name, workload in of_kind(manifests, "StatefulSet", "Deployment").items():
        spec = workload["spec"]["template"]["spec"]
        for claim in workload["spec"].get("volumeClaimTemplates", []):
            spec["volumes"].append({"name": claim["metadata"]["name"], "persistentVolumeClaim": {"claimName": name}})
        pods.append({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    admitted = create(yaml.safe_dump_all(pods), "--dry-run=server")
    assert admitted.returncode == 0, admitted.stderr
    del pods[0]["spec"]["securityContext"]["seccompProfile"]
    assert 'violates PodSecurity "restricted' in create(json.dumps(pods[0]), "--dry-run=server").stderr
