//! What messages call nodes, key versions and quantities.

use symbolon_client::Name;
pub(crate) use symbolon_client::describe::names::node_names;

/// What keys are called in messages.
pub(crate) fn versioned(key: &Name, version: impl std::fmt::Display) -> String {
    format!("version {version} of key `{key}`")
}

/// A number with its noun, such as "1 policy" or "2 keys".
pub(crate) fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    match (count.to_string(), noun.strip_suffix("cy")) {
        (count, _) if count == "1" => format!("1 {noun}"),
        (count, Some(stem)) => format!("{count} {stem}cies"),
        (count, None) => format!("{count} {noun}s"),
    }
}
