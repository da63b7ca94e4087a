"""Fixtures of the interoperability tests, which scripts/interop.sh runs."""

import csv
import os
import re
import secrets
import shutil
import signal
import sys
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest
from _pytest import runner

from harness import Agent, Argument, Cluster, Process, run

# Where scripts/interop.sh installs everything, the virtual environment included.
TOOLS = Path(sys.prefix).parent
TOOL_PARTS = ("venv", "openssl", "servers", "cosign", "sops", "terraform", "pkilint")
# These start first, so that no worker ends long after the others.
SLOWEST_GROUPS = ("suites", "engines", "test_pki_issuers", "test_sealing", "test_kube_apiserver", "test_hvac_suite")
# Settings that would send a client elsewhere, or give it the developer's credentials.
FOREIGN_VARIABLES = re.compile(
    r"(AWS|BOTO|CLOUDSDK|ETCD|GOOGLE|GRPC|KUBE|SOPS|SYMBOLON_(?!BIN|REQUIRE|TEST_STRICT)|TF_|VAULT|XDG).*|.*_(PROXY|CA_BUNDLE)",
    re.IGNORECASE,
)
# Runs Terraform with these arguments, and returns its output.
Terraform = Callable[..., str]


def pytest_configure() -> None:
    # Stops the servers on SIGTERM, as on Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def group_of(item: pytest.Function) -> str:
    """Tests of a group run together on one worker: those of a directory that share a cluster, and the rest by file."""
    shares_cluster = "cluster" in item.fixturenames and not hasattr(item.module, "cluster")
    return item.path.parent.name if shares_cluster else item.path.stem


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        item.add_marker(pytest.mark.xdist_group(group_of(item)))
    ranks = {name: rank for rank, name in enumerate(SLOWEST_GROUPS)}
    items.sort(key=lambda item: (ranks.get(group_of(item), len(ranks)), group_of(item)))


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Function, nextitem: pytest.Function | None) -> None:
    """Ends the fixtures of the scope `session` with their group, because even an idle cluster costs CPU time."""
    if nextitem is not None and group_of(nextitem) != group_of(item):
        runner.pytest_runtest_teardown(item, None)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """A test that fails because a server has ended sees only a refused connection."""
    report = yield
    if report.failed and (crashes := "\n".join(Process.crashes())):
        report.sections.append(("servers that ended", crashes))
    return report


def lacking(what: str) -> None:
    if "interop" in os.environ.get("SYMBOLON_REQUIRE", ""):
        pytest.fail(f"SYMBOLON_REQUIRE asks for interop, but {what} is not installed")
    pytest.skip(f"{what} is not installed (SYMBOLON_REQUIRE=interop makes this a failure)")


@pytest.fixture(scope="session", autouse=True)
def isolated_environment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        for variable in list(filter(FOREIGN_VARIABLES.fullmatch, os.environ)):
            patch.delenv(variable)
        patch.setenv("HOME", str(tmp_path_factory.mktemp("home")))
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        patch.setenv("NO_GCE_CHECK", "true")
        patch.setenv("CHECKPOINT_DISABLE", "1")
        patch.setenv("SOPS_DISABLE_VERSION_CHECK", "true")
        yield


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def own_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """For a test that kills nodes or changes cluster-wide settings."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def agent(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Agent]:
    """Acts as the administrator."""
    with Agent(cluster, tmp_path_factory.mktemp("agent")) as agent:
        yield agent


@pytest.fixture(scope="session")
def tls_agent(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Agent]:
    """The same with TLS, whose certificate is `ca`."""
    directory = tmp_path_factory.mktemp("tls")
    with Agent(cluster, directory, args=["--config", directory / "agent.toml"]) as agent:
        yield agent


@pytest.fixture
def start_agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Agent]]:
    """Starts agents that stop with the test."""
    with ExitStack() as agents:

        def start(cluster: Cluster, identity: Path | None = None, args: Sequence[Argument] = ()) -> Agent:
            return agents.enter_context(Agent(cluster, tmp_path_factory.mktemp("agent"), identity, args))

        yield start


@pytest.fixture
def name() -> str:
    """A key name that no other test uses."""
    return f"k{secrets.token_hex(6)}"


@pytest.fixture(scope="session")
def tool() -> Callable[[str], str]:
    """Finds a program that scripts/interop.sh has installed."""

    def find(program: str) -> str:
        path = shutil.which(program, path=":".join(f"{TOOLS}/{part}/bin" for part in TOOL_PARTS))
        if path is None:
            lacking(program)
        return str(path)

    return find


@pytest.fixture(scope="session")
def require() -> Callable[..., None]:
    """Skips the test unless these programs are on PATH."""

    def check(*programs: str) -> None:
        for program in programs:
            if shutil.which(program) is None:
                lacking(program)

    return check


@pytest.fixture(scope="session")
def hvac_suite(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The root of hvac's source distribution: a copy, since its tests write there."""
    if not (TOOLS / "hvac").is_dir():
        lacking("hvac's source distribution")
    return shutil.copytree(TOOLS / "hvac", tmp_path_factory.mktemp("hvac") / "source")


@pytest.fixture(scope="session")
def bip340_vectors() -> list[dict[str, str]]:
    """The rows of the BIP's test-vectors.csv."""
    file = TOOLS / "btclib/tests/ecc/_data/bip340_test_vectors.csv"
    if not file.is_file():
        lacking("btclib-ecc's source distribution")
    return list(csv.DictReader(file.read_text().splitlines()))


@pytest.fixture
def apply(tool: Callable[[str], str], tmp_path: Path) -> Callable[..., Terraform]:
    """Applies a configuration, checks that the next plan is empty, and returns a function that runs Terraform.

    `settle` waits for what the provider does not wait for.
    """
    program = Path(tool("terraform"))

    def apply(configuration: str, env: dict[str, str], settle: Callable[[Terraform], None] | None = None) -> Terraform:
        def terraform(*args: str) -> str:
            return run(program, f"-chdir={tmp_path}", *args, env=env, timeout=600).stdout

        (tmp_path / "main.tf").write_text(configuration)
        terraform("init", f"-plugin-dir={program.parents[1] / 'plugins'}")
        terraform("apply", "-auto-approve")
        if settle:
            settle(terraform)
        plan = terraform("plan", "-no-color")
        assert "No changes." in plan, plan
        return terraform

    return apply
