//! Vault's KV engine, version 2.

use super::table::Row::{self, Applied, Inert, Nested, Refused};
use super::table::Table;

const SETTINGS: Row = Applied("max_versions cas_required delete_version_after");

pub(super) const TABLES: &[Table] = &[
    Table { endpoints: &["GET secret/data/{path..}"], rows: &[Applied("version")] },
    Table { endpoints: &["GET secret/subkeys/{path..}"], rows: &[Applied("version depth")] },
    Table {
        endpoints: &["POST|PATCH secret/data/{path..}"],
        rows: &[Applied("data"), Nested("options", &[Applied("cas")]), Inert("version", "only for reads")],
    },
    Table {
        endpoints: &["POST secret/delete/{path..}", "POST secret/undelete/{path..}", "POST secret/destroy/{path..}"],
        rows: &[Applied("versions")],
    },
    Table {
        endpoints: &["POST|PATCH secret/metadata/{path..}"],
        rows: &[SETTINGS, Applied("custom_metadata"), Inert("exclude_deleted", "only for lists")],
    },
    Table {
        endpoints: &["LIST secret/metadata/{path..}"],
        rows: &[Refused("exclude_deleted", "list all secrets, and read `deletion_time` in their metadata")],
    },
    Table { endpoints: &["POST|PATCH secret/config"], rows: &[SETTINGS] },
    Table {
        endpoints: &["GET secret/config", "DELETE secret/data/{path..}", "GET|DELETE secret/metadata/{path..}"],
        rows: &[],
    },
];
