//! What `null` means in Vault's API. In the other APIs it always counts as not given.

use serde_json::{Map, Value};

use super::table::Table;

/// How the names of Vault's durations end.
const DURATIONS: [&str; 8] = ["ttl", "period", "leeway", "duration", "interval", "buffer", "expiry", "_after"];
/// Nobody could read these back before they are lost, or make do without them.
const CREDENTIALS: [&str; 2] = ["password", "role_id"];

/// What `null` does to a setting.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Null {
    /// It stands for the empty text, which reads as false, zero, or an empty list or map.
    Empties,
    /// It counts as not given, and draws a warning.
    Keeps,
}

impl Null {
    pub(super) fn of(name: &str) -> Self {
        let keeps = CREDENTIALS.contains(&name) || DURATIONS.iter().any(|end| name.ends_with(end));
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
