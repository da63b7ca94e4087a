//! What `null` means in Vault's API. In the other APIs it always counts as not given.

use serde_json::{Map, Value};

use super::table::Table;

/// How the names of Vault's durations end.
const DURATIONS: [&str; 8] = ["ttl", "period", "leeway", "duration", "interval", "buffer", "expiry", "_after"];
/// Nobody could read these back before they are lost, or make do without them.
const CREDENTIALS: &str = "password role_id tls_ca";
/// The parameters that have no useful empty value: they are required, or choose one of several ways.
const NEVER_EMPTY: &str = "alias_name_source bound_claims_type bound_service_account_names \
    bound_service_account_namespaces connection_url creation_statements db_name generate_signing_key key_type \
    leaf_not_after_behavior password_authentication plugin_name policy role_type type usage user_claim username";
/// The parameters that are true by default, and restrict. A certificate with neither usage flag would serve any
/// purpose.
const SAFEGUARDS: &str = "client_flag enforce_hostnames require_cn server_flag verify_connection";

/// What `null` does to a setting.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Null {
    /// A `null` stands for the empty text, which reads as false, zero, or an empty list or map.
    Empties,
    /// A `null` counts as not given, and draws a warning.
    Keeps,
}

impl Null {
    pub(super) fn of(name: &str) -> Self {
        let mut listed = [CREDENTIALS, NEVER_EMPTY, SAFEGUARDS].into_iter().flat_map(str::split_whitespace);
        let keeps = listed.any(|one| one == name) || DURATIONS.iter().any(|end| name.ends_with(end));
        if keeps { Self::Keeps } else { Self::Empties }
    }
}

/// Replaces the nulls that empty a setting, and returns the names of those that keep one.
pub(super) fn resolve(table: &Table, values: &mut Map<String, Value>) -> Vec<String> {
    let mut kept = Vec::new();
    for (name, value) in values.iter_mut().filter(|(name, value)| value.is_null() && table.passes_on(name)) {
        match Null::of(name) {
            Null::Empties => *value = "".into(),
            Null::Keeps => kept.push(name.clone()),
        }
    }
    kept
}
