//! The usage record of a request is durable before a share for it leaves.

use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::SignedRequest;
use symbolon_protocol::usage::UsageRecord;
use symbolon_protocol::wire::decode;

use super::{USAGE_FIRST, Violation, safety};
use crate::disk::Map;

/// `log` is the durable part of the holder's usage column. Rows that are not records are skipped, so key layout does not matter.
pub(crate) fn check(node: NodeId, request: &SignedRequest, log: &Map) -> Result<(), Violation> {
    let mut newest_first = log.values().rev().filter_map(|row| decode::<UsageRecord>(row).ok());
    if newest_first.any(|record| record.refused.is_none() && record.request.body == request.body) {
        return Ok(());
    }
    Err(safety(USAGE_FIRST, format!("node {node} released a share without a durable usage record")))
}
