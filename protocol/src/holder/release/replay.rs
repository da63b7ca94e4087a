//! The replay window: a client's request id stands for one request body until that request expires.

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Digest;
use crate::base::identity::tagged_hash;
use crate::base::limits::{REQUEST_LIFETIME_MS, SEEN_REQUESTS, STATE_BEHIND_MS};
use crate::base::table::StoreFault;
use crate::base::wire::encode;
use crate::command::request::{AsCommand, Command, RequestBody, VerifiedRequest};
use crate::command::usage::UsageRecord;
use crate::state::access::signing::Clocks;

/// Half of a hash of client and request id. The truncation keeps a large window small, and still resists second
/// preimages.
type Name = [u64; 2];

/// A use of a request id.
#[derive(Clone, Copy)]
pub(super) struct Use {
    name: Name,
    body: Digest,
}

impl Use {
    pub(super) fn of<A: AsCommand>(request: &VerifiedRequest<A>) -> Self {
        Self::new(request.body(), request.digest())
    }

    fn new<A>(body: &RequestBody<A>, digest: Digest) -> Self {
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
    /// Set if grants from before the restart were left unread: the time by which all of them have expired.
    incomplete_until_ms: Option<u64>,
}

impl ReplayWindow {
    /// Rebuilds the window from the usage log, as of its last grant. It reads at most `most` grants, so that a busy
    /// node restarts as fast as an idle one. The gate looks up the others by request id until they have expired.
    ///
    /// Only the timestamps of grants are trusted. A holder grants only while its clock is near state time, which never
    /// admits an expired request again, whereas a refusal may have been logged under any clock.
    ///
    /// # Errors
    /// The first fault among the records read.
    pub fn restore(
        newest_first: impl IntoIterator<Item = Result<UsageRecord, StoreFault>>,
        most: usize,
    ) -> Result<Self, StoreFault> {
        let mut window = Self::default();
        let mut state_ms = None;
        let mut grants = 0;
        let mut refusals = 0;
        for record in newest_first {
            let record = record?;
            let Some(body) = record.refused.is_none().then(|| record.command()).flatten() else {
                refusals += 1;
                if refusals > SEEN_REQUESTS {
                    break;
                }
                continue;
            };
            // State time had come at least this far at the last grant.
            let state_ms = *state_ms.get_or_insert(record.time_ms.saturating_sub(STATE_BEHIND_MS));
            // No earlier grant expires much later than this one.
            if body.expires_ms.saturating_add(REQUEST_LIFETIME_MS + STATE_BEHIND_MS) <= state_ms {
                break;
            }
            if grants == most {
                window.incomplete_until_ms = Some(state_ms.saturating_add(REQUEST_LIFETIME_MS + 2 * STATE_BEHIND_MS));
                break;
            }
            grants += 1;
            window.insert_unexpired(&body, &record, state_ms);
        }
        Ok(window)
    }

    /// Whether the usage log may have a grant of this request id that the window lacks.
    pub(super) fn may_lack(&self, used: Use) -> bool {
        self.incomplete_until_ms.is_some() && !self.bodies.contains_key(&used.name)
    }

    /// Adds the grants among these records.
    pub(super) fn recall(&mut self, records: &[UsageRecord], clocks: Clocks) {
        for record in records.iter().filter(|record| record.refused.is_none()) {
            if let Some(body) = record.command() {
                self.insert_unexpired(&body, record, clocks.now_ms.min(clocks.state_ms));
            }
        }
    }

    fn insert_unexpired(&mut self, body: &RequestBody<Command>, record: &UsageRecord, past_ms: u64) {
        // Skip grants that expire far in the future. They date from before state time was set back, and would stay for
        // long.
        if body.expires_ms > past_ms && body.expires_ms - past_ms <= 3 * REQUEST_LIFETIME_MS {
            self.insert(Use::new(body, record.request.digest()), body.expires_ms);
        }
    }

    /// The number of granted requests in the window.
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

    /// Remembers a grant, and forgets those that have expired by both clocks: the node's own may yet be set back.
    pub(super) fn grant(&mut self, used: Use, expires_ms: u64, clocks: Clocks) {
        let past_ms = clocks.now_ms.min(clocks.state_ms);
        self.incomplete_until_ms.take_if(|until_ms| *until_ms <= past_ms);
        while let Some((_, name)) = self.expiries.first().copied().filter(|(expires_ms, _)| *expires_ms <= past_ms) {
            self.expiries.pop_first();
            self.bodies.remove(&name);
        }
        self.insert(used, expires_ms);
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
    use crate::base::id::{NodeId, RequestId};
    use crate::command::request::{Action, SignedRequest, VersionSelector};
    use crate::command::usage::{Decision, NO_RECORD};
    use crate::testing::{CLUSTER, identity};

    const EXPIRES: u64 = 1_800_000_000_000;

    fn request(id: u8, payload_type: &str) -> (RequestBody, SignedRequest) {
        expiring(id, payload_type, EXPIRES)
    }

    fn expiring(id: u8, payload_type: &str, expires_ms: u64) -> (RequestBody, SignedRequest) {
        let client = identity(4);
        let body = RequestBody {
            request_id: RequestId::from_bytes([id; 16]),
            expires_ms,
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
            let request = &request(id, "raw").1;
            let coordinator = NodeId::MIN;
            Ok(Decision { now_ms, request, coordinator, refused, used: None }.record((0, NO_RECORD)))
        };
        let used = |id, payload_type| {
            let (body, signed) = request(id, payload_type);
            Use::new(&body, signed.digest())
        };
        let refusal = Refusal::new(ErrorCode::PermissionDenied, "no");
        let log = [record(2, EXPIRES - 1, Some(&refusal)), record(1, EXPIRES - 2, None)];
        let mut window = ReplayWindow::restore(log.clone(), 9).unwrap();
        assert!(window.check(used(1, "raw")).is_ok() && window.is_repeat(used(1, "raw")));
        assert_eq!(window.check(used(1, "other")).err().map(|e| e.code), Some(ErrorCode::RequestReplayed));
        assert!(window.check(used(2, "other")).is_ok() && !window.is_repeat(used(2, "raw")), "a refusal claims no id");
        window.grant(used(4, "raw"), EXPIRES + 1, Clocks { now_ms: EXPIRES, state_ms: EXPIRES - 1 });
        assert!(window.is_repeat(used(1, "raw")), "the node's clock alone frees no id");
        window.grant(used(3, "raw"), EXPIRES + 1, Clocks { now_ms: EXPIRES, state_ms: EXPIRES });
        assert!(window.check(used(1, "other")).is_ok() && window.check(used(3, "other")).is_err());
        for wrong_ms in [0, 2 * EXPIRES] {
            let window = ReplayWindow::restore([record(5, wrong_ms, Some(&refusal))].into_iter().chain(log.clone()), 9);
            assert!(window.unwrap().is_repeat(used(1, "raw")), "after a refusal logged at {wrong_ms}");
        }
        let later =
            ReplayWindow::restore([record(3, EXPIRES + STATE_BEHIND_MS, None)].into_iter().chain(log), 9).unwrap();
        assert_eq!(later.granted(), 0, "expired requests take no memory");

        let [newer, older] = [2, 1].map(|id| record(id, EXPIRES - 2, None));
        let mut short = ReplayWindow::restore([newer, older.clone()], 1).unwrap();
        assert!(short.may_lack(used(1, "other")) && !short.may_lack(used(2, "other")));
        let at = |ms| Clocks { now_ms: ms, state_ms: ms };
        short.recall(&[record(3, EXPIRES - 2, Some(&refusal)).unwrap(), older.unwrap()], at(EXPIRES - 1));
        assert!(short.check(used(1, "other")).is_err() && short.check(used(3, "other")).is_ok());
        for (now_ms, is_incomplete) in
            [(EXPIRES + REQUEST_LIFETIME_MS, true), (EXPIRES + 2 * REQUEST_LIFETIME_MS, false)]
        {
            short.grant(used(4, "raw"), now_ms + 1, at(now_ms));
            assert_eq!(short.may_lack(used(5, "raw")), is_incomplete);
        }
    }

    /// A grant at which state time was at least [`EXPIRES`].
    fn grant(id: u8, expires_ms: u64) -> UsageRecord {
        let request = &expiring(id, "raw", expires_ms).1;
        Decision { now_ms: EXPIRES + STATE_BEHIND_MS, request, coordinator: NodeId::MIN, refused: None, used: None }
            .record((0, NO_RECORD))
    }

    fn restored(newest_first: impl IntoIterator<Item = UsageRecord>) -> usize {
        ReplayWindow::restore(newest_first.into_iter().map(Ok), 9).unwrap().granted()
    }

    #[test]
    fn the_log_is_read_for_as_long_as_an_earlier_grant_can_be_valid() {
        let oldest_ms = EXPIRES - REQUEST_LIFETIME_MS - STATE_BEHIND_MS;
        let behind = |expired_ms| restored([grant(2, expired_ms), grant(1, EXPIRES + 1)]);
        assert_eq!([oldest_ms + 1, oldest_ms].map(behind), [1, 0]);
    }

    #[test]
    fn a_grant_from_before_the_time_was_set_back_is_not_restored() {
        let latest_ms = EXPIRES + 3 * REQUEST_LIFETIME_MS;
        assert_eq!([latest_ms, latest_ms + 1].map(|expires_ms| restored([grant(1, expires_ms)])), [1, 0]);
    }

    #[test]
    fn a_restart_reads_a_bounded_number_of_refusals() {
        let valid = grant(1, EXPIRES + 1);
        let refusal = UsageRecord { refused: Some(ErrorCode::PermissionDenied), ..valid.clone() };
        let behind = |count| restored(std::iter::repeat_n(refusal.clone(), count).chain([valid.clone()]));
        assert_eq!([SEEN_REQUESTS, SEEN_REQUESTS + 1].map(behind), [1, 0]);
    }
}
