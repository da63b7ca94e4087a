"""Every API shows that a key was imported."""

from urllib.request import Request, urlopen

import hvac
import pytest

import aws_client
import gcp_client
from harness import run


@pytest.fixture
def imported(cluster, name, tmp_path):
    cluster.cli("cluster", "settings", "--enable", "key-import")
    run("openssl", "genpkey", "-algorithm", "ed25519", "-out", tmp_path / "key")
    cluster.cli("key", "import", name, tmp_path / "key")
    return name


def test_transit_and_aws_show_the_origin(cluster, agent, imported):
    transit, kms = hvac.Client(agent.vault, agent.token).secrets.transit, aws_client.connect(agent)

    def shown(key):
        return transit.read_key(key)["data"]["imported_key"], aws_client.describe(kms, f"alias/{key}")["Origin"]

    cluster.cli("key", "create", f"{imported}-generated")
    assert shown(f"{imported}-generated") == (False, "AWS_KMS")
    assert shown(imported) == (True, "EXTERNAL")
    transit.rotate_key(imported)
    assert shown(imported) == (True, "AWS_KMS")


@pytest.mark.parametrize("connect", [gcp_client.connect, gcp_client.connect_grpc])
def test_google_shows_the_origin_of_each_version(cluster, agent, imported, connect):
    cluster.cli("key", "rotate", imported)
    key = f"{gcp_client.LOCATION}/keyRings/default/cryptoKeys/{imported}"
    versions = connect(agent).list_crypto_key_versions(parent=key)
    assert [(bool(one.import_time), bool(one.generate_time)) for one in versions] == [(True, False), (False, True)]


def test_the_console_shows_the_origin(cluster, start_agent, imported):
    agent = start_agent(cluster, args=["--console", "127.0.0.1:0"])
    url = f"{agent.address('console')}/key?name={imported}"
    with urlopen(Request(url, headers={"Authorization": f"Bearer {agent.token}"})) as page:
        assert b"was once whole" in page.read()
