//! AWS STS.

use super::table::Row::{self, Applied, Inert, Refused, Shared};
use super::table::Table;

const COMMON: &[Row] = &[Applied("Action"), Inert("Version", "STS has only one")];

pub(crate) const ASSUME_ROLE: Table = Table {
    endpoints: &["AssumeRoleWithWebIdentity"],
    rows: &[
        Applied("RoleArn RoleSessionName WebIdentityToken DurationSeconds"),
        Refused("Policy PolicyArns", "a session policy would not be enforced, so use a login role with fewer rights"),
        Inert("ProviderId", "the login role names the only issuer that counts"),
        Inert("MinimumSessionTokenSize", "it only pads the session token"),
        Shared(COMMON),
    ],
};

pub(crate) const GET_CALLER_IDENTITY: Table = Table { endpoints: &["GetCallerIdentity"], rows: COMMON };

pub(super) const TABLES: &[Table] = &[ASSUME_ROLE, GET_CALLER_IDENTITY];
