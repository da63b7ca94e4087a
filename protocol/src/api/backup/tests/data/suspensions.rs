//! Suspended and removed clients, together with sessions, approvals, schedules and restores.

use super::sessions::{BROKER, SESSION, child};
use super::*;
use crate::api::backup::file::File as _;
use crate::command::request::config::{AtomicChange, ConfigCommand};
use crate::command::request::{ClientCommand, CredentialKind, Grant, Planned, Role};
use crate::model::settings::Setting;
use crate::state::access::{removals, suspensions};
use crate::state::backup::increment::{Format, Increment, Secrets};
use crate::state::cluster::settings;
use crate::state::handler::Query;
use crate::state::{decide_right, principals, proposals};
use ErrorCode::{AlreadyExists, InvalidArgument, LastAdministrator, PermissionDenied, UnknownClient, WrongState};

const LEAD: u16 = 150;
const PEER: u16 = 151;

pub(super) fn suspend(client: &str) -> Command {
    ClientCommand::Suspend(name(client)).into()
}

pub(super) fn resume(clients: &[&str]) -> Command {
    ClientCommand::Resume(clients.iter().copied().map(name).collect()).into()
}

pub(super) fn remove(client: &str) -> Command {
    Action::RemoveClient { name: name(client) }.into()
}

fn rule(approval: &str, action: &str) -> String {
    format!(r#"@approval("{approval}") forbid (principal, action == Action::"{action}", resource);"#)
}

impl Cluster {
    pub(super) fn allow_suspension(&mut self) {
        self.ask(SettingsCommand::Change { enable: [Setting::ClientSuspension].into(), disable: [].into() }).unwrap();
    }

    /// With a signer, a broker's session, and the approvers `lead` and `peer`.
    fn with_suspension() -> (Self, KeyId) {
        let (mut cluster, key) = Self::with_signer();
        cluster.add_approver("lead", LEAD);
        cluster.add_approver("peer", PEER);
        cluster.allow_suspension();
        (cluster, key)
    }

    fn proposes(&mut self, by: u16, key: Option<KeyId>, command: impl Into<Command>) -> Digest {
        let (digest, outcome) = self.ask_about(by, key, command).unwrap();
        assert_eq!(outcome, Outcome::Waiting { proposal: digest });
        digest
    }

    /// Whether a vote ends its proposal.
    fn decides(&mut self, by: u16, vote: Action) -> Result<bool, ErrorCode> {
        let voted = self.ask_about(by, None, vote).map_err(|refusal| refusal.code)?;
        Ok(!matches!(voted.1, Outcome::Waiting { .. }))
    }

    pub(super) fn client(&self, called: &str) -> Option<records::ClientRecord> {
        read(&self.world.tables, &schema::client(&name(called))).unwrap()
    }

    pub(super) fn suspended(&self) -> Vec<String> {
        suspensions::all(&self.world.tables).unwrap().iter().map(|one| one.client.to_string()).collect()
    }
}

#[test]
fn only_an_administrator_suspends_and_only_with_the_setting() {
    let (mut cluster, _) = Cluster::with_signer();
    assert_eq!(code(cluster.ask(suspend("app"))), WrongState);
    cluster.allow_suspension();
    cluster.policy("desk", r#"permit (principal == Client::"app", action, resource);"#);
    cluster.ask_about(ROOT, None, child(140)).unwrap();
    assert_eq!([APP, 140].map(|by| code(cluster.ask_about(by, None, suspend("broker")))), [PermissionDenied; 2]);
    assert_eq!(code(cluster.ask(suspend("root"))), InvalidArgument);

    cluster.add_approver("lead", LEAD);
    cluster.policy("waits", &rule("1 of leads", "remove client"));
    cluster.policy("not", r#"forbid (principal == Client::"second", action == Action::"remove client", resource);"#);
    assert_eq!(code(cluster.ask_about(SECOND, None, suspend("app"))), PermissionDenied);
    assert!(cluster.ask(suspend("app")).unwrap().1.needs_barrier(&suspend("app")));
    assert_eq!(code(cluster.ask(suspend("app"))), AlreadyExists);
    cluster.ask(SettingsCommand::Change { enable: [].into(), disable: [Setting::ClientSuspension].into() }).unwrap();
    assert_eq!(cluster.suspended(), ["app"]);
}

#[test]
fn a_suspended_client_uses_nothing_and_its_sessions_stay_ended() {
    let (mut cluster, key) = Cluster::with_suspension();
    cluster.ask_about(APP, None, child(140)).unwrap();
    let at_ms = cluster.time_ms + HOUR_MS;
    cluster.ask_about(APP, Some(key), Action::ScheduleKey { at_ms, planned: Planned::Suspend }).unwrap();
    cluster.ask(suspend("app")).unwrap();
    cluster.ask(suspend("broker")).unwrap();
    assert_eq!(
        [APP, 140, SESSION].map(|by| cluster.signs(by, key)),
        [PermissionDenied, UnknownClient, UnknownClient].map(Err)
    );
    assert_eq!(code(cluster.ask_about(APP, None, child(141))), PermissionDenied);
    assert!(cluster.log_in(BROKER, "job", 142).is_err());
    cluster.wait(HOUR_MS);
    let missed = cluster.order(Payload::Scheduled { key, number: 1 }).unwrap();
    assert!(matches!(missed, Outcome::Missed { why: PermissionDenied, .. }), "{missed:?}");

    cluster.ask(resume(&["app", "broker", "lead"])).unwrap();
    assert_eq!([APP, 140].map(|by| cluster.signs(by, key)), [Ok(()), Err(UnknownClient)]);
    assert_eq!(code(cluster.ask(resume(&["app"]))), WrongState);
}

#[test]
fn a_suspended_administrator_keeps_only_the_remedies() {
    let (mut cluster, key) = Cluster::with_suspension();
    cluster.ask(suspend("second")).unwrap();
    cluster.ask(suspend("lead")).unwrap();
    let open_to = |cluster: &mut Cluster, by: u16| {
        let client = records::client_of(&cluster.world.tables, &identity(by).public()).unwrap().unwrap();
        let mut open = BTreeSet::new();
        for command in crate::state::access::rights::tests::commands() {
            let request =
                crate::command::request::VerifiedRequest::for_test(cluster.body(by, Some(key), command.clone()));
            let refusal = decide_right(&cluster.world.tables, &client, &request).unwrap().err();
            open.extend(
                refusal.is_none_or(|refusal| !refusal.message.contains("is suspended")).then(|| command.name()),
            );
        }
        Vec::from_iter(open).join(", ")
    };
    assert_eq!(
        open_to(&mut cluster, LEAD),
        "approve, justify proposal, list approvals, list members, list proposal details, withdraw"
    );
    assert_eq!(
        open_to(&mut cluster, SECOND),
        "approve, justify proposal, list approvals, list members, list proposal details, list suspended clients, \
         remove client, resume client, suspend client, withdraw"
    );
}

#[test]
fn a_suspended_administrator_needs_somebody_else_even_where_no_rule_asks() {
    let (mut cluster, _) = Cluster::with_suspension();
    cluster.policy("self", &rule("1 of leads, requester counts", "add client"));
    cluster.ask(Action::AddToGroup { group: name("leads"), clients: [name("second")].into() }).unwrap();
    cluster.ask(suspend("second")).unwrap();

    let proposal = cluster.proposes(SECOND, None, remove("broker"));
    assert_eq!([SECOND, APP].map(|by| cluster.decides(by, Action::Approve { proposal })), [Err(PermissionDenied); 2]);
    assert_eq!(cluster.decides(LEAD, Action::Reject { proposal }), Ok(true));
    for (by, client) in [(ROOT, "broker"), (LEAD, "app")] {
        let proposal = cluster.proposes(SECOND, None, remove(client));
        assert!(cluster.client(client).is_some());
        assert_eq!(cluster.decides(by, Action::Approve { proposal }), Ok(true));
        assert!(cluster.client(client).is_none());
    }

    let proposal = cluster.proposes(SECOND, None, resume(&["second"]));
    assert_eq!([SECOND, LEAD].map(|by| cluster.decides(by, Action::Approve { proposal })), [Ok(false), Ok(true)]);
    assert_eq!(cluster.suspended(), [""; 0]);
}

#[test]
fn the_earlier_votes_and_proposals_of_a_suspended_client_do_not_count() {
    let (mut cluster, key) = Cluster::with_suspension();
    cluster.add_approver("third", 152);
    cluster.policy("two", &(rule("2 of leads", "suspend key") + &rule("2 of leads", "remove client")));
    let of_app = cluster.proposes(APP, Some(key), Action::SuspendKey);
    let proposal = cluster.proposes(ROOT, Some(key), Action::SuspendKey);
    let removal = cluster.proposes(ROOT, None, remove("broker"));
    assert_eq!(cluster.decides(LEAD, Action::Approve { proposal }), Ok(false));
    assert_eq!(cluster.decides(LEAD, Action::Reject { proposal: removal }), Ok(false));
    cluster.ask(suspend("lead")).unwrap();
    cluster.ask(suspend("app")).unwrap();

    let visible = proposals::list(&cluster.world.tables, &cluster.client("lead").unwrap(), true).unwrap();
    assert!(visible.iter().map(|view| view.request.digest()).eq([removal]));
    assert_eq!(cluster.decides(PEER, Action::Approve { proposal: of_app }), Err(WrongState));
    assert_eq!(cluster.decides(PEER, Action::Approve { proposal }), Ok(false), "the rule still needs two");
    assert_eq!(cluster.decides(LEAD, Action::Approve { proposal }), Err(PermissionDenied));
    assert_eq!(cluster.decides(PEER, Action::Reject { proposal: removal }), Ok(false));
    assert_eq!([LEAD, 152].map(|by| cluster.decides(by, Action::Approve { proposal: removal })), [Ok(false), Ok(true)]);
}

#[test]
fn votes_to_end_one_suspension_do_not_end_the_next() {
    let (mut cluster, _) = Cluster::with_suspension();
    cluster.policy("one", &rule("1 of leads", "add client"));
    cluster.ask(suspend("app")).unwrap();
    let [proposal, spare] = [(); 2].map(|()| cluster.proposes(ROOT, None, resume(&["app"])));
    assert_eq!(cluster.decides(LEAD, Action::Approve { proposal }), Ok(true));
    cluster.ask_about(SECOND, None, suspend("app")).unwrap();
    assert_eq!(cluster.decides(LEAD, Action::Approve { proposal: spare }), Err(WrongState));
}

#[test]
fn disarming_an_approver_is_decided_as_leaving_its_group() {
    for is_enabled in [false, true] {
        let (mut cluster, _) = Cluster::with_signer();
        cluster.add_approver("lead", LEAD);
        cluster.add_approver("peer", PEER);
        let key = identity(160).public();
        for client in ["lead", "second", "app"].map(name) {
            cluster.ask(Action::AddCredential { client, key, kind: CredentialKind::File }).unwrap();
        }
        if is_enabled {
            cluster.allow_suspension();
        }
        cluster.policy("one", &rule("1 of leads", "remove from group"));
        let without_factor = |client| Command::from(Action::RemoveCredential { client: name(client), key });
        let replace = ClientCommand::SetIdentity { name: name("lead"), key: identity(161).public(), overlap_ms: 0 };
        let mut waits = |command| matches!(cluster.ask(command).unwrap().1, Outcome::Waiting { .. });
        assert_eq!(
            [without_factor("lead"), without_factor("second"), replace.into(), remove("lead")].map(&mut waits),
            [is_enabled; 4]
        );
        assert_eq!([without_factor("app"), remove("app")].map(waits), [false; 2]);
    }
}

#[test]
fn the_last_administrator_is_not_left_suspended_and_alone() {
    let mut cluster = Cluster::with_custodians();
    cluster.allow_suspension();
    cluster.ask(suspend("second")).unwrap();
    assert_eq!(code(cluster.ask(remove("root"))), LastAdministrator);
    cluster.add_approver("lead", LEAD);
    cluster.policy("one", &rule("1 of leads", "destroy key"));
    cluster.ask(remove("root")).unwrap();
}

#[test]
fn a_removed_client_is_remembered_and_its_proposals_never_return() {
    let (mut cluster, key) = Cluster::with_suspension();
    cluster.policy("one", &rule("1 of leads", "suspend key"));
    let proposal = cluster.proposes(APP, Some(key), Action::SuspendKey);
    cluster.ask(ClientCommand::SetIdentity { name: name("app"), key: identity(160).public(), overlap_ms: 0 }).unwrap();
    cluster.ask_about(SECOND, None, remove("app")).unwrap();
    for key in [APP, 160].map(|number| identity(number).public()) {
        let removed = removals::removed(&cluster.world.tables, &key).unwrap().unwrap();
        assert_eq!((removed.name, removed.by), (name("app"), name("second")));
        assert_eq!(principals::label_of(&cluster.world.tables, &key).unwrap(), "app");
    }
    let grant = Grant { role: Role::KeyAdmin, keys: "*".to_owned() };
    cluster.ask(Action::AddClient { name: name("app"), key: identity(APP).public(), grant }).unwrap();
    assert_eq!(cluster.state_file().increment.clients.removed.len(), 1);
    assert_eq!(cluster.decides(LEAD, Action::Approve { proposal }), Err(WrongState));
}

#[test]
fn a_suspended_client_is_not_renamed_and_gets_no_lease() {
    let mut cluster = Cluster::with_database();
    cluster.allow_suspension();
    cluster.lease(1, APP, "app").unwrap();
    cluster.ask(suspend("app")).unwrap();
    assert_eq!([cluster.lease(2, APP, "app").map(drop), cluster.renew(1, APP)], [Err(PermissionDenied); 2]);

    let before = crate::state::access::changes::access_state(&cluster.world.tables).unwrap();
    let mut after = before.clone();
    let entry = after.clients.remove(&name("app")).unwrap();
    after.clients.insert(name("heir"), entry);
    let (change, _) = AtomicChange::between(&before, &after).unwrap();
    assert!(cluster.ask(ConfigCommand::Apply(change)).unwrap_err().message.contains("cannot be renamed"));
}

#[test]
fn a_restore_names_a_removed_administrator_and_leaves_no_suspension_without_a_client() {
    let (mut old, _) = Cluster::with_data();
    old.allow_suspension();
    let backup = old.whole_backup();
    old.ask(suspend("app")).unwrap();
    old.ask(remove("second")).unwrap();
    let mut new = backup.with_state(&old, old.state_file().increment).restore(None, RestoreCommand::Begin);
    assert!(new.step("client `second` has an identity that the old cluster had removed").is_some());
    new.ask(RestoreCommand::Finish).unwrap();
    assert_eq!((new.client("app"), new.suspended()), (None, vec![]));
}

#[test]
fn a_restore_keeps_clients_suspended_and_removed() {
    let (mut old, _) = Cluster::with_data();
    old.add_approver("lead", LEAD);
    old.add_approver("peer", PEER);
    old.allow_suspension();
    let before = old.whole_backup();
    let after = old.history.len() as u64;
    for command in [suspend("app"), suspend("second"), remove("peer")] {
        old.ask(command).unwrap();
    }

    let tables = &old.world.tables;
    assert!([Format::First, Format::Second].iter().all(|format| format.admit(tables).unwrap().is_err()));
    assert!(before.until(&old).unwrap().changed_clients.contains(&name("app")));
    let mut replayed = before.saved(None);
    replayed.updater().replay(&old.history, after);
    assert!(replayed.supplement.clients.suspended.keys().eq(&["app", "second"].map(name)));
    assert!(replayed.supplement.clients.removed.keys().eq([&identity(PEER).public()]));
    assert!(!replayed.supplement.fit_to_version_4());

    assert!(old.state_file().to_file().starts_with(b"symbolon backup state v3\n"));
    let increment = old.state_file().increment;
    let mut new = before.with_state(&old, increment).restore(None, RestoreCommand::Begin);
    new.confirm_everything();
    assert_eq!(new.suspended(), ["app"], "the new cluster's administrators stay free");
    assert!(new.step("client `second` was suspended").is_some());
    assert_eq!(new.rows(schema::REMOVED_CLIENTS), old.rows(schema::REMOVED_CLIENTS));
    assert!(settings::is_enabled(&new.world.tables, Setting::ClientSuspension).unwrap());
}

#[test]
fn released_readers_get_nothing_that_they_cannot_decode() {
    let (mut cluster, _) = Cluster::with_suspension();
    cluster.ask(remove("app")).unwrap();
    let increment = Increment::full(&cluster.world.tables, Secrets::All).unwrap();
    assert!(increment.needs_third_format());
    let second = increment.in_format(Format::Second);
    assert!(!second.needs_third_format());
    let steps = second.additions.unwrap().rules.unwrap().steps;
    assert_eq!(steps, [RestoreStep::Lost("the setting `client-suspension` was on".to_owned())]);

    let body = cluster.body(ROOT, None, ConfigCommand::Show);
    let query = Query { client: &cluster.client("root").unwrap(), body: &body, now_ms: cluster.time_ms };
    let shown: crate::state::configuration::Configuration =
        decode(&query.answer(&cluster.world.tables).unwrap().unwrap()).unwrap();
    assert_eq!(shown.settings, [].into());
}
