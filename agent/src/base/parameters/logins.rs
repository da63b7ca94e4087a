//! Vault's logins, which need no token.

use super::table::Row::{Applied, Inert};
use super::table::Table;

pub(crate) const WITH_SECRET_ID: Table =
    Table { endpoints: &["POST auth/approle/login"], rows: &[Applied("role_id secret_id")] };

pub(crate) const WITH_TOKEN: Table = Table {
    endpoints: &["POST auth/jwt/login", "POST auth/oidc/login", "POST auth/kubernetes/login"],
    rows: &[
        Applied("role jwt"),
        Inert("distributed_claim_access_token", "no further groups are fetched, so a role that requires one refuses"),
    ],
};

pub(crate) const BEGIN_SIGN_IN: Table = Table {
    endpoints: &["POST auth/jwt/oidc/auth_url", "POST auth/oidc/oidc/auth_url"],
    rows: &[Applied("role redirect_uri client_nonce")],
};

pub(crate) const FINISH_SIGN_IN: Table = Table {
    endpoints: &["GET auth/jwt/oidc/callback", "GET auth/oidc/oidc/callback"],
    rows: &[
        Applied("state code client_nonce"),
        Inert("id_token", "only the token that the issuer gives for `code` counts"),
    ],
};

pub(crate) const WITH_KEY: Table =
    Table { endpoints: &["POST auth/symbolon/login"], rows: &[Applied("role credential session_key")] };

pub(crate) const BEFORE_LOGIN: Table =
    Table { endpoints: &["GET auth/symbolon/role/{name}", "GET auth/symbolon/genesis"], rows: &[] };

pub(super) const TABLES: &[Table] =
    &[WITH_SECRET_ID, WITH_TOKEN, BEGIN_SIGN_IN, FINISH_SIGN_IN, WITH_KEY, BEFORE_LOGIN];
