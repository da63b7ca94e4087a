//! Pending deletion and the deletion rules, and what they do together with schedules, approvals, time and backups.

use super::*;
use crate::base::date::DAY_MS;
use crate::base::table::OrderedWrites;
use crate::command::entry::{Erasure, Need};
use crate::command::request::{Availability, DeletionCommand, DeletionRules, Grant, Planned, Role, TimeCommand};
use crate::model::deletion::SCHEDULED_DELETION_REASON;
use crate::model::suite::KeySuite;
use crate::state::keys::deletion::DeletionStatus;
use crate::state::rules::is_known_at;
use KeyState::{Active, Destroyed, Destroying, Revoked, Rotated, Suspended};
use VersionSelector::{All, Number};

type Answer = Result<Outcome, Refusal>;

pub(super) fn delete(wait_ms: u64, companion: Option<KeyId>) -> DeletionCommand {
    DeletionCommand::Delete { confirm: name("data"), wait_ms, companion }
}

pub(super) const fn undelete(companion: Option<KeyId>) -> DeletionCommand {
    DeletionCommand::Undelete { companion }
}

const fn lock(locked: bool) -> DeletionCommand {
    DeletionCommand::SetRules { locked: Some(locked), min_wait_ms: None, companion: None }
}

const fn min_wait(wait_ms: u64) -> DeletionCommand {
    DeletionCommand::SetRules { locked: None, min_wait_ms: Some(wait_ms), companion: None }
}

fn destroy() -> Action {
    Action::DestroyKey { confirm: name("data"), wait_ms: 0 }
}

pub(super) fn rotation() -> Action {
    Action::RotateKey { plan: plan(2, 3), expires_ms: None }
}

impl Cluster {
    /// With the included key `data` at version 2, and its companion.
    fn with_companion() -> (Self, KeyId, KeyId) {
        let mut cluster = Self::with_custodians();
        let key = cluster.create_for_data("data", true);
        cluster.rotate(key, None);
        let companion = cluster.create_with_rules("data/hmac", DeletionRules::default());
        (cluster, key, companion)
    }

    pub(super) fn create_with_rules(&mut self, called: &str, rules: DeletionRules) -> KeyId {
        let purpose = KeyPurpose::Derive;
        let suite = KeySuite::Ed25519;
        let action = create_key_with(called, plan(2, 3), KeyPolicy::for_new_key(), None);
        let mut body = self.body(
            ROOT,
            None,
            KeyCommand::CreateWithRules {
                purpose,
                suite,
                rules,
                no_backup: false,
                parent: None,
                post_quantum: false,
                action,
            },
        );
        body.context.insert(ATTRIBUTE.to_owned(), custody(2, &CUSTODIANS).digest().to_string());
        let key = purpose.key_id(&self.submit(ROOT, &body).unwrap().0);
        self.generate(key, v(1));
        key
    }

    pub(super) fn try_as(
        &mut self,
        by: u16,
        key: KeyId,
        version: VersionSelector,
        command: impl Into<Command>,
    ) -> Answer {
        let body = RequestBody { version, ..self.body(by, Some(key), command) };
        Ok(self.submit(by, &body)?.1)
    }

    pub(super) fn attempt(&mut self, key: KeyId, version: VersionSelector, command: impl Into<Command>) -> Answer {
        self.try_as(ROOT, key, version, command)
    }

    pub(super) fn states(&self, key: KeyId) -> Vec<KeyState> {
        records::versions(&self.world.tables, &key).unwrap().iter().map(|version| version.state).collect()
    }

    /// The time until a version is erased, if that has a date.
    fn waits_ms(&self, key: KeyId, number: u32) -> Option<u64> {
        self.numbered(&key, v(number)).destruction.map(|destruction| destruction.at_ms - self.time_ms)
    }

    /// Every row that says something about a key.
    fn key_rows(&self) -> OrderedWrites {
        let tables = [schema::KEYS, schema::VERSIONS, schema::KEY_CONTROLS, schema::DELETIONS, schema::DESTRUCTIONS];
        tables.iter().flat_map(|table| self.rows(table)).map(|(row, value)| (row, Some(value))).collect()
    }

    fn erase(&mut self, key: KeyId, number: u32, holder: u16) -> Answer {
        let version = v(number);
        let node = node(holder);
        let below = self.numbered(&key, version).epoch.next().unwrap();
        let signature =
            identity(holder).sign(Domain::Erased, &self.id(), &Erasure::payload(&key, version, below, node));
        self.order(Payload::Erased(Erasure { key, version, below, node, signature }))
    }

    fn report_loss(&mut self, key: KeyId, holder: u16) -> Answer {
        let version = v(1);
        let epoch = Epoch::FIRST;
        let node = node(holder);
        let signature = identity(holder).sign(Domain::Need, &self.id(), &Need::payload(&key, version, epoch, node));
        self.order(Payload::Need(Need { key, version, epoch, node, signature }))
    }

    /// Deletes a key as the agent of release 0.2.0 does: action 1 destroys it, and action 2 revokes it first.
    fn schedule_deletion(&mut self, key: KeyId, called: &str) {
        let at_ms = self.time_ms + HOUR_MS;
        let revoke = Planned::Revoke { reason: SCHEDULED_DELETION_REASON.to_owned() };
        self.change(key, All, Action::ScheduleKey { at_ms, planned: Planned::Destroy { confirm: name(called) } });
        self.change(key, All, Action::ScheduleKey { at_ms: at_ms - 60_000, planned: revoke });
        self.on_key(key, Action::SuspendKey);
    }
}

#[test]
fn a_deleted_key_cannot_be_put_back_into_use_without_undeleting_it() {
    let (mut cluster, key, companion) = Cluster::with_companion();
    cluster.on_key(key, KeyCommand::SetMinVersion(v(2)));
    cluster.change(key, All, delete(HOUR_MS, Some(companion)));
    assert_eq!((cluster.states(key), cluster.states(companion)), (vec![Destroying; 2], vec![Destroying]));
    assert!(cluster.open_versions(key).is_empty() && cluster.open_versions(companion).is_empty());
    for command in [Action::ResumeKey.into(), rotation().into(), Command::from(KeyCommand::SetMinVersion(v(1)))] {
        let refusal = cluster.attempt(key, VersionSelector::Active, command).unwrap_err();
        assert!(refusal.message.contains("symbolon key undelete data"), "{refusal:?}");
    }
    assert_eq!(code(cluster.attempt(key, All, delete(0, None))), ErrorCode::WrongState, "the date stays");

    cluster.change(key, All, undelete(Some(companion)));
    assert_eq!((cluster.states(key), cluster.states(companion)), (vec![Rotated, Suspended], vec![Suspended]));
    assert!(cluster.open_versions(key).is_empty() && cluster.rows(schema::DESTRUCTIONS).is_empty());
    cluster.on_key(key, Action::ResumeKey);
    cluster.wait(2 * HOUR_MS);
    assert_eq!((cluster.open_versions(key), code(cluster.erase(key, 2, 1))), (vec![2], ErrorCode::WrongState));
}

#[test]
fn the_deletion_of_a_whole_key_is_cancelled_whole() {
    let (mut cluster, key, companion) = Cluster::with_companion();
    cluster.change(key, All, delete(HOUR_MS, Some(companion)));
    for (selector, command) in [(All, Action::CancelDestroyKey.into()), (Number(v(2)), Command::from(undelete(None)))] {
        assert!(cluster.attempt(key, selector, command).unwrap_err().message.contains("symbolon key undelete data"));
    }
}

#[test]
fn a_companion_that_is_past_its_date_does_not_hold_up_its_key() {
    let (mut cluster, key, companion) = Cluster::with_companion();
    cluster.change(companion, All, DeletionCommand::Delete { confirm: name("data/hmac"), wait_ms: 0, companion: None });
    cluster.change(key, All, delete(HOUR_MS, Some(companion)));
    cluster.change(key, All, undelete(Some(companion)));
    assert_eq!((cluster.states(key), cluster.states(companion)), (vec![Rotated, Suspended], vec![Destroying]));
}

#[test]
fn a_signing_key_comes_back_suspended() {
    let mut cluster = Cluster::with_custodians();
    let key = cluster.create("data", true);
    cluster.change(key, All, delete(HOUR_MS, None));
    assert_eq!(code(cluster.attempt(key, VersionSelector::Active, rotation())), ErrorCode::WrongState);
    cluster.change(key, All, undelete(None));
    assert_eq!(cluster.states(key), [Suspended]);
    cluster.on_key(key, Action::ResumeKey);
    assert_eq!(cluster.states(key), [Active]);

    cluster.on_key(key, rotation());
    cluster.change(key, All, delete(HOUR_MS, None));
    let mut new = cluster.restored();
    new.change(key, All, undelete(None));
    assert_eq!(new.states(key), [Suspended], "the rotation that the deletion aborted does not count");
}

#[test]
fn shares_are_erased_only_after_the_waiting_time_and_then_for_good() {
    let (mut cluster, key, _) = Cluster::with_companion();
    cluster.change(key, All, delete(HOUR_MS, None));
    cluster.wait(HOUR_MS - 1);
    assert_eq!(code(cluster.erase(key, 1, 1)), ErrorCode::WrongState);
    cluster.wait(1);
    assert!(cluster.attempt(key, All, undelete(None)).unwrap_err().message.starts_with("too late"));
    (1..=3).for_each(|holder| drop(cluster.erase(key, 1, holder).unwrap()));
    assert_eq!(cluster.states(key), [Destroyed, Destroying]);
}

#[test]
fn a_refused_deletion_changes_neither_the_key_nor_its_companion() {
    let forbid = |action: &str, key: &str| {
        format!(r#"forbid (principal, action == Action::"{action}", resource == Key::"{key}");"#)
    };
    for (action, called) in
        ["suspend key", "revoke key", "destroy key"].into_iter().flat_map(|one| [(one, "data"), (one, "data/hmac")])
    {
        let (mut cluster, key, companion) = Cluster::with_companion();
        cluster.policy("rule", &forbid(action, called));
        let before = cluster.key_rows();
        assert_eq!(code(cluster.attempt(key, All, delete(HOUR_MS, Some(companion)))), ErrorCode::PermissionDenied);
        assert_eq!(cluster.key_rows(), before, "{action} on {called}");
    }
    let (mut cluster, key, companion) = Cluster::with_companion();
    let locked = cluster.create_with_rules("locked", DeletionRules::default().with_lock(true));
    let before = cluster.key_rows();
    assert_eq!(code(cluster.attempt(key, All, delete(HOUR_MS, Some(locked)))), ErrorCode::WrongState);
    assert_eq!(code(cluster.attempt(key, All, delete(HOUR_MS, Some(key)))), ErrorCode::InvalidArgument);
    assert_eq!(code(cluster.attempt(key, Number(v(1)), delete(HOUR_MS, Some(companion)))), ErrorCode::InvalidArgument);
    assert_eq!(cluster.key_rows(), before);

    cluster.put("db", key, 2);
    assert!(cluster.attempt(key, All, delete(HOUR_MS, Some(companion))).unwrap_err().message.contains("protects 1"));
    assert_eq!((cluster.open_versions(key), cluster.open_versions(companion)), (vec![1, 2], vec![1]));
}

#[test]
fn a_right_to_one_key_does_not_reach_another_as_its_companion() {
    let (mut cluster, key, companion) = Cluster::with_companion();
    let grant = Grant { role: Role::KeyAdmin, keys: "data".to_owned() };
    cluster.ask(Action::AddClient { name: name("app"), key: identity(APP).public(), grant }).unwrap();
    let unlock = DeletionCommand::SetRules { locked: Some(false), min_wait_ms: None, companion: Some(companion) };
    for command in [delete(HOUR_MS, Some(companion)), undelete(Some(companion)), unlock] {
        assert_eq!(code(cluster.try_as(APP, key, All, command)), ErrorCode::PermissionDenied);
    }
    cluster.try_as(APP, key, All, delete(HOUR_MS, None)).unwrap();
}

#[test]
fn a_deletion_that_waits_for_approval_does_nothing_until_it_is_approved() {
    for approves in [false, true] {
        let (mut cluster, key, companion) = Cluster::with_companion();
        cluster.ask(Action::AddToGroup { group: name("staff"), clients: [name("second")].into() }).unwrap();
        cluster.policy(
            "rule",
            r#"@approval("1 of staff") forbid (principal, action == Action::"suspend key", resource);"#,
        );
        let before = cluster.key_rows();
        let (proposal, outcome) = cluster.change(key, All, delete(HOUR_MS, Some(companion)));
        cluster.wait(2 * HOUR_MS);
        assert_eq!((outcome, &cluster.key_rows()), (Outcome::Waiting { proposal }, &before));
        let vote = if approves { Action::Approve { proposal } } else { Action::Reject { proposal } };
        cluster.ask_about(SECOND, None, vote).unwrap();
        let expected = approves.then_some(HOUR_MS);
        assert_eq!(
            [cluster.waits_ms(key, 2), cluster.waits_ms(companion, 1)],
            [expected; 2],
            "it counts from the approval"
        );
    }
}

#[test]
fn a_lock_binds_the_whole_key_and_its_current_version_on_every_route() {
    let (mut cluster, key, _) = Cluster::with_companion();
    let planned = Planned::Destroy { confirm: name("data") };
    let schedule = Action::ScheduleKey { at_ms: cluster.time_ms + HOUR_MS, planned };
    cluster.change(key, All, schedule.clone());
    cluster.change(key, All, lock(true));
    cluster.change(key, All, revoke());
    for selector in [All, VersionSelector::Active, Number(v(2))] {
        for command in [delete(0, None).into(), destroy().into(), Command::from(schedule.clone())] {
            assert!(cluster.attempt(key, selector, command).unwrap_err().message.contains("deletion lock"));
        }
    }
    cluster.wait(HOUR_MS);
    assert!(matches!(cluster.order(Payload::Scheduled { key, number: 1 }), Ok(Outcome::Missed { again: false, .. })));
    cluster.change(key, Number(v(1)), delete(HOUR_MS, None));
    assert_eq!(cluster.states(key), [Destroying, Revoked]);

    cluster.change(key, All, lock(false));
    cluster.change(key, Number(v(2)), delete(HOUR_MS, None));
    assert_eq!(code(cluster.attempt(key, All, lock(true))), ErrorCode::WrongState, "it would not stop that deletion");
}

#[test]
fn the_minimum_wait_binds_every_destruction() {
    let (mut cluster, key, companion) = Cluster::with_companion();
    (0..2).for_each(|_| cluster.rotate(key, None));
    let planned = Planned::Destroy { confirm: name("data") };
    cluster.change(key, Number(v(1)), Action::ScheduleKey { at_ms: cluster.time_ms + 1, planned });
    cluster.change(key, Number(v(3)), delete(HOUR_MS, None));
    cluster.change(key, All, min_wait(DAY_MS));
    assert_eq!(cluster.waits_ms(key, 3), Some(DAY_MS), "a pending deletion is postponed");

    cluster.wait(1);
    [1, 2].into_iter().for_each(|number| drop(cluster.change(key, Number(v(number)), revoke())));
    cluster.order(Payload::Scheduled { key, number: 1 }).unwrap();
    cluster.change(key, Number(v(2)), destroy());
    cluster.change(key, All, delete(0, Some(companion)));
    let waits = [(key, 1), (key, 2), (key, 4), (companion, 1)].map(|(key, number)| cluster.waits_ms(key, number));
    assert_eq!(waits, [Some(DAY_MS); 4]);
    assert_eq!(code(cluster.attempt(key, All, min_wait(366 * DAY_MS))), ErrorCode::InvalidArgument);
}

#[test]
fn lowering_the_minimum_waits_out_the_old_one_whatever_the_clock_does() {
    let (mut cluster, key, _) = Cluster::with_companion();
    (0..2).for_each(|_| cluster.rotate(key, None));
    cluster.change(key, All, min_wait(3 * HOUR_MS));
    [HOUR_MS, 0].into_iter().for_each(|wait_ms| drop(cluster.change(key, All, min_wait(wait_ms))));
    cluster.wait(HOUR_MS);

    let right_ms = cluster.time_ms;
    cluster.time_ms += 1_000 * HOUR_MS;
    for number in [1, 2] {
        cluster.change(key, Number(v(number)), delete(0, None));
        assert_eq!(cluster.waits_ms(key, number), Some(2 * HOUR_MS), "in the entry that ends a gap, and after it");
    }
    let state_ms = std::mem::replace(&mut cluster.time_ms, right_ms);
    cluster.ask(Command::Time(TimeCommand::Set { time_ms: right_ms, state_ms, sequence: 0 })).unwrap();
    let earliest_ms = DeletionStatus::of(&cluster.world.tables, &key).unwrap().earliest_ms;
    assert_eq!(earliest_ms, Some(right_ms + 2 * HOUR_MS));
}

#[test]
fn undeleting_a_key_revives_neither_a_trimmed_nor_a_revoked_version() {
    let (mut cluster, key, _) = Cluster::with_companion();
    cluster.rotate(key, None);
    cluster.change(key, Number(v(1)), delete(HOUR_MS, None));
    cluster.change(key, All, delete(DAY_MS, None));
    cluster.change(key, Number(v(2)), revoke());
    assert_eq!((cluster.states(key), cluster.rows(schema::REVOCATIONS).len()), (vec![Destroying; 3], 1));
    cluster.change(key, All, undelete(None));
    assert_eq!((cluster.states(key), cluster.waits_ms(key, 1)), (vec![Destroying, Revoked, Suspended], Some(HOUR_MS)));
}

#[test]
fn a_version_that_outlasts_the_deletion_of_its_key_opens_again() {
    let (mut cluster, key, _) = Cluster::with_companion();
    cluster.change(key, Number(v(1)), delete(DAY_MS, None));
    cluster.change(key, All, delete(HOUR_MS, None));
    cluster.change(key, Number(v(1)), undelete(None));
    assert_eq!(code(cluster.attempt(key, VersionSelector::Active, Action::ResumeKey)), ErrorCode::WrongState);
    cluster.wait(HOUR_MS);
    cluster.on_key(key, Action::ResumeKey);
    assert_eq!(cluster.open_versions(key), [1]);
}

#[test]
fn a_key_outlives_its_deleted_current_version_through_a_rotation() {
    let (mut cluster, key, _) = Cluster::with_companion();
    cluster.change(key, Number(v(2)), delete(HOUR_MS, None));
    cluster.rotate(key, None);
    assert_eq!((cluster.open_versions(key), cluster.waits_ms(key, 3)), (vec![1, 3], None));
    cluster.change(key, Number(v(2)), undelete(None));
    assert_eq!((cluster.states(key), cluster.open_versions(key)), (vec![Rotated, Rotated, Active], vec![1, 2, 3]));
}

#[test]
fn a_pending_deletion_is_refreshed_and_healed_and_its_erasure_ends_that() {
    let (mut cluster, key, companion) = Cluster::with_companion();
    let refresh_ms = cluster.version(&companion).refresh_ms;
    cluster.change(key, All, delete(1_000, Some(companion)));
    assert!(refresh_ms.is_some() && cluster.version(&companion).refresh_ms == refresh_ms);
    assert!(matches!(cluster.report_loss(companion, 3), Ok(Outcome::Redistributing { .. })));

    cluster.wait(1_000);
    cluster.erase(companion, 1, 1).unwrap();
    assert!(cluster.rows(schema::OPERATIONS).is_empty() && cluster.version(&companion).refresh_ms.is_none());
    let refresh = Action::RefreshKey { absent: Vec::new() };
    assert_eq!(code(cluster.attempt(companion, Number(v(1)), refresh)), ErrorCode::WrongState);
}

#[test]
fn a_pending_deletion_is_restored_without_a_date() {
    for is_backed_up_first in [false, true] {
        let (mut old, key, companion) = Cluster::with_companion();
        let earlier = is_backed_up_first.then(|| old.backup());
        old.change(key, All, delete(HOUR_MS, Some(companion)));
        old.change(key, Number(v(1)), revoke());
        let mut new = match earlier {
            Some(archive) => old.replayed(&archive).0,
            None => old.restored(),
        };
        assert_eq!(code(new.confirm(key)), ErrorCode::WrongState);
        new.ask(RestoreCommand::Finish).unwrap();
        new.wait(2 * HOUR_MS);
        assert_eq!((new.states(key), new.states(companion)), (vec![Destroying; 2], vec![Destroying]));
        assert_eq!((new.waits_ms(key, 2), code(new.erase(key, 2, 1))), (None, ErrorCode::WrongState));
        assert_eq!(code(new.attempt(key, VersionSelector::Active, Action::ResumeKey)), ErrorCode::WrongState);

        new.change(key, All, delete(HOUR_MS, Some(companion)));
        assert_eq!([new.waits_ms(key, 1), new.waits_ms(companion, 1)], [Some(HOUR_MS); 2]);
        new.change(key, All, undelete(Some(companion)));
        new.on_key(key, Action::ResumeKey);
        assert_eq!((new.states(key), new.open_versions(key)), (vec![Revoked, Active], vec![2]));
    }
}

#[test]
fn undeleting_a_restored_key_does_not_revive_a_trimmed_version() {
    let (mut old, key, _) = Cluster::with_companion();
    old.on_key(key, KeyCommand::SetMinVersion(v(2)));
    old.change(key, Number(v(1)), delete(HOUR_MS, None));
    old.change(key, All, delete(HOUR_MS, None));
    let mut new = old.restored();
    new.change(key, All, undelete(None));
    assert_eq!(new.states(key), [Destroying, Suspended]);
}

#[test]
fn a_deletion_that_was_cancelled_after_the_backup_is_not_restored() {
    let (mut old, key, companion) = Cluster::with_companion();
    old.change(key, All, delete(HOUR_MS, Some(companion)));
    let archive = old.backup();
    old.change(key, All, undelete(Some(companion)));
    let new = old.replayed(&archive).0;
    assert_eq!((new.states(key), new.states(companion)), (vec![Rotated, Suspended], vec![Suspended]));
}

#[test]
fn a_scheduled_deletion_is_recognised_restored_and_cancelled_whole() {
    let (mut cluster, key, companion) = Cluster::with_companion();
    cluster.schedule_deletion(key, "data");
    cluster.schedule_deletion(companion, "data/hmac");
    assert_eq!(code(cluster.attempt(key, VersionSelector::Active, Action::ResumeKey)), ErrorCode::WrongState);
    assert_eq!(code(cluster.attempt(key, All, lock(true))), ErrorCode::WrongState);
    let archive = cluster.backup();
    assert_eq!(cluster.replayed(&archive).0.states(key), [Destroying; 2]);

    cluster.change(key, All, undelete(Some(companion)));
    assert_eq!(cluster.replayed(&archive).0.states(key), [Rotated, Suspended]);
    assert!(cluster.rows(schema::SCHEDULES).is_empty());
    cluster.on_key(key, Action::ResumeKey);
    assert_eq!(code(cluster.attempt(key, All, undelete(Some(companion)))), ErrorCode::WrongState);
}

#[test]
fn a_scheduled_deletion_lapses_if_its_key_was_resumed_before_the_upgrade() {
    for (is_resumed, expected) in [(true, [Rotated, Active]), (false, [Destroying; 2])] {
        let (mut cluster, key, _) = Cluster::with_companion();
        cluster.set_state_version(2);
        cluster.schedule_deletion(key, "data");
        if is_resumed {
            cluster.on_key(key, Action::ResumeKey);
        }
        cluster.set_state_version(3);
        cluster.wait(HOUR_MS);
        cluster.order(Payload::Scheduled { key, number: 2 }).unwrap();
        assert_eq!(
            cluster.order(Payload::Scheduled { key, number: 1 }).is_err(),
            is_resumed,
            "the destruction lapses too"
        );
        assert_eq!(cluster.states(key), expected);
    }
}

#[test]
fn state_version_2_has_no_pending_deletion() {
    let (mut cluster, key, _) = Cluster::with_companion();
    cluster.set_state_version(2);
    assert!(cluster.attempt(key, All, delete(0, None)).unwrap_err().message.contains("cluster upgrade --to 3"));
    cluster.change(key, Number(v(1)), revoke());
    cluster.change(key, Number(v(1)), Action::DestroyKey { confirm: name("data"), wait_ms: HOUR_MS });
    assert_eq!(cluster.backup().parts.iter().filter(|part| part.id().0 == key).count(), 1);
    assert!(cluster.rows(schema::DELETIONS).is_empty());

    let request = SignedRequest::sign_command(&cluster.body(ROOT, Some(key), delete(0, None)), &identity(ROOT));
    assert_eq!([1, 2, 3, u32::MAX].map(|version| is_known_at(version, &request)), [false, false, true, true]);
}

#[test]
fn a_disabled_secret_is_not_rewrapped() {
    let (mut cluster, key) = Cluster::with_data();
    cluster.rotate(key, None);
    let secret = cluster.secret("db").unwrap().id(1);
    let rewrap = SecretCommand::Rewrap { secret, header: header(key, 2), chose_key: true };
    for (to, is_done) in [(Availability::Disabled, false), (Availability::Enabled, true)] {
        cluster.ask(SecretCommand::SetAvailability { path: path("db"), versions: [1].into(), to }).unwrap();
        assert_eq!(cluster.attempt(key, VersionSelector::Active, rewrap.clone()).is_ok(), is_done);
    }
}
