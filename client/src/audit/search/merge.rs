//! Joins the records of one request, in bounded memory.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{ClusterId, Digest, NodeId};
use symbolon_protocol::internal::search::UsageFilter;
use symbolon_protocol::request::SignedRequest;
use symbolon_protocol::usage::UsageRecord;

use super::row::{Use, UseDetails};
use crate::base::error::Error;

/// The most requests that wait for further records. At 3,000 a second, that allows for clocks that are 10 s apart.
const WAITING_REQUESTS: usize = 30_000;

/// One node's record of a request, not yet verified.
pub(super) struct Sighting {
    pub(super) row: Use,
    request: SignedRequest,
    expires_ms: u64,
}

impl Sighting {
    /// `None` unless the record matches the filter, apart from its actor.
    pub(super) fn matching(record: UsageRecord, filter: &UsageFilter) -> Option<Self> {
        let body = record.command().filter(|body| filter.takes_request(body))?;
        // The client signed these bounds, so a wrong clock or a lie moves a request by minutes at most.
        let time_ms = record.time_ms.min(body.expires_ms).max(body.not_before_ms);
        if !filter.overlaps(time_ms, time_ms) {
            return None;
        }
        let row = Use {
            time_ms,
            request: body.request_id,
            client: None,
            subject: None,
            token: None,
            action: body.action.name(),
            key_id: body.key,
            key: None,
            version: record.used.map(|(_, (version, _))| version),
            details: UseDetails::of(&body),
            granted_by: BTreeSet::new(),
            refused_by: BTreeSet::new(),
            refusal: record.refused.map(|code| Refusal::new(code, record.reason)),
        };
        Some(Self { row, request: record.request, expires_ms: body.expires_ms })
    }

    pub(super) const fn time_ms(&self) -> u64 {
        self.row.time_ms
    }
}

/// Takes records in order of time, and holds each request until it has expired: no node records it after that.
#[derive(Default)]
pub(super) struct Merge {
    /// The uses that await records from further nodes, by request digest, since a client can use one id twice.
    waiting: BTreeMap<Digest, Use>,
    /// The expiries and digests of the waiting uses, in order of arrival.
    queue: VecDeque<(u64, Digest)>,
    now_ms: u64,
}

impl Merge {
    /// # Errors
    /// `verification_failed` for a request that its client did not sign. It is left out.
    pub(super) fn add(&mut self, cluster: &ClusterId, node: NodeId, sighting: Sighting) -> Result<(), Error> {
        let Sighting { row: seen, request, expires_ms } = sighting;
        let digest = request.digest();
        let refusal = seen.refusal.clone();
        let version = seen.version;
        self.now_ms = seen.time_ms;
        let row = match self.waiting.entry(digest) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                request.verify_command(cluster).map_err(|refusal| {
                    let message = format!("request {} is forged: {}", seen.request, refusal.message);
                    Error::new(ErrorCode::VerificationFailed, message)
                })?;
                self.queue.push_back((expires_ms, digest));
                new.insert(seen)
            }
        };
        if refusal.is_some() { &mut row.refused_by } else { &mut row.granted_by }.insert(node);
        row.refusal = row.refusal.take().or(refusal);
        row.version = row.version.or(version);
        Ok(())
    }

    /// The requests that need not wait any longer.
    pub(super) fn take_complete(&mut self) -> Vec<Use> {
        let expired = self.queue.iter().take_while(|(expires_ms, _)| *expires_ms < self.now_ms).count();
        self.take(expired.max(self.queue.len().saturating_sub(WAITING_REQUESTS)))
    }

    /// All that are left.
    pub(super) fn finish(&mut self) -> Vec<Use> {
        self.take(self.queue.len())
    }

    fn take(&mut self, count: usize) -> Vec<Use> {
        self.queue.drain(..count).filter_map(|(_, digest)| self.waiting.remove(&digest)).collect()
    }
}
