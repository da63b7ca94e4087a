//! Fixtures for the unit tests of this crate.

use std::collections::BTreeMap;

use crate::base::id::{ClusterId, KeyId, KeyVersion, Name, NodeId, Threshold};
use crate::base::identity::Identity;
use crate::base::limits;
use crate::command::request::{Action, KeyCeremony, KeyPolicy};
use crate::format::v1::genesis::{Genesis, Member, MemberRole};
use crate::format::v1::key::{Purpose, Suite};
use crate::model::lifecycle::KeyState;
use crate::model::roster::RosterPlan;
use crate::state::records::{KeyRecord, Schedules, VersionRecord};

pub(crate) const CLUSTER: ClusterId = ClusterId::from_bytes([7; 32]);

pub(crate) fn node(number: u16) -> NodeId {
    NodeId::new(number).unwrap()
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// Nodes are numbered from 1, clients from 100.
pub(crate) fn identity(number: u16) -> Identity {
    Identity::from_seed(&[u8::try_from(number).unwrap(); 32])
}

pub(crate) fn member(number: u16, role: MemberRole) -> Member {
    Member {
        name: name(&format!("node{number}")),
        key: identity(number).public(),
        peer_address: format!("node{number}:1"),
        client_address: format!("node{number}:2"),
        zone: String::new(),
        role,
    }
}

/// A cluster of the voters 1 to `voters`. Its administrators have the identities from 100 on, in this order.
pub(crate) fn genesis(voters: u16, administrators: &[&str]) -> Genesis {
    Genesis {
        name: name("test"),
        members: (1..=voters).map(|number| (node(number), member(number, MemberRole::Voter))).collect(),
        administrators: administrators
            .iter()
            .zip(100..)
            .map(|(text, at)| (name(text), identity(at).public()))
            .collect(),
        checkpoint_entries: limits::CHECKPOINT_ENTRIES,
        salt: [7; 16],
    }
}

/// The nodes 1 to `holders`, without spares.
pub(crate) fn plan(threshold: usize, holders: u16) -> RosterPlan {
    let threshold = Threshold::new(threshold, usize::from(holders)).unwrap();
    RosterPlan { roster: (1..=holders).map(node).collect(), spares: Vec::new(), threshold }
}

pub(crate) fn create_key(text: &str, plan: RosterPlan) -> Action {
    create_key_with(text, plan, KeyPolicy::default(), None)
}

pub(crate) fn create_key_with(
    text: &str,
    plan: RosterPlan,
    policy: KeyPolicy,
    ceremony: Option<KeyCeremony>,
) -> Action {
    let name = name(text);
    let tags = BTreeMap::new();
    Action::CreateKey { name, suite: Suite::Ed25519, plan, tags, expires_ms: None, policy, ceremony }
}

/// A signing key and its first version, which is active and has no certificate.
pub(crate) fn active_key(
    id: KeyId,
    text: &str,
    by: &str,
    plan: &RosterPlan,
    created_ms: u64,
) -> (KeyRecord, VersionRecord) {
    let key = KeyRecord {
        id,
        name: name(text),
        purpose: Purpose::Sign,
        suite: Suite::Ed25519,
        tags: BTreeMap::new(),
        parent: None,
        created_by: name(by),
        created_ms,
        current: Some(KeyVersion::FIRST),
        latest: KeyVersion::FIRST,
        policy: KeyPolicy::default(),
        lowered: None,
        schedules: Schedules::default(),
    };
    let version = VersionRecord {
        state: KeyState::Active,
        ..VersionRecord::pending(key.latest, plan.roster.clone(), plan.threshold, created_ms)
    };
    (key, version)
}

/// A file of `tests/vectors`. With `SYMBOLON_RECORD=1` it is first written with `current`.
pub(crate) fn published_vector(file: &str, current: &serde_json::Value) -> serde_json::Value {
    let path = format!("{}/tests/vectors/{file}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("SYMBOLON_RECORD").is_some() {
        std::fs::write(&path, format!("{current:#}\n")).unwrap();
    }
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}
