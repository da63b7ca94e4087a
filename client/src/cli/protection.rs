//! Warns of rewraps that leave data open to a quantum computer although the user may think otherwise.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::settings::Setting;
use symbolon_client::{Client, Error, Name};
use symbolon_protocol::id::KeyVersion;

use super::context::Context;

/// A version of a key.
type Version = (Name, KeyVersion);

/// What a run of moves does to the keys below the moved ciphertexts.
#[derive(Clone, Copy)]
pub(super) enum Moved {
    /// File keys and data keys stay.
    Headers,
    /// Files get new file keys.
    Contents,
}

pub(super) fn loss(name: &Name, version: KeyVersion) -> String {
    format!("version {version} of key `{name}` is not post-quantum: data that moves to it loses that protection")
}

/// Looks at the distinct pairs of source and target. Nothing is said about a key that this client may not see.
pub(super) async fn warn(context: &Context, client: &Client, moves: &BTreeSet<(Version, Version)>, moved: Moved) {
    let mut keys = BTreeMap::new();
    for name in BTreeSet::from_iter(moves.iter().flat_map(|((from, _), (to, _))| [from, to])) {
        keys.extend(client.peek_key(name).await.ok().map(|key| (name, key)));
    }
    let is_post_quantum = |(name, version): &Version| keys.get(name).map(|key| key.is_post_quantum(*version));
    let warnings = moves.iter().filter_map(|(from, to @ (name, version))| {
        match (is_post_quantum(from)?, is_post_quantum(to)?, moved) {
            (true, false, _) => Some(loss(name, *version)),
            // The rotation that was to come first may still await its approval.
            (false, false, Moved::Contents) => Some(format!("version {version} of key `{name}` is not post-quantum")),
            (false, true, Moved::Headers) => Some(
                "file keys and data keys stay, so a quantum computer gets them from any old copy; for files, add --reencrypt"
                    .to_owned(),
            ),
            _ => None,
        }
    });
    BTreeSet::from_iter(warnings).iter().for_each(|warning| context.out.warn(warning));
}

/// Whether the cluster setting `post-quantum` is on. A cluster below state version 3 has no settings.
pub(super) async fn is_default(client: &Client) -> Result<bool, Error> {
    Ok(client.supports_deletion().await? && client.settings().await?.contains(&Setting::PostQuantum))
}
