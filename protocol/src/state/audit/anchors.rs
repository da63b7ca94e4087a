//! How far each usage log is anchored in the history, and how far it is archived.

use std::collections::BTreeMap;

use super::actors;
use crate::base::error::ErrorCode;
use crate::base::id::{Digest, NodeId};
use crate::base::limits;
use crate::base::table::{StoreFault, Tables, Transaction, read, rows};
use crate::base::wire::{decode, encode};
use crate::command::request::UsageCommand;
use crate::format::schema::replicated as schema;
use crate::format::v1::anchor::Anchor;
use crate::format::v1::genesis::Member;
use crate::format::v1::outcome::Outcome;
use crate::model::change::Change;
use crate::state::backup::updates::Updater;
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::records::ClusterRecord;
use crate::state::{Stop, refuse};

/// The last anchor of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnchorRecord {
    /// The sequence number of the anchored record in the node's usage log.
    pub sequence: u64,
    /// Hash of that record.
    pub digest: Digest,
    /// State time of the anchor.
    pub time_ms: u64,
}
crate::wire_struct!(AnchorRecord { sequence, digest, time_ms });

/// Records an anchor. It must be for a later record than the node's last anchor, and at least [`limits::ANCHOR_MS`]
/// after it.
pub(crate) fn anchor(tables: &mut Transaction<'_>, cluster: &ClusterRecord, anchor: &Anchor) -> Result<Outcome, Stop> {
    let node = anchor.node;
    check_signed(tables, cluster, anchor)?;
    if let Some(last) = anchor_of(tables, node)? {
        if last.sequence >= anchor.sequence {
            return refuse(
                ErrorCode::WrongState,
                format!("the usage log of node {node} is already anchored at this record or a later one"),
            );
        }
        if cluster.time_ms < last.time_ms.saturating_add(limits::ANCHOR_MS) {
            return refuse(ErrorCode::WrongState, format!("the usage log of node {node} was anchored a moment ago"));
        }
    }
    let record = AnchorRecord { sequence: anchor.sequence, digest: anchor.digest, time_ms: cluster.time_ms };
    tables.put(schema::anchor(node), &record);
    Ok(Outcome::Noted)
}

impl Handler for UsageCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let cluster = cx.cluster;
        let end = match self {
            Self::Trim(end) => end,
            Self::Read { .. } | Self::Summarise(_) | Self::Search { .. } | Self::Identify { .. } => {
                return cx.refuse_as_read();
            }
        };
        check_signed(tables, cluster, end)?;
        let Anchor { node, sequence, digest, .. } = *end;
        if let Some(last) = archived_of(tables, node)?.filter(|last| last.sequence >= sequence) {
            let message = format!("the usage log of node {node} is already trimmed up to record {}", last.sequence);
            return refuse(ErrorCode::WrongState, message);
        }
        tables.put(schema::archived(node), &AnchorRecord { sequence, digest, time_ms: cluster.time_ms });
        Ok(Change::UsageLogTrimmed)
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Identify { identities, keys } => Ok(encode(&actors::identify(tables, identities, keys)?)),
            // The node reads its own log.
            Self::Read { .. } | Self::Trim(_) | Self::Summarise(_) | Self::Search { .. } => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, _: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // Usage logs stay with their nodes.
            Self::Read { .. } | Self::Trim(_) | Self::Summarise(_) | Self::Search { .. } | Self::Identify { .. } => {}
        }
    }
}

fn check_signed(tables: &impl Tables, cluster: &ClusterRecord, anchor: &Anchor) -> Result<(), Stop> {
    let node = anchor.node;
    let Some(member) = read::<Member>(tables, &schema::member(node))? else {
        return refuse(ErrorCode::NotFound, format!("node {node} is not a member of the cluster"));
    };
    if !anchor.verifies(&member.key, &cluster.cluster) {
        return refuse(ErrorCode::BadSignature, "the anchor is not signed by its node");
    }
    Ok(())
}

/// The last archived record of a node's usage log.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn archived_of(tables: &impl Tables, node: NodeId) -> Result<Option<AnchorRecord>, StoreFault> {
    read(tables, &schema::archived(node))
}

/// The last anchor of a node.
///
/// # Errors
/// [`StoreFault`] when it cannot be read.
pub fn anchor_of(tables: &impl Tables, node: NodeId) -> Result<Option<AnchorRecord>, StoreFault> {
    read(tables, &schema::anchor(node))
}

/// The last anchors of all nodes that ever had one.
///
/// # Errors
/// [`StoreFault`] when they cannot be read.
pub fn anchors(tables: &impl Tables) -> Result<BTreeMap<NodeId, AnchorRecord>, StoreFault> {
    let mut all = BTreeMap::new();
    for pair in rows(tables, schema::ANCHORS) {
        let (key, value) = pair?;
        let node = key.get(1..).and_then(|id| id.try_into().ok()).map(u16::from_be_bytes).and_then(NodeId::new);
        all.insert(node.ok_or_else(|| StoreFault("the key of an anchor is damaged".to_owned()))?, decode(&value)?);
    }
    Ok(all)
}
