import pytest

from harness import Agent
from issuer import AUDIENCE, Issuer
from login_support import BROKER, KEY


@pytest.fixture(scope="session")
def issuer():
    with Issuer() as issuer:
        yield issuer


@pytest.fixture(scope="session")
def broker_identity(cluster):
    cluster.cli("key", "create", KEY, "--purpose", "encrypt")
    return cluster.identity(BROKER, ("broker", None))


@pytest.fixture(scope="session")
def broker(cluster, broker_identity, tmp_path_factory):
    """An agent that serves logins. Its `token` acts as the broker itself."""
    with Agent(cluster, tmp_path_factory.mktemp("broker"), broker_identity, ["--broker"]) as agent:
        yield agent


@pytest.fixture
def broker_with(cluster, broker_identity, start_agent, tmp_path):
    """Starts a broker with this configuration, whose paths are relative to `tmp_path`."""

    def start(configuration, *flags):
        (tmp_path / "agent.toml").write_text(configuration)
        return start_agent(cluster, broker_identity, ["--config", tmp_path / "agent.toml", *flags])

    return start


@pytest.fixture
def add_role(cluster, broker_identity, issuer, name):
    """Adds the login role `name`, whose sessions use KEY. Unless `method` has other flags, it takes tokens of jobs."""

    def add(*flags, issuer=issuer, method=(), grants=(f"encrypter={KEY}", f"decrypter={KEY}")):
        method = method or ["jwt", "--issuer", issuer.url, "--audience", AUDIENCE, "--claim", "sub=job-*"]
        granted = [word for grant in grants for word in ("--grant", grant)]
        cluster.cli("login-role", "add", name, "--broker", BROKER, "--method", *method, *granted, *flags)
        return name

    return add


@pytest.fixture
def role(add_role):
    return add_role()
