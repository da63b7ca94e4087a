# The PKI, SSH and database resources of Terraform's Vault provider, with their defaults. A CA's key is not RSA, which the
# cluster cannot generate.

variable "database_url" {}
variable "database_user" {}
variable "database_password" {}
variable "csr" {}

resource "vault_mount" "root" {
  path                  = "kroot"
  type                  = "pki"
  max_lease_ttl_seconds = 315360000
}

resource "vault_pki_secret_backend_root_cert" "first" {
  backend     = vault_mount.root.path
  type        = "internal"
  key_type    = "ed25519"
  common_name = "Root 1"
  issuer_name = "first"
  ttl         = 315000000
}

resource "vault_pki_secret_backend_key" "second" {
  backend  = vault_pki_secret_backend_root_cert.first.backend
  type     = "internal"
  key_type = "ed25519"
  key_name = "second"
}

resource "vault_pki_secret_backend_root_cert" "second" {
  backend     = vault_mount.root.path
  type        = "existing"
  key_ref     = vault_pki_secret_backend_key.second.key_id
  common_name = "Root 2"
  issuer_name = "second"
  ttl         = 315000000
}

resource "vault_pki_secret_backend_issuer" "second" {
  backend     = vault_mount.root.path
  issuer_ref  = vault_pki_secret_backend_root_cert.second.issuer_id
  issuer_name = vault_pki_secret_backend_root_cert.second.issuer_name
}

resource "vault_pki_secret_backend_config_issuers" "root" {
  backend = vault_mount.root.path
  default = vault_pki_secret_backend_issuer.second.issuer_id
}

resource "vault_pki_secret_backend_config_urls" "root" {
  backend                 = vault_mount.root.path
  issuing_certificates    = ["http://ca.test/ca"]
  crl_distribution_points = ["http://ca.test/crl"]
}

resource "vault_pki_secret_backend_crl_config" "root" {
  backend = vault_mount.root.path
  expiry  = "48h"
}

resource "vault_pki_secret_backend_config_auto_tidy" "root" {
  backend         = vault_mount.root.path
  enabled         = false
  tidy_cert_store = true
}

resource "vault_mount" "issuing" {
  path                  = "kissuing"
  type                  = "pki"
  max_lease_ttl_seconds = 157680000
}

resource "vault_pki_secret_backend_intermediate_cert_request" "issuing" {
  backend     = vault_mount.issuing.path
  type        = "internal"
  key_type    = "ed25519"
  common_name = "Issuing"
}

resource "vault_pki_secret_backend_root_sign_intermediate" "issuing" {
  backend               = vault_pki_secret_backend_config_issuers.root.backend
  csr                   = vault_pki_secret_backend_intermediate_cert_request.issuing.csr
  common_name           = "Issuing"
  permitted_dns_domains = ["example.org"]
  ttl                   = 31536000
  revoke                = true
}

resource "vault_pki_secret_backend_intermediate_set_signed" "issuing" {
  backend     = vault_mount.issuing.path
  certificate = vault_pki_secret_backend_root_sign_intermediate.issuing.certificate_bundle
}

resource "vault_pki_secret_backend_role" "plain" {
  backend = vault_mount.issuing.path
  name    = "plain"
}

resource "vault_pki_secret_backend_role" "web" {
  backend          = vault_pki_secret_backend_intermediate_set_signed.issuing.backend
  name             = "web"
  allowed_domains  = ["example.org"]
  allow_subdomains = true
  key_type         = "ec"
  key_bits         = 256
  ttl              = 3600
}

resource "vault_pki_secret_backend_cert" "www" {
  backend     = vault_mount.issuing.path
  name        = vault_pki_secret_backend_role.web.name
  common_name = "www.example.org"
  revoke      = true
}

resource "vault_pki_secret_backend_sign" "www" {
  backend     = vault_mount.issuing.path
  name        = vault_pki_secret_backend_role.web.name
  common_name = "www.example.org"
  csr         = var.csr
}

data "vault_pki_secret_backend_issuers" "root" {
  backend = vault_pki_secret_backend_config_issuers.root.backend
}

data "vault_pki_secret_backend_issuer" "first" {
  backend    = vault_mount.root.path
  issuer_ref = vault_pki_secret_backend_root_cert.first.issuer_id
}

data "vault_pki_secret_backend_keys" "root" {
  backend = vault_pki_secret_backend_config_issuers.root.backend
}

data "vault_pki_secret_backend_key" "second" {
  backend = vault_mount.root.path
  key_ref = vault_pki_secret_backend_key.second.key_id
}

resource "vault_mount" "ssh" {
  path = "kssh"
  type = "ssh"
}

resource "vault_ssh_secret_backend_ca" "ssh" {
  backend              = vault_mount.ssh.path
  generate_signing_key = true
  key_type             = "ssh-ed25519"
}

resource "vault_ssh_secret_backend_role" "people" {
  backend                 = vault_mount.ssh.path
  name                    = "people"
  key_type                = "ca"
  allow_user_certificates = true
  allowed_users           = "ann"
  default_extensions      = { permit-pty = "" }
}

resource "vault_mount" "database" {
  path = "kdatabase"
  type = "database"
}

resource "vault_database_secret_backend_connection" "shop" {
  backend       = vault_mount.database.path
  name          = "shop"
  allowed_roles = ["reader"]
  postgresql {
    connection_url = var.database_url
    username       = var.database_user
    password       = var.database_password
  }
}

resource "vault_database_secret_backend_role" "reader" {
  backend             = vault_mount.database.path
  name                = "reader"
  db_name             = vault_database_secret_backend_connection.shop.name
  creation_statements = ["CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"]
}

output "made" {
  sensitive = true
  value = {
    root   = vault_pki_secret_backend_root_cert.second.certificate
    chain  = vault_pki_secret_backend_cert.www.ca_chain
    leaves = [vault_pki_secret_backend_cert.www.certificate, vault_pki_secret_backend_sign.www.certificate]
  }
}
