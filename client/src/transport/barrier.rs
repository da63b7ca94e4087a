//! Verifies a node's report of a change: that a majority has applied it, and whether a withdrawal is enforced
//! (`docs/spec/fresh.md`).

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::{Checked, Claim, Enforced, Expected, Report};
use symbolon_protocol::history::Leaf;
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::internal::Confirmation;
use symbolon_protocol::internal::strict::{
    Vouchers, activation_leaf, check_began, check_report_vouchers, claim_of_request,
};
use symbolon_protocol::membership::{Followed, majority};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, AsCommand as _, Command, SignedRequest};

use crate::trust::read;
use crate::trust::{Trust, VerifiedKey, bad, newer};

/// How far the withdrawal of a permission is enforced.
///
/// The voters' signatures prove that the change and its outcome are in their history, and which of them confirmed it.
/// The serving node is trusted for the rest: that it waited for the remaining leases to expire, and which nodes hold
/// shares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enforcement {
    /// The level of enforcement.
    pub enforced: Enforced,
    /// Voters and holders that did not confirm.
    pub missing: Vec<NodeId>,
    /// The log index of the entry that withdrew the permission.
    pub index: u64,
    /// The verified report, for callers that keep the proof.
    pub report: Report,
}

impl Enforcement {
    /// Whether enforcement is still unconfirmed, so that sending the same request again may confirm it.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.enforced == Enforced::No
    }
}

/// A signed request that changes state, with what is needed to verify the report in its reply.
#[derive(Debug, Clone)]
pub(crate) struct SignedChange {
    request: SignedRequest,
    /// In a strict cluster, the vouchers that the request's entry has.
    vouchers: Vouchers,
    action: Command,
    /// Whether executing the request withdraws a permission. For an approval, this depends on the proposed command.
    withdraws: bool,
    /// The command that an approval may execute.
    proposed: Option<Box<Command>>,
    /// The log index of the last membership change known at signing time. The request can only be committed after it.
    after: Option<u64>,
}

/// What a node's verified report proves about a change.
#[derive(Debug, Default)]
pub(crate) struct Shown {
    /// Whether a majority of the voters has applied the request with the reported outcome.
    pub(crate) is_proved: bool,
    /// The result of the barrier, if the change withdraws a permission.
    pub(crate) enforcement: Option<Enforcement>,
    /// The result of the barrier of a proved change that restricts access, but whose result type cannot carry an
    /// [`Enforcement`].
    pub(crate) restriction: Option<Enforcement>,
}

fn rotates(command: &Command) -> bool {
    matches!(command.as_action(), Some(Action::RotateKey { .. }))
}

impl SignedChange {
    pub(crate) fn new(action: &Command, request: &SignedRequest, trust: &Trust) -> Self {
        let after = trust.followed().links().last().map(|link| link.place.head.index);
        let withdraws = action.takes_away() && action.proposal().is_none();
        let vouchers = Vouchers::default();
        Self { request: request.clone(), vouchers, action: action.clone(), withdraws, proposed: None, after }
    }

    pub(crate) fn with_vouchers(self, vouchers: Vouchers) -> Self {
        Self { vouchers, ..self }
    }

    /// Notes the command that this approval may execute. An approver does not wait for a rotation's new version.
    pub(crate) fn approves(&mut self, proposed: &Command) {
        self.withdraws = proposed.takes_away() && !rotates(proposed);
        self.proposed = Some(Box::new(proposed.clone()));
    }

    /// The signed request.
    pub(crate) fn request(&self) -> &SignedRequest {
        &self.request
    }

    /// Whether the reply must report a barrier. A withdrawal always needs one, unless the outcome says that it was not
    /// executed.
    fn needs_barrier(&self, outcome: &Outcome) -> bool {
        let is_executed = !matches!(outcome, Outcome::Waiting { .. } | Outcome::Dropped { .. });
        (self.withdraws && is_executed) || outcome.needs_barrier(&self.action)
    }

    pub(crate) const fn vouchers(&self) -> &Vouchers {
        &self.vouchers
    }

    /// Verifies the report that came with an outcome. `key` is the key in the reply, with its certificates verified.
    pub(crate) fn check(
        &self,
        trust: &Trust,
        (index, report, vouchers): (u64, &[u8], &Vouchers),
        outcome: &Outcome,
        key: Option<&VerifiedKey>,
    ) -> Result<Shown, Refusal> {
        let needs_barrier = self.needs_barrier(outcome);
        if report.is_empty() && !needs_barrier {
            return Ok(Shown::default());
        }
        let report: Report = read("report of a change", report)?;
        // Otherwise former voters could forge a commit at an index from the time when they were still voters.
        if self.after.is_some_and(|after| report.index <= after) {
            return Err(bad("answers with a report for an entry that was there before the request"));
        }
        let rotates = needs_barrier && rotates(&self.action);
        let own_claim = |place| claim_of_request(&self.request, &self.vouchers, outcome, index, &report, place);
        let claim = if rotates { Claim::Leaf(activation(outcome, key)?) } else { own_claim(report.place.as_ref()) };
        let followed = trust.followed();
        let checked = check_report(trust, &followed, (&report, vouchers), claim)?;
        if rotates {
            check_began(&report, &own_claim(report.began.as_ref())).map_err(bad_report)?;
        }
        let proved = report.place.as_ref().filter(|_| has_majority(&followed, &report));
        // The signers of a membership link count for the barrier of any earlier entry. So the level alone does not
        // prove this request, unless the request is that membership change.
        if proved.is_none() && checked.enforced > Enforced::No && !is_verified_link(&followed, &report, outcome) {
            return Err(unproved());
        }
        proved.inspect(|place| trust.note_proved(&claim.leaf(place)));
        let is_proved = proved.is_some();
        let missing = checked.missing.into_iter().collect();
        let enforcement = Enforcement { enforced: checked.enforced, missing, index: checked.index, report };
        if needs_barrier {
            return Ok(Shown { is_proved, enforcement: Some(enforcement), restriction: None });
        }
        let restricts = Confirmation::of(&self.action, self.proposed.as_deref(), outcome) != Confirmation::Majority;
        Ok(Shown { is_proved, enforcement: None, restriction: (restricts && is_proved).then_some(enforcement) })
    }
}

/// Verifies the report of the barrier at a version's activation, which came without the request that began it.
pub(crate) fn check_activation(
    trust: &Trust,
    key: &VerifiedKey,
    version: KeyVersion,
    (report, vouchers): (Report, &Vouchers),
) -> Result<Enforcement, Refusal> {
    let leaf = activation_of(key, version)?;
    let followed = trust.followed();
    let checked = check_report(trust, &followed, (&report, vouchers), Claim::Leaf(leaf))?;
    if checked.enforced > Enforced::No && !(report.place.is_some() && has_majority(&followed, &report)) {
        return Err(unproved());
    }
    let missing = checked.missing.into_iter().collect();
    Ok(Enforcement { enforced: checked.enforced, missing, index: checked.index, report })
}

/// Verifies that a report is about the claimed entry, and that its signers have signed it and vouch for that.
fn check_report(
    trust: &Trust,
    followed: &Followed,
    (report, vouchers): (&Report, &Vouchers),
    claim: Claim<'_>,
) -> Result<Checked, Refusal> {
    check_membership_is_known(followed, report)?;
    let checked = report.check(&Expected { cluster: trust.cluster(), followed, claim }).map_err(bad_report)?;
    check_report_vouchers(report, followed, vouchers).map_err(bad_report)?;
    Ok(checked)
}

/// The failure of an attempt whose report is valid, but signed by too few voters.
pub(crate) fn unproved() -> Refusal {
    Refusal::new(ErrorCode::NoQuorum, "no majority of the voters has confirmed the change")
}

fn bad_report(flaw: String) -> Refusal {
    bad(format!("answers with a report {flaw}"))
}

/// Fails if a position in the report names a membership version that the verified chain has not reached.
fn check_membership_is_known(followed: &Followed, report: &Report) -> Result<(), Refusal> {
    match report.positions.iter().map(|signed| signed.position.membership).max() {
        Some(version) if version > followed.version() => Err(newer(version)),
        _ => Ok(()),
    }
}

/// Whether the report is about a membership change whose link is in the verified chain.
fn is_verified_link(followed: &Followed, report: &Report, outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::MembershipChanged { .. })
        && followed.links().iter().any(|link| link.place.head.index == report.index)
}

/// Whether a verified report has positions from a majority of the voters, in the membership just before its entry or in
/// a later one.
fn has_majority(followed: &Followed, report: &Report) -> bool {
    let before = followed.links().iter().take_while(|link| link.place.head.index < report.index).count();
    (before as u64..=followed.version()).filter_map(|version| followed.at(version)).any(|membership| {
        let voters = membership.voters();
        let confirmed = report.positions.iter().filter(|signed| voters.contains_key(&signed.position.node));
        confirmed.count() >= majority(voters.len())
    })
}

/// The history leaf that activated a rotation's new version, taken from that version's certificate. The previous
/// version stops signing at this entry.
fn activation(outcome: &Outcome, key: Option<&VerifiedKey>) -> Result<Leaf, Refusal> {
    let (Outcome::Generating { version, .. } | Outcome::Activated { version, .. }) = outcome else {
        return Err(bad("answers with an outcome that is not a rotation"));
    };
    activation_of(key.ok_or_else(|| bad("answers without the key that it rotated"))?, *version)
}

fn activation_of(key: &VerifiedKey, version: KeyVersion) -> Result<Leaf, Refusal> {
    key.demand(version)?;
    let shown = key.view.version(version).and_then(|shown| shown.certificate.as_ref());
    shown.map(activation_leaf).ok_or_else(|| bad("shows a key without its certificate"))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use symbolon_protocol::entry::{Entry, LogEntry, Payload};
    use symbolon_protocol::fresh::{Place, Position, SignedPosition};
    use symbolon_protocol::history::{Head, node_hash};
    use symbolon_protocol::id::{BootId, Digest, KeyId, KeyVersion, RequestId, Threshold};
    use symbolon_protocol::identity::Identity;
    use symbolon_protocol::lifecycle::KeyState;
    use symbolon_protocol::request::{Purpose, RequestBody, RosterPlan, VersionSelector};
    use symbolon_protocol::wire::encode;

    use super::*;
    use crate::trust::is_incomplete;
    use crate::trust::tests::{first_link, genesis, verified};

    /// Of the first entry in a history, whose second one is a request with its outcome, confirmed by these of the three
    /// voters.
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

    fn no_request(rotates: bool) -> SignedChange {
        let plan = RosterPlan { roster: Vec::new(), spares: Vec::new(), threshold: Threshold::new(2, 3).unwrap() };
        let rotate = Action::RotateKey { plan, expires_ms: None };
        let action = if rotates { rotate } else { Action::SuspendKey }.into();
        let request = SignedRequest { body: Vec::new().into(), signatures: Vec::new() };
        SignedChange { request, vouchers: Vouchers::default(), action, withdraws: true, proposed: None, after: None }
    }

    #[test]
    fn a_rotation_is_measured_by_the_certificate_of_the_new_version() {
        let trust = Trust::new(genesis(), None);
        let key = verified(50, KeyState::Active);
        let head = key.view.versions.first().unwrap().certificate.as_ref().unwrap().activation.head;
        let outcome = Outcome::Generating { key: key.view.id, version: KeyVersion::FIRST };
        let withdrawal = no_request(true);
        let check =
            |report: &Report, key| withdrawal.check(&trust, (1, &encode(report), &Vouchers::default()), &outcome, key);
        let asked = (&withdrawal.request, &outcome);
        let report = |head: &Head, enforced, nodes: &[u16]| report(&trust, head, asked, enforced, nodes);

        let good = report(&head, Enforced::Byzantine, &[1, 2, 3]);
        let enforcement = check(&good, Some(&key)).unwrap().enforcement.unwrap();
        assert_eq!((enforcement.enforced, enforcement.is_open()), (Enforced::Byzantine, false));
        let crash = check(&report(&head, Enforced::Crash, &[1, 3]), Some(&key)).unwrap().enforcement.unwrap();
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
        let later = SignedChange { after: Some(head.index), ..no_request(true) };
        let refusal = later.check(&trust, (1, &encode(&good), &Vouchers::default()), &outcome, Some(&key)).unwrap_err();
        assert!(refusal.message.contains("before the request"), "{}", refusal.message);
        let mut view = key.view.clone();
        view.versions.iter_mut().for_each(|version| version.certificate = None);
        let uncertified = trust.check_key(view, 1, 1).unwrap();
        assert!(is_incomplete(&check(&good, Some(&uncertified)).unwrap_err()), "votes may still come");
    }

    #[test]
    fn no_outcome_exempts_a_withdrawal_from_its_report() {
        let trust = Trust::new(genesis(), None);
        let proposal = Digest::from_bytes([1; 32]);
        let mut approval = SignedChange::new(&Action::Approve { proposal }.into(), &no_request(false).request, &trust);
        let check = |change: &SignedChange, outcome| {
            change.check(&trust, (1, b"", &Vouchers::default()), &outcome, None).is_ok()
        };
        assert!(check(&approval, Outcome::Noted), "a node of release 0.4.0 proves no other change");
        approval.approves(&Action::SuspendKey.into());
        for change in [no_request(false), approval] {
            assert!(!check(&change, Outcome::Noted));
            assert!(!check(&change, Outcome::Scheduled { key: KeyId::from_bytes([1; 32]), number: 1 }));
            assert!(check(&change, Outcome::Waiting { proposal }));
        }
    }

    #[test]
    fn a_change_is_proved_by_a_majority_and_named_in_later_reads() {
        let trust = Trust::new(genesis(), None);
        let first = Head { index: 1, root: Digest::from_bytes([9; 32]), membership: 0, state: None };
        let change = SignedChange::new(&Action::ResumeKey.into(), &no_request(false).request, &trust);
        let is_proved = |nodes: &[u16]| {
            let report = report(&trust, &first, (&change.request, &Outcome::Noted), Enforced::No, nodes);
            let report = Report { place: report.began.clone(), ..report };
            change.check(&trust, (1, &encode(&report), &Vouchers::default()), &Outcome::Noted, None).unwrap().is_proved
        };
        assert!(!is_proved(&[]) && !is_proved(&[2]));
        assert_eq!(trust.newest_proved(), None);
        assert!(is_proved(&[2, 3]));
        assert_eq!(trust.newest_proved().map(|(index, _)| index), Some(1));
    }

    #[test]
    fn the_signers_of_a_membership_change_confirm_no_other_request() {
        let trust = Trust::new(genesis(), None);
        let withdrawal = no_request(false);
        let [peer_address, client_address] = ["node1:1", "node1:2"].map(str::to_owned);
        let moved = Action::MoveMember { id: NodeId::new(1).unwrap(), peer_address, client_address };
        let administrator = Identity::from_seed(&[99; 32]);
        let body = RequestBody {
            cluster: trust.cluster(),
            client: administrator.public(),
            request_id: RequestId::from_bytes([1; 16]),
            not_before_ms: 0,
            expires_ms: 1,
            action: moved,
            key: None,
            version: VersionSelector::All,
            purpose: Purpose::Sign,
            payload_type: "raw".to_owned(),
            context: BTreeMap::new(),
            messages: Vec::new(),
        };
        trust.follow(vec![first_link(SignedRequest::sign(&body, &administrator))]).unwrap();
        let forged = encode(&Report { enforced: Enforced::Byzantine, ..Report::unenforced(0) });
        let outcome = Outcome::KeyChanged { key: KeyId::from_bytes([1; 32]), versions: Vec::new() };
        assert_eq!(
            withdrawal.check(&trust, (0, &forged, &Vouchers::default()), &outcome, None).unwrap_err(),
            unproved()
        );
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
            let checked = no_request(false).check(
                &trust,
                (head.index, &encode(&report), &Vouchers::default()),
                &outcome,
                Some(&key),
            );
            let refusal = checked.unwrap_err();
            assert_eq!(refusal.code, ErrorCode::BadCertificate);
            assert!(refusal.message.contains("in their history"), "{}", refusal.message);
        }
        let garbage =
            no_request(false).check(&trust, (7, b"", &Vouchers::default()), &Outcome::Noted, None).unwrap_err();
        assert_eq!(garbage.code, ErrorCode::BadCertificate, "a reply without a report");
    }
}
