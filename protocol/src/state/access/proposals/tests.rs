//! Changes that wait for approvals, through `apply`.

use super::*;
use crate::base::id::RequestId;
use crate::base::wire::encode;
use crate::command::entry::Payload;
use crate::command::request::approval::ApprovalCommand;
use crate::command::request::{CredentialKind, Grant, RequestBody, RequestSignature, Role};
use crate::format::v1::genesis::MemberRole;
use crate::format::v1::outcome::Outcome;
use crate::holder::fresh::Subject;
use crate::state::cluster::members::tests::{World, add, dismiss};
use crate::state::records;
use crate::testing::{identity, name};

const ALICE: u16 = 110;
const BOB: u16 = 111;
const CARL: u16 = 112;
/// Nobody removes a client alone.
const TWO: &str = r#"@approval("2 of custodians") forbid (principal, action == Action::"remove client", resource);"#;

/// Three registered auditors, two of them custodians as `root` is, a `guest`, and this policy.
fn world(policy: &str) -> World {
    let mut world = World::new(3);
    let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
    for (client, number) in [("alice", ALICE), ("bob", BOB), ("carl", CARL), ("guest", 113)] {
        world.ask(Action::AddClient { name: name(client), key: identity(number).public(), grant: grant.clone() });
    }
    world.ask(Action::AddToGroup { group: name("custodians"), clients: ["alice", "bob", "root"].map(name).into() });
    let put = world.ask(Action::PutPolicy { name: name("approvals"), text: policy.to_owned() });
    assert_eq!(put, Outcome::AccessChanged { name: name("approvals") });
    world
}

fn by(world: &mut World, number: u16, action: Action) -> Result<Outcome, ErrorCode> {
    let request = world.signed(number, action);
    told(world.order(Payload::Request(request)))
}

fn told(outcome: Outcome) -> Result<Outcome, ErrorCode> {
    match outcome {
        Outcome::Refused(refusal) => Err(refusal.code),
        outcome => Ok(outcome),
    }
}

/// Asks for a change that has to wait; the digest that is approved.
fn proposed(world: &mut World, number: u16, action: Action) -> Digest {
    let request = world.signed(number, action);
    let digest = request.verify(&world.genesis.cluster_id()).unwrap().digest();
    assert_eq!(world.order(Payload::Request(request)), Outcome::Waiting { proposal: digest });
    digest
}

fn state(world: &World, proposal: Digest) -> ProposalState {
    let record: Option<ProposalRecord> = read(&world.tables, &schema::proposal(&proposal)).unwrap();
    record.unwrap().state
}

fn is_there(world: &World, client: &str) -> bool {
    world.tables.contains_key(&schema::client(&name(client)))
}

#[test]
fn a_change_waits_for_enough_approvals_and_is_made_once() {
    let mut world = world(TWO);
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    let approve = Action::Approve { proposal };
    let waiting = Ok(Outcome::Waiting { proposal });
    assert_eq!(by(&mut world, CARL, approve.clone()), Err(ErrorCode::PermissionDenied), "a stranger");
    assert_eq!(by(&mut world, 100, approve.clone()), Err(ErrorCode::PermissionDenied), "the client that asked");
    let other = Digest::from_bytes([9; 32]);
    assert_eq!(by(&mut world, ALICE, Action::Approve { proposal: other }), Err(ErrorCode::NotFound));

    let first = world.signed(ALICE, approve.clone());
    assert_eq!(told(world.order(Payload::Request(first.clone()))), waiting);
    assert_eq!(told(world.order(Payload::Request(first))), waiting, "the same request again finds its outcome");
    assert_eq!(by(&mut world, ALICE, approve.clone()), Err(ErrorCode::AlreadyExists), "twice");
    assert!(is_there(&world, "guest"));

    let changed = Outcome::ClientChanged { name: name("guest") };
    assert_eq!(by(&mut world, BOB, approve.clone()), Ok(changed));
    assert!(!is_there(&world, "guest"));
    assert_eq!(state(&world, proposal), ProposalState::Executed);

    let grant = Grant { role: Role::Auditor, keys: "*".to_owned() };
    world.ask(Action::AddClient { name: name("guest"), key: identity(113).public(), grant });
    for number in [ALICE, BOB] {
        assert_eq!(by(&mut world, number, approve.clone()), Err(ErrorCode::WrongState), "too late");
    }
    assert!(is_there(&world, "guest"), "done once");
}

#[test]
fn what_cannot_be_done_or_may_not_be_done_does_not_wait() {
    let mut world = world(TWO);
    assert_eq!(world.code(dismiss("nobody")), ErrorCode::NotFound);
    assert_eq!(by(&mut world, CARL, dismiss("guest")), Err(ErrorCode::PermissionDenied), "approvals are no right");
    assert!(all(&world.tables).unwrap().is_empty());
}

#[test]
fn the_one_who_asks_counts_where_the_rule_says_so() {
    let rule = TWO.replace("custodians\"", "custodians, requester counts\"");
    let mut world = world(&rule);
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    assert_eq!(by(&mut world, 100, Action::Approve { proposal }), Ok(Outcome::Waiting { proposal }));
    assert!(matches!(by(&mut world, ALICE, Action::Approve { proposal }), Ok(Outcome::ClientChanged { .. })));
}

#[test]
fn groups_and_roles_count_as_they_are_at_the_end() {
    let mut world = world(TWO);
    let proposal = proposed(&mut world, 101, dismiss("guest"));
    let approve = Action::Approve { proposal };
    assert!(by(&mut world, ALICE, approve.clone()).is_ok());
    world.ask(Action::RemoveFromGroup { group: name("custodians"), clients: [name("alice")].into() });
    assert_eq!(by(&mut world, BOB, approve.clone()), Ok(Outcome::Waiting { proposal }), "alice is none any more");
    // Whoever asked is gone, and its proposal with it.
    world.change(dismiss("second"));
    assert_eq!(by(&mut world, 100, approve.clone()), Err(ErrorCode::WrongState));
    assert!(is_there(&world, "guest"));
    assert_eq!(waiting_commands(&world.tables, records::cluster(&world.tables).unwrap().time_ms).unwrap(), []);
}

#[test]
fn a_rule_that_goes_away_lifts_nothing_that_waits() {
    let mut world = world(TWO);
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    world.ask(Action::RemovePolicy { name: name("approvals") });
    assert_eq!(by(&mut world, CARL, Action::Approve { proposal }), Err(ErrorCode::PermissionDenied));
    assert_eq!(by(&mut world, ALICE, Action::Approve { proposal }), Ok(Outcome::Waiting { proposal }));
    // A rule that forbids for good holds at the end, too.
    let never = r#"forbid (principal, action == Action::"remove client", resource);"#;
    world.ask(Action::PutPolicy { name: name("never"), text: never.to_owned() });
    assert_eq!(by(&mut world, BOB, Action::Approve { proposal }), Err(ErrorCode::PermissionDenied));
    assert!(is_there(&world, "guest"));
}

#[test]
fn what_ran_out_of_time_is_known_for_a_while() {
    let mut world = world(TWO);
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    let withdrawn = proposed(&mut world, 101, dismiss("carl"));
    by(&mut world, 101, Action::Withdraw { proposal: withdrawn }).unwrap();
    let end = 1_000 + limits::PROPOSAL_MS;
    for (time_ms, is_told) in [(end - 1, false), (end, true), (end + 99, true), (end + 100, false)] {
        world.order_at(time_ms, Payload::Tick);
        let found = expired(&world.tables, 100).unwrap();
        let found: Vec<Digest> = found.into_iter().map(|(digest, _)| digest).collect();
        assert_eq!(found, if is_told { vec![proposal] } else { vec![] }, "{time_ms}");
    }
}

#[test]
fn a_proposal_has_a_time_of_its_own() {
    for (late, expected) in [(limits::PROPOSAL_MS - 1, true), (limits::PROPOSAL_MS, false)] {
        let mut world = world(TWO);
        let proposal = proposed(&mut world, 100, dismiss("guest"));
        assert!(by(&mut world, ALICE, Action::Approve { proposal }).is_ok());
        // The request itself expired a week ago.
        let at = 1_000 + late;
        let request = world.signed_at(at, BOB, Action::Approve { proposal });
        let outcome = told(world.order_at(at, Payload::Request(request)));
        let changed = Outcome::ClientChanged { name: name("guest") };
        assert_eq!(outcome, if expected { Ok(changed) } else { Err(ErrorCode::WrongState) });
        assert_eq!(is_there(&world, "guest"), !expected);
    }
}

#[test]
fn as_many_reject_as_would_have_to_approve() {
    let mut world = world(TWO);
    let proposal = proposed(&mut world, 101, dismiss("guest"));
    let approve = Action::Approve { proposal };
    let reject = Action::Reject { proposal };
    assert_eq!(by(&mut world, CARL, reject.clone()), Err(ErrorCode::PermissionDenied));
    assert_eq!(by(&mut world, ALICE, reject.clone()), Ok(Outcome::Waiting { proposal }), "one alone stops nothing");
    assert_eq!(by(&mut world, BOB, approve.clone()), Ok(Outcome::Waiting { proposal }));
    assert_eq!(by(&mut world, BOB, reject.clone()), Ok(Outcome::Dropped { proposal }), "who changes his mind");
    assert_eq!(state(&world, proposal), ProposalState::Rejected);
    assert_eq!(by(&mut world, 100, approve), Err(ErrorCode::WrongState));
}

#[test]
fn only_the_client_that_asked_takes_it_back() {
    let mut world = world(TWO);
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    let withdraw = Action::Withdraw { proposal };
    assert_eq!(by(&mut world, 101, withdraw.clone()), Err(ErrorCode::PermissionDenied));
    assert_eq!(by(&mut world, 100, withdraw.clone()), Ok(Outcome::Dropped { proposal }));
    assert_eq!(state(&world, proposal), ProposalState::Withdrawn);
    assert_eq!(by(&mut world, 100, withdraw), Err(ErrorCode::WrongState));
    assert_eq!(by(&mut world, ALICE, Action::Approve { proposal }), Err(ErrorCode::WrongState));
}

#[test]
fn every_rule_that_concerns_it_is_met() {
    let carl = r#"@approval("1 of others") forbid (principal, action in Action::"changes", resource) when { principal.name == "root" };"#;
    let mut world = world(TWO);
    world.ask(Action::AddToGroup { group: name("others"), clients: [name("carl")].into() });
    world.ask(Action::PutPolicy { name: name("others"), text: carl.to_owned() });
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    for number in [ALICE, BOB] {
        assert_eq!(by(&mut world, number, Action::Approve { proposal }), Ok(Outcome::Waiting { proposal }));
    }
    assert!(matches!(by(&mut world, CARL, Action::Approve { proposal }), Ok(Outcome::ClientChanged { .. })));
}

#[test]
fn approvals_of_policies_never_lock_everybody_out() {
    let rules = |number: u8| {
        format!(r#"@approval("{number} of custodians") forbid (principal, action in Action::"rules", resource);"#)
    };
    let mut world = world(TWO);
    let put = |number| Action::PutPolicy { name: name("rules"), text: rules(number) };
    assert_eq!(world.code(put(4)), ErrorCode::LastAdministrator, "three are in the group");
    // Also `second`, who is not in the group, may ask.
    assert!(matches!(world.ask(put(3)), Outcome::AccessChanged { .. }));
    let leave = Action::RemoveFromGroup { group: name("custodians"), clients: [name("alice")].into() };
    assert_eq!(world.code(leave), ErrorCode::LastAdministrator);
    let proposal = proposed(&mut world, 101, Action::RemovePolicy { name: name("rules") });
    for number in [ALICE, BOB] {
        assert!(by(&mut world, number, Action::Approve { proposal }).is_ok());
    }
    let changed = Outcome::AccessChanged { name: name("rules") };
    assert_eq!(by(&mut world, 100, Action::Approve { proposal }), Ok(changed));
}

#[test]
fn whoever_follows_the_members_believes_an_approved_change() {
    let mut world = world(r#"@approval("1 of custodians") forbid (principal, action in Action::"members", resource);"#);
    let proposal = proposed(&mut world, 100, add(4, MemberRole::Learner));
    assert_eq!(world.membership().version, 0);
    let changed = by(&mut world, ALICE, Action::Approve { proposal });
    assert!(matches!(changed, Ok(Outcome::MembershipChanged { version: 1, .. })), "{changed:?}");
    (1..=3).for_each(|number| while world.endorse(number) {});
    assert_eq!(world.followed().newest().as_ref(), &world.membership());
}

/// Nothing is withheld for a request that only waits, and the last approval has a place that a barrier can show.
#[test]
fn a_right_is_gone_with_the_last_approval_and_not_before() {
    let mut world = world(TWO);
    let request = world.signed(100, dismiss("guest"));
    let cluster = world.genesis.cluster_id();
    let withheld = |world: &World| Subject::withdrawn_by(&world.tables, &cluster, 1_000, &request).unwrap().unwrap();
    assert!(withheld(&world).is_none());
    let proposal = request.verify(&cluster).unwrap().digest();
    world.order(Payload::Request(request.clone()));
    assert!(by(&mut world, ALICE, Action::Approve { proposal }).is_ok());
    let last = world.signed(BOB, Action::Approve { proposal });
    let (index, outcome, placed) = world.place(&last);
    assert_eq!((placed.index, outcome), (index, Outcome::ClientChanged { name: name("guest") }));
    // Without a rule the same request is withheld at once.
    let mut free = World::new(3);
    let request = free.signed(100, dismiss("second"));
    assert!(Subject::withdrawn_by(&free.tables, &cluster, 1_000, &request).unwrap().unwrap().is_some());
}

#[test]
fn proposals_are_bounded_and_none_that_waits_is_forgotten() {
    let mut world = world(TWO);
    let first = proposed(&mut world, 100, dismiss("guest"));
    for _ in 1..limits::PROPOSALS_OF_CLIENT {
        proposed(&mut world, 100, dismiss("guest"));
    }
    assert_eq!(world.code(dismiss("guest")), ErrorCode::InvalidArgument);
    let record: ProposalRecord = read(&world.tables, &schema::proposal(&first)).unwrap().unwrap();
    let row = |number: usize| schema::proposal(&Digest::from_bytes([u8::try_from(number).unwrap(); 32]));
    let fill = |world: &mut World, state: ProposalState| {
        for number in limits::PROPOSALS_OF_CLIENT..limits::PROPOSALS {
            let proposed_ms = 2_000 - u64::try_from(number).unwrap();
            let filled = ProposalRecord { state, proposed_ms, ..record.clone() };
            world.tables.insert(row(number), crate::base::wire::encode(&filled));
        }
    };
    fill(&mut world, ProposalState::Waiting);
    assert_eq!(by(&mut world, 101, dismiss("guest")), Err(ErrorCode::InvalidArgument), "full");
    fill(&mut world, ProposalState::Executed);
    proposed(&mut world, 101, dismiss("guest"));
    assert_eq!(all(&world.tables).unwrap().len(), limits::PROPOSALS);
    assert!(!world.tables.contains_key(&row(limits::PROPOSALS - 1)), "the oldest that ended");
    assert_eq!(state(&world, first), ProposalState::Waiting);
}

#[test]
fn everybody_is_shown_what_concerns_it() {
    let mut world = world(TWO);
    world.ask(Action::PutPolicy { name: name("three"), text: TWO.replace("2 of", "3 of") });
    let proposal = proposed(&mut world, 101, dismiss("guest"));
    assert!(by(&mut world, ALICE, Action::Approve { proposal }).is_ok());
    let seen = |number: u16, all_of_them: bool| {
        let client = records::client_of(&world.tables, &identity(number).public()).unwrap().unwrap();
        list(&world.tables, &client, all_of_them).unwrap()
    };
    assert_eq!([seen(101, false).len(), seen(BOB, false).len(), seen(CARL, false).len()], [1, 1, 0]);
    let shown = seen(CARL, true).pop().unwrap();
    assert_eq!((shown.client, shown.state), (Some(name("second")), ProposalState::Waiting));
    assert_eq!(shown.approved, BTreeSet::from([name("alice")]));
    assert_eq!(shown.missing, BTreeMap::from([(name("custodians"), 2)]), "for both rules together");
    assert_eq!(shown.request.verify(&world.genesis.cluster_id()).unwrap().digest(), proposal);
}

#[test]
fn only_an_approval_makes_the_change() {
    let mut world = world(TWO);
    let proposal = proposed(&mut world, 101, dismiss("guest"));
    assert_eq!(by(&mut world, ALICE, Action::Approve { proposal }), Ok(Outcome::Waiting { proposal }));
    // One would be enough from here on, and one has approved.
    let put = world.ask(Action::PutPolicy { name: name("approvals"), text: TWO.replace("2 of", "1 of") });
    assert_eq!(put, Outcome::AccessChanged { name: name("approvals") });
    assert_eq!(by(&mut world, BOB, Action::Reject { proposal }), Ok(Outcome::Dropped { proposal }));
    assert!(is_there(&world, "guest"));
}

#[test]
fn a_rule_says_how_long_a_change_waits() {
    const HOUR: u64 = 3_600_000;
    let shorter =
        r#"@approval("1 of custodians, within 2h") forbid (principal, action == Action::"remove client", resource);"#;
    let mut world = world(&TWO.replace("custodians\"", "custodians, within 30d\""));
    let lasts = |world: &World, proposal: Digest| {
        let record: ProposalRecord = read(&world.tables, &schema::proposal(&proposal)).unwrap().unwrap();
        record.expires_ms - record.proposed_ms
    };
    let long = proposed(&mut world, 100, dismiss("guest"));
    assert_eq!(lasts(&world, long), 30 * 24 * HOUR);
    world.ask(Action::PutPolicy { name: name("shorter"), text: shorter.to_owned() });
    let short = proposed(&mut world, 101, dismiss("guest"));
    assert_eq!(lasts(&world, short), 2 * HOUR, "the shortest of all rules that hold");
    let at = 1_000 + 2 * HOUR;
    let late = world.signed_at(at, ALICE, Action::Approve { proposal: short });
    assert_eq!(told(world.order_at(at, Payload::Request(late))), Err(ErrorCode::WrongState));
    let in_time = world.signed_at(at, ALICE, Action::Approve { proposal: long });
    assert_eq!(told(world.order_at(at, Payload::Request(in_time))), Ok(Outcome::Waiting { proposal: long }));
}

#[test]
fn an_approval_counts_with_a_second_factor_where_the_rule_asks_for_it() {
    let mut world = world(TWO);
    for (client, number) in [("alice", 210), ("bob", 211)] {
        let key = identity(number).public();
        world.ask(Action::AddCredential { client: name(client), key, kind: CredentialKind::File });
    }
    let confirmed = |world: &mut World, number: u16, action: Action| {
        let cluster = world.genesis.cluster_id();
        let request = world.signed(number, action);
        let factor = RequestSignature::confirm(&identity(number + 100), &cluster, &request.body.0);
        told(world.order(Payload::Request(request.with_factor(factor))))
    };
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    let approve = Action::Approve { proposal };
    assert_eq!(by(&mut world, ALICE, approve.clone()), Ok(Outcome::Waiting { proposal }), "before the rule");
    let rule = TWO.replace("custodians\"", "custodians, second factor\"");
    world.ask(Action::PutPolicy { name: name("approvals"), text: rule });
    assert_eq!(by(&mut world, BOB, approve.clone()), Err(ErrorCode::SecondFactorNeeded));
    assert_eq!(
        confirmed(&mut world, BOB, approve.clone()),
        Ok(Outcome::Waiting { proposal }),
        "that of alice has none"
    );
    assert_eq!(confirmed(&mut world, BOB, approve.clone()), Err(ErrorCode::AlreadyExists));
    let changed = Outcome::ClientChanged { name: name("guest") };
    assert_eq!(confirmed(&mut world, ALICE, approve), Ok(changed), "again, with one");
}

#[test]
fn to_speak_against_a_change_takes_no_second_factor() {
    let mut world = world(&TWO.replace("2 of custodians", "1 of custodians, second factor"));
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    assert_eq!(by(&mut world, ALICE, Action::Reject { proposal }), Ok(Outcome::Dropped { proposal }));
}

#[test]
fn a_rule_on_policies_is_refused_until_whoever_needs_a_second_factor_has_one() {
    for (waiver, client) in [
        (r#"@approval("1 of custodians, second factor")"#, "alice"),
        (r#"@approval("1 of custodians") @second_factor("required")"#, "second"),
    ] {
        let mut world = world(TWO);
        let text = format!(r#"{waiver} forbid (principal, action in Action::"rules", resource);"#);
        let put = Action::PutPolicy { name: name("rules"), text };
        assert_eq!(world.code(put.clone()), ErrorCode::LastAdministrator, "{waiver}");
        world.ask(Action::AddCredential {
            client: name(client),
            key: identity(210).public(),
            kind: CredentialKind::File,
        });
        assert_eq!(world.ask(put), Outcome::AccessChanged { name: name("rules") }, "{waiver}");
    }
}

#[test]
fn a_waiting_proposal_shows_what_the_current_rules_still_need() {
    let mut world = world(TWO);
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    world.ask(Action::PutPolicy { name: name("others"), text: TWO.replace("2 of custodians", "1 of others") });
    let root = records::client_of(&world.tables, &identity(100).public()).unwrap().unwrap();
    let missing = list(&world.tables, &root, false).unwrap().remove(0).missing;
    assert_eq!(missing, [(name("custodians"), 2), (name("others"), 1)].into());

    for number in [ALICE, BOB] {
        assert_eq!(by(&mut world, number, Action::Approve { proposal }), Ok(Outcome::Waiting { proposal }));
    }
    let waiting = |world: &World| awaited(&world.tables, |command| Some(command.name())).unwrap();
    let expected = format!("proposal {proposal}, which needs 1 of the clients in group `others`");
    assert_eq!(waiting(&world).get("remove client").unwrap().to_string(), expected);
    by(&mut world, 100, Action::Withdraw { proposal }).unwrap();
    assert_eq!(waiting(&world), BTreeMap::new());
}

fn justify(world: &mut World, number: u16, proposal: Digest, text: &str) -> Result<Outcome, ErrorCode> {
    let command = Command::from(ApprovalCommand::Justify { proposal, text: text.to_owned() });
    let body = RequestBody {
        request_id: RequestId::from_bytes(u128::from(world.index).to_be_bytes()),
        ..RequestBody::for_test(world.genesis.cluster_id(), identity(number).public(), 1_000, command)
    };
    told(world.order(Payload::Request(SignedRequest::sign_command(&body, &identity(number)))))
}

fn details_for(world: &World, number: u16, proposal: Digest) -> Option<details::ProposalDetails> {
    let client = records::client_of(&world.tables, &identity(number).public()).unwrap().unwrap();
    details::list(&world.tables, &client, false).unwrap().remove(&proposal)
}

#[test]
fn only_the_requester_justifies_a_proposal_and_only_once() {
    let mut world = world(TWO);
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    for other in [101, ALICE] {
        assert_eq!(justify(&mut world, other, proposal, "forged"), Err(ErrorCode::PermissionDenied));
    }
    for bad in [" ".to_owned(), "x".repeat(limits::REASON_BYTES + 1)] {
        assert_eq!(justify(&mut world, 100, proposal, &bad), Err(ErrorCode::InvalidArgument));
    }
    assert_eq!(justify(&mut world, 100, proposal, "has left"), Ok(Outcome::Noted));
    assert_eq!(justify(&mut world, 100, proposal, "changed"), Err(ErrorCode::AlreadyExists));
    assert_eq!(details_for(&world, ALICE, proposal).unwrap().justification.as_deref(), Some("has left"));
    assert_eq!(details_for(&world, CARL, proposal), None, "it does not concern him");

    let withdrawn = proposed(&mut world, 100, dismiss("carl"));
    by(&mut world, 100, Action::Withdraw { proposal: withdrawn }).unwrap();
    assert_eq!(justify(&mut world, 100, withdrawn, "afterwards"), Err(ErrorCode::WrongState));
}

#[test]
fn a_vote_is_awaited_from_those_whose_vote_counts_and_is_missing() {
    let mut world = world(TWO);
    let proposal = proposed(&mut world, 100, dismiss("guest"));
    let awaited =
        |world: &World| [100, ALICE, BOB].map(|number| details_for(world, number, proposal).unwrap().awaits_vote);
    assert_eq!(awaited(&world), [false, true, true]);
    by(&mut world, ALICE, Action::Approve { proposal }).unwrap();
    assert_eq!(awaited(&world), [false, false, true]);
    by(&mut world, 100, Action::Withdraw { proposal }).unwrap();
    assert_eq!(awaited(&world), [false; 3]);
}

#[test]
fn a_justification_is_evicted_with_its_proposal() {
    let mut world = world(TWO);
    let first = proposed(&mut world, 100, dismiss("guest"));
    justify(&mut world, 100, first, "has left").unwrap();
    by(&mut world, 100, Action::Withdraw { proposal: first }).unwrap();
    let record: ProposalRecord = read(&world.tables, &schema::proposal(&first)).unwrap().unwrap();
    let later = encode(&ProposalRecord { proposed_ms: record.proposed_ms + 1, ..record });
    for number in 1..limits::PROPOSALS {
        let row = schema::proposal(&Digest::from_bytes([u8::try_from(number).unwrap(); 32]));
        world.tables.insert(row, later.clone());
    }
    assert!(world.tables.contains_key(&schema::justification(&first)));
    proposed(&mut world, 100, dismiss("carl"));
    assert!(!world.tables.contains_key(&schema::justification(&first)));
}
