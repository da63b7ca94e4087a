//! Vault's tokens: `auth/token`.

use super::table::Row::{self, Applied, AppliedWhen, Inert, Only, Refused};
use super::table::Table;

const NO_ROLES: &str = "there are no token roles; give `policies`, or log in under an auth role";
const INCREMENT: Row = AppliedWhen("increment", "unless the token is from a file, and so never expires");
const OWN_TOKEN: Row = Inert("token", "Vault too acts on the caller's own token");

pub(super) const TABLES: &[Table] = &[
    Table {
        endpoints: &["POST auth/token/create", "POST auth/token/create-orphan"],
        rows: &[
            Applied("ttl lease explicit_max_ttl renewable type"),
            AppliedWhen(
                "policies no_default_policy no_parent period",
                "for a token with policies, which takes an owner; otherwise they are refused",
            ),
            AppliedWhen("meta display_name", "for a token with policies; no rule reads them"),
            Only("role_name entity_alias", &[], NO_ROLES),
            Refused("num_uses", "uses are not counted; give a short `ttl`, or revoke the token"),
            Only("id", &[], "the agent chooses the token; put one of your own into its token file"),
        ],
    },
    Table {
        endpoints: &["POST auth/token/lookup-accessor", "POST auth/token/revoke-accessor"],
        rows: &[Applied("accessor")],
    },
    Table { endpoints: &["POST auth/token/renew-accessor"], rows: &[Applied("accessor increment")] },
    Table { endpoints: &["POST auth/token/lookup", "POST auth/token/revoke"], rows: &[Applied("token")] },
    Table { endpoints: &["POST auth/token/renew"], rows: &[Applied("token"), INCREMENT] },
    Table { endpoints: &["POST auth/token/renew-self"], rows: &[INCREMENT, OWN_TOKEN] },
    Table { endpoints: &["GET|POST auth/token/lookup-self"], rows: &[OWN_TOKEN] },
    Table { endpoints: &["POST auth/token/revoke-self", "LIST auth/token/accessors"], rows: &[] },
];
