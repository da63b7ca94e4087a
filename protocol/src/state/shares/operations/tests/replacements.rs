//! The votes for a replacement count for its steps, and for nothing else.

use super::*;
use crate::command::membership::Endorsement;
use crate::command::request::approval::{ApprovalCommand, Replacement};
use crate::command::request::{ClientCommand, Command, Grant, Role, Setting, SettingsCommand};
use crate::format::v1::genesis::{Member, MemberRole};
use crate::state::cluster::members::tests::{add, remove, store};
use crate::state::{degraded as absence, links};
use crate::testing::member;

const ADMIN: u16 = 100;
const OPERATOR: u16 = 110;
const APPROVER: u16 = 111;
const DUAL_CONTROL: &str = r#"@approval("1 of approvers")
    forbid (principal, action in [Action::"members", Action::"reshare key"], resource);"#;

/// Node 6 for node 1. It is a learner, so that Raft need not follow.
fn replacement() -> Replacement {
    Replacement { old: node(1), id: node(6), member: member(6, MemberRole::Learner), store: store(6), lost: false }
}

fn reshare(threshold: usize, roster: &[u16]) -> Action {
    let threshold = Threshold::new(threshold, roster.len()).unwrap();
    Action::ReshareKey { plan: RosterPlan { roster: list(roster), spares: Vec::new(), threshold }, absent: Vec::new() }
}

fn the_move() -> Action {
    reshare(3, &[6, 2, 3, 4, 5])
}

impl Bench {
    /// A key that is 3 of 5, two more members, and dual control.
    fn under_dual_control() -> Self {
        let mut bench = Self::active(5, 3);
        let cluster =
            ClusterRecord { state_version: records::STATE_VERSION, ..records::cluster(&bench.tables).unwrap() };
        bench.tables.insert(schema::cluster(), encode(&cluster));
        for (client, number, role) in [("operator", OPERATOR, Role::Operator), ("approver", APPROVER, Role::Auditor)] {
            let grant = Grant { role, keys: "*".to_owned() };
            bench.by(ADMIN, Action::AddClient { name: name(client), key: identity(number).public(), grant });
        }
        bench.by(ADMIN, add(7, MemberRole::Learner));
        bench.by(ADMIN, Action::AddToGroup { group: name("approvers"), clients: [name("approver")].into() });
        bench.by(ADMIN, Action::PutPolicy { name: name("dual-control"), text: DUAL_CONTROL.to_owned() });
        bench
    }

    /// The replacement is approved, and its new node has joined.
    fn while_replacing() -> Self {
        let mut bench = Self::under_dual_control();
        bench.approved(ApprovalCommand::PlanReplacement(replacement()));
        assert!(matches!(bench.by(ADMIN, replacement().first_step()), Outcome::MembershipChanged { .. }));
        bench
    }

    fn signed_by(&self, client: u16, command: Command, context: BTreeMap<String, String>) -> Payload {
        let key = command.names_key().then_some(self.key);
        let body = RequestBody {
            request_id: RequestId::from_bytes(u128::from(self.index).to_be_bytes()),
            key,
            version: key.map_or(VersionSelector::All, |_| VersionSelector::Number(KeyVersion::FIRST)),
            context,
            ..RequestBody::for_test(self.genesis.cluster_id(), identity(client).public(), self.time_ms, command)
        };
        Payload::Request(SignedRequest::sign_command(&body, &identity(client)))
    }

    /// Orders a request that is not refused, and has the voters endorse a new membership.
    fn by(&mut self, client: u16, command: impl Into<Command>) -> Outcome {
        let outcome = self.order(self.signed_by(client, command.into(), BTreeMap::new()));
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        for voter in 2..=5 {
            for (version, head) in links::owed_endorsements(&self.tables, node(voter)).unwrap() {
                let signature = identity(voter).sign(Domain::Head, &self.genesis.cluster_id(), &encode(&head));
                self.order(Payload::Endorse(Endorsement { version, node: node(voter), signature }));
            }
        }
        outcome
    }

    fn approved(&mut self, command: impl Into<Command>) {
        let Outcome::Waiting { proposal } = self.by(ADMIN, command) else { unreachable!("it needs no approval") };
        assert!(!matches!(self.by(APPROVER, Action::Approve { proposal }), Outcome::Waiting { .. }));
    }

    fn waits(&mut self, client: u16, command: impl Into<Command>) -> bool {
        matches!(self.by(client, command), Outcome::Waiting { .. })
    }
}

#[test]
fn one_approval_covers_the_addition_the_resharings_and_the_removal() {
    let mut bench = Bench::while_replacing();
    assert!(!bench.waits(ADMIN, ApprovalCommand::PlanReplacement(replacement())), "a second run goes on");
    assert!(matches!(bench.by(ADMIN, the_move()), Outcome::Redistributing { .. }));
    bench.tables.remove(&schema::holding_count(node(1)));
    assert!(matches!(bench.by(ADMIN, remove(1)), Outcome::MembershipChanged { .. }));
}

#[test]
fn it_covers_no_other_resharing() {
    let mut bench = Bench::while_replacing();
    for (threshold, roster) in [
        (2, &[6, 2, 3, 4, 5][..]),
        (4, &[6, 2, 3, 4, 5]),
        (3, &[7, 2, 3, 4, 5]),
        (3, &[1, 6, 3, 4, 5]),
        (3, &[6, 7, 3, 4, 5]),
        (3, &[6, 2, 3, 4]),
        (3, &[2, 3, 4, 5]),
        (3, &[1, 2, 3, 4, 5]),
        (3, &[6, 2, 3, 4, 5, 1]),
        (3, &[6, 2, 3, 4, 5, 7]),
    ] {
        assert!(bench.waits(ADMIN, reshare(threshold, roster)), "{threshold} of {roster:?}");
    }
    let without_node_2 = [(absence::ABSENT.to_owned(), "2".to_owned())].into();
    let degraded = bench.order(bench.signed_by(ADMIN, the_move().into(), without_node_2));
    assert!(matches!(degraded, Outcome::Waiting { .. }), "{degraded:?}");
}

#[test]
fn it_covers_no_other_change_of_the_members() {
    let mut bench = Bench::under_dual_control();
    bench.tables.remove(&schema::holding_count(node(1)));
    bench.approved(ApprovalCommand::PlanReplacement(replacement()));
    assert!(bench.waits(ADMIN, remove(1)), "the new node has not joined");
    let impostor = Replacement { member: member(8, MemberRole::Learner), ..replacement() };
    assert!(bench.waits(ADMIN, impostor.first_step()));
    assert!(bench.waits(ADMIN, ApprovalCommand::PlanReplacement(impostor.clone())));
    assert!(bench.waits(ADMIN, add(6, MemberRole::Voter)));
    assert!(bench.waits(OPERATOR, replacement().first_step()), "another client");

    bench.approved(impostor.first_step());
    assert!(bench.waits(ADMIN, the_move()), "another node has the number");

    let mut bench = Bench::while_replacing();
    assert!(bench.waits(ADMIN, remove(7)));
    assert!(bench.waits(ADMIN, Action::RemoveMember { id: node(1), lost: true }));
}

#[test]
fn its_votes_count_only_for_a_day_and_only_for_their_voters_groups() {
    let mut late = Bench::while_replacing();
    late.time_ms += limits::CONSENT_MS;
    assert!(late.waits(ADMIN, the_move()));

    let mut stricter = Bench::while_replacing();
    let text = r#"@approval("1 of custodians") forbid (principal, action == Action::"reshare key", resource);"#;
    stricter.by(ADMIN, Action::PutPolicy { name: name("custody"), text: text.to_owned() });
    assert!(stricter.waits(ADMIN, the_move()));

    let mut dismissed = Bench::while_replacing();
    dismissed.by(ADMIN, Action::RemoveFromGroup { group: name("approvers"), clients: [name("approver")].into() });
    assert!(dismissed.waits(ADMIN, the_move()));
}

#[test]
fn a_rule_that_wants_fresh_votes_gets_no_older_ones() {
    let mut bench = Bench::while_replacing();
    let text =
        r#"@approval("1 of approvers, within 10m") forbid (principal, action == Action::"reshare key", resource);"#;
    bench.by(ADMIN, Action::PutPolicy { name: name("fresh"), text: text.to_owned() });
    bench.time_ms += 10 * 60_000;
    assert!(bench.waits(ADMIN, the_move()));
}

#[test]
fn a_suspension_or_removal_of_a_voter_or_the_requester_ends_it() {
    let enable = SettingsCommand::Change { enable: [Setting::ClientSuspension].into(), disable: [].into() };
    for client in ["operator", "approver"] {
        let suspension = ClientCommand::Suspend(name(client)).into();
        for ending in [suspension, Command::from(Action::RemoveClient { name: name(client) })] {
            let mut bench = Bench::under_dual_control();
            bench.by(ADMIN, enable.clone());
            let Outcome::Waiting { proposal } = bench.by(OPERATOR, ApprovalCommand::PlanReplacement(replacement()))
            else {
                unreachable!("it needs no approval")
            };
            bench.by(APPROVER, Action::Approve { proposal });
            let row = schema::approved_replacement(node(1));
            assert!(bench.tables.contains_key(&row));
            assert!(!bench.waits(ADMIN, ending) && !bench.tables.contains_key(&row), "{client}");
        }
    }
}

#[test]
fn one_node_takes_one_place_and_is_described_truly() {
    let mut bench = Bench::while_replacing();
    let second = Replacement { old: node(2), ..replacement() };
    for member in [
        Member { role: MemberRole::Voter, ..second.member.clone() },
        Member { name: name("new"), ..second.member.clone() },
    ] {
        let plan = ApprovalCommand::PlanReplacement(Replacement { member, ..second.clone() });
        assert_eq!(bench.refusal(bench.signed_by(ADMIN, plan.into(), BTreeMap::new())), ErrorCode::AlreadyExists);
    }
    bench.approved(ApprovalCommand::PlanReplacement(second));
    assert!(bench.waits(ADMIN, reshare(3, &[6, 3, 4, 5])));
}

#[test]
fn only_a_plan_covers_the_resharings_after_a_loss() {
    let lost = Replacement { lost: true, ..replacement() };
    let mut planned = Bench::under_dual_control();
    planned.approved(ApprovalCommand::PlanReplacement(lost.clone()));
    assert!(!planned.waits(ADMIN, lost.first_step()) && !planned.waits(ADMIN, the_move()));

    // An approver with an earlier release is not told of any resharing.
    let mut unplanned = Bench::under_dual_control();
    unplanned.approved(lost.first_step());
    assert!(unplanned.waits(ADMIN, the_move()));

    let mut draining = Bench::under_dual_control();
    draining.approved(ApprovalCommand::PlanReplacement(replacement()));
    assert!(draining.waits(ADMIN, lost.first_step()));
}
