//! The `doctor` check for keys without proactive refresh.

use symbolon_protocol::state::view::{Check, Level};

use super::inventory::KeySummary;
use crate::core::conditions::listed;

/// Warns of keys whose shares never change: an attacker can collect those one at a time, over any period. ML-DSA keys
/// have no remedy for that.
pub(super) fn check<'a>(keys: impl Iterator<Item = &'a KeySummary>) -> Check {
    let mut names: Vec<String> = keys
        .filter(|key| !key.refreshes && key.id.suite().spec().is_refreshable)
        .map(|key| key.name.to_string())
        .collect();
    if names.is_empty() {
        return Check::ok("refresh", "every key has a refresh interval");
    }
    names.sort_unstable();
    let detail = format!("{} never refreshed automatically: {}", names.len(), listed(names.iter()));
    Check::new("refresh", Level::Warning, detail, "set an interval with `symbolon key policy KEY --refresh-every 30d`")
}
