//! Reports a change of a key's state.

use symbolon_client::{Client, KeyChange, Name, VerifiedKey};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::controls::ControlsView;

use super::json;
use crate::cli::common::context::Context;
use crate::cli::common::enforcement::enforced;
use crate::cli::common::out::Done;
use crate::cli::common::{self, parse};

/// Says so if withdrawing a key has revoked the version that was staged before.
pub(super) async fn warn_if_abandoned(context: &Context, client: &Client, name: &Name, staged: Option<KeyVersion>) {
    let Some(number) = staged else { return };
    let is_revoked = |VerifiedKey { view, .. }| {
        view.current < Some(number) && view.version(number).is_some_and(|one| one.state != KeyState::Pending)
    };
    if client.peek_key(name).await.is_ok_and(is_revoked) {
        context.out.warn(&format!("staged version {number} is revoked unused: if you resume the key, rotate it again"));
    }
}

/// What is reported of a destruction besides the new states.
pub(super) struct Destruction {
    pub(super) known: Option<ControlsView>,
    pub(super) erases_ms: Option<u64>,
}

pub(super) fn print_change(
    context: &Context,
    client: &Client,
    key: &Name,
    change: &KeyChange,
    destruction: Option<&Destruction>,
) -> Done {
    let enforcement = change.enforcement.as_ref();
    let known = destruction.and_then(|one| one.known.as_ref());
    if context.out.is_json() {
        let state = |(version, state): &(KeyVersion, KeyState)| json::VersionState {
            version: version.get(),
            state: state.name(),
            last_used: known.and_then(|known| known.last_used.get(version)).copied().map(parse::rfc3339),
            erases_at: destruction.and_then(|one| one.erases_ms).map(parse::rfc3339),
        };
        context.out.json(&json::Changed {
            key: key.to_string(),
            key_id: change.key_id.to_string(),
            versions: change.versions.iter().map(state).collect(),
            request_id: change.request_id.to_string(),
            index: change.index,
            enforcement: common::json::Enforcement::new(client, enforcement),
        })?;
    } else {
        for (version, state) in &change.versions {
            context.out.line(&format!("key {key} version {version} is {state}"))?;
        }
    }
    enforced(&context.out, client, enforcement)
}
