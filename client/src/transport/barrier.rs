//! Whether a right that was taken away is gone: what a node reports of it, checked (`docs/spec/fresh.md`).

use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::fresh::{Claim, Enforced, Expected, Report};
use symbolon_protocol::history::Leaf;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, AsCommand as _, Command, SignedRequest};

use crate::trust::read;
use crate::trust::{Trust, VerifiedKey, bad, newer};

/// How far a right is gone that a request took away.
///
/// That the change stands in the history of the voters, with its outcome, and who of them confirmed it, is proved by their
/// signatures. That the node waited for what is left, and who holds shares, is its word.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enforcement {
    /// How far.
    pub enforced: Enforced,
    /// Voters and holders that did not confirm.
    pub missing: Vec<NodeId>,
    /// Index of the entry that took it away.
    pub index: u64,
    /// What shows it, for whoever keeps the proof.
    pub report: Report,
}

impl Enforcement {
    /// Whether it may become more when the same request is sent again.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.enforced == Enforced::No
    }
}

/// A request that takes a right away, as it was signed.
#[derive(Debug, Clone)]
pub(crate) struct Withdrawal {
    request: SignedRequest,
    action: Command,
    /// Index of the last change of the membership that was known when it was signed: what comes of it comes later.
    after: Option<u64>,
}

impl Withdrawal {
    /// None for a request that takes nothing away.
    pub(crate) fn of(action: &Command, request: &SignedRequest, trust: &Trust) -> Option<Self> {
        let after = || trust.followed().links().last().map(|link| link.place.head.index);
        action.takes_away().then(|| Self { request: request.clone(), action: action.clone(), after: after() })
    }

    /// The request.
    pub(crate) fn request(&self) -> &SignedRequest {
        &self.request
    }

    /// Whether the answer comes with a report where this became of the request.
    pub(crate) fn is_due(&self, outcome: &Outcome) -> bool {
        outcome.needs_barrier(&self.action)
    }

    /// Checks the report beside an outcome; `key` is the key in the reply, its certificates checked.
    pub(crate) fn check(
        &self,
        trust: &Trust,
        (index, report): (u64, &[u8]),
        outcome: &Outcome,
        key: Option<&VerifiedKey>,
    ) -> Result<Enforcement, Refusal> {
        let report: Report = read("report of a barrier", report)?;
        // Voters that left since could make up that it was ordered in their time.
        if self.after.is_some_and(|after| report.index <= after) {
            return Err(bad("answers with a report of a barrier for an entry that was there before the request"));
        }
        let rotates = matches!(self.action.as_action(), Some(Action::RotateKey { .. }));
        let claim = if rotates {
            Claim::Leaf(activation(outcome, key)?)
        } else {
            Claim::Request(&self.request, outcome, index)
        };
        let followed = trust.followed();
        let named = report.positions.iter().map(|signed| signed.position.membership).max();
        if let Some(version) = named.filter(|version| *version > followed.version()) {
            return Err(newer(version));
        }
        let expected = Expected { cluster: trust.cluster(), followed: &followed, claim };
        let began = || if rotates { report.check_began(&self.request, outcome, index) } else { Ok(()) };
        let checked = report.check(&expected).and_then(|checked| began().map(|()| checked));
        let checked = checked.map_err(|what| bad(format!("answers with a report of a barrier {what}")))?;
        let missing = checked.missing.into_iter().collect();
        Ok(Enforcement { enforced: checked.enforced, missing, index: checked.index, report })
    }
}

/// The entry from which on the version before does not sign, by the certificate of the new one.
fn activation(outcome: &Outcome, key: Option<&VerifiedKey>) -> Result<Leaf, Refusal> {
    let (Outcome::Generating { version, .. } | Outcome::Activated { version, .. }) = outcome else {
        return Err(bad("answers with an outcome that is not a rotation"));
    };
    let key = key.ok_or_else(|| bad("answers without the key that it rotated"))?;
    key.demand(*version)?;
    let shown = key.view.version(*version).and_then(|shown| shown.certificate.as_ref());
    let certificate = shown.ok_or_else(|| bad("shows a key without its certificate"))?;
    let KeyCertificate { core, activation, .. } = certificate;
    let outcome = Outcome::activated(core).digest();
    Ok(Leaf { index: activation.head.index, entry: activation.entry, outcome, writes: activation.writes })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use symbolon_protocol::entry::{Entry, LogEntry, Payload};
    use symbolon_protocol::error::ErrorCode;
    use symbolon_protocol::fresh::{Place, Position, SignedPosition};
    use symbolon_protocol::history::{Head, node_hash};
    use symbolon_protocol::id::{BootId, Digest, KeyId, KeyVersion, Threshold};
    use symbolon_protocol::identity::Identity;
    use symbolon_protocol::lifecycle::KeyState;
    use symbolon_protocol::request::RosterPlan;
    use symbolon_protocol::wire::encode;

    use super::*;
    use crate::trust::is_incomplete;
    use crate::trust::tests::{genesis, verified};

    /// Of the first entry in a history, whose second one is a request with its outcome, confirmed by these of the three voters.
    fn report(
        trust: &Trust,
        first: &Head,
        (request, outcome): (&SignedRequest, &Outcome),
        enforced: Enforced,
        nodes: &[u16],
    ) -> Report {
        let entry = Entry { time_ms: 0, payload: Payload::Request(request.clone()) };
        let writes = Digest::from_bytes([0; 32]);
        let entry = LogEntry::Normal(&encode(&entry)).digest();
        let second = Leaf { index: 1, entry, outcome: outcome.digest(), writes }.hash();
        let head = node_hash(&first.root, &second);
        let sign = |number: &u16| -> SignedPosition {
            let boot = BootId { counter: 1, random: [1; 16] };
            let node = NodeId::new(*number).unwrap();
            let position = Position { node, boot, nonce: [0; 16], applied: 1, head, membership: 0 };
            position.sign(&Identity::from_seed(&[u8::try_from(*number).unwrap(); 32]), &trust.cluster())
        };
        let positions = nodes.iter().map(sign).collect();
        let place = |beside| Some(Place { time_ms: 0, writes, paths: BTreeMap::from([(1, vec![beside])]) });
        Report {
            index: first.index,
            enforced,
            positions,
            holders: BTreeSet::new(),
            staleness_ms: 0,
            place: place(second),
            began: place(first.root),
            endorsements: Vec::new(),
        }
    }

    fn no_request(rotates: bool) -> Withdrawal {
        let plan = RosterPlan { roster: Vec::new(), spares: Vec::new(), threshold: Threshold::new(2, 3).unwrap() };
        let rotate = Action::RotateKey { plan, expires_ms: None };
        let action = if rotates { rotate } else { Action::SuspendKey }.into();
        Withdrawal { request: SignedRequest { body: Vec::new().into(), signatures: Vec::new() }, action, after: None }
    }

    #[test]
    fn a_rotation_is_measured_by_the_certificate_of_the_new_version() {
        let trust = Trust::new(genesis(), None);
        let key = verified(50, KeyState::Active);
        let head = key.view.versions.first().unwrap().certificate.as_ref().unwrap().activation.head;
        let outcome = Outcome::Generating { key: key.view.id, version: KeyVersion::FIRST };
        let withdrawal = no_request(true);
        let check = |report: &Report, key| withdrawal.check(&trust, (1, &encode(report)), &outcome, key);
        let asked = (&withdrawal.request, &outcome);
        let report = |head: &Head, enforced, nodes: &[u16]| report(&trust, head, asked, enforced, nodes);

        let good = report(&head, Enforced::Byzantine, &[1, 2, 3]);
        let enforcement = check(&good, Some(&key)).unwrap();
        assert_eq!((enforcement.enforced, enforcement.is_open()), (Enforced::Byzantine, false));
        let crash = check(&report(&head, Enforced::Crash, &[1, 3]), Some(&key)).unwrap();
        assert_eq!(crash.missing, [NodeId::new(2).unwrap()]);
        let elsewhere = Head { root: Digest::from_bytes([9; 32]), ..head };
        for (what, lie) in [
            ("two of three", report(&head, Enforced::Byzantine, &[1, 2])),
            ("one of three", report(&head, Enforced::Crash, &[1])),
            ("another history", report(&elsewhere, Enforced::Byzantine, &[1, 2, 3])),
            ("another entry", report(&Head { index: 1, ..head }, Enforced::Byzantine, &[1, 2, 3])),
            ("a version that was there before", Report { began: None, ..good.clone() }),
            ("a version that another request made", Report { began: good.place.clone(), ..good.clone() }),
        ] {
            assert_eq!(check(&lie, Some(&key)).unwrap_err().code, ErrorCode::BadCertificate, "{what}");
        }
        assert!(check(&good, None).is_err());
        let later = Withdrawal { after: Some(head.index), ..no_request(true) };
        let refusal = later.check(&trust, (1, &encode(&good)), &outcome, Some(&key)).unwrap_err();
        assert!(refusal.message.contains("before the request"), "{}", refusal.message);
        let mut view = key.view.clone();
        view.versions.iter_mut().for_each(|version| version.certificate = None);
        let uncertified = trust.check_key(view, 1, 1).unwrap();
        assert!(is_incomplete(&check(&good, Some(&uncertified)).unwrap_err()), "votes may still come");
    }

    #[test]
    fn a_node_cannot_pass_off_what_was_not_ordered() {
        let trust = Trust::new(genesis(), None);
        let key = verified(50, KeyState::Active);
        let head = key.view.versions.first().unwrap().certificate.as_ref().unwrap().activation.head;
        // Every signature in it is good; the entry is another one.
        let asked = no_request(false).request;
        let report = report(&trust, &head, (&asked, &Outcome::Noted), Enforced::Byzantine, &[1, 2, 3]);
        for outcome in [
            Outcome::KeyChanged { key: KeyId::from_bytes([1; 32]), versions: Vec::new() },
            // The outcome of a rotation does not help a node that answers a revocation.
            Outcome::Generating { key: key.view.id, version: KeyVersion::FIRST },
        ] {
            let checked = no_request(false).check(&trust, (head.index, &encode(&report)), &outcome, Some(&key));
            let refusal = checked.unwrap_err();
            assert_eq!(refusal.code, ErrorCode::BadCertificate);
            assert!(refusal.message.contains("in their history"), "{}", refusal.message);
        }
        let garbage = no_request(false).check(&trust, (7, b""), &Outcome::Noted, None).unwrap_err();
        assert_eq!(garbage.code, ErrorCode::BadCertificate, "a reply without a report");
    }
}
