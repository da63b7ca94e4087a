//! A database role: the statements for its users, and their lifetimes.

use serde::{Deserialize, Serialize};
use serde_json::json;
use symbolon_protocol::limits::SECRET_BYTES;

use super::statements;
use crate::engines::catalog::named;
use crate::engines::error::{Result, bad};
use crate::engines::settings::{Settings, check_lifetimes, text_within};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub(super) db_name: String,
    pub(super) creation_statements: Vec<String>,
    pub(super) renew_statements: Vec<String>,
    pub(super) revocation_statements: Vec<String>,
    pub(super) default_ttl: u64,
    pub(super) max_ttl: u64,
    credential_type: String,
}

impl Settings for Role {
    fn validate(&mut self) -> Result<()> {
        if self.db_name.is_empty() {
            return bad("database name is required");
        }
        if self.creation_statements.is_empty() {
            return bad("`creation_statements` are required");
        }
        if !matches!(self.credential_type.as_str(), "" | "password") {
            return bad("`credential_type` must be password");
        }
        "password".clone_into(&mut self.credential_type);
        named("", &self.db_name)?;
        check_lifetimes(self.default_ttl, self.max_ttl)
    }

    fn check_new(&self) -> Result<()> {
        text_within(&json!(self), SECRET_BYTES)?;
        statements::CREATION.check(&self.creation_statements)?;
        statements::RENEWAL.check(&self.renew_statements)?;
        statements::REVOCATION.check(&self.revocation_statements)
    }
}
