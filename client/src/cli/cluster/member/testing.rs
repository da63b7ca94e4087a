//! Members and key versions for unit tests.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::genesis::{Member, MemberRole};
use symbolon_protocol::id::{Epoch, KeyVersion, Name, NodeId, Threshold};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::records::ShareSet;
use symbolon_protocol::state::view::{SharesView, VersionView};

pub(super) fn node(number: u16) -> NodeId {
    NodeId::new(number).unwrap()
}

pub(super) fn nodes<C: FromIterator<NodeId>>(numbers: &[u16]) -> C {
    numbers.iter().copied().map(node).collect()
}

/// Nodes 1 to 9.
pub(super) fn members() -> BTreeMap<NodeId, Member> {
    let member = |number: u16| Member {
        name: Name::new(&format!("node{number}")).unwrap(),
        key: Identity::from_seed(&[9; 32]).public(),
        peer_address: String::new(),
        client_address: String::new(),
        zone: String::new(),
        role: MemberRole::Voter,
    };
    (1..=9).map(|number| (node(number), member(number))).collect()
}

/// A version with a threshold of 2, whose shares nodes 1 to 3 hold.
pub(super) fn version(state: KeyState, destroy_ms: Option<u64>, erased: &[u16]) -> VersionView {
    let threshold = Threshold::new(2, 3).unwrap();
    let set = ShareSet { epoch: Epoch::FIRST, holders: nodes(&[1, 2, 3]), threshold, erased: nodes(erased) };
    VersionView {
        number: KeyVersion::FIRST,
        state,
        reason: None,
        created_ms: 0,
        expires_ms: None,
        roster: nodes(&[1, 2, 3]),
        threshold,
        attempts: Vec::new(),
        running: None,
        shares: Some(SharesView {
            epoch: Epoch::FIRST,
            committed_ms: 0,
            holders: nodes(&[1, 2, 3]),
            stale: Vec::new(),
            activated: nodes(&[1, 2, 3]),
            refresh_ms: None,
            out: vec![set],
            left: BTreeSet::new(),
        }),
        destroy_ms,
        certificate: None,
        rotate_ms: None,
        grace_ends_ms: None,
        uses: 0,
    }
}
