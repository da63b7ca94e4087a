//! `member`.

use serde::Serialize;
use symbolon_protocol::genesis::MemberRole;
use symbolon_protocol::state::view::{DepartedView, MemberView, MembersView};

use crate::cli::common::json::Enforcement;
use crate::cli::common::parse::rfc3339;

/// `member add`, `remove`, `replace` and `move`.
#[derive(Debug, Serialize)]
pub(crate) struct MemberChanged {
    pub(crate) node: String,
    pub(crate) membership: u64,
    /// Null when there was nothing left to change.
    pub(crate) request_id: Option<String>,
    /// With which a new node starts; null where none is needed.
    pub(crate) ticket: Option<String>,
    #[serde(flatten)]
    pub(crate) enforcement: Enforcement,
}

/// `member list`.
#[derive(Debug, Serialize)]
pub(crate) struct Members {
    pub(crate) membership: u64,
    /// The version that is proved to this client.
    pub(crate) proved: u64,
    /// Whether Raft has the voters that administrators want.
    pub(crate) settled: bool,
    pub(crate) members: Vec<MemberEntry>,
    pub(crate) departed: Vec<DepartedEntry>,
}

/// A member.
#[derive(Debug, Serialize)]
pub(crate) struct MemberEntry {
    pub(crate) id: u16,
    pub(crate) name: String,
    pub(crate) public_key: String,
    /// `voter` or `learner`.
    pub(crate) role: &'static str,
    pub(crate) reachable: bool,
    /// What it is in Raft.
    pub(crate) raft: String,
    pub(crate) version: String,
    pub(crate) applied_index: Option<u64>,
    pub(crate) peer_address: String,
    pub(crate) client_address: String,
    pub(crate) zone: String,
    /// Key versions that need its shares.
    pub(crate) needed: u64,
}

/// A node that left.
#[derive(Debug, Serialize)]
pub(crate) struct DepartedEntry {
    pub(crate) id: u16,
    pub(crate) name: String,
    pub(crate) membership: u64,
    pub(crate) when: String,
    /// Key versions that needed its shares when it left.
    pub(crate) leaked: u64,
    /// The leaked versions of which enough shares may remain to recover the key.
    pub(crate) open: u64,
}

impl Members {
    pub(crate) fn new(view: &MembersView, proved: u64) -> Self {
        Self {
            membership: view.version,
            proved,
            settled: view.settled,
            members: view.members.iter().map(Into::into).collect(),
            departed: view.departed.iter().map(Into::into).collect(),
        }
    }
}

impl From<&MemberView> for MemberEntry {
    fn from(view: &MemberView) -> Self {
        let member = &view.member;
        Self {
            id: view.id.get(),
            name: member.name.to_string(),
            public_key: member.key.to_string(),
            role: match member.role {
                MemberRole::Voter => "voter",
                MemberRole::Learner => "learner",
            },
            reachable: view.reachable,
            raft: view.raft.clone(),
            version: view.release.clone(),
            applied_index: view.applied,
            peer_address: member.peer_address.clone(),
            client_address: member.client_address.clone(),
            zone: member.zone.clone(),
            needed: view.needed,
        }
    }
}

impl From<&DepartedView> for DepartedEntry {
    fn from(view: &DepartedView) -> Self {
        Self {
            id: view.id.get(),
            name: view.name.to_string(),
            membership: view.version,
            when: rfc3339(view.time_ms),
            leaked: view.leaked,
            open: view.open,
        }
    }
}

/// A node whose bans from ECDSA signing were lifted.
#[derive(Debug, Serialize)]
pub(crate) struct Unbanned {
    pub(crate) node: String,
}
