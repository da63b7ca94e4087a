//! Administration by policy, the paths of single settings of an AppRole, and external groups.

use super::table::Row::{self, Applied, AppliedWhen, Inert, Refused, Shared};
use super::table::Table;

const IN_PATH: &str = "the path says which one is meant";
const FORMER_NAME: &str = "as the earlier name of a parameter that is not given";

const GROUP: &[Row] = &[
    Applied("type policies metadata"),
    Refused("member_entity_ids member_group_ids", "the members of an external group come from its alias"),
    Refused("scim_client_id", "there is no SCIM; give the group an alias"),
];
const ALIAS: &[Row] = &[Applied("name mount_accessor canonical_id")];

pub(super) const TABLES: &[Table] = &[
    Table { endpoints: &["POST sys/config/administration"], rows: &[Applied("by_policy")] },
    Table {
        endpoints: &["POST auth/approle/role/{name}/policies"],
        rows: &[Applied("token_policies"), AppliedWhen("policies", FORMER_NAME)],
    },
    Table {
        endpoints: &["POST auth/approle/role/{name}/period"],
        rows: &[Applied("token_period"), AppliedWhen("period", FORMER_NAME)],
    },
    Table { endpoints: &["POST auth/approle/role/{name}/token-ttl"], rows: &[Applied("token_ttl")] },
    Table { endpoints: &["POST auth/approle/role/{name}/token-max-ttl"], rows: &[Applied("token_max_ttl")] },
    Table { endpoints: &["POST auth/approle/role/{name}/token-bound-cidrs"], rows: &[Applied("token_bound_cidrs")] },
    Table { endpoints: &["POST auth/approle/role/{name}/secret-id-ttl"], rows: &[Applied("secret_id_ttl")] },
    Table { endpoints: &["POST auth/approle/role/{name}/secret-id-num-uses"], rows: &[Applied("secret_id_num_uses")] },
    Table {
        endpoints: &["POST auth/approle/role/{name}/secret-id-bound-cidrs"],
        rows: &[Applied("secret_id_bound_cidrs")],
    },
    Table { endpoints: &["POST identity/group"], rows: &[Applied("id name"), Shared(GROUP)] },
    Table {
        endpoints: &["POST identity/group/id/{id}"],
        rows: &[Applied("name"), Inert("id", IN_PATH), Shared(GROUP)],
    },
    Table { endpoints: &["POST identity/group/name/{name..}"], rows: &[Inert("id name", IN_PATH), Shared(GROUP)] },
    Table { endpoints: &["POST identity/group-alias"], rows: &[Applied("id"), Shared(ALIAS)] },
    Table { endpoints: &["POST identity/group-alias/id/{id}"], rows: &[Inert("id", IN_PATH), Shared(ALIAS)] },
    Table {
        endpoints: &["POST identity/lookup/group"],
        rows: &[Applied("id name alias_id alias_name alias_mount_accessor")],
    },
    Table {
        endpoints: &[
            "GET sys/config/administration",
            "GET|DELETE auth/approle/role/{name}/policies",
            "GET|DELETE auth/approle/role/{name}/period",
            "GET|DELETE auth/approle/role/{name}/token-ttl",
            "GET|DELETE auth/approle/role/{name}/token-max-ttl",
            "GET|DELETE auth/approle/role/{name}/token-bound-cidrs",
            "GET|DELETE auth/approle/role/{name}/secret-id-ttl",
            "GET|DELETE auth/approle/role/{name}/secret-id-num-uses",
            "GET|DELETE auth/approle/role/{name}/secret-id-bound-cidrs",
            "LIST identity/group/id",
            "LIST identity/group/name",
            "LIST identity/group-alias/id",
            "GET|DELETE identity/group/id/{id}",
            "GET|DELETE identity/group/name/{name..}",
            "GET|DELETE identity/group-alias/id/{id}",
        ],
        rows: &[],
    },
];
