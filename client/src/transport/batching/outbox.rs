//! One identity's reply keys, and its requests that wait for an envelope.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::evaluate::Session;
use symbolon_protocol::id::{Digest, KeyVersion, NodeId};
use symbolon_protocol::internal::envelope::{ENVELOPE_ITEMS, Enclosed, Proved, Recipient};
use symbolon_protocol::internal::strict::{OwnSignature, Vouchers};
use symbolon_protocol::wire::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::Status;

use super::queue::Queue;
use crate::transport::link::pipeline::Pipeline;

/// The longest that a request waits for others to join it.
const LINGER: Duration = Duration::from_millis(5);
/// Replaces [`LINGER`] while at least [`BUSY`] items are in flight. They take longer than this anyway, and larger
/// envelopes cost less per item.
const BUSY_LINGER: Duration = Duration::from_millis(15);
const BUSY: usize = 24;

/// One identity's reply keys and waiting requests.
#[derive(Default)]
pub(crate) struct Outbox {
    pub(super) period: Arc<Mutex<Option<Period>>>,
    /// The lane of each node, by address.
    pub(super) lanes: Mutex<BTreeMap<String, Arc<Mutex<Lane<Waiting>>>>>,
}

/// The lifetime of one set of reply keys, and the number of requests made during it.
pub(super) struct Period {
    pub(super) ends: Instant,
    pub(super) requests: u32,
    pub(super) recipient: Option<Arc<Recipient>>,
}

/// A request, with the keys that are needed to open its replies.
#[derive(Clone)]
pub(crate) struct Letter {
    pub(crate) enclosed: Enclosed,
    /// In a strict cluster, the request's signatures, for which its envelope vouches.
    pub(crate) unvouched: Vec<OwnSignature>,
    pub(crate) digest: Digest,
    pub(crate) session: Arc<Session>,
    pub(crate) recipient: Arc<Recipient>,
}

/// The holders' contributions to one request, not yet checked against the key's certificate.
pub(crate) struct Delivered {
    pub(crate) version: KeyVersion,
    pub(crate) certificate: Bytes,
    pub(crate) partials: Result<Vec<Proved>, Invalid>,
    pub(crate) beside: Beside,
}

/// What a strict cluster sends beside the answer to an envelope.
#[derive(Clone)]
pub(crate) struct Beside {
    /// The vouchers for the holders' agreements.
    pub(crate) vouchers: Vouchers,
    /// The encoded proof for the certificates.
    pub(crate) activations: prost::bytes::Bytes,
}

/// An invalid contribution that was attributed to a holder.
#[derive(Clone, Copy)]
pub(crate) struct Invalid {
    pub(crate) node: NodeId,
    /// Whether the holder authenticated the reply. If not, the coordinator may have forged it.
    pub(crate) is_signed: bool,
}

/// The answer to one request of an envelope; `None` if the node deferred the request.
pub(super) type Answer = Result<Option<Delivered>, Status>;

pub(super) struct Waiting {
    pub(super) letter: Letter,
    pub(super) pipeline: Arc<Pipeline>,
    pub(super) deadline: Instant,
    pub(super) answer: oneshot::Sender<Answer>,
}

/// The requests that wait for an envelope to one node. A request's size is its number of items.
pub(super) struct Lane<T> {
    pub(super) queue: Queue<T>,
    /// When the earliest timer fires.
    pub(super) timer: Option<Instant>,
}

impl<T> Lane<T> {
    pub(super) const fn new() -> Self {
        Self { queue: Queue::new(), timer: None }
    }

    /// The latest time at which the oldest request is sent.
    pub(super) fn due(&self) -> Option<Instant> {
        self.queue.due(if self.queue.under_way < BUSY { LINGER } else { BUSY_LINGER })
    }

    /// Returns the time for a new timer, if no existing timer fires early enough.
    pub(super) fn arm_timer(&mut self) -> Option<Instant> {
        let due = self.due().filter(|due| self.timer.is_none_or(|timer| *due < timer))?;
        self.timer = Some(due);
        self.timer
    }

    /// The next envelope and its number of items, if one is due. `may_join` says whether two requests can share one.
    pub(super) fn next_envelope(&mut self, now: Instant, may_join: impl Fn(&T, &T) -> bool) -> Option<(Vec<T>, usize)> {
        let Queue { waiting, under_way, .. } = self.queue;
        if now < self.due()? && waiting < ENVELOPE_ITEMS && waiting < under_way {
            return None;
        }
        self.queue.take(ENVELOPE_ITEMS, may_join)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds requests, each with its number of items, and returns the envelopes that leave meanwhile.
    fn add(lane: &mut Lane<usize>, now: Instant, requests: &[usize]) -> Vec<Vec<usize>> {
        let mut sent = Vec::new();
        for items in requests {
            lane.queue.push(*items, *items, now);
            sent.extend(std::iter::from_fn(|| lane.next_envelope(now, |_, _| true)).map(|(envelope, _)| envelope));
        }
        sent
    }

    #[test]
    fn two_callers_never_wait_and_many_share_envelopes() {
        let mut lane = Lane::new();
        let now = Instant::now();
        let sizes = Vec::from_iter(add(&mut lane, now, &[1; 18]).iter().map(Vec::len));
        assert_eq!(sizes, [1, 1, 2, 4, 8]);
        // The last two go when their time is up, however long the others take.
        assert_eq!(lane.next_envelope(now + LINGER / 2, |_, _| true), None);
        assert_eq!(lane.next_envelope(now + LINGER, |_, _| true), Some((vec![1, 1], 2)));
        assert_eq!((lane.queue.under_way, lane.due()), (18, None));
    }

    #[test]
    fn a_busy_lane_waits_longer() {
        let mut lane = Lane::new();
        let now = Instant::now();
        assert_eq!(add(&mut lane, now, &[BUSY, 1]), [vec![BUSY]]);
        assert_eq!(lane.next_envelope(now + LINGER, |_, _| true), None);
        assert_eq!([lane.arm_timer(), lane.arm_timer()], [Some(now + BUSY_LINGER), None]);
        lane.queue.under_way -= 1;
        assert_eq!(lane.arm_timer(), Some(now + LINGER));
        lane.queue.under_way += 1;
        assert_eq!(lane.next_envelope(now + BUSY_LINGER, |_, _| true), Some((vec![1], 1)));
    }

    #[test]
    fn an_envelope_holds_only_what_fits_and_belongs_together() {
        let mut lane = Lane::new();
        let now = Instant::now();
        lane.queue.under_way = 1_000;
        assert_eq!(add(&mut lane, now, &[30, 30, 30, 64]), [vec![30, 30], vec![30], vec![64]]);
        assert!(add(&mut lane, now, &[2, 2, 3]).is_empty());
        assert_eq!(lane.next_envelope(now + BUSY_LINGER, |one, next| one == next), Some((vec![2, 2], 4)));
    }
}
