//! The replay window: a client's request id stands for one request body until that request expires.

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};

use crate::error::{ErrorCode, Refusal};
use crate::id::Digest;
use crate::identity::tagged_hash;
use crate::limits::REQUEST_LIFETIME_MS;
use crate::request::{RequestBody, VerifiedRequest};
use crate::table::StoreFault;
use crate::usage::UsageRecord;
use crate::wire::encode;

/// Half of a hash of client and request id. That keeps a large window small, and still resists second preimages.
type Name = [u64; 2];

/// A use of a request id.
#[derive(Clone, Copy)]
pub(super) struct Use {
    name: Name,
    body: Digest,
}

impl Use {
    pub(super) fn of(request: &VerifiedRequest) -> Self {
        Self::new(request.body(), request.digest())
    }

    fn new(body: &RequestBody, digest: Digest) -> Self {
        let hash = tagged_hash("symbolon/seen-name/v1", &encode(&(body.client, body.request_id)));
        let parts = [hash.as_bytes().first_chunk(), hash.as_bytes().last_chunk()];
        Self { name: parts.map(|part| part.copied().map_or(0, u64::from_be_bytes)), body: digest }
    }
}

/// Granted requests that have not expired. Refused ones are not kept, because anyone can have a request refused.
#[derive(Default)]
pub struct ReplayWindow {
    bodies: BTreeMap<Name, Digest>,
    expiries: BTreeSet<(u64, Name)>,
}

impl ReplayWindow {
    /// Rebuilds the window from the usage log, as of its last record. It reads back no further than a request can live.
    ///
    /// # Errors
    /// The first fault among the records read.
    pub fn restore(
        newest_first: impl IntoIterator<Item = Result<UsageRecord, StoreFault>>,
    ) -> Result<Self, StoreFault> {
        let (mut window, mut last_ms) = (Self::default(), None);
        for record in newest_first {
            let record = record?;
            let last_ms = *last_ms.get_or_insert(record.time_ms);
            if record.time_ms < last_ms.saturating_sub(REQUEST_LIFETIME_MS) {
                break;
            }
            if let Some(body) = record.body().filter(|body| record.refused.is_none() && body.expires_ms > last_ms) {
                window.insert(Use::new(&body, record.request.digest()), body.expires_ms);
            }
        }
        Ok(window)
    }

    /// How many requests it holds.
    #[must_use]
    pub fn granted(&self) -> usize {
        self.bodies.len()
    }

    /// Refuses an id that was granted with another body.
    pub(super) fn check(&self, used: Use) -> Result<(), Refusal> {
        if self.bodies.get(&used.name).is_some_and(|body| *body != used.body) {
            return Err(Refusal::new(ErrorCode::RequestReplayed, "this request id was used for another request"));
        }
        Ok(())
    }

    /// Whether this very request was granted before.
    pub(super) fn is_repeat(&self, used: Use) -> bool {
        self.bodies.get(&used.name) == Some(&used.body)
    }

    /// Remembers a grant, and forgets those that have expired.
    pub(super) fn grant(&mut self, used: Use, expires_ms: u64, now_ms: u64) {
        while let Some((_, name)) = self.expiries.first().copied().filter(|(expires_ms, _)| *expires_ms <= now_ms) {
            self.expiries.pop_first();
            self.bodies.remove(&name);
        }
        self.insert(used, expires_ms.min(now_ms.saturating_add(REQUEST_LIFETIME_MS)));
    }

    fn insert(&mut self, used: Use, expires_ms: u64) {
        if let Entry::Vacant(free) = self.bodies.entry(used.name) {
            free.insert(used.body);
            self.expiries.insert((expires_ms, used.name));
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::id::{NodeId, RequestId};
    use crate::request::{Action, SignedRequest, VersionSelector};
    use crate::testing::{CLUSTER, identity};
    use crate::usage::{Decision, NO_RECORD};

    const EXPIRES: u64 = 1_800_000_000_000;

    fn request(id: u8, payload_type: &str) -> (RequestBody, SignedRequest) {
        let client = identity(4);
        let body = RequestBody {
            request_id: RequestId::from_bytes([id; 16]),
            expires_ms: EXPIRES,
            version: VersionSelector::Active,
            payload_type: payload_type.to_owned(),
            ..RequestBody::for_test(CLUSTER, client.public(), 0, Action::Sign)
        };
        let signed = SignedRequest::sign(&body, &client);
        (body, signed)
    }

    #[test]
    fn a_granted_id_is_taken_until_its_request_expires_even_across_a_restart() {
        let record = |id, now_ms, refused| {
            let (request, coordinator) = (&request(id, "raw").1, NodeId::MIN);
            Ok(Decision { now_ms, request, coordinator, refused, used: None }.record((0, NO_RECORD)))
        };
        let used = |id, payload_type| {
            let (body, signed) = request(id, payload_type);
            Use::new(&body, signed.digest())
        };
        let refusal = Refusal::new(ErrorCode::PermissionDenied, "no");
        let log = [record(2, EXPIRES - 1, Some(&refusal)), record(1, EXPIRES - 2, None)];
        let mut window = ReplayWindow::restore(log.clone()).unwrap();
        assert!(window.check(used(1, "raw")).is_ok() && window.is_repeat(used(1, "raw")));
        assert_eq!(window.check(used(1, "other")).err().map(|e| e.code), Some(ErrorCode::RequestReplayed));
        assert!(window.check(used(2, "other")).is_ok() && !window.is_repeat(used(2, "raw")), "a refusal claims no id");
        window.grant(used(3, "raw"), EXPIRES + 1, EXPIRES);
        assert!(window.check(used(1, "other")).is_ok() && window.check(used(3, "other")).is_err());
        let later = ReplayWindow::restore([record(3, EXPIRES, None)].into_iter().chain(log)).unwrap();
        assert_eq!(later.granted(), 0, "expired requests take no memory");
    }
}
