//! The membership as clients see it.

use crate::base::id::{Name, NodeId};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables};
use crate::command::membership::Link;
use crate::format::v1::genesis::Member;
use crate::state::cluster::{links, members};
use crate::state::records;

/// A member as the queried node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberView {
    /// The member's node id.
    pub id: NodeId,
    /// The member's entry in the membership.
    pub member: Member,
    /// Whether the queried node can reach the member.
    pub reachable: bool,
    /// The member's Raft role: `leader`, `follower`, `candidate`, `learner`, `waiting` or `unknown`.
    pub raft: String,
    /// The release that the member runs; empty if unknown.
    pub release: String,
    /// The index of the last entry that the member applied.
    pub applied: Option<u64>,
    /// The number of key versions that need the member's shares. Until that is zero, it can be removed only as lost.
    pub needed: u64,
}
crate::wire_struct!(MemberView { id, member, reachable, raft, release, applied, needed });

/// A node that left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DepartedView {
    /// The id that the node had.
    pub id: NodeId,
    /// The name that the node had.
    pub name: Name,
    /// The first membership version without the node.
    pub version: u64,
    /// The state time of the node's removal, milliseconds since 1970.
    pub time_ms: u64,
    /// The number of key versions that still needed the node's shares when it left.
    pub leaked: u64,
    /// The number of key versions for which the node has an unerased share of an epoch that is still open.
    pub open: u64,
}
crate::wire_struct!(DepartedView { id, name, version, time_ms, leaked, open });

/// The current and former members, with the links that prove the changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembersView {
    /// Version of the membership.
    pub version: u64,
    /// Whether Raft was seen to reach the target voter set.
    pub settled: bool,
    /// The members.
    pub members: Vec<MemberView>,
    /// The former members.
    pub departed: Vec<DepartedView>,
    /// At most one page of complete links after the requested version.
    pub links: Vec<Link>,
}
crate::wire_struct!(MembersView { version, settled, members, departed, links });

/// The membership as stored in the tables. Fields that only a running node knows, such as reachability, get placeholder
/// values.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn members_view(tables: &impl Tables, after: u64) -> Result<MembersView, StoreFault> {
    let mut list = Vec::new();
    for (id, member) in records::members(tables)? {
        list.push(MemberView {
            id,
            member,
            reachable: false,
            raft: "unknown".to_owned(),
            release: String::new(),
            applied: None,
            needed: members::needed_shares(tables, id)?,
        });
    }
    let mut departed = Vec::new();
    for (id, gone) in members::departed(tables)? {
        let open = members::needed_shares(tables, id)?;
        departed.push(DepartedView {
            id,
            name: gone.name,
            version: gone.version,
            time_ms: gone.time_ms,
            leaked: gone.leaked,
            open,
        });
    }
    Ok(MembersView {
        version: records::cluster(tables)?.membership,
        settled: members::voter_sets(tables)?.is_settled(),
        members: list,
        departed,
        links: links::links_after(tables, after, limits::LINKS)?,
    })
}
