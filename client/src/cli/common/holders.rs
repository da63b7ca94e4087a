//! Warnings about a key's holders: none to spare, or some without a share. And `--allow-degraded`.

use symbolon_client::degraded::awaited;
use symbolon_client::{Client, Name};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::RosterPlan;
use symbolon_protocol::state::view::VersionView;

use super::context::Context;
use super::names::node_names;
use super::out::Out;

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Degraded {
    /// Proceed without unreachable holders; they get their shares when they return. The threshold stays the same, so
    /// the key may have no spare holder until then: losing one more share would lose it
    #[arg(long)]
    pub(crate) allow_degraded: bool,
}

/// Warns if a version is degraded.
pub(crate) fn warn_of(out: &Out, client: &Client, key: &Name, version: &VersionView) {
    let spare = version.roster.len().saturating_sub(version.threshold.get());
    warn(out, client, (key, version.state), spare, &awaited(version));
}

/// Warns if a key that can sign, with so many holders above its threshold, waits for others.
pub(crate) fn warn(out: &Out, client: &Client, (key, state): (&Name, KeyState), spare: usize, awaited: &[NodeId]) {
    if awaited.is_empty() || !matches!(state, KeyState::Active | KeyState::Suspended) {
        return;
    }
    let names = node_names(client, awaited).join(", ");
    let risk = if spare == 0 { " and has no spare holder, so losing one share loses the key" } else { "" };
    let members = client.members();
    let cure = if awaited.iter().all(|node| members.members.contains_key(node)) {
        "it heals when they return or are replaced"
    } else {
        "not all of them are members any more, so add holders with `symbolon key reshare`"
    };
    out.warn(&format!("key `{key}` is degraded{risk}. Holders without a share: {names}; {cure}"));
}

pub(crate) fn warn_if_fragile(context: &Context, plan: &RosterPlan) {
    if plan.threshold.get() == plan.roster.len() {
        let n = plan.roster.len();
        context.out.warn(&format!("all {n} of {n} holders are needed: losing any one of them loses the key"));
    }
}
