"""sops with each of the three APIs, over TLS."""

import json

import pytest

from aws_client import ARN, REGION
from gcp_client import LOCATION
from harness import free_ports, run


@pytest.fixture(scope="module")
def key(cluster):
    cluster.cli("key", "create", "sops", "--purpose", "encrypt")
    return "sops"


@pytest.mark.parametrize("api", ["vault", "aws", "gcp"])
def test_a_file_is_encrypted_and_decrypted(api, tls_agent, key, tool, tmp_path):
    agent, plain, sealed = tls_agent, tmp_path / "plain.json", tmp_path / "sealed.json"
    option, credential, env = {
        "vault": (
            f"--hc-vault-transit={agent.vault}/v1/transit/keys/{key}",
            "VAULT_TOKEN",
            {"VAULT_TOKEN": agent.token, "VAULT_CACERT": agent.ca},
        ),
        "aws": (
            f"--kms={ARN}alias/{key}",
            "AWS_SECRET_ACCESS_KEY",
            {
                "AWS_ENDPOINT_URL": agent.aws,
                "AWS_CA_BUNDLE": agent.ca,
                "AWS_REGION": REGION,
                "AWS_ACCESS_KEY_ID": agent.access_key,
                "AWS_SECRET_ACCESS_KEY": agent.secret_key,
            },
        ),
        "gcp": (
            f"--gcp-kms={LOCATION}/keyRings/default/cryptoKeys/{key}",
            "GOOGLE_OAUTH_ACCESS_TOKEN",
            {
                "SOPS_GCP_KMS_ENDPOINT": agent.gcp.removeprefix("https://"),
                "SSL_CERT_FILE": agent.ca,
                "GOOGLE_OAUTH_ACCESS_TOKEN": agent.token,
                # Keeps Google's library from looking for a metadata server elsewhere.
                "GCE_METADATA_HOST": f"127.0.0.1:{free_ports()}",
            },
        ),
    }[api]
    plain.write_text('{"password": "hunter2"}')
    run(tool("sops"), "encrypt", option, "--output", sealed, plain, env=env)
    assert "hunter2" not in sealed.read_text()
    assert json.loads(run(tool("sops"), "decrypt", sealed, env=env).stdout) == {"password": "hunter2"}
    assert run(tool("sops"), "decrypt", sealed, env=env | {credential: "wrong"}, check=False).returncode != 0
