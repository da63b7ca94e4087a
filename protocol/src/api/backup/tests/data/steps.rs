//! A restore gives back the same rules, or says which are missing. A strict one stays closed meanwhile.

use RestoreCommand::{BeginStrict, CloseStep, ConfirmClients, ConfirmKeys, Finish};
use RestoreStep::{ApprovalsSuspended, Database, DeletionSuspended};

use super::super::journey::{Begin, import_with};
use super::deletion::delete;
use super::engines::{enable, id};
use super::sessions::{SESSION, role};
use super::*;
use crate::api::backup::folder::StateFile;
use crate::api::backup::later::LaterChanges;
use crate::api::backup::saved::{Provenance, SavedState, choose};
use crate::command::request::{
    CatalogCommand, DeletionCommand, Engine, EntryChange, Grant, LeaseCommand, LoginCommand, Planned, RevertedFor,
    Role, SecretRules, TenantCommand,
};
use crate::format::schema::replicated::Table;
use crate::format::v3::backup::IncrementManifest;
use crate::model::settings::Setting;
use crate::model::tenant::Tenant;
use crate::state::backup::custody as custodians;
use crate::state::backup::increment::{Increment, Secrets};
use crate::state::backup::restore::steps;
use crate::state::backup::restore::supplement::Supplement;
use crate::state::backup::tables::OnRestore;
use crate::state::cluster::settings;
use crate::state::leases;
use ErrorCode::{PermissionDenied, WrongState};

const LEAD: u16 = 150;
const BOTH: [Begin; 2] = [RestoreCommand::Begin, BeginStrict];

/// The dealings and the whole state at one entry.
pub(super) struct Backup {
    archive: Archive,
    origin: Origin,
    state: Increment,
}

impl Backup {
    pub(super) fn saved(&self, later: Option<LaterChanges>) -> SavedState {
        let mut saved = SavedState::of_increment(self.origin, self.state.clone(), Provenance::Folder).unwrap();
        saved.later = later;
        choose(vec![(String::new(), saved)], &self.archive.parts.iter().map(Part::id).collect()).unwrap().1
    }

    pub(super) fn restore(&self, later: Option<LaterChanges>, begin: Begin) -> Cluster {
        let SavedState { snapshot, supplement, .. } = self.saved(later);
        import_with(&self.archive, &snapshot, &supplement, begin)
    }

    /// These dealings, with a later state of their cluster.
    pub(super) fn with_state(self, cluster: &Cluster, state: Increment) -> Self {
        Self { origin: Origin::of(&cluster.world.tables).unwrap(), state, ..self }
    }

    /// As a file of the first format would be restored.
    fn restore_snapshot(&self, begin: Begin) -> Cluster {
        let mut supplement = Supplement::default();
        supplement.additions.steps.push(RestoreStep::Lost("the rules".to_owned()));
        import_with(&self.archive, &self.archive.snapshot, &supplement, begin)
    }

    /// What a folder holds after it, if its next file has the present state of this cluster.
    pub(super) fn until(&self, cluster: &Cluster) -> Option<LaterChanges> {
        let mut later = LaterChanges::default();
        later.add_file(&self.state, cluster.state_file());
        Some(later)
    }
}

impl Cluster {
    pub(super) fn whole_backup(&mut self) -> Backup {
        let archive = self.backup();
        let StateFile { manifest, increment, .. } = self.state_file();
        Backup { archive, origin: manifest.origin, state: increment }
    }

    pub(super) fn state_file(&self) -> StateFile {
        let tables = &self.world.tables;
        let increment = Increment::full(tables, Secrets::OfIncludedKeys).unwrap();
        let origin = Origin::of(tables).unwrap();
        let manifest = IncrementManifest { since: None, origin, membership: 0, increment: increment.digest() };
        let signatures = [1, 2].map(|voter| (node(voter), manifest.sign(&identity(voter)))).into();
        StateFile {
            lineage: Lineage::of(tables, &self.world.genesis).unwrap(),
            manifest,
            signatures,
            increment,
            vouchers: Default::default(),
        }
    }

    fn steps(&self) -> Vec<RestoreStep> {
        steps::all(&self.world.tables).unwrap()
    }

    pub(super) fn step(&self, words: &str) -> Option<RestoreStep> {
        self.steps().into_iter().find(|step| step.to_string().contains(words))
    }

    pub(super) fn confirm_everything(&mut self) {
        let view = restore::view::show(&self.world.tables).unwrap().unwrap();
        self.ask(ConfirmClients(view.clients.into_iter().map(|(client, _)| client.record.name).collect())).unwrap();
        self.ask(ConfirmKeys(view.keys.iter().filter(|key| key.awaits_confirmation).map(|key| key.id).collect()))
            .unwrap();
        self.ask(Finish).unwrap();
    }

    fn label(&mut self, entry: &str, label: &str) {
        self.ask(CatalogCommand::Change(name(entry), EntryChange::default().with_label(label, "1"))).unwrap();
    }

    fn link_lead(&mut self, by: u16) -> Result<(Digest, Outcome), Refusal> {
        self.ask_about(
            by,
            None,
            LoginCommand::SetSubjects { client: name("lead"), subjects: ["job".to_owned()].into() },
        )
    }

    fn key_id(&self, called: &str) -> KeyId {
        records::key_named(&self.world.tables, &name(called)).unwrap().unwrap().id
    }
}

#[test]
fn every_table_that_is_declared_as_saved_comes_back() {
    let mut old = Cluster::with_database();
    old.lease(1, APP, "app").unwrap();
    old.add_approver("lead", LEAD);
    old.link_lead(ROOT).unwrap();
    old.ask(TenantCommand::Add(Tenant::new("acme").unwrap())).unwrap();
    old.policy("rule", r#"forbid (principal == Client::"app", action == Action::"sign", resource);"#);
    old.ask(SettingsCommand::Change { enable: [Setting::StrictMounts].into(), disable: [].into() }).unwrap();
    old.label("pki/roles/web", "rule");
    old.add_owner();
    let rules = Some(SecretRules { requires_check_and_set: true, ..SecretRules::default() });
    old.ask(SecretCommand::ChangeMetadata { path: path("@db/config/pg"), labels: [].into(), rules }).unwrap();
    let key = old.key_id("secrets");
    let lock = DeletionCommand::SetRules { locked: Some(true), min_wait_ms: None, companion: None };
    old.attempt(key, VersionSelector::All, lock).unwrap();

    let mut new = old.whole_backup().restore(None, BeginStrict);
    new.confirm_everything();
    // The key `release` is not included.
    let lost = old.key_id("release");
    let is_kept = |row: &Vec<u8>| !row.windows(32).any(|id| id == lost.as_bytes());
    let mut compared = 0;
    for &table in Table::ALL.iter().filter(|table| !matches!(table.on_restore(), OnRestore::Dropped(_))) {
        let [before, after] = [&old, &new].map(|of| BTreeMap::from_iter(of.rows(table.prefix())));
        let missing = before.keys().filter(|row| is_kept(row) && !after.contains_key(*row)).count();
        assert_eq!(missing, usize::from(table == Table::KEY_NAMES), "{table:?}");
        compared += usize::from(!before.is_empty());
    }
    assert!(compared >= 25, "only {compared} tables have rows");
    for table in [schema::SUBJECTS, schema::MOUNTS, schema::SETTINGS, schema::DELETIONS, schema::GROUPS] {
        assert_eq!(new.rows(table), old.rows(table), "{}", schema::row_name(table));
    }
    assert!(new.steps().contains(&RestoreStep::LostKey(name("release"))));
}

#[test]
fn a_restored_lease_has_no_holder_and_expires_only_once_its_mount_is_confirmed() {
    let mut old = Cluster::with_database();
    for (number, holder) in [(1, SESSION), (2, APP), (3, APP)] {
        old.lease(number, holder, "app").unwrap();
    }
    let backup = old.whole_backup();
    for begin in BOTH {
        let mut new = backup.restore(None, begin);
        new.confirm_everything();
        assert_eq!((new.leases(false).len(), new.ended()), (3, vec![]), "the session is gone, and its lease is not");
        assert_eq!(new.renew(2, APP), Err(WrongState));
        new.wait(HOUR_MS);
        new.ask(LeaseCommand::Expire(name("db"), [1, 2, 3].map(id).into())).unwrap();
        assert_eq!(new.ended(), []);
        new.close(3);

        let is_held = |new: &Cluster| leases::check_confirmed(&new.world.tables, &path("@db/config/pg")).is_err();
        assert_eq!(is_held(&new), steps::is_strict(&new.world.tables).unwrap());
        new.policy("p", r#"permit (principal == Client::"app", action == Action::"change settings", resource);"#);
        assert_eq!(code(new.ask_about(APP, None, CloseStep(Database(name("db"))))), PermissionDenied);
        new.ask(CloseStep(Database(name("db")))).unwrap();
        assert_eq!((is_held(&new), new.ended()), (false, [1, 2].map(id).to_vec()));
        [1, 2].into_iter().for_each(|number| new.close(number));
        assert!(new.rows(schema::RESTORED_LEASES).is_empty() && new.rows(schema::CREDENTIAL_LEASE_COUNTS).is_empty());
    }
}

#[test]
fn leases_that_were_opened_and_closed_after_the_backup_follow_its_history() {
    let mut old = Cluster::with_database();
    old.lease(1, APP, "app").unwrap();
    let backup = old.whole_backup();
    old.lease(2, APP, "app").unwrap();
    old.close(1);
    let mut saved = backup.saved(None);
    saved.updater().replay(old.history.iter().filter(|record| record.index > backup.origin.index), backup.origin.index);
    let mut new = import_with(&backup.archive, &saved.snapshot, &saved.supplement, BeginStrict);
    assert_eq!(Vec::from_iter(new.leases(false).iter().map(|lease| lease.id)), [id(2)]);
}

#[test]
fn a_strict_restore_of_a_snapshot_alone_suspends_what_its_missing_rules_would_restrict() {
    let (mut old, key) = Cluster::with_data();
    old.delete("db", None);
    old.add_approver("lead", LEAD);
    old.policy("p", r#"@approval("1 of leads") forbid (principal, action == Action::"suspend key", resource);"#);
    let backup = old.whole_backup();
    for (begin, is_strict) in BOTH.into_iter().zip([false, true]) {
        let mut new = backup.restore_snapshot(begin);
        new.confirm_everything();
        assert_eq!(settings::is_enabled(&new.world.tables, Setting::StrictMounts).unwrap(), is_strict);
        let (proposal, _) = new.on_key(key, Action::SuspendKey);
        let approve = |new: &mut Cluster| new.ask_about(LEAD, None, Action::Approve { proposal }).is_ok();
        let erase = |new: &mut Cluster| new.attempt(key, VersionSelector::All, delete(0, None)).is_ok();
        if is_strict {
            assert_eq!([approve(&mut new), erase(&mut new)], [false; 2]);
            assert!(steps::admit_released_format(&new.world.tables).unwrap().is_err());
            // The holds outlive a second restore.
            let again = new.state_file().increment.additions.unwrap().rules.unwrap().steps;
            assert!(again.contains(&ApprovalsSuspended) && again.contains(&DeletionSuspended));
            new.ask(CloseStep(ApprovalsSuspended)).unwrap();
            assert!(!erase(&mut new));
            new.ask(CloseStep(DeletionSuspended)).unwrap();
        }
        assert_eq!([approve(&mut new), erase(&mut new)], [true; 2]);
    }
}

#[test]
fn under_dual_control_a_hold_is_lifted_by_two_clients_and_never_by_a_session() {
    let (mut old, _) = Cluster::with_data();
    old.add_approver("lead", LEAD);
    old.add_broker();
    let actions = r#"[Action::"change settings", Action::"add to group"]"#;
    old.policy(
        "sessions",
        &format!(r#"permit (principal in Group::"symbolon/sessions", action in {actions}, resource);"#),
    );
    let mut new = old.whole_backup().restore_snapshot(BeginStrict);
    new.confirm_everything();
    new.ask(LoginCommand::PutRole { role: role(), replace: false }).unwrap();
    new.log_in(sessions::BROKER, "job", SESSION).unwrap();
    new.policy("p", &format!(r#"@approval("1 of leads") forbid (principal, action in {actions}, resource);"#));
    let approve = |new: &mut Cluster, proposal| new.ask_about(LEAD, None, Action::Approve { proposal }).map(drop);

    assert_eq!(code(new.ask_about(SESSION, None, CloseStep(ApprovalsSuspended))), PermissionDenied);
    assert_eq!(code(new.link_lead(SESSION)), PermissionDenied);
    let (link, _) = new.link_lead(ROOT).unwrap();
    approve(&mut new, link).unwrap();
    let (deletion, _) = new.ask(CloseStep(DeletionSuspended)).unwrap();
    assert_eq!(code(approve(&mut new, deletion)), WrongState);
    let (lift, _) = new.ask(CloseStep(ApprovalsSuspended)).unwrap();
    assert!(new.steps().contains(&ApprovalsSuspended) && new.steps().contains(&DeletionSuspended));
    [lift, deletion].into_iter().for_each(|proposal| approve(&mut new, proposal).unwrap());
    assert!(!new.steps().iter().any(RestoreStep::is_hold));
}

#[test]
fn a_strict_restore_confirms_nothing_that_was_withdrawn_later_unless_it_is_named() {
    let (mut old, key) = Cluster::with_data();
    old.label("pki/roles/web", "rule");
    let backup = old.whole_backup();
    old.on_key(key, Action::SuspendKey);
    old.ask(Action::RemoveClient { name: name("app") }).unwrap();
    old.ask(CatalogCommand::Remove(name("pki/roles/web"))).unwrap();

    let mut lenient = backup.restore(backup.until(&old), RestoreCommand::Begin);
    lenient.confirm_everything();
    assert!(["`data` was suspended", "`app`", "`pki/roles/web`"].iter().all(|words| lenient.step(words).is_some()));

    let mut new = backup.restore(backup.until(&old), BeginStrict);
    let root = || ConfirmClients([name("root")].into());
    let app = || ConfirmClients([name("app")].into());
    for decision in ["`pki/roles/web`", "secret `db`"] {
        assert_eq!([root(), Finish].map(|command| code(new.ask(command))), [WrongState; 2], "{decision}");
        new.ask(CloseStep(new.step(decision).unwrap())).unwrap();
    }
    new.ask(root()).unwrap();
    for guard in ["`data` was suspended", "`app`"] {
        assert_eq!(code(new.ask(CloseStep(new.step(guard).unwrap()))), WrongState, "{guard}");
    }
    assert_eq!([code(new.confirm(key)), code(new.ask(app()))], [WrongState; 2]);
    new.ask(RestoreCommand::ConfirmWithdrawn(RevertedFor::Key(name("data")))).unwrap();
    new.ask(Finish).unwrap();
    assert!(new.open_versions(key) == [1] && new.step("`data` was suspended").is_some());
    assert_eq!(new.step("`app`"), None, "it was left out, which repeats its removal");
    new.ask(CloseStep(new.step("`data` was suspended").unwrap())).unwrap();
}

#[test]
fn a_strict_restore_waits_for_a_decision_when_later_changes_are_unknown() {
    let (mut old, _) = Cluster::with_data();
    let backup = old.whole_backup();
    let mut later = LaterChanges::default();
    later.is_incomplete = true;
    let mut new = backup.restore(Some(later), BeginStrict);
    assert_eq!(code(new.ask(Finish)), WrongState);
    new.ask(CloseStep(RestoreStep::UnknownChanges(backup.origin.index))).unwrap();
    new.ask(Finish).unwrap();
}

#[test]
fn giving_up_backup_require_is_decided_as_a_change_of_settings() {
    let (mut old, _) = Cluster::with_data();
    old.ask(SettingsCommand::Change { enable: [Setting::BackupRequire].into(), disable: [].into() }).unwrap();
    old.policy("frozen", r#"forbid (principal, action == Action::"change settings", resource);"#);
    let mut new = old.whole_backup().restore(None, BeginStrict);
    new.confirm_everything();
    assert_eq!(code(new.ask(CloseStep(RestoreStep::BackupRequire))), PermissionDenied);
    new.ask(CloseStep(RestoreStep::Backup)).unwrap();
}

#[test]
fn other_terms_leave_an_open_restore_strict() {
    let mut new = Cluster::new(5);
    let terms = new.terms(Cluster::new(3).id());
    new.ask(BeginStrict(terms.clone())).unwrap();
    new.ask(RestoreCommand::Begin(terms)).unwrap();
    assert!(steps::is_strict(&new.world.tables).unwrap());
}

#[test]
fn certificates_that_were_revoked_later_stay_revoked_if_a_majority_signed_that() {
    let mut old = Cluster::with_custodians();
    old.create("ca", true);
    old.ask(enable("pki", Engine::Pki, Some("ca"))).unwrap();
    old.label("pki/revoked/01", "early");
    let backup = old.whole_backup();
    old.label("pki/revoked/01", "late");
    old.label("pki/revoked/02", "other");

    let later = backup.until(&old).unwrap();
    later.verify_evidence(&backup.origin, &Default::default()).unwrap();
    assert_eq!(later.steps(backup.origin.index), []);
    let catalog = backup.saved(Some(later)).snapshot.catalog;
    assert_eq!(Vec::from_iter(catalog.values().flat_map(|entry| entry.labels.keys())), ["early", "late", "other"]);

    let forgeries: [fn(&mut StateFile); 2] =
        [|file| file.signatures.retain(|voter, _| *voter == node(1)), |file| drop(file.increment.catalog.pop_first())];
    for forge in forgeries {
        let mut file = old.state_file();
        forge(&mut file);
        let mut later = LaterChanges::default();
        later.add_file(&backup.state, file);
        assert_eq!(code(later.verify_evidence(&backup.origin, &Default::default())), ErrorCode::VerificationFailed);
    }
    let after = Origin::of(&old.world.tables).unwrap();
    assert!(
        backup.until(&old).unwrap().verify_evidence(&after, &Default::default()).is_err(),
        "it is not of a later state"
    );
}

#[test]
fn a_pending_change_of_custodians_waits_again_unless_it_was_cancelled() {
    let (mut old, _) = Cluster::with_data();
    let archive = old.backup();
    old.set_custodians(ROOT, 2, &[200, 201, 203]).unwrap();
    let StateFile { manifest, increment, .. } = old.state_file();
    let backup = Backup { archive, origin: manifest.origin, state: increment };
    let next = |new: &Cluster| custodians::at(&new.world.tables, new.time_ms).unwrap().unwrap().next;

    let mut new = backup.restore(None, BeginStrict);
    assert_eq!(next(&new), Some((new.time_ms + DELAY_MS, custody(2, &[200, 201, 203]))));
    assert_eq!(code(new.ask(Finish)), WrongState);
    new.ask(CloseStep(new.step("alice, bob, dave").unwrap())).unwrap();
    new.ask(Finish).unwrap();

    old.ask(BackupCommand::CancelCustodians).unwrap();
    assert_eq!(next(&backup.restore(backup.until(&old), RestoreCommand::Begin)), None);
}

#[test]
fn a_step_is_closed_by_the_entry_that_completes_it() {
    let (mut old, key) = Cluster::with_data();
    let schedule = || Action::ScheduleKey { at_ms: 9 * HOUR_MS, planned: Planned::Suspend };
    old.on_key(key, schedule());
    let require = || SettingsCommand::Change { enable: [Setting::BackupRequire].into(), disable: [].into() };
    old.ask(require()).unwrap();
    let mut new = old.whole_backup().restore(None, BeginStrict);
    new.confirm_everything();
    assert!(new.step("scheduled action").is_some() && steps::is_incomplete(&new.world.tables).unwrap());
    new.on_key(key, schedule());
    assert_eq!(new.step("scheduled action"), None);

    assert!([RestoreStep::Backup, RestoreStep::BackupRequire].iter().all(|step| new.steps().contains(step)));
    let session = new.ask(ServiceCommand::Begin).unwrap().0;
    let through = Origin::of(&new.world.tables).unwrap().index;
    new.ask(ServiceCommand::Written { session, through, dealings: Vec::new() }).unwrap();
    assert!(settings::is_enabled(&new.world.tables, Setting::BackupRequire).unwrap());
    assert_eq!(new.steps(), [RestoreStep::LogKey]);
    new.ask(CloseStep(RestoreStep::LogKey)).unwrap();
    assert!(!steps::is_incomplete(&new.world.tables).unwrap());
}

#[test]
fn what_is_given_up_or_forgotten_is_named() {
    let (mut old, key) = Cluster::with_data();
    let mut backup = old.whole_backup();
    old.rotate(key, None);
    old.create("late", true);
    let grant = Grant { role: Role::Operator, keys: "*".to_owned() };
    old.add_approver("lead", LEAD);
    backup.state = old.state_file().increment;
    let mut saved = backup.saved(None);
    let lead = saved.snapshot.clients.iter_mut().find(|client| client.record.name == name("lead")).unwrap();
    lead.record.grants.insert(grant);

    let mut new = import_with(&backup.archive, &saved.snapshot, &saved.supplement, BeginStrict);
    new.ask(Finish).unwrap();
    for words in ["key `late` is lost", "key `data` were given up", "`lead` had the role", "factors of client `lead`"] {
        assert!(new.step(words).is_some(), "{words}: {:#?}", new.steps());
    }
}

#[test]
fn an_overdue_withdrawal_keeps_its_key_closed() {
    let (mut old, key) = Cluster::with_data();
    old.on_key(key, Action::ScheduleKey { at_ms: HOUR_MS, planned: Planned::Revoke { reason: "end".to_owned() } });
    let mut new = old.whole_backup().restore(None, BeginStrict);
    new.wait(2 * HOUR_MS);
    assert_eq!(new.step("scheduled").unwrap().withdrawn(new.time_ms), Some(RevertedFor::Key(name("data"))));
    assert_eq!(code(new.confirm(key)), WrongState);
}
