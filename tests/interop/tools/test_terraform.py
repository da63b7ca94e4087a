"""Terraform's AWS and Vault providers with their defaults."""

from pathlib import Path

import pytest

from aws_client import REGION, connect, decrypt, describe, encrypt
from harness import run
from vault_support import b64, client_of

pytestmark = pytest.mark.long

AWS = """
data "aws_caller_identity" "current" {}

data "aws_iam_policy_document" "default" {
  statement {
    actions   = ["kms:*"]
    resources = ["*"]
    principals {
      type        = "AWS"
      identifiers = ["arn:aws:iam::${data.aws_caller_identity.current.account_id}:root"]
    }
  }
}

resource "aws_kms_key" "plain" {}

resource "aws_kms_key" "orders" {
  description             = "Orders"
  enable_key_rotation     = true
  deletion_window_in_days = 7
  policy                  = data.aws_iam_policy_document.default.json
  tags                    = { team = "shop" }
}

resource "aws_kms_alias" "orders" {
  name          = "alias/terraform/orders"
  target_key_id = aws_kms_key.orders.key_id
}

output "key" {
  value = aws_kms_key.orders.arn
}
"""

VAULT = """
resource "vault_mount" "transit" {
  path        = "terraform/transit"
  type        = "transit"
  description = "Orders"
}

resource "vault_transit_secret_backend_key" "orders" {
  backend            = vault_mount.transit.path
  name               = "orders"
  deletion_allowed   = true
  auto_rotate_period = 86400
}

resource "vault_mount" "kv" {
  path    = "terraform/kv"
  type    = "kv"
  options = { version = "2" }
}

resource "vault_kv_secret_backend_v2" "kv" {
  mount        = vault_mount.kv.path
  max_versions = 5
}

resource "vault_kv_secret_v2" "db" {
  mount               = vault_kv_secret_backend_v2.kv.mount
  name                = "shop/db"
  data_json           = jsonencode({ password = "hunter2" })
  delete_all_versions = true
  custom_metadata {
    max_versions = 3
    data         = { owner = "ann" }
  }
}

resource "vault_kv_secret_v2" "plain" {
  mount     = vault_mount.kv.path
  name      = "plain"
  data_json = jsonencode({ n = "1" })
}
"""

IN_NAMESPACE = """
provider "vault" {
  namespace = "terraform-team"
}

resource "vault_kv_secret_v2" "db" {
  mount               = "secret"
  name                = "db"
  data_json           = jsonencode({ n = "1" })
  delete_all_versions = true
}
"""


@pytest.fixture
def apply(tool, tmp_path):
    """Applies a configuration, checks that the next plan is empty, and returns a function that runs Terraform."""
    program = Path(tool("terraform"))

    def apply(configuration, env):
        def terraform(*args):
            return run(program, f"-chdir={tmp_path}", *args, env=env, timeout=600).stdout

        (tmp_path / "main.tf").write_text(configuration)
        terraform("init", f"-plugin-dir={program.parents[1] / 'plugins'}")
        terraform("apply", "-auto-approve")
        terraform("plan", "-detailed-exitcode")
        return terraform

    return apply


def test_the_aws_provider(agent, apply):
    env = {
        "AWS_ENDPOINT_URL": agent.aws,
        "AWS_REGION": REGION,
        "AWS_SHARED_CREDENTIALS_FILE": str(agent.directory / "aws-credentials"),
    }
    terraform = apply(AWS, env)
    kms, key = connect(agent), terraform("output", "-raw", "key")
    assert decrypt(kms, encrypt(kms, "alias/terraform/orders"), KeyId=key) == b"data"
    terraform("destroy", "-auto-approve")
    assert describe(kms, key)["KeyState"] == "PendingDeletion"


def test_the_vault_provider(agent, apply):
    terraform, vault = apply(VAULT, {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token}), client_of(agent)
    assert vault.read("terraform/kv/data/shop/db")["data"]["metadata"]["custom_metadata"] == {"owner": "ann"}
    assert vault.write("terraform/transit/encrypt/orders", plaintext=b64(b"data"))["data"]["key_version"] == 1
    terraform("destroy", "-auto-approve")
    assert not any("terraform" in path for path in vault.sys.list_mounted_secrets_engines()["data"])


def test_the_vault_provider_in_a_namespace(agent, apply):
    """Its child token is made outside the provider's namespace, unless that comes from the environment."""
    env = {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token}
    terraform = apply(IN_NAMESPACE, env)
    assert client_of(agent).read("terraform-team/secret/data/db")["data"]["data"] == {"n": "1"}
    terraform("destroy", "-auto-approve")
    with pytest.raises(AssertionError, match=r"would\s+not\s+stay"):
        apply(IN_NAMESPACE, env | {"VAULT_NAMESPACE": "terraform-team"})
