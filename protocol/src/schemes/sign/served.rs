//! A holder's record of the requests that it served, which limits the sessions that a coordinator gets for each.

use std::collections::{BTreeMap, BTreeSet};

use super::misbehaved;
use super::nonce::Slot;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, Epoch, NodeId, SigningSession};
use crate::base::limits;
use crate::command::request::VerifiedRequest;

/// Which sessions were served for which request, until the request expires. An honest holder that remembers them never
/// signs two commitments for one session, so nobody can frame it.
#[derive(Debug, Default)]
pub(super) struct Served {
    requests: BTreeMap<(Digest, NodeId), ServedRequest>,
    expiries: BTreeSet<(u64, NodeId, Digest)>,
    /// Requests that expire by this time may have been forgotten, so they are refused even if the clock goes backwards.
    forgotten_ms: u64,
}

/// The sessions that one coordinator was served for one request.
#[derive(Debug, Default)]
struct ServedRequest {
    sessions: Vec<(SigningSession, Epoch)>,
    /// The number of sessions in which shares were granted, over all epochs.
    shares: usize,
}

impl Served {
    pub(super) fn expire(&mut self, now_ms: u64) {
        while let Some((expires_ms, coordinator, request)) = self.expiries.first().copied() {
            if expires_ms > now_ms {
                return;
            }
            self.expiries.pop_first();
            self.requests.remove(&(request, coordinator));
            self.forgotten_ms = self.forgotten_ms.max(expires_ms);
        }
    }

    /// Checks that another session may be served. The count is per epoch, since a request restarts when the epoch
    /// changes.
    pub(super) fn check(
        &self,
        slot: &Slot,
        epoch: Epoch,
        request: &VerifiedRequest,
        allowed: usize,
    ) -> Result<(), Refusal> {
        let (coordinator, session) = *slot;
        if request.body().expires_ms <= self.forgotten_ms {
            return Err(Refusal::new(
                ErrorCode::RequestExpired,
                "the request has expired by an earlier reading of this node's clock",
            ));
        }
        let Some(served) = self.requests.get(&(request.digest(), coordinator)) else {
            if self.requests.len() < limits::SEEN_REQUESTS {
                return Ok(());
            }
            return Err(Refusal::new(
                ErrorCode::Overloaded,
                "this node cannot track the sessions of any more requests",
            ));
        };
        if served.sessions.iter().any(|(known, _)| *known == session) {
            return Err(misbehaved(coordinator, "used a session again"));
        }
        if served.sessions.iter().filter(|(_, of)| *of == epoch).count() >= allowed {
            return Err(too_often(coordinator, allowed));
        }
        Ok(())
    }

    pub(super) fn note(&mut self, slot: &Slot, epoch: Epoch, request: &VerifiedRequest) {
        let (coordinator, session) = *slot;
        let digest = request.digest();
        let sessions = &mut self.requests.entry((digest, coordinator)).or_default().sessions;
        // Nearly every request has only one session.
        sessions.reserve_exact(1);
        sessions.push((session, epoch));
        self.expiries.insert((request.body().expires_ms, coordinator, digest));
    }

    /// Whether any coordinator was granted shares for a request.
    pub(super) fn has_granted(&self, request: &Digest) -> bool {
        let of_it = self.requests.range((*request, NodeId::MIN)..).take_while(|((of, _), _)| of == request);
        of_it.map(|(_, served)| served).any(|served| served.shares > 0)
    }

    /// Counts a grant of shares. A coordinator gets at most `allowed` for one request, over all epochs.
    pub(super) fn grant(&mut self, coordinator: NodeId, request: Digest, allowed: usize) -> Result<(), Refusal> {
        match self.requests.get_mut(&(request, coordinator)) {
            Some(served) if served.shares < allowed => {
                served.shares += 1;
                Ok(())
            }
            Some(_) => Err(too_often(coordinator, allowed)),
            None => Err(Refusal::new(ErrorCode::RequestExpired, "the request has expired here")),
        }
    }
}

fn too_often(coordinator: NodeId, allowed: usize) -> Refusal {
    let what = format!("asked for more than the {allowed} sessions that one request can need");
    misbehaved(coordinator, &what)
}
