//! What depends on the versions of a key that protects data: secrets, and recent uses.

use symbolon_client::{Client, Error, KeyPurpose, VerifiedKey};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::state::controls::ControlsView;

use crate::cli::common::context::Context;
use crate::cli::common::parse;

/// The controls of a key that protects data. They only add to a report, so a failure is a warning.
pub(super) async fn controls(context: &Context, client: &Client, key: &VerifiedKey) -> Option<ControlsView> {
    if !key.purpose().protects_data() || key.view.current.is_none() {
        return None;
    }
    let warn = |error: &Error| context.out.warn(&format!("cannot read the key's minimum version and uses: {error}"));
    client.key_controls(&key.view.name).await.inspect_err(warn).ok()
}

/// When a version was last needed, in words.
pub(super) fn last_use(known: &ControlsView, version: KeyVersion, purpose: KeyPurpose) -> String {
    let did = if purpose == KeyPurpose::Derive { "derived or computed a MAC" } else { "decrypted" };
    match known.last_used.get(&version) {
        Some(ms) => format!("last {did} at {}", parse::rfc3339(*ms)),
        None => format!("has not {did}, as far as the reachable members know"),
    }
}

/// So many versions of secrets, in words.
pub(super) fn secrets(count: u64) -> String {
    if count == 1 { "1 version of a secret".to_owned() } else { format!("{count} versions of secrets") }
}
