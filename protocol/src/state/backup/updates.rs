//! Brings a snapshot up to date with what its cluster did afterwards, so that a restore does not undo a withdrawal.

use std::collections::{BTreeMap, BTreeSet};

use super::restore::supplement::Supplement;
use super::snapshot::{SavedKey, SavedVersion, Snapshot, is_kept};
use crate::base::id::{Digest, KeyId, KeyVersion, Name};
use crate::command::entry::{Entry, Payload};
use crate::command::record::Record;
use crate::command::request::config::{ConfigCommand, Piece};
use crate::command::request::{Action, Command, GrantCommand, LostSchedule, RequestBody, RestoreStep, RevertedFor};
use crate::format::v1::key::Purpose;
use crate::format::v1::outcome::Outcome;
use crate::model::lifecycle::KeyState;
use crate::model::secret::SecretRules;
use crate::state::audit::revocations::Revocation;
use crate::state::handler::Executed;

/// Applies later changes to a snapshot. [`Updater::finish`] returns a one-line description of each.
#[derive(Debug)]
pub struct Updater<'a> {
    pub(crate) snapshot: &'a mut Snapshot,
    supplement: Option<&'a mut Supplement>,
    /// Whether the supplement has all rules of secrets and mounts. The supplement of a backup file of the first format
    /// has none.
    has_secret_rules: bool,
    /// Whether the cluster is known to have reached state version 3, where a `RemoveClient` may merely be part of
    /// changing an administrator's or operator's identity. A backup file does not record its state version, so in doubt
    /// the client is removed.
    pub(crate) has_movable_seats: bool,
    /// The uploaded pieces of atomic changes of access, by digest.
    pub(crate) pieces: BTreeMap<Digest, Piece>,
    /// The owners that have let policies grant administration after the snapshot.
    pub(crate) consenting_owners: BTreeSet<Name>,
    changes: Vec<String>,
    /// The changes that are reported only once.
    reported: BTreeSet<String>,
    lost_names: BTreeSet<Name>,
}

impl<'a> Updater<'a> {
    /// Creates an updater that has applied no changes to `snapshot` yet.
    pub const fn new(snapshot: &'a mut Snapshot) -> Self {
        Self {
            snapshot,
            supplement: None,
            has_secret_rules: false,
            has_movable_seats: false,
            pieces: BTreeMap::new(),
            consenting_owners: BTreeSet::new(),
            changes: Vec::new(),
            reported: BTreeSet::new(),
            lost_names: BTreeSet::new(),
        }
    }

    /// Brings the snapshot's supplement up to date too.
    pub(crate) fn with_supplement(self, supplement: &'a mut Supplement) -> Self {
        let has_secret_rules = supplement.additions.has_all_rules;
        // Only state version 3 has such a supplement.
        Self { supplement: Some(supplement), has_secret_rules, has_movable_seats: has_secret_rules, ..self }
    }

    /// The part of a secret's or mount's later rules that can be restored. The larger `max_versions` of a secret and
    /// its mount counts, so restoring only one of them would remove versions that the cluster kept.
    pub(crate) fn restorable(&mut self, rules: SecretRules) -> SecretRules {
        if self.has_secret_rules || rules.max_versions.is_none() {
            return rules;
        }
        self.report_lost("the `max_versions` of secrets and mounts are not restored: set them again".to_owned());
        SecretRules { max_versions: None, ..rules }
    }

    /// Changes the supplement, if there is one.
    pub(crate) fn change_supplement<R>(&mut self, change: impl FnOnce(&mut Supplement) -> R) -> Option<R> {
        self.supplement.as_deref_mut().map(change)
    }

    /// The names of the keys that were created after the snapshot.
    #[must_use]
    pub const fn lost_names(&self) -> &BTreeSet<Name> {
        &self.lost_names
    }

    /// Returns a one-line description of each change.
    #[must_use]
    pub fn finish(self) -> Vec<String> {
        self.changes
    }

    /// Applies a line of a verified revocation list.
    pub fn revoke(&mut self, revocation: Revocation) {
        let Revocation { key, version, .. } = revocation;
        self.supersede(&key, version);
        let mut was_open = false;
        if let Some(saved) = self.version(&key, version).filter(|saved| saved.is_live()) {
            // A deletion stays pending. The reason keeps the version revoked if that is cancelled.
            if saved.state != KeyState::Destroying {
                was_open = saved.state != KeyState::Revoked;
                saved.state = KeyState::Revoked;
            }
            saved.reason.get_or_insert_with(|| revocation.reason.clone());
        }
        if !self.snapshot.revocations.iter().any(|known| (known.key, known.version) == (key, version)) {
            self.changes.push(format!("version {version} of key `{}` was revoked", revocation.name));
            self.snapshot.revocations.push(revocation);
        } else if was_open {
            // The list does not say whether a reopened version was revoked a second time.
            let name = &revocation.name;
            self.changes.push(format!("version {version} of key `{name}` had been reopened, and is revoked again"));
        }
    }

    /// Applies the verified records after entry `after`, in order. Earlier records only supply the proposals and
    /// uploads that later ones refer to.
    pub fn replay<'r>(&mut self, records: impl IntoIterator<Item = &'r Record>, after: u64) {
        let mut requests: BTreeMap<Digest, RequestBody<Command>> = BTreeMap::new();
        // A request that is committed again repeats its outcome, but not its effect.
        let mut seen = BTreeSet::new();
        for record in records {
            let Some(Entry { time_ms, payload }) = record.entry() else { continue };
            let mut body = None;
            let is_scheduled = matches!(payload, Payload::Scheduled { .. });
            if let Payload::Request(request) = payload {
                if matches!(record.outcome, Outcome::Refused(_)) || !seen.insert(request.digest()) {
                    continue;
                }
                body = request.unverified_body().ok();
                if let Some(Command::Config(ConfigCommand::Upload(piece))) = body.as_ref().map(|body| &body.action) {
                    self.pieces.insert(piece.digest(), piece.clone());
                }
                if let (Outcome::Waiting { proposal }, Some(body)) = (&record.outcome, &body)
                    && *proposal == request.digest()
                {
                    requests.entry(*proposal).or_insert_with(|| body.clone());
                }
            }
            let done = match body.as_ref().and_then(|body| body.action.proposal()) {
                Some(proposal) => requests.get(&proposal),
                None => body.as_ref(),
            };
            self.has_movable_seats |= done.is_some_and(|body| matches!(body.action, Command::Client(_)));
            if record.index <= after || matches!(record.outcome, Outcome::Waiting { .. } | Outcome::Dropped { .. }) {
                continue;
            }
            if body.is_some() && done.is_none() {
                let index = record.index;
                self.report_reverted(format!(
                    "entry {index} approved a change that the export does not show: repeat it by hand"
                ));
            }
            if let Outcome::KeyChanged { key, versions } = &record.outcome
                && (is_scheduled || body.is_some())
            {
                self.follow_suspension(key, versions, done.map(|body| &body.action));
            }
            self.follow_versions(&record.outcome, time_ms, done.map(|body| &body.action));
            if let Some(body) = done {
                self.follow_command(&Executed { body, time_ms, outcome: &record.outcome });
            }
        }
    }

    /// Carries a command over to the snapshot, or reports that it is lost.
    pub(crate) fn follow_command(&mut self, executed: &Executed<'_>) {
        self.report_losses(executed.body, executed.outcome);
        executed.replay(self);
    }

    /// Reports what was added after the snapshot, since a restore does not bring that back.
    fn report_losses(&mut self, body: &RequestBody<Command>, outcome: &Outcome) {
        if let Some(create) = body.action.creates_key().filter(|_| body.purpose != Purpose::Checkpoint) {
            self.lost_names.insert(create.name.clone());
            let change = format!("key `{}` was created, and is lost with all that it protects", create.name);
            self.report_step(change, RestoreStep::LostKey(create.name.clone()));
        }
        if let Command::Action(Action::AddClient { name, .. }) | Command::Grant(GrantCommand::Add { name, .. }) =
            &body.action
        {
            self.report_lost(format!("client `{name}` was given a role, which is not restored"));
        }
        let Some(key) = body.key.and_then(|id| self.key(&id)).map(|saved| saved.record.name.clone()) else { return };
        match (outcome, &body.action) {
            (Outcome::Scheduled { number, .. }, Command::Action(Action::ScheduleKey { at_ms, planned })) => {
                let change = format!("key `{key}` got a scheduled action, {}, which is not restored", planned.name());
                let planned = planned.clone();
                let lost =
                    LostSchedule { key, at_ms: *at_ms, planned, version: Some(body.version), number: Some(*number) };
                self.report_step(change, RestoreStep::Schedule(lost));
            }
            (_, Command::Action(Action::CancelSchedule { number })) => {
                self.change_supplement(|saved| {
                    saved.additions.steps.retain(|step| !is_schedule_step(step, &key, *number))
                });
            }
            _ => {}
        }
    }

    /// Carries over the suspension or resumption of a whole key. The outcome lists only the current version, which may
    /// keep its state. So if the command is unknown, as for a scheduled one, every outcome that could be a suspension
    /// counts as one.
    fn follow_suspension(&mut self, key: &KeyId, listed: &[(KeyVersion, KeyState)], command: Option<&Command>) {
        let Some(saved) = self.key(key).filter(|_| key.purpose().protects_data()) else { return };
        let suspended = match (command, listed) {
            (Some(Command::Action(Action::SuspendKey)), _) => true,
            (Some(Command::Action(Action::ResumeKey)), _) | (None, [(_, KeyState::Active)]) => false,
            (None, [(number, state @ (KeyState::Revoked | KeyState::Destroying))])
                if changes_state(saved, *number, *state) =>
            {
                return;
            }
            (None, [_]) => true,
            _ => return,
        };
        saved.controls.suspended = suspended;
        let change = format!("key `{}` was {}", saved.record.name, if suspended { "suspended" } else { "resumed" });
        self.changes.push(change);
    }

    /// Carries over the states of key versions, whatever changed them.
    fn follow_versions(&mut self, outcome: &Outcome, time_ms: u64, command: Option<&Command>) {
        if let Outcome::Activated { key, version, .. } = outcome {
            self.supersede(key, *version);
        }
        if let Outcome::KeyChanged { key, versions } = outcome {
            let reason = match command {
                Some(Command::Action(Action::RevokeKey { reason })) => Some(reason.as_str()),
                _ => None,
            };
            versions.iter().for_each(|&(version, state)| self.set_state(key, version, state, time_ms, reason));
        }
    }

    /// Changes a key, if the snapshot has it, and reports what `change` returns.
    pub(crate) fn change_key(&mut self, id: Option<KeyId>, change: impl FnOnce(&mut SavedKey) -> String) {
        let report = id.and_then(|id| self.key(&id)).map(change);
        self.changes.extend(report);
    }

    pub(crate) fn report(&mut self, change: String) {
        self.changes.push(change);
    }

    fn set_state(&mut self, key: &KeyId, version: KeyVersion, state: KeyState, time_ms: u64, reason: Option<&str>) {
        let Some(name) = self.key(key).map(|saved| saved.record.name.clone()) else { return };
        let Some(saved) = self.version(key, version) else { return };
        // A version that the backup lacks counts as destroyed, and stays so.
        if saved.state != KeyState::Destroyed {
            saved.state = state;
        }
        if state == KeyState::Revoked || (state == KeyState::Destroying && reason.is_some()) {
            let reason = reason.unwrap_or("revoked after the backup").to_owned();
            let key = *key;
            let public_key = saved.public_key;
            return self.revoke(Revocation { index: 0, time_ms, key, name, version, public_key, reason });
        }
        self.changes.push(format!("version {version} of key `{name}` became {state}"));
    }

    /// Records the creation of a version that the snapshot lacks. Its number stays reserved. The previous version no
    /// longer signs unless it is resumed, and never encrypts again.
    fn supersede(&mut self, key: &KeyId, version: KeyVersion) {
        let Some(saved) = self.key(key).filter(|saved| saved.versions.keys().all(|known| *known < version)) else {
            return;
        };
        let active = saved.versions.values_mut().filter(|version| version.state == KeyState::Active);
        let state = if key.purpose().protects_data() { KeyState::Rotated } else { KeyState::Suspended };
        active.for_each(|version| version.state = state);
        saved.record.latest = saved.record.latest.max(version);
        let change =
            format!("key `{}` was rotated to version {version}, which is not in the backup", saved.record.name);
        self.report_lost(change);
    }

    /// Reports a change that is not restored, and whose absence widens no access.
    pub(crate) fn report_lost(&mut self, change: String) {
        if !self.reported.contains(&change) {
            self.report_step(change.clone(), RestoreStep::Lost(format!("after the backup, {change}")));
        }
    }

    /// Reports a change that is not restored, and that may have been a restriction.
    pub(crate) fn report_reverted(&mut self, change: String) {
        if !self.reported.contains(&change) {
            self.report_step(change.clone(), RestoreStep::Reverted { subject: RevertedFor::Cluster, what: change });
        }
    }

    fn report_step(&mut self, change: String, step: RestoreStep) {
        self.change_supplement(|saved| saved.additions.steps.push(step));
        self.report_once(change);
    }

    /// Restores no custodians, and no change of them.
    pub(crate) fn forget_custodians(&mut self) {
        self.snapshot.forget_custodians();
        self.change_supplement(|saved| saved.additions.next_custodians = None);
    }

    pub(crate) fn report_once(&mut self, change: String) {
        if self.reported.insert(change.clone()) {
            self.changes.push(change);
        }
    }

    pub(crate) fn key(&mut self, id: &KeyId) -> Option<&mut SavedKey> {
        self.snapshot.keys.iter_mut().find(|key| key.record.id == *id)
    }

    pub(crate) fn version(&mut self, id: &KeyId, version: KeyVersion) -> Option<&mut SavedVersion> {
        self.key(id)?.versions.get_mut(&version)
    }
}

/// Whether a restore step stands for the scheduled action `number` of a key.
fn is_schedule_step(step: &RestoreStep, key: &Name, number: u32) -> bool {
    matches!(step, RestoreStep::Schedule(lost) if lost.key == *key && lost.number == Some(number))
}

/// Whether `state` differs from the saved state of a version that is neither destroyed nor pending deletion.
fn changes_state(key: &SavedKey, number: KeyVersion, state: KeyState) -> bool {
    key.versions.get(&number).is_some_and(|saved| is_kept(saved.state) && saved.state != state)
}
