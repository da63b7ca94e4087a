"""Terraform's AWS and Vault providers with their defaults."""

import json
import time

import hvac
import pytest

from aws_client import REGION, connect, decrypt, describe, encrypt
from harness import BIN, run
from logins.issuer import AUDIENCE, Issuer
from owners import Owner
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
  mount               = vault_mount.kv.path
  name                = "application,prod"
  data_json           = jsonencode({ n = "1" })
  delete_all_versions = true
}
"""

# The CAs have Vault's default key type.
VAULT_RSA = """
provider "vault" {
  max_retries = 60
}

resource "vault_mount" "engine" {
  for_each = toset(["transit", "pki", "ssh"])
  path     = "terraform-rsa/${each.key}"
  type     = each.key
}

resource "vault_transit_secret_backend_key" "release" {
  backend          = vault_mount.engine["transit"].path
  name             = "release"
  type             = "rsa-2048"
  deletion_allowed = true
}

resource "vault_pki_secret_backend_root_cert" "root" {
  backend     = vault_mount.engine["pki"].path
  type        = "internal"
  common_name = "Root"
}

resource "vault_ssh_secret_backend_ca" "ssh" {
  backend              = vault_mount.engine["ssh"].path
  generate_signing_key = true
  key_bits             = 2048
}
"""

AWS_RSA = """
resource "aws_kms_key" "release" {
  customer_master_key_spec = "RSA_2048"
  key_usage                = "SIGN_VERIFY"
  tags                     = { team = "build" }
}

output "key" {
  value = aws_kms_key.release.key_id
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

ACCESS = """
variable "server" {}

resource "vault_policy" "reader" {
  name   = "reader"
  policy = <<-EOT
    path "secret/data/*" {
      capabilities = ["read"]
    }
  EOT
}

resource "vault_auth_backend" "approle" {
  type = "approle"
}

resource "vault_approle_auth_backend_role" "web" {
  backend        = vault_auth_backend.approle.path
  role_name      = "web"
  token_policies = [vault_policy.reader.name]
}

resource "vault_approle_auth_backend_role" "limited" {
  backend               = vault_auth_backend.approle.path
  role_name             = "limited"
  role_id               = "chosen"
  secret_id_num_uses    = 5
  secret_id_ttl         = 600
  secret_id_bound_cidrs = ["127.0.0.0/8"]
  token_bound_cidrs     = ["127.0.0.1/32"]
  token_ttl             = 600
}

resource "vault_approle_auth_backend_role_secret_id" "web" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.web.role_name
}

resource "vault_approle_auth_backend_role_secret_id" "limited" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.limited.role_name
  cidr_list = ["127.0.0.1/32"]
  num_uses  = 2
  ttl       = 300
  metadata  = jsonencode({ host = "a" })
}

resource "vault_auth_backend" "kubernetes" {
  type        = "kubernetes"
  path        = "clusters/east"
  description = "East"
  tune {
    max_lease_ttl      = "8h"
    listing_visibility = "hidden"
  }
}

resource "vault_kubernetes_auth_backend_config" "east" {
  backend         = vault_auth_backend.kubernetes.path
  kubernetes_host = var.server
}

resource "vault_kubernetes_auth_backend_role" "web" {
  backend                          = vault_auth_backend.kubernetes.path
  role_name                        = "web"
  bound_service_account_names      = ["web"]
  bound_service_account_namespaces = ["shop"]
  token_policies                   = [vault_policy.reader.name]
}

resource "vault_jwt_auth_backend" "jobs" {
  oidc_discovery_url = var.server
}

resource "vault_jwt_auth_backend_role" "job" {
  backend         = vault_jwt_auth_backend.jobs.path
  role_name       = "job"
  role_type       = "jwt"
  user_claim      = "sub"
  bound_audiences = ["symbolon"]
  bound_claims    = { team = "shop,bank" }
  token_policies  = [vault_policy.reader.name]
}

resource "vault_jwt_auth_backend" "people" {
  type               = "oidc"
  path               = "oidc"
  oidc_discovery_url = var.server
  oidc_client_id     = "console"
  oidc_client_secret = "hunter2"
  default_role       = "staff"
}

resource "vault_jwt_auth_backend_role" "staff" {
  backend               = vault_jwt_auth_backend.people.path
  role_name             = "staff"
  user_claim            = "email"
  allowed_redirect_uris = ["http://localhost:8250/oidc/callback"]
}

resource "vault_identity_group" "staff" {
  name     = "Staff"
  type     = "external"
  policies = [vault_policy.reader.name]
  metadata = { floor = "2" }
}

resource "vault_identity_group_alias" "staff" {
  name           = "staff"
  mount_accessor = vault_jwt_auth_backend.people.accessor
  canonical_id   = vault_identity_group.staff.id
}

resource "vault_token" "reader" {
  policies = [vault_policy.reader.name]
}

resource "vault_token" "orphan" {
  policies     = [vault_policy.reader.name]
  no_parent    = true
  renewable    = true
  ttl          = "24h"
  display_name = "nightly"
  metadata     = { team = "shop" }
}

output "made" {
  sensitive = true
  value = {
    role_id   = vault_approle_auth_backend_role.web.role_id
    secret_id = vault_approle_auth_backend_role_secret_id.web.secret_id
    tokens    = [vault_token.reader.client_token, vault_token.orphan.client_token]
  }
}
"""


def aws_env(agent):
    return {
        "AWS_ENDPOINT_URL": agent.aws,
        "AWS_REGION": REGION,
        "AWS_SHARED_CREDENTIALS_FILE": str(agent.directory / "aws-credentials"),
    }


def test_the_aws_provider(agent, apply):
    terraform = apply(AWS, aws_env(agent))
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


def test_the_aws_provider_with_an_rsa_key(agent, apply, cluster):
    def wait_for_generation(terraform):
        key = terraform("output", "-raw", "key")
        run(BIN / "symbolon", "key", "wait", f"aws/{key}", env=cluster.env(), timeout=900)

    key = apply(AWS_RSA, aws_env(agent), wait_for_generation)("output", "-raw", "key")
    assert describe(connect(agent), key)["KeyState"] == "Enabled"


def test_the_vault_provider_with_rsa_keys(agent, apply, cluster):
    terraform = apply(VAULT_RSA, {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token, "VAULT_CLIENT_TIMEOUT": "9m"})
    keys = [key for key in cluster.json("key", "list")["keys"] if key["name"].startswith("terraform-rsa/")]
    assert [[version["generation_threshold"] for version in key["versions"]] for key in keys] == [[2]] * 3
    terraform("destroy", "-auto-approve")


def test_the_vault_provider_in_a_namespace(agent, apply):
    """Its child token is made outside the provider's namespace, unless that comes from the environment."""
    env = {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": agent.token}
    terraform = apply(IN_NAMESPACE, env)
    assert client_of(agent).read("terraform-team/secret/data/db")["data"]["data"] == {"n": "1"}
    terraform("destroy", "-auto-approve")
    with pytest.raises(AssertionError, match=r"would\s+not\s+stay"):
        apply(IN_NAMESPACE, env | {"VAULT_NAMESPACE": "terraform-team"})


def test_the_vault_provider_with_policies_auth_methods_and_tokens(own_cluster, apply, tmp_path):
    owner, secret = Owner(own_cluster, "platform"), tmp_path / "client-secret"
    secret.touch(0o600)
    secret.write_text("hunter2")
    with Issuer() as issuer:
        allowed = f'[[client.issuer]]\nurl = "{issuer.url}"\nclient_secret_file = "{secret}"\n'
        with owner.agent(tmp_path, allowed) as agent:
            terraform = apply(
                ACCESS, {"VAULT_ADDR": agent.vault, "VAULT_TOKEN": owner.token, "TF_VAR_server": issuer.url}
            )
            made, vault = json.loads(terraform("output", "-json", "made")), hvac.Client(agent.vault, owner.token)
            logins = [
                vault.auth.approle.login(made["role_id"], made["secret_id"], use_token=False),
                vault.auth.jwt.jwt_login("job", issuer.token(aud=AUDIENCE, team="bank", iat=int(time.time())), False),
            ]
            tokens = made["tokens"] + [login["auth"]["client_token"] for login in logins]
            clients = [hvac.Client(agent.vault, token) for token in tokens]
            vault.write_data("secret/data/db", data={"data": {"n": "1"}})
            assert all(client.read("secret/data/db")["data"]["data"] == {"n": "1"} for client in clients)
            assert vault.read("identity/group/name/staff")["data"]["alias"]["mount_path"] == "auth/oidc/"

            terraform("destroy", "-auto-approve")
            assert not any(client.is_authenticated() for client in clients)
            assert list(vault.sys.list_auth_methods()["data"]) == ["token/"]
            assert vault.sys.list_acl_policies()["data"]["keys"] == ["default", "root"]
