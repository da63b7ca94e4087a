//! Vault's PKI engine.

use super::table::Row::{self, Applied, AppliedWhen, Inert, Kept, Only, Pem, Refused, Shared};
use super::table::Table;
use crate::base::pem::Content;

const CSR: Row = Pem("csr", Content::Request);
const CERTIFICATE: Row = Pem("certificate", Content::Certificates);
const NO_OCSP: Row = Refused("delta_crl_distribution_points ocsp_servers", "only complete revocation lists are served");
const NO_MANAGED_KEYS: Row =
    Refused("managed_key_id managed_key_name", "use generate/existing, and name a key of the cluster in `key_ref`");
const NO_PSS: Row = Refused("use_pss", "an RSA key signs with PKCS#1 v1.5");
const NO_USAGE_OIDS: Row = Refused("ext_key_usage_oids", "name the usages in `ext_key_usage`");
const NAMED_BY_PATH: Row = Inert("name role", "the path names the role");

/// Of every certificate and request.
const DOCUMENT: &[Row] = &[
    Applied("alt_names common_name format ip_sans ttl uri_sans"),
    Refused("not_after", "use `ttl`"),
    Refused("not_before", "use `not_before_duration`"),
    Refused("other_sans", "the alternative names are DNS names, IP addresses and URIs"),
    Refused("serial_number user_ids", "a subject cannot get this attribute"),
    Inert("private_key_format", "the reply has no private key"),
    NO_PSS,
];

const LEAF: &[Row] = &[
    Applied("exclude_cn_from_sans issuer_ref remove_roots_from_chain"),
    Refused("cert_metadata", "only the certificate is stored"),
    NAMED_BY_PATH,
    NO_USAGE_OIDS,
    Shared(DOCUMENT),
];

const CA: &[Row] = &[
    Applied("country locality not_before_duration organization ou postal_code province signature_bits street_address"),
    Applied(
        "excluded_dns_domains excluded_email_addresses excluded_ip_ranges excluded_uri_domains permitted_dns_domains
        permitted_email_addresses permitted_ip_ranges permitted_uri_domains",
    ),
    Refused(
        "ext_key_usage ext_key_usage_oids key_usage",
        "put usages into an intermediate's CSR, and sign that with `use_csr_values`",
    ),
    Refused("skid", "the key id is derived from the key"),
    Inert("exclude_cn_from_sans", "the common name of a CA never becomes an alternative name"),
    Inert("issuer_name", "this call adds no issuer: name one at `issuer/REF`"),
    Shared(DOCUMENT),
];

const NEW_CA: &[Row] = &[
    Applied("key_bits key_name key_ref key_type"),
    NO_MANAGED_KEYS,
    Inert("exported", "the path says where the key comes from"),
    Shared(CA),
];

pub(super) const TABLES: &[Table] = &[
    Table {
        endpoints: &["POST pki/issue/{role}", "POST pki/issuer/{issuer_ref}/issue/{role}"],
        rows: &[
            Applied("private_key_format"),
            AppliedWhen("key_bits key_type", "when the role allows any key; otherwise another value draws a warning"),
            Shared(LEAF),
        ],
    },
    Table {
        endpoints: &["POST pki/sign/{role}", "POST pki/issuer/{issuer_ref}/sign/{role}"],
        rows: &[CSR, Shared(LEAF)],
    },
    Table {
        endpoints: &[
            "POST pki/sign-verbatim",
            "POST pki/sign-verbatim/{role}",
            "POST pki/issuer/{issuer_ref}/sign-verbatim",
            "POST pki/issuer/{issuer_ref}/sign-verbatim/{role}",
        ],
        rows: &[
            CSR,
            Applied("signature_bits"),
            AppliedWhen("ext_key_usage key_usage", "when the CSR has no such usages; otherwise it draws a warning"),
            AppliedWhen("alt_names common_name ip_sans uri_sans", "for a warning if the CSR lacks one of these names"),
            Inert("exclude_cn_from_sans", "only the CSR's alternative names are certified"),
            Shared(LEAF),
        ],
    },
    Table {
        endpoints: &["POST pki/root/sign-intermediate", "POST pki/issuer/{issuer_ref}/sign-intermediate"],
        rows: &[
            CSR,
            Applied("enforce_leaf_not_after_behavior issuer_ref max_path_length use_csr_values"),
            Shared(CA),
        ],
    },
    Table {
        endpoints: &["POST pki/root/generate/{exported}", "POST pki/issuers/generate/root/{exported}", "POST pki/root/rotate/{exported}"],
        rows: &[Applied("issuer_name max_path_length"), Shared(NEW_CA)],
    },
    Table {
        endpoints: &["POST pki/intermediate/generate/{exported}", "POST pki/issuers/generate/intermediate/{exported}", "POST pki/intermediate/cross-sign"],
        rows: &[
            Inert("add_basic_constraints", "the CSR always has them"),
            Inert("not_before_duration ttl", "a CSR has no lifetime"),
            Shared(NEW_CA),
        ],
    },
    Table { endpoints: &["POST pki/intermediate/set-signed"], rows: &[CERTIFICATE, Applied("key_ref")] },
    Table {
        endpoints: &["POST pki/config/ca", "POST pki/issuers/import/cert", "POST pki/issuers/import/bundle"],
        rows: &[Pem("pem_bundle", Content::Certificates), Applied("key_ref")],
    },
    Table {
        endpoints: &["POST|PATCH pki/issuer/{issuer_ref}"],
        rows: &[
            Applied(
                "crl_distribution_points enable_aia_url_templating issuer_name issuing_certificates leaf_not_after_behavior
                manual_chain usage",
            ),
            Only(
                "revocation_signature_algorithm",
                &["ECDSAWithSHA256", "Ed25519", "PureEd25519", "SHA256WithRSA"],
                "the key's suite sets it",
            ),
            NO_OCSP,
        ],
    },
    Table {
        endpoints: &["POST pki/issuer/{issuer_ref}/revoke"],
        rows: &[Refused("certificate serial_number", "this path revokes the issuer itself: use `revoke`")],
    },
    Table {
        endpoints: &["POST pki/config/issuers", "POST pki/root/replace"],
        rows: &[Applied("default default_follows_latest_issuer")],
    },
    Table { endpoints: &["POST pki/config/keys"], rows: &[Applied("default")] },
    Table { endpoints: &["POST pki/keys/generate/internal"], rows: &[Applied("key_bits key_name key_type"), NO_MANAGED_KEYS] },
    Table { endpoints: &["POST pki/key/{key_ref..}"], rows: &[Applied("key_name")] },
    Table {
        endpoints: &["POST|PATCH pki/roles/{name}"],
        rows: &[
            Applied(
                "allow_any_name allow_bare_domains allow_glob_domains allow_ip_sans allow_localhost allow_subdomains
                allow_wildcard_certificates allowed_domains allowed_uri_sans client_flag cn_validations code_signing_flag
                country email_protection_flag enforce_hostnames ext_key_usage issuer_ref key_bits key_type key_usage locality
                max_ttl no_store not_before_duration organization ou postal_code province require_cn server_flag signature_bits
                street_address ttl use_csr_common_name use_csr_sans",
            ),
            Refused("allow_token_displayname allowed_domains_template allowed_uri_sans_template", "list the names themselves"),
            Refused("allowed_other_sans allowed_serial_numbers allowed_user_ids", "a certificate cannot get such names"),
            Refused("generate_lease", "certificates have no leases"),
            Refused("not_after", "use `ttl` and `max_ttl`"),
            Refused("policy_identifiers", "certificates name no policies"),
            // These four are OpenBao's.
            Refused("allowed_ip_sans_cidr", "limit addresses with `--ip` in the key's payload rule"),
            Refused("not_before", "use `not_before_duration`"),
            Only("not_after_bound", &["permit", "forbid", "ttl-limited"], "use `max_ttl`"),
            Only("not_before_bound", &["permit", "forbid", "duration"], "use `not_before_duration`"),
            Inert("backend name", "the path names the mount and the role"),
            Kept("basic_constraints_valid_for_non_ca", "every leaf says that it is no CA"),
            Inert("no_store_metadata", "no metadata is ever stored"),
            Kept("serial_number_source", "a subject never gets a serial number"),
            NO_PSS,
            NO_USAGE_OIDS,
        ],
    },
    Table { endpoints: &["POST pki/revoke"], rows: &[CERTIFICATE, Applied("serial_number")] },
    Table { endpoints: &["POST pki/revoke-with-key"], rows: &[CERTIFICATE, Applied("private_key serial_number")] },
    Table {
        endpoints: &["POST pki/tidy"],
        rows: &[
            Applied(
                "issuer_safety_buffer safety_buffer tidy_cert_store tidy_expired_issuers tidy_revocation_list
                tidy_revoked_certs",
            ),
            Inert("pause_duration", "it only slows the work down"),
            Inert(
                "acme_account_safety_buffer revocation_queue_safety_buffer tidy_acme tidy_cert_metadata
                tidy_cmpv2_nonce_store tidy_cross_cluster_revoked_certs
                tidy_move_legacy_ca_bundle tidy_revocation_queue tidy_revoked_cert_issuer_associations",
                "a mount has no such records to remove",
            ),
        ],
    },
    Table {
        endpoints: &["POST pki/config/urls"],
        rows: &[Applied("crl_distribution_points enable_templating issuing_certificates"), NO_OCSP],
    },
    Table { endpoints: &["POST pki/config/cluster"], rows: &[Applied("aia_path path")] },
    Table {
        endpoints: &["POST pki/config/auto-tidy"],
        rows: &[
            Refused("enabled", "expired certificates make room by themselves; for revocations, call `tidy` from a scheduled job"),
            Kept(
                "acme_account_safety_buffer interval_duration issuer_safety_buffer maintain_stored_certificate_counts
                max_startup_backoff_duration min_startup_backoff_duration pause_duration
                publish_stored_certificate_count_metrics revocation_queue_safety_buffer safety_buffer tidy_acme
                tidy_cert_metadata tidy_cert_store tidy_cmpv2_nonce_store tidy_cross_cluster_revoked_certs
                tidy_expired_issuers tidy_move_legacy_ca_bundle tidy_revocation_list tidy_revocation_queue
                tidy_revoked_cert_issuer_associations tidy_revoked_certs",
                "the schedule is never enabled",
            ),
        ],
    },
    Table {
        endpoints: &["POST pki/config/crl"],
        rows: &[
            Applied("expiry"),
            Refused("disable", "the list is always served"),
            Refused(
                "cross_cluster_revocation enable_delta unified_crl unified_crl_on_existing_paths",
                "an issuer has one complete list",
            ),
            Kept("auto_rebuild auto_rebuild_grace_period", "the list is signed again after each revocation, and after half of its lifetime"),
            Kept("delta_rebuild_interval ocsp_disable ocsp_expiry", "there are no delta lists and no OCSP"),
            Kept("max_crl_entries", "it guards Vault's storage, and a mount has a limit of its own"),
        ],
    },
    Table {
        endpoints: &[
            "GET pki/ca",
            "GET pki/ca/pem",
            "GET pki/ca_chain",
            "GET pki/cert/{serial}",
            "GET pki/cert/{serial}/raw",
            "GET pki/cert/{serial}/raw/pem",
            "LIST pki/certs",
            "LIST pki/certs/revoked",
            "GET pki/config/acme",
            "GET pki/config/auto-tidy",
            "GET pki/config/cluster",
            "GET pki/config/crl",
            "GET pki/config/issuers",
            "GET pki/config/keys",
            "GET pki/config/urls",
            "GET pki/crl",
            "GET pki/crl/pem",
            "GET pki/crl/rotate",
            "GET|DELETE pki/issuer/{issuer_ref}",
            "GET pki/issuer/{issuer_ref}/crl",
            "GET pki/issuer/{issuer_ref}/crl/der",
            "GET pki/issuer/{issuer_ref}/crl/pem",
            "GET pki/issuer/{issuer_ref}/der",
            "GET pki/issuer/{issuer_ref}/json",
            "GET pki/issuer/{issuer_ref}/pem",
            "LIST pki/issuers",
            "GET|DELETE pki/key/{key_ref..}",
            "LIST pki/keys",
            "LIST pki/roles",
            "GET|DELETE pki/roles/{name}",
            "DELETE pki/root",
            "GET pki/tidy-status",
        ],
        rows: &[],
    },
];
