//! Vault's PKI engine.

use super::table::Row::{self, Applied, AppliedWhen, Inert, Only, Refused, Shared};
use super::table::Table;

const ONE_ISSUER: Row = Only("issuer_ref", &["default"], "a mount has one issuer");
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
    Applied("exclude_cn_from_sans"),
    Refused("cert_metadata", "certificates are not stored"),
    Refused("remove_roots_from_chain", "give the mount its chain without the root"),
    ONE_ISSUER,
    NAMED_BY_PATH,
    NO_USAGE_OIDS,
    Shared(DOCUMENT),
];

const CA: &[Row] = &[
    Applied("country locality not_before_duration organization ou postal_code province signature_bits street_address"),
    Refused(
        "excluded_dns_domains excluded_email_addresses excluded_ip_ranges excluded_uri_domains permitted_dns_domains
        permitted_email_addresses permitted_ip_ranges permitted_uri_domains",
        "put name constraints into an intermediate's CSR, and sign that with `use_csr_values`",
    ),
    Refused(
        "ext_key_usage ext_key_usage_oids key_usage",
        "put usages into an intermediate's CSR, and sign that with `use_csr_values`",
    ),
    Refused("skid", "the key id is derived from the key"),
    Inert("exclude_cn_from_sans", "the common name of a CA never becomes an alternative name"),
    Inert("issuer_name", "it is only a label, and a mount's one issuer is `default`"),
    Shared(DOCUMENT),
];

const NEW_CA: &[Row] = &[
    Applied("key_bits key_ref key_type"),
    Refused("managed_key_id managed_key_name", "use generate/existing, and name a key of the cluster in `key_ref`"),
    Inert("exported", "the path says where the key comes from"),
    Inert("key_name", "it is only a label, and the reply has the key's name in the cluster"),
    Shared(CA),
];

pub(super) const TABLES: &[Table] = &[
    Table {
        endpoints: &["POST pki/issue/{role}", "POST pki/issuer/default/issue/{role}"],
        rows: &[
            Applied("private_key_format"),
            AppliedWhen("key_bits key_type", "when the role allows any key; otherwise another value draws a warning"),
            Shared(LEAF),
        ],
    },
    Table {
        endpoints: &["POST pki/sign/{role}", "POST pki/issuer/default/sign/{role}"],
        rows: &[Applied("csr"), Shared(LEAF)],
    },
    Table {
        endpoints: &[
            "POST pki/sign-verbatim",
            "POST pki/sign-verbatim/{role}",
            "POST pki/issuer/default/sign-verbatim",
            "POST pki/issuer/default/sign-verbatim/{role}",
        ],
        rows: &[
            Applied("csr signature_bits"),
            AppliedWhen("ext_key_usage key_usage", "when the CSR has no such usages; otherwise it draws a warning"),
            AppliedWhen("alt_names common_name ip_sans uri_sans", "for a warning if the CSR lacks one of these names"),
            Inert("exclude_cn_from_sans", "only the CSR's alternative names are certified"),
            Shared(LEAF),
        ],
    },
    Table {
        endpoints: &["POST pki/root/sign-intermediate", "POST pki/issuer/default/sign-intermediate"],
        rows: &[
            Applied("csr max_path_length use_csr_values"),
            Inert("enforce_leaf_not_after_behavior", "no certificate outlasts its issuer's"),
            ONE_ISSUER,
            Shared(CA),
        ],
    },
    Table {
        endpoints: &["POST pki/root/generate/{exported}", "POST pki/issuers/generate/root/{exported}"],
        rows: &[Applied("max_path_length"), Shared(NEW_CA)],
    },
    Table {
        endpoints: &["POST pki/intermediate/generate/{exported}", "POST pki/issuers/generate/intermediate/{exported}"],
        rows: &[
            Inert("add_basic_constraints", "the CSR always has them"),
            Inert("not_before_duration ttl", "a CSR has no lifetime"),
            Shared(NEW_CA),
        ],
    },
    Table { endpoints: &["POST pki/intermediate/set-signed"], rows: &[Applied("certificate key_ref")] },
    Table { endpoints: &["POST pki/config/ca"], rows: &[Applied("key_ref pem_bundle")] },
    Table {
        endpoints: &["POST|PATCH pki/roles/{name}"],
        rows: &[
            Applied(
                "allow_any_name allow_bare_domains allow_glob_domains allow_ip_sans allow_localhost allow_subdomains
                allow_wildcard_certificates allowed_domains allowed_uri_sans client_flag cn_validations code_signing_flag
                country email_protection_flag enforce_hostnames ext_key_usage key_bits key_type key_usage locality max_ttl
                not_before_duration organization ou postal_code province require_cn server_flag signature_bits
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
            Inert("basic_constraints_valid_for_non_ca", "every leaf says that it is no CA"),
            Inert("no_store no_store_metadata", "certificates are never stored, and can still be revoked"),
            Inert("serial_number_source", "a subject never gets a serial number"),
            ONE_ISSUER,
            NO_PSS,
            NO_USAGE_OIDS,
        ],
    },
    Table { endpoints: &["POST pki/revoke"], rows: &[Applied("certificate serial_number")] },
    Table {
        endpoints: &["POST pki/tidy"],
        rows: &[
            Applied("safety_buffer tidy_revocation_list tidy_revoked_certs"),
            Inert("pause_duration", "it only slows the work down"),
            Inert(
                "acme_account_safety_buffer issuer_safety_buffer revocation_queue_safety_buffer tidy_acme
                tidy_cert_metadata tidy_cert_store tidy_cmpv2_nonce_store tidy_cross_cluster_revoked_certs
                tidy_expired_issuers tidy_move_legacy_ca_bundle tidy_revocation_queue tidy_revoked_cert_issuer_associations",
                "a mount has no such records to remove",
            ),
        ],
    },
    Table {
        endpoints: &["POST pki/config/urls"],
        rows: &[
            Applied("crl_distribution_points issuing_certificates"),
            Refused("delta_crl_distribution_points ocsp_servers", "only complete revocation lists are served"),
            Refused("enable_templating", "write the URLs out"),
        ],
    },
    Table {
        endpoints: &["POST pki/config/crl"],
        rows: &[
            Applied("expiry"),
            Refused("disable", "the list is always served"),
            Refused(
                "cross_cluster_revocation enable_delta unified_crl unified_crl_on_existing_paths",
                "a mount has one complete list",
            ),
            Inert("auto_rebuild auto_rebuild_grace_period", "the list is signed again after each revocation, and after half of its lifetime"),
            Inert("delta_rebuild_interval ocsp_disable ocsp_expiry", "there are no delta lists and no OCSP"),
            Inert("max_crl_entries", "it guards Vault's storage, and a mount has a limit of its own"),
        ],
    },
    Table {
        endpoints: &[
            "GET pki/ca",
            "GET pki/ca/pem",
            "GET pki/ca_chain",
            "GET pki/cert/ca",
            "GET pki/cert/ca_chain",
            "GET pki/cert/crl",
            "LIST pki/certs/revoked",
            "GET pki/config/crl",
            "GET pki/config/urls",
            "GET pki/crl",
            "GET pki/crl/pem",
            "GET pki/crl/rotate",
            "GET pki/issuer/default",
            "GET pki/issuer/default/crl",
            "GET pki/issuer/default/crl/der",
            "GET pki/issuer/default/crl/pem",
            "GET pki/issuer/default/der",
            "GET pki/issuer/default/json",
            "GET pki/issuer/default/pem",
            "LIST pki/roles",
            "GET|DELETE pki/roles/{name}",
            "DELETE pki/root",
        ],
        rows: &[],
    },
];
