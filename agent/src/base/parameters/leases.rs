//! Vault's leases, below `sys/leases` and at their older paths.

use super::table::Row::{self, Applied, Inert, Refused};
use super::table::Table;

const SYNC: Row = Inert("sync", "a revocation always answers after its users are dropped");

pub(super) const TABLES: &[Table] = &[
    Table { endpoints: &["POST sys/leases/lookup/{lease_id..}"], rows: &[Applied("lease_id")] },
    Table { endpoints: &["LIST sys/leases/lookup/{prefix..}"], rows: &[] },
    Table {
        endpoints: &["POST sys/leases/renew/{url_lease_id..}", "POST sys/renew/{url_lease_id..}"],
        rows: &[Applied("lease_id increment")],
    },
    Table {
        endpoints: &["POST sys/leases/revoke/{url_lease_id..}", "POST sys/revoke/{url_lease_id..}"],
        rows: &[Applied("lease_id"), SYNC],
    },
    Table {
        endpoints: &[
            "POST sys/leases/revoke-prefix/{prefix..}",
            "POST sys/revoke-prefix/{prefix..}",
            "POST sys/leases/revoke-force/{prefix..}",
            "POST sys/revoke-force/{prefix..}",
        ],
        rows: &[
            Applied("include_unknown"),
            SYNC,
            Inert("prefix", "the one in the path counts, as in Vault"),
            Refused("lease_id", "put the prefix into the path"),
        ],
    },
];
