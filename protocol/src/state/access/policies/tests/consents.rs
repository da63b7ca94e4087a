//! Signatures that others approve: a holder gives shares for exactly what was approved, for as long as that counts.

use super::holders::{body, with_key};
use super::*;
use crate::base::error::{Detail, Refusal};
use crate::base::id::{Digest, KeyId, RequestId};
use crate::command::request::{CredentialKind, KeyPolicy, MessageDigest, RequestBody, RequestSignature, SignedRequest};
use crate::holder::contribute::may_contribute;
use crate::holder::fresh::Fresh;
use crate::model::class::KeyClass;
use crate::state::access::proposals::{ProposalRecord, ProposalState};
use crate::state::records::{self, KeyRecord};
use crate::testing::node;

/// The client that asks for signatures, and its second credential.
const CI: u16 = 110;
const SPARE: u16 = 210;
/// Custodians.
const ALICE: u16 = 111;
const BOB: u16 = 112;
/// Another client that may sign.
const OTHER: u16 = 113;

const TWO: &str = r#"@approval("2 of custodians") forbid (principal, action == Action::"sign", resource);"#;
/// State time of the world.
const NOW: u64 = 1_000;

/// A key that `ci` may use, with two custodians and this rule.
struct Bench {
    world: World,
    key: KeyRecord,
    requests: u8,
}

impl Bench {
    fn new(rule: &str) -> Self {
        let mut world = World::new(3);
        let key = with_key(&mut world);
        world.ask(register("other", OTHER, Role::Signer));
        for (client, number) in [("alice", ALICE), ("bob", BOB)] {
            world.ask(register(client, number, Role::Auditor));
            world.ask(join("custodians", client));
        }
        assert!(is_changed(&world.ask(put("approvals", rule)), "approvals"));
        Self { world, key, requests: 0 }
    }

    fn state_ms(&self) -> u64 {
        records::cluster(&self.world.tables).unwrap().time_ms
    }

    /// A request for signatures or for their approval, with something else in it and perhaps a second factor.
    fn request(&mut self, by: u16, action: Action, change: impl Fn(&mut RequestBody), factor: bool) -> SignedRequest {
        self.requests += 1;
        let mut body = body(&self.world, &self.key, self.state_ms());
        body.client = identity(by).public();
        body.action = action;
        body.request_id = RequestId::from_bytes([200 + self.requests; 16]);
        change(&mut body);
        let request = SignedRequest::sign(&body, &identity(by));
        if !factor {
            return request;
        }
        let factor = RequestSignature::confirm(&identity(SPARE), &body.cluster, &request.body.0);
        request.with_factor(factor)
    }

    /// Asks for approvals; the digest that is approved.
    fn propose(&mut self, change: impl Fn(&mut RequestBody)) -> Result<Digest, Refusal> {
        let request = self.request(CI, Action::AllowSignatures, change, false);
        let proposal = request.digest();
        let outcome = self.world.submit(request)?;
        assert_eq!(outcome, Outcome::Waiting { proposal });
        Ok(proposal)
    }

    fn approve(&mut self, by: u16, proposal: Digest) -> Result<Outcome, Refusal> {
        let time_ms = self.state_ms();
        let request = self.world.signed_at(time_ms, by, Action::Approve { proposal });
        self.world.submit(request)
    }

    /// Has the message of [`body`] approved by both.
    fn approved(&mut self) {
        let proposal = self.propose(|_| ()).unwrap();
        assert_eq!(self.approve(ALICE, proposal), Ok(Outcome::Waiting { proposal }));
        let until_ms = NOW + limits::CONSENT_MS;
        assert_eq!(self.approve(BOB, proposal), Ok(Outcome::Allowed { key: self.key.id, until_ms }));
    }

    /// What a holder decides whose clock says this.
    fn decides(&self, now_ms: u64, request: &SignedRequest) -> Result<(), ErrorCode> {
        let request = request.verify(&self.world.genesis.cluster_id()).unwrap();
        let permit = may_contribute(&self.world.tables, node(1), now_ms, &request, || Ok(Fresh::for_test())).unwrap();
        permit.map(drop).map_err(|refusal| refusal.code)
    }

    /// What it decides about a request of `ci`.
    fn signs(&mut self, change: impl Fn(&mut RequestBody)) -> Result<(), ErrorCode> {
        let request = self.request(CI, Action::Sign, change, false);
        self.decides(NOW, &request)
    }
}

#[test]
fn exactly_what_was_approved_is_signed() {
    let mut bench = Bench::new(TWO);
    assert_eq!(bench.signs(|_| ()), Err(ErrorCode::ApprovalNeeded));
    let proposal = bench.propose(|_| ()).unwrap();
    assert!(bench.approve(ALICE, proposal).is_ok());
    assert_eq!(bench.signs(|_| ()), Err(ErrorCode::ApprovalNeeded), "one of two");
    assert!(matches!(bench.approve(BOB, proposal), Ok(Outcome::Allowed { .. })));
    assert_eq!([bench.signs(|_| ()), bench.signs(|_| ())], [Ok(()), Ok(())], "as often as its client asks");

    let needed = Err(ErrorCode::ApprovalNeeded);
    let other = MessageDigest::of(b"another");
    assert_eq!(bench.signs(|body| body.messages = vec![other]), needed, "other messages");
    assert_eq!(bench.signs(|body| body.messages.push(other)), needed, "one more");
    assert_eq!(bench.signs(|body| body.payload_type = "sshsig".to_owned()), needed, "read as something else");
    let ticket = |body: &mut RequestBody| drop(body.context.insert("ticket".to_owned(), "7".to_owned()));
    assert_eq!(bench.signs(ticket), needed, "under other circumstances");
    let request = bench.request(OTHER, Action::Sign, |_| (), false);
    assert_eq!(bench.decides(NOW, &request), needed, "another client");

    // Another key that is all the same.
    let id = KeyId::from_bytes([77; 32]);
    let [version, copy] = [bench.key.id, id].map(|key| schema::version(&key, bench.key.latest));
    let version = bench.world.tables.get(&version).cloned().unwrap();
    bench.world.tables.insert(copy, version);
    bench.world.tables.insert(schema::key_record(&id), encode(&KeyRecord { id, ..bench.key.clone() }));
    assert_eq!(bench.signs(|body| body.key = Some(id)), needed, "another key");
}

/// Everybody has it in the log, with the digests in it.
#[test]
fn a_request_for_approvals_is_none_for_signatures() {
    let mut bench = Bench::new(TWO);
    bench.approved();
    let request = bench.request(CI, Action::AllowSignatures, |_| (), false);
    assert_eq!(bench.decides(NOW, &request), Err(ErrorCode::InvalidArgument));
}

#[test]
fn an_approval_counts_for_a_day_by_either_clock() {
    let mut bench = Bench::new(TWO);
    bench.approved();
    let until_ms = NOW + limits::CONSENT_MS;
    bench.world.order_at(until_ms - 1, Payload::Tick);
    let request = bench.request(CI, Action::Sign, |_| (), false);
    assert_eq!(bench.decides(until_ms - 1, &request), Ok(()));
    assert_eq!(bench.decides(until_ms, &request), Err(ErrorCode::ApprovalNeeded), "the holder's own");
    bench.world.order_at(until_ms, Payload::Tick);
    assert_eq!(bench.decides(until_ms - 1, &request), Err(ErrorCode::ApprovalNeeded), "that of the state");
}

#[test]
fn policies_and_groups_of_the_moment_hold_for_what_was_approved() {
    let mut bench = Bench::new(TWO);
    bench.approved();
    bench.world.ask(put("closed", r#"forbid (principal, action == Action::"sign", resource);"#));
    assert_eq!(bench.signs(|_| ()), Err(ErrorCode::PermissionDenied), "forbidden for good");
    bench.world.ask(Action::RemovePolicy { name: name("closed") });
    for (rule, decided) in [
        ("1 of custodians", Ok(())),
        ("3 of custodians", Err(ErrorCode::ApprovalNeeded)),
        ("2 of custodians, second factor", Err(ErrorCode::ApprovalNeeded)),
        ("1 of others", Err(ErrorCode::ApprovalNeeded)),
        ("2 of custodians, requester counts", Ok(())),
    ] {
        bench.world.ask(put("approvals", &TWO.replace("2 of custodians", rule)));
        assert_eq!(bench.signs(|_| ()), decided, "{rule}");
    }
    bench.world.ask(Action::RemovePolicy { name: name("approvals") });
    assert_eq!(bench.signs(|_| ()), Ok(()));
}

#[test]
fn what_a_group_approved_is_gone_with_each_that_leaves_it() {
    for goes in [leave("custodians", "alice"), dismiss("bob")] {
        let mut bench = Bench::new(TWO);
        bench.approved();
        bench.world.ask(join("others", "alice"));
        bench.world.ask(leave("others", "alice"));
        assert_eq!(bench.signs(|_| ()), Ok(()), "another group");
        bench.world.ask(goes);
        assert_eq!(bench.signs(|_| ()), Err(ErrorCode::ApprovalNeeded));
    }
}

#[test]
fn what_a_group_approved_is_gone_when_a_member_is_suspended() {
    let mut bench = Bench::new(TWO);
    bench.approved();
    assert_eq!(bench.signs(|_| ()), Ok(()));
    bench.world.suspend("alice");
    assert_eq!(bench.signs(|_| ()), Err(ErrorCode::ApprovalNeeded));
}

#[test]
fn what_a_group_approved_is_gone_when_a_member_changes_its_identity() {
    let mut bench = Bench::new(TWO);
    bench.approved();
    let key = identity(177).public();
    let change = crate::command::request::ClientCommand::SetIdentity { name: name("alice"), key, overlap_ms: 0 };
    let cluster = bench.world.genesis.cluster_id();
    let root = identity(100);
    let mut body = RequestBody::for_test(cluster, root.public(), 1_000, crate::command::request::Command::from(change));
    body.request_id = RequestId::from_bytes([0xee; 16]);
    bench.world.submit(crate::command::request::SignedRequest::sign_command(&body, &root)).unwrap();
    assert_eq!(bench.signs(|_| ()), Err(ErrorCode::ApprovalNeeded));
}

#[test]
fn what_could_not_be_signed_or_approved_does_not_wait() {
    let mut bench = Bench::new(&TWO.replace("2 of custodians", "2 of others"));
    let refusal = bench.propose(|_| ()).unwrap_err();
    let group = Detail::Text("others".to_owned());
    assert_eq!((refusal.code, refusal.details.get("group")), (ErrorCode::PermissionDenied, Some(&group)));
    // Whoever asks is none of them.
    bench.world.ask(join("others", "ci"));
    bench.world.ask(join("others", "alice"));
    assert_eq!(bench.propose(|_| ()).unwrap_err().code, ErrorCode::PermissionDenied);
    bench.world.ask(join("others", "bob"));
    assert!(bench.propose(|_| ()).is_ok());

    let code = |proposed: Result<Digest, Refusal>| proposed.unwrap_err().code;
    assert_eq!(code(bench.propose(|body| body.payload_type = "sshsig".to_owned())), ErrorCode::PayloadRefused);
    let request = bench.request(ALICE, Action::AllowSignatures, |_| (), false);
    assert_eq!(bench.world.submit(request).unwrap_err().code, ErrorCode::PermissionDenied, "who may not sign");
    bench.world.ask(Action::RemovePolicy { name: name("approvals") });
    assert_eq!(code(bench.propose(|_| ())), ErrorCode::WrongState, "nothing to approve");
}

#[test]
fn a_rule_may_ask_for_approvals_and_a_second_factor() {
    let mut bench = Bench::new(&format!("@second_factor(\"required\") {TWO}"));
    let client = name("ci");
    let key = identity(SPARE).public();
    bench.world.ask(Action::AddCredential { client, key, kind: CredentialKind::File });
    assert_eq!(bench.signs(|_| ()), Err(ErrorCode::SecondFactorNeeded));
    assert_eq!(bench.propose(|_| ()).unwrap_err().code, ErrorCode::SecondFactorNeeded);
    let sign = |bench: &mut Bench| {
        let request = bench.request(CI, Action::Sign, |_| (), true);
        bench.decides(NOW, &request)
    };
    assert_eq!(sign(&mut bench), Err(ErrorCode::ApprovalNeeded));
    let request = bench.request(CI, Action::AllowSignatures, |_| (), true);
    let proposal = request.digest();
    assert_eq!(bench.world.submit(request), Ok(Outcome::Waiting { proposal }));
    assert!(bench.approve(ALICE, proposal).is_ok() && bench.approve(BOB, proposal).is_ok());
    assert_eq!(sign(&mut bench), Ok(()));
    assert_eq!(bench.signs(|_| ()), Err(ErrorCode::SecondFactorNeeded), "the signing request has its own");
}

#[test]
fn consents_are_bounded_and_old_ones_go() {
    for (client, most) in [(OTHER, limits::CONSENTS), (CI, limits::CONSENTS_OF_CLIENT)] {
        let mut bench = Bench::new(TWO);
        bench.approved();
        let rows = |bench: &Bench| bench.world.tables.scan(schema::CONSENTS, b"", usize::MAX).unwrap();
        let (_, consent) = rows(&bench).pop().unwrap();
        let one_more =
            |number: usize| move |body: &mut RequestBody| body.messages = vec![MessageDigest::of(&[number as u8])];
        for number in 1..most {
            assert!(number > 1 || bench.propose(one_more(0)).is_ok(), "there is room");
            let wanted = tagged_hash("test", &number.to_be_bytes());
            let row = schema::consent(&bench.key.id, &identity(client).public(), &wanted);
            bench.world.tables.insert(row, consent.clone());
        }
        assert_eq!(bench.propose(one_more(1)).unwrap_err().code, ErrorCode::InvalidArgument);
        bench.world.order_at(NOW + limits::CONSENT_MS, Payload::Tick);
        let proposal = bench.propose(one_more(2)).unwrap();
        assert_eq!(rows(&bench).len(), most, "nothing goes for a request that waits");
        assert!(bench.approve(ALICE, proposal).is_ok() && bench.approve(BOB, proposal).is_ok());
        assert_eq!(rows(&bench).len(), 1);
    }
}

#[test]
fn signatures_take_no_places_from_changes() {
    let mut bench = Bench::new(TWO);
    let rule = r#"@approval("1 of custodians") forbid (principal, action == Action::"remove client", resource);"#;
    assert!(is_changed(&bench.world.ask(put("dismissals", rule)), "dismissals"));
    let asked = bench.propose(|_| ()).unwrap();
    let dismissal = bench.world.signed(100, dismiss("other"));
    let proposal = dismissal.digest();
    assert_eq!(bench.world.submit(dismissal), Ok(Outcome::Waiting { proposal }));
    let record = |proposal: &Digest| -> ProposalRecord {
        read(&bench.world.tables, &schema::proposal(proposal)).unwrap().unwrap()
    };
    let signatures = record(&asked);
    let change = record(&proposal);
    let row = |number: usize| schema::proposal(&tagged_hash("test", &number.to_be_bytes()));
    let by_other = ProposalRecord { client: identity(OTHER).public(), ..signatures };
    for number in 1..limits::PROPOSALS_TO_SIGN {
        bench.world.tables.insert(row(number), encode(&by_other));
    }
    let refusal = bench.propose(|_| ()).unwrap_err();
    assert!(refusal.message.contains("use keys wait"), "{refusal}");
    assert!(matches!(bench.world.ask(dismiss("other")), Outcome::Waiting { .. }));

    // All places are taken, most of them by what ended: a change, and signatures later than that.
    let ended = ProposalRecord { state: ProposalState::Executed, proposed_ms: 1, ..change };
    bench.world.tables.insert(row(0), encode(&ended));
    let ended = ProposalRecord { state: ProposalState::Executed, ..by_other };
    let rows = |bench: &Bench| bench.world.tables.scan(schema::PROPOSALS, b"", usize::MAX).unwrap().len();
    for number in rows(&bench)..limits::PROPOSALS {
        bench.world.tables.insert(row(number), encode(&ended));
    }
    assert!(matches!(bench.world.ask(dismiss("other")), Outcome::Waiting { .. }));
    assert_eq!(rows(&bench), limits::PROPOSALS);
    assert!(bench.world.tables.contains_key(&row(0)), "signatures go first");
}

/// The rule that every cluster has.
#[test]
fn a_master_key_takes_a_custodian() {
    let mut bench = Bench::new("permit (principal, action, resource);");
    assert_eq!(bench.signs(|_| ()), Ok(()));
    let policy = KeyPolicy { class: Some(KeyClass::Master), ..KeyPolicy::default() };
    bench.world.tables.insert(schema::key_record(&bench.key.id), encode(&KeyRecord { policy, ..bench.key.clone() }));
    assert_eq!(bench.signs(|_| ()), Err(ErrorCode::ApprovalNeeded));
    let proposal = bench.propose(|_| ()).unwrap();
    assert!(matches!(bench.approve(ALICE, proposal), Ok(Outcome::Allowed { .. })));
    assert_eq!(bench.signs(|_| ()), Ok(()));

    // Nobody takes the class from the key alone.
    let other = |body: &mut RequestBody| body.messages = vec![MessageDigest::of(b"another")];
    let request = bench.world.signed_about(100, bench.key.id, Action::SetKeyPolicy { policy: KeyPolicy::default() });
    let proposal = request.digest();
    assert_eq!(bench.world.submit(request), Ok(Outcome::Waiting { proposal }));
    assert_eq!(bench.signs(other), Err(ErrorCode::ApprovalNeeded));
    assert_eq!(bench.approve(ALICE, proposal), Ok(Outcome::PolicyChanged { key: bench.key.id }));
    assert_eq!(bench.signs(other), Ok(()));
}
