"""The `aws` command, set up by environment variables alone."""

import base64
import json

import pytest

from aws_client import REGION
from harness import run

pytestmark = pytest.mark.long


@pytest.fixture
def aws(agent, tool):
    env = {
        "AWS_ENDPOINT_URL_KMS": agent.aws,
        "AWS_SHARED_CREDENTIALS_FILE": str(agent.directory / "aws-credentials"),
        "AWS_DEFAULT_REGION": REGION,
    }
    return lambda *args, check=True: run(tool("aws"), "kms", *args, env=env, check=check)


def test_a_file_is_encrypted_under_an_alias(aws, name, tmp_path):
    plain, blob = tmp_path / "plain", tmp_path / "blob"
    plain.write_bytes(bytes(range(256)))
    key = json.loads(aws("create-key", "--tags", "TagKey=env,TagValue=test").stdout)["KeyMetadata"]["KeyId"]
    aws("create-alias", "--alias-name", f"alias/{name}", "--target-key-id", key)
    context = ["--encryption-context", "tenant=acme"]
    encrypted = json.loads(
        aws("encrypt", "--key-id", f"alias/{name}", "--plaintext", f"fileb://{plain}", *context).stdout
    )
    blob.write_bytes(base64.b64decode(encrypted["CiphertextBlob"]))

    decrypt = ["decrypt", "--ciphertext-blob", f"fileb://{blob}", "--query", "Plaintext", "--output", "text"]
    assert base64.b64decode(aws(*decrypt, *context).stdout) == plain.read_bytes()
    failed = aws(*decrypt, check=False)
    assert failed.returncode != 0 and "(InvalidCiphertextException)" in failed.stderr


def test_a_signature_verifies_with_the_symbolon_command(aws, cluster, signing_key, tmp_path):
    message, signature = tmp_path / "message", tmp_path / "signature"
    message.write_text("release 1.0\n")
    request = ["--key-id", signing_key, "--message", f"fileb://{message}", "--signing-algorithm", "ED25519_SHA_512"]
    signature.write_bytes(base64.b64decode(json.loads(aws("sign", *request).stdout)["Signature"]))
    cluster.cli("verify", f"aws/{signing_key.split('/')[1]}", message, signature)
    assert json.loads(aws("verify", *request, "--signature", f"fileb://{signature}").stdout)["SignatureValid"]


def test_the_command_follows_pages(aws, kms, key, other_key, signing_key):
    assert json.loads(aws("list-keys", "--page-size", "2").stdout)["Keys"] == kms.list_keys(Limit=1000)["Keys"]
