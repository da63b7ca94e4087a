"""The alert rules and the dashboard in deploy/monitoring, against a real Prometheus that scrapes a real cluster."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
import yaml

from engine_support import Api
from harness import BIN, PATIENCE_SECONDS, ROOT, Agent, MeteredCluster, Process, free_ports, run

FILES = ROOT / "deploy/monitoring"
RULES = {
    rule["alert"]: rule
    for group in yaml.safe_load((FILES / "alerts.yml").read_text())["groups"]
    for rule in group["rules"]
}
PANELS = json.loads((FILES / "dashboard.json").read_text())["panels"]
QUERIES = [(panel["title"], target["expr"]) for panel in PANELS for target in panel.get("targets", ())]
# Nothing is wrong, and no webhook is configured.
EMPTY_WHILE_HEALTHY = ("symbolon_not_ready", 'code!="ok"', "webhook")


def fetch(url: str) -> str:
    """The body, or nothing while the server starts. Any other error fails the test."""
    try:
        with urlopen(url, timeout=PATIENCE_SECONDS) as response:
            return response.read().decode()
    except HTTPError as error:
        assert error.code == 503, f"{url}: {error.read().decode()}"
    except OSError:
        pass
    return ""


class CanaryCluster(MeteredCluster):
    def sign(self) -> None:
        message = self.directory / "message"
        message.write_text("message")
        self.cli("sign", "canary", message, "-o", "json")


class Prometheus(Process):
    def __init__(self, directory: Path, jobs: dict[str, list[str]]) -> None:
        self.jobs = jobs
        self.address = f"127.0.0.1:{free_ports()}"
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "500ms"},
            "rule_files": [str(FILES / "alerts.yml")],
            "scrape_configs": [{"job_name": job, "static_configs": [{"targets": jobs[job]}]} for job in jobs],
        }
        (directory / "prometheus.yml").write_text(yaml.safe_dump(config))
        flags = [f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/data"]
        super().__init__(["prometheus", *flags, f"--web.listen-address={self.address}"], directory / "log")

    def api(self, path: str, **parameters: str) -> dict:
        answer = self.wait_for(path, lambda: fetch(f"http://{self.address}/api/v1/{path}?{urlencode(parameters)}"))
        return json.loads(answer)["data"]

    def values(self, query: str) -> list[float]:
        """Expands the variables as Grafana does for targets without a `cluster` label."""
        query = query.replace("$cluster", "").replace("$__rate_interval", "1m")
        samples = self.api("query", query=query)["result"]
        return [float(sample["value"][1]) for sample in samples if sample["value"][1] != "NaN"]

    def verdict(self) -> str:
        panel = next(panel for panel in PANELS if panel["title"] == "Verdict")
        words = panel["fieldConfig"]["defaults"]["mappings"][0]["options"]
        return " ".join(words[f"{value:.0f}"]["text"] for value in self.values(panel["targets"][0]["expr"]))

    def alerts(self) -> set[tuple[str, str]]:
        alerts = self.api("alerts")["alerts"]
        assert "error expanding template" not in str(alerts)
        return {(alert["labels"]["alertname"], alert["state"]) for alert in alerts}

    def expositions(self) -> list[str]:
        return [fetch(f"http://{target}/metrics") for targets in self.jobs.values() for target in targets]


@pytest.fixture(scope="module", autouse=True)
def programs(require) -> None:
    require("prometheus", "promtool")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CanaryCluster]:
    with CanaryCluster(tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.cli("key", "create", "canary")
        cluster.sign()
        cluster.cli("audit", "verify", "--cluster")
        yield cluster


@pytest.fixture(scope="module")
def monitor(cluster: CanaryCluster) -> Iterator[str]:
    """The address of its metrics."""
    address = f"127.0.0.1:{free_ports()}"
    command = [BIN / "symbolon", "monitor", "--metrics", address]
    with Process(command, cluster.directory / "monitor.log", cluster.env()) as monitor:
        monitor.wait_for("the monitor's metrics", lambda: fetch(f"http://{address}/metrics"))
        yield address


@pytest.fixture(scope="module")
def agent(cluster: CanaryCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Agent]:
    """With a database mount, and a PKI mount whose list it has served."""
    with Agent(cluster, tmp_path_factory.mktemp("agent"), args=["--broker", "--metrics", "127.0.0.1:0"]) as agent:
        api = Api(agent.vault, agent.token)
        api.enable("database", "db")
        cluster.cli("key", "create", "pki/ca", "--no-backup")
        api.enable("pki", "pki").write("root/generate/existing", key_ref="pki/ca", common_name="Root", ttl="8760h")
        api.ok("GET", "/pki/crl")
        yield agent


@pytest.fixture(scope="module")
def prometheus(
    cluster: CanaryCluster, monitor: str, agent: Agent, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Prometheus]:
    jobs = {
        "symbolon": [cluster.metrics_address(node) for node in cluster.NODES],
        "symbolon-monitor": [monitor],
        "symbolon-agent": [agent.address("metrics").removeprefix("http://")],
    }
    with Prometheus(tmp_path_factory.mktemp("prometheus"), jobs) as prometheus:
        prometheus.wait_for("all targets", lambda: prometheus.values("up") == [1] * (len(cluster.NODES) + 2))
        yield prometheus


def test_rules_pass_promtool():
    run("promtool", "check", "rules", "--lint-fatal", FILES / "alerts.yml")
    run("promtool", "test", "rules", FILES / "alerts.test.yml")


def test_every_alert_has_advice_and_a_case_in_which_it_fires():
    assert set(re.findall(r'alertname="(\w+)"', (FILES / "alerts.test.yml").read_text())) == set(RULES)
    for rule in RULES.values():
        assert rule["labels"]["severity"] in ("critical", "warning")
        assert rule["annotations"].keys() == {"summary", "description"}


def test_error_ratio_counts_the_errors_that_callers_do_not_cause():
    rows = [line.split() for line in run(BIN / "symbolon", "help", "errors").stdout.splitlines()[1:]]
    faults = {code for code, _, _, fault, *_ in rows if fault != "caller"}
    counted = re.search(r'code=~"(.*?)"', RULES["SymbolonHighErrorRatio"]["expr"])[1]
    # Having to wait for another share operation is no failure.
    assert set(counted.split("|")) == faults - {"operation_running"}


def test_metrics_pass_promtool(prometheus):
    for exposition in prometheus.expositions():
        assert exposition
        run("promtool", "check", "metrics", input=exposition)


def test_every_metric_in_rules_and_dashboard_exists(prometheus):
    # A family without series has only its TYPE line.
    exported = set(re.findall(r"^(?:# TYPE )?(symbolon_\w+)", "".join(prometheus.expositions()), re.MULTILINE))
    assert set(re.findall(r"symbolon_\w+", f"{RULES} {QUERIES}")) - exported == set()


def test_the_agent_counts_calls_and_logins_by_outcome_and_shows_expiries(agent, prometheus):
    api = Api(agent.vault, agent.token)
    api.refuses(400, "", "/auth/approle/login", role_id="none", secret_id="none")
    Api(agent.vault, "wrong").refuses(403, "", "/pki/roles/web", "GET")
    expected = {
        'symbolon_agent_logins_total{outcome="refused"}': [1],
        'symbolon_agent_calls_total{api="vault",outcome="refused"}': [2],
        'symbolon_agent_calls_total{outcome="failed"}': [0, 0, 0],
        'symbolon_agent_leases{mount="db"}': [0],
        'round((symbolon_agent_expiry_timestamp_seconds{kind="ca",name="pki"} - time()) / 86400)': [365],
        'symbolon_agent_lifetime_seconds{kind="crl",name="pki"}': [72 * 3600],
    }
    for query, values in expected.items():
        prometheus.wait_for(query, lambda query=query, values=values: prometheus.values(query) == values)


def test_every_dashboard_query_returns_data(cluster, agent, prometheus):
    def rates_are_known() -> list[float]:
        cluster.sign()
        Api(agent.vault, agent.token).call("POST", "/transit/sign/canary", input="aGk=")
        return prometheus.values("sum(rate(symbolon_sign_sessions_count[1m])) > 0") and prometheus.values(
            'rate(symbolon_request_seconds_count{call="sign",code="ok"}[1m]) > 0'
            " and on () rate(symbolon_monitor_records_total[1m]) > 0 and on () symbolon_peer_round_trip_seconds"
            " and on () rate(symbolon_agent_call_seconds_count[1m]) > 0 and on () symbolon_agent_leases"
        )

    prometheus.wait_for("signatures between two scrapes", rates_are_known)
    empty = [(title, query) for title, query in QUERIES if not prometheus.values(query)]
    assert [title for title, query in empty if not any(part in query for part in EMPTY_WHILE_HEALTHY)] == []


def test_alerts_and_verdict_follow_the_loss_of_nodes(cluster, agent, prometheus):
    """Comes last, since it leaves the cluster without a majority."""
    # To a monitor that has just started, the only client may be a new one.
    prometheus.wait_for("silence", lambda: prometheus.alerts() <= {("SymbolonAnomaly", "firing")})
    prometheus.wait_for("a healthy verdict", lambda: prometheus.verdict() == "Healthy")

    cluster.kill(3)
    pending = {(f"Symbolon{alert}", "pending") for alert in ("KeysAtThreshold", "NodeDown", "PeerUnreachable")}
    prometheus.wait_for("the warnings", lambda: pending <= prometheus.alerts())
    prometheus.wait_for("a degraded verdict", lambda: prometheus.verdict() == "Degraded")

    cluster.kill(2)
    critical = {("SymbolonKeysBelowThreshold", "firing"), ("SymbolonNoLeader", "pending")}
    prometheus.wait_for("the critical alerts", lambda: critical <= prometheus.alerts())
    assert prometheus.verdict() == "Failing"

    def calls_fail() -> bool:
        Api(agent.vault, agent.token).call("POST", "/transit/sign/canary", input="aGk=")
        return ("SymbolonAgentHighErrorRatio", "pending") in prometheus.alerts()

    prometheus.wait_for("the agent's errors", calls_fail)
    agent.stop()
    prometheus.wait_for("the dead agent", lambda: ("SymbolonAllAgentsDown", "pending") in prometheus.alerts())
    assert [rule for group in prometheus.api("rules")["groups"] for rule in group["rules"] if "lastError" in rule] == []
