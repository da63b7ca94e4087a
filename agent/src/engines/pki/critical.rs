//! Critical settings: those that restrict a mount, so that an agent must refuse a record whose critical settings it does not know.
//!
//! A stored record lists them in its field `critical`. Release 0.3.0 does not read that field, so it is also given marks that it
//! cannot parse. No later release learns anything from a mark.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use symbolon_files::escape::excerpt;

use crate::base::fields::extend;
use crate::engines::error::{Result, bad};

/// For release 0.3.0, starts the label of a mount's settings if one of them is critical.
pub(super) const SETTINGS_MARK: &str = "critical ";
/// For release 0.3.0, starts the default issuer's chain if that issuer has critical settings, or the chain hides a restriction.
pub(super) const CHAIN_MARK: &str = "-----BEGIN CRITICAL SETTINGS-----\n-----END CRITICAL SETTINGS-----\n";

/// The critical settings that this release applies.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Critical {
    /// The mount's URLs have variables to fill in.
    TemplatedUrls,
    /// An issuer may not sign certificates, or may not sign revocation lists.
    RestrictedUsage,
    /// An issuer has URLs that replace the mount's.
    IssuerUrls,
}

/// Adds the field `critical` to a record that is about to be stored, unless the list is empty.
pub(super) fn with_list(mut record: Value, critical: &[Critical]) -> Value {
    if !critical.is_empty() {
        extend(&mut record, json!({"critical": critical}));
    }
    record
}

/// Refuses a stored record that lists a critical setting of a later release. Other damage is left to the record's parser.
pub(super) fn check_known(stored: &str) -> Result<()> {
    #[derive(Default, Deserialize)]
    struct Listed {
        critical: Vec<Value>,
    }
    let listed: Listed = serde_json::from_str(stored).unwrap_or_default();
    match listed.critical.iter().find(|name| Critical::deserialize(*name).is_err()) {
        Some(name) => bad(format!(
            "the mount has the setting {}, which this agent cannot apply: upgrade the agent",
            excerpt(&name.to_string())
        )),
        None => Ok(()),
    }
}
