"""Terraform's AWS provider with its defaults."""

from pathlib import Path

import pytest

from aws_client import REGION, connect, decrypt, describe, encrypt
from harness import run

pytestmark = pytest.mark.long

CONFIGURATION = """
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


def test_apply_an_empty_plan_and_destroy(agent, tool, tmp_path):
    program = Path(tool("terraform"))
    env = {
        "AWS_ENDPOINT_URL": agent.aws,
        "AWS_REGION": REGION,
        "AWS_SHARED_CREDENTIALS_FILE": str(agent.directory / "aws-credentials"),
    }

    def terraform(*args):
        return run(program, f"-chdir={tmp_path}", *args, env=env, timeout=600).stdout

    (tmp_path / "main.tf").write_text(CONFIGURATION)
    terraform("init", f"-plugin-dir={program.parents[1] / 'plugins'}")
    terraform("apply", "-auto-approve")
    terraform("plan", "-detailed-exitcode")
    kms, key = connect(agent), terraform("output", "-raw", "key")
    assert decrypt(kms, encrypt(kms, "alias/terraform/orders"), KeyId=key) == b"data"
    terraform("destroy", "-auto-approve")
    assert describe(kms, key)["KeyState"] == "PendingDeletion"
