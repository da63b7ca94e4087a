//! Vault's database engine, with the parameters of its PostgreSQL plugin.

use super::table::Row::{self, Applied, Inert, Only, Pem, Refused};
use super::table::Table;
use crate::base::pem::Content;

const NAME: Row = Inert("name", "the one in the path counts");

pub(super) const TABLES: &[Table] = &[
    Table {
        endpoints: &["POST database/config/{name}"],
        rows: &[
            Applied("plugin_name verify_connection allowed_roles root_rotation_statements"),
            Applied("connection_url username password max_open_connections password_authentication"),
            Pem("tls_ca", Content::Certificates),
            Refused("username_template", "a user is named after its role and its lease"),
            Refused("password_policy", "a password has 128 random bits and each class of character"),
            Refused(
                "rotation_period rotation_schedule rotation_window rotation_policy",
                "call `rotate-root` from a scheduled job",
            ),
            Refused(
                "auth_type service_account_json use_private_ip use_psc tls_certificate private_key self_managed",
                "the agent connects to `connection_url`, with `username` and `password`",
            ),
            Inert("disable_automated_rotation", "no rotation is automatic"),
            Inert("skip_static_role_import_rotation", "there are no static roles"),
            Inert(
                "max_idle_connections max_connection_lifetime",
                "they tune the agent's own pool, which `max_open_connections` bounds and `reset` closes",
            ),
            Inert("disable_escaping", "the name and the password never become part of the URL"),
            Inert("plugin_version", "the plugin is part of the agent"),
            NAME,
        ],
    },
    Table {
        endpoints: &["POST database/roles/{name}"],
        rows: &[
            Applied("db_name default_ttl max_ttl creation_statements renew_statements revocation_statements"),
            Only("credential_type", &["password"], "users log in with passwords"),
            Refused("credential_config", "a password has 128 random bits and each class of character"),
            Inert("rollback_statements", "a creation is one transaction, and the user of a failed one is dropped"),
            NAME,
        ],
    },
    Table {
        endpoints: &[
            "GET|DELETE database/config/{name}",
            "GET|DELETE database/roles/{name}",
            "GET database/creds/{name}",
            "POST database/reset/{name}",
            "POST database/rotate-root/{name}",
        ],
        rows: &[NAME],
    },
    Table { endpoints: &["LIST database/config", "LIST database/roles"], rows: &[] },
];
