//! The check before a node is removed as lost, with its shares: `--lost` of `member remove` and `member replace`.

use std::collections::BTreeMap;

use symbolon_client::{Client, Error, Name, VerifiedKey};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::state::members::KEYS_NAMED;
use symbolon_protocol::state::view::{MemberView, VersionView};

use crate::cli::common::keys;
use crate::cli::common::out::{Done, first_of, usage};

/// Whether another node takes the place of the lost one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Successor {
    None,
    Coming,
}

/// Refuses to remove a node as lost if it still answers or a key would stop working, unless its name is confirmed.
pub(super) async fn check_loss(
    client: &Client,
    leaving: &MemberView,
    successor: Successor,
    confirm: Option<&Name>,
) -> Done {
    let node = &leaving.member.name;
    let membership = client.members();
    match confirm {
        Some(confirm) if confirm == node => return Ok(()),
        Some(confirm) => {
            let message = format!("the confirmation `{confirm}` is not the name of the node, `{node}`");
            return usage(message, "pass the name of the node to remove with --confirm");
        }
        None => {}
    }
    let mut ending = Vec::new();
    let mut data = Vec::new();
    let mut stalled = Vec::new();
    for key in keys::all(&client.with_confirmed_lists(), &BTreeMap::new(), None).await? {
        let purpose = key.purpose();
        if successor == Successor::None && stalls_without(&key, leaving.id, &membership.members) {
            stalled.push(key.view.name.to_string());
        }
        let mut needing = key
            .view
            .versions
            .iter()
            .filter(|version| ends_without(version, leaving.id, &membership.members))
            .peekable();
        let maintained = if needing.peek().is_some() { client.maintained_versions(&key).await? } else { Vec::new() };
        if needing.any(|version| maintained.contains(&version.number)) {
            if purpose.protects_data() { &mut data } else { &mut ending }.push(key.view.name.to_string());
        }
    }
    let count = ending.len();
    let answers = client.reachable_members().await?.contains(&leaving.id).then(|| "it still answers".to_owned());
    let ends = (count > 0).then(|| {
        format!("{count} of the keys could never sign again, with too few holders left: {}", first_of(ending.iter()))
    });
    let loses = (!data.is_empty()).then(|| {
        format!("data would be lost for good, with too few holders left for a version of: {}", first_of(data.iter()))
    });
    let stalls = (!stalled.is_empty()).then(|| {
        format!("these keys would not encrypt or derive until the node is replaced: {}", first_of(stalled.iter()))
    });
    let given_up = if loses.is_some() { "its shares and that data" } else { "its shares" };
    let reasons: Vec<String> = answers.into_iter().chain(ends).chain(loses).chain(stalls).collect();
    if reasons.is_empty() {
        return Ok(());
    }
    let message = format!("refusing to remove {node} as lost: {}", reasons.join("; "));
    let replace = if stalled.is_empty() { "" } else { "use `symbolon member replace --lost`; or, " };
    let keys = [ending, data, stalled].into_iter().flat_map(|keys| keys.into_iter().take(KEYS_NAMED)).collect();
    let refusal = Refusal::new(ErrorCode::StillNeeded, message).with("keys", Detail::List(keys));
    let hint = format!("{replace}to remove {node} anyway and give up {given_up}, add --confirm {node}");
    Err(Error::from(refusal).with_hint(hint).into())
}

/// Whether a version has fewer holders than it needs once a node has left.
fn ends_without(version: &VersionView, node: NodeId, members: &BTreeMap<NodeId, Member>) -> bool {
    holders_without(version, node, members).is_some_and(|left| left < version.threshold.get())
}

/// Whether a version in use would keep its threshold of holders, but too few to encrypt or derive.
fn stalls_without(key: &VerifiedKey, node: NodeId, members: &BTreeMap<NodeId, Member>) -> bool {
    key.view.versions.iter().filter(|version| key.purpose().maintains(version.state)).any(|version| {
        let Some(needed) = key.holders_needed(version.number) else { return false };
        let working = if key.view.current == Some(version.number) { needed.to_write } else { needed.to_read };
        holders_without(version, node, members).is_some_and(|left| (needed.to_attack..working).contains(&left))
    })
}

/// The number of holders that a version keeps once a node has left. `None` if that node is none of them.
fn holders_without(version: &VersionView, node: NodeId, members: &BTreeMap<NodeId, Member>) -> Option<usize> {
    let shares = version.shares.as_ref()?;
    let has_share = |holder: &NodeId| members.contains_key(holder) && !shares.stale.contains(holder);
    let holders: Vec<NodeId> = shares.holders.iter().copied().filter(has_share).collect();
    holders.contains(&node).then(|| holders.len() - 1)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::id::Threshold;
    use symbolon_protocol::lifecycle::KeyState;

    use super::*;
    use crate::cli::cluster::member::testing::{members, node, version};

    #[test]
    fn a_key_ends_with_a_holder_that_it_cannot_spare() {
        let ends = |state, threshold, gone: u16| {
            let mut members = members();
            members.remove(&node(gone));
            let threshold = Threshold::new(threshold, 3).unwrap();
            ends_without(&VersionView { threshold, ..version(state, None, &[]) }, node(1), &members)
        };
        assert!(!ends(KeyState::Active, 2, 9));
        assert!(ends(KeyState::Active, 3, 9));
        assert!(ends(KeyState::Suspended, 3, 9), "it may sign again");
        assert!(ends(KeyState::Active, 2, 3), "another holder left before");
        assert!(!ends(KeyState::Active, 3, 1), "it has left");
        for state in [KeyState::Rotated, KeyState::Expired, KeyState::Revoked] {
            let needs_all = VersionView { threshold: Threshold::new(3, 3).unwrap(), ..version(state, None, &[]) };
            assert!(ends_without(&needs_all, node(1), &members()), "{state}");
        }
    }
}
