//! What is known of a secret without its value.

use symbolon_protocol::identity::PublicKey;

use crate::data::secrets::{SecretRecord, SecretVersion, SecretView};

/// The state of a version by this machine's clock, and for `grace` when that ends.
pub fn version_state(record: &SecretRecord, number: u32, now_ms: u64) -> (&'static str, Option<u64>) {
    // A version without a grace period is old at once, even if this clock is behind.
    let grace = record.versions.get(&number).and_then(|version| version.grace);
    match grace.filter(|(from_ms, until_ms)| now_ms.max(*from_ms) < *until_ms) {
        _ if let Some((availability, _)) = record.closed.get(&number) => (availability.name(), None),
        _ if number == record.current => ("current", None),
        Some((_, until_ms)) => ("grace", Some(until_ms)),
        None => ("old", None),
    }
}

/// A client's name, or its identity after it was removed.
pub fn client_name(secret: &SecretView, identity: &PublicKey) -> String {
    secret.clients.get(identity).map_or_else(|| identity.to_string(), ToString::to_string)
}

/// The name of a version's key, or its id if there is no such key.
pub fn key_name(secret: &SecretView, version: &SecretVersion) -> String {
    secret.keys.get(&version.key).map_or_else(|| version.key.to_string(), ToString::to_string)
}

/// The clients whose share has not ended, each with its end.
pub fn shares(secret: &SecretView, now_ms: u64) -> impl Iterator<Item = (String, u64)> {
    let open = secret.record.shares.iter().filter(move |(_, until_ms)| now_ms < **until_ms);
    open.map(|(identity, until_ms)| (client_name(secret, identity), *until_ms))
}
