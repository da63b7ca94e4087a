//! Vault's tokens: `auth/token`.

use super::table::Row::{self, Applied, AppliedWhen, Inert, Kept, Only, Refused};
use super::table::Table;

const SAME_RIGHTS: &str = "a child token has all of its parent's rights; for fewer, log in under a login role";
const INCREMENT: Row = AppliedWhen("increment", "unless the token is from a file, and so never expires");
const OWN_TOKEN: Row = Inert("token", "Vault too acts on the caller's own token");

pub(super) const TABLES: &[Table] = &[
    Table {
        endpoints: &["POST auth/token/create"],
        rows: &[
            Applied("ttl lease explicit_max_ttl renewable type"),
            // Not `Refused`, because a policy may be named `0` or `false`.
            Only("policies role_name entity_alias", &[], SAME_RIGHTS),
            Refused("no_default_policy", SAME_RIGHTS),
            Refused("num_uses", "uses are not counted; give a short `ttl`, or revoke the token"),
            Refused("period", "every token has a longest lifetime; give `ttl` and `explicit_max_ttl`"),
            Refused("no_parent", "a child token ends with its parent; for an independent one, log in"),
            Only("id", &[], "the agent chooses the token; put one of your own into its token file"),
            Kept("meta", "no rule reads it; a warning says that it is not stored"),
            Inert("display_name", "it is only shown, and records name the token's owner"),
        ],
    },
    Table { endpoints: &["POST auth/token/lookup", "POST auth/token/revoke"], rows: &[Applied("token")] },
    Table { endpoints: &["POST auth/token/renew"], rows: &[Applied("token"), INCREMENT] },
    Table { endpoints: &["POST auth/token/renew-self"], rows: &[INCREMENT, OWN_TOKEN] },
    Table { endpoints: &["GET|POST auth/token/lookup-self"], rows: &[OWN_TOKEN] },
    Table { endpoints: &["POST auth/token/revoke-self"], rows: &[] },
];
