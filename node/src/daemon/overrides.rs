//! `[peer_addresses]`: where to dial peers, in place of the addresses in the signed membership.
//!
//! Peers are authenticated by their keys, so a wrong address can only leave one unreachable.

use std::collections::BTreeMap;
use std::sync::Mutex;

use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::CollectMap as _;
use symbolon_protocol::state::view::{Check, Level};

use crate::core::lock;

/// The most overrides that `doctor` lists.
const MAX_LISTED: usize = 8;

#[derive(Debug)]
pub(super) struct AddressOverrides {
    /// Addresses by node name.
    configured: BTreeMap<String, String>,
    /// The peers' addresses in the current membership.
    advertised: Mutex<BTreeMap<String, String>>,
}

impl AddressOverrides {
    pub(super) fn new(configured: BTreeMap<String, String>) -> Self {
        Self { configured, advertised: Mutex::default() }
    }

    /// Replaces the addresses of the current peers.
    pub(super) fn apply(&self, peers: &mut BTreeMap<NodeId, Member>) {
        *lock(&self.advertised) =
            peers.values().map(|peer| (peer.name.to_string(), peer.peer_address.clone())).collect_map();
        for peer in peers.values_mut() {
            if let Some(address) = self.configured.get(peer.name.as_str()).filter(|new| **new != peer.peer_address) {
                tracing::warn!(peer = %peer.name, %address, advertised = %peer.peer_address, "peer address overridden");
                peer.peer_address.clone_from(address);
            }
        }
    }

    /// The finding for `doctor`, if there are overrides. Even one without effect would hide a later `member move`.
    pub(super) fn check(&self, me: Option<&Member>) -> Option<Check> {
        if self.configured.is_empty() {
            return None;
        }
        let mut advertised = lock(&self.advertised).clone();
        advertised.extend(me.map(|me| (me.name.to_string(), me.peer_address.clone())));
        let describe = |(name, address): (&String, &String)| match advertised.get(name) {
            Some(old) if old == address => None,
            Some(old) => Some(format!("{name} at {address} instead of {old}")),
            None => Some(format!("{name} is not a member")),
        };
        let mut listed: Vec<String> = self.configured.iter().filter_map(describe).collect();
        if listed.len() > MAX_LISTED {
            let more = listed.split_off(MAX_LISTED).len();
            listed.push(format!("and {more} more"));
        }
        let remove = "remove [peer_addresses] from symbolond.toml and restart the node";
        let (detail, advice) = if listed.is_empty() {
            ("the overrides match the membership and are no longer needed".to_owned(), remove.to_owned())
        } else {
            let advice = format!("make the addresses permanent with `symbolon member move`, then {remove}");
            (format!("overrides in force: {}", listed.join(", ")), advice)
        };
        Some(Check::new("peer_addresses", Level::Warning, detail, advice))
    }
}
