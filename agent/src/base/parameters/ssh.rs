//! Vault's SSH engine.

use super::table::Row::{Applied, Inert, Refused};
use super::table::Table;

pub(super) const TABLES: &[Table] = &[
    Table {
        endpoints: &["POST ssh/config/ca"],
        rows: &[
            Applied("generate_signing_key key_bits key_ref key_type"),
            Refused(
                "private_key public_key",
                "no whole key is sent to the cluster: run `symbolon key import`, and give the key's name as `key_ref`",
            ),
            Refused("managed_key_id managed_key_name", "name a key of the cluster in `key_ref`"),
            Refused("recover_snapshot_id", "there are no snapshots: see `symbolon restore`"),
        ],
    },
    Table { endpoints: &["GET ssh/config/ca"], rows: &[Refused("read_snapshot_id", "there are no snapshots")] },
    Table {
        endpoints: &["POST|PATCH ssh/roles/{role}"],
        rows: &[
            Applied(
                "algorithm_signer allow_bare_domains allow_host_certificates allow_subdomains allow_user_certificates
                allow_user_key_ids allowed_critical_options allowed_domains allowed_extensions allowed_users
                allowed_users_template default_critical_options default_extensions default_user default_user_template
                key_id_format key_type max_ttl not_before_duration ttl",
            ),
            Refused("allow_empty_principals", "such a certificate is valid for everybody"),
            Refused("allowed_user_key_lengths", "the type and size of public keys cannot be limited"),
            Refused(
                "allowed_domains_template default_critical_options_template default_extensions_template",
                "only users have templates",
            ),
            Refused("cidr_list exclude_cidr_list", "use the critical option `source-address`"),
            Inert("admin_user key_bits port", "it has no meaning for certificates"),
            Inert("name role", "the path names the role"),
        ],
    },
    Table {
        endpoints: &["POST ssh/sign/{role}"],
        rows: &[
            Applied("cert_type critical_options extensions key_id public_key ttl valid_principals"),
            Inert("name role", "the path names the role"),
        ],
    },
    Table {
        endpoints: &["GET ssh/public_key", "DELETE ssh/config/ca", "GET|DELETE ssh/roles/{role}", "LIST ssh/roles"],
        rows: &[],
    },
];
