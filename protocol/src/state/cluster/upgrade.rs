//! Upgrades of the state version, and the highest version that each member supports.
//!
//! `apply` chooses its rules by the state version in the tables, never by the release that runs it, so nodes of
//! different releases produce the same tables. An administrator requests the upgrade. It is refused until every member
//! has announced support for the new version, in a signed statement bound to its boot.

use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::{BootId, NodeId};
use crate::base::identity::Domain;
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::command::entry::Support;
use crate::format::schema::replicated as schema;
use crate::format::v1::genesis::Member;
use crate::format::v1::outcome::Outcome;
use crate::model::change::Change;
use crate::state::records::{self, ClusterRecord};
use crate::state::{Stop, refuse};

/// The refusal detail that lists the members that do not support the requested state version.
pub const LACKING: &str = "lacking";

/// A member's latest announcement of the state versions that it supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SupportRecord {
    /// The boot in which it made the announcement.
    pub boot: BootId,
    /// The highest state version that it supports.
    pub highest: u32,
}
crate::wire_struct!(SupportRecord { boot, highest });

/// Records a member's announcement, unless one from a later boot is already stored.
pub(crate) fn record_support(
    tables: &mut Transaction<'_>,
    cluster: &ClusterRecord,
    support: &Support,
) -> Result<Outcome, Stop> {
    let Some(member) = read::<Member>(tables, &schema::member(support.node))? else {
        return refuse(ErrorCode::NotFound, format!("node {} is not a member of the cluster", support.node));
    };
    let payload = Support::payload(support.node, support.boot, support.highest);
    if !member.key.verifies(Domain::Supports, &cluster.cluster, &payload, &support.signature) {
        return refuse(
            ErrorCode::BadSignature,
            "the announcement of supported state versions is not signed by its node",
        );
    }
    let known: Option<SupportRecord> = read(tables, &schema::support(support.node))?;
    if known.is_some_and(|known| known.boot.counter > support.boot.counter) {
        return refuse(
            ErrorCode::WrongState,
            "the announcement of supported state versions is from an earlier boot of its node",
        );
    }
    tables.put(schema::support(support.node), &SupportRecord { boot: support.boot, highest: support.highest });
    Ok(Outcome::Noted)
}

/// Raises the state version from the next entry on. A version that the cluster has reached already changes nothing.
pub(crate) fn upgrade(tables: &impl Tables, cluster: &ClusterRecord, to: u32) -> Result<Change, Stop> {
    let now = cluster.state_version;
    if (records::FIRST_STATE_VERSION..=now).contains(&to) {
        return Ok(Change::AlreadyUpgraded);
    }
    if to != now.saturating_add(1) {
        let message = format!("the cluster is at state version {now}: it goes to {} next", now.saturating_add(1));
        return refuse(ErrorCode::WrongState, message);
    }
    let mut lacking = Vec::new();
    for (id, member) in records::members(tables)? {
        let record: Option<SupportRecord> = read(tables, &schema::support(id))?;
        if record.is_none_or(|record| record.highest < to) {
            lacking.push(member.name.to_string());
        }
    }
    if lacking.is_empty() {
        return Ok(Change::Upgraded { to });
    }
    let message =
        format!("state version {to} is not known to {}: install a release that knows it there", lacking.join(", "));
    Err(Refusal::new(ErrorCode::VersionUnknown, message).with(LACKING, Detail::List(lacking)).into())
}

/// A member's latest announcement, for its reconciler.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn support_of(tables: &impl Tables, node: NodeId) -> Result<Option<SupportRecord>, StoreFault> {
    read(tables, &schema::support(node))
}
