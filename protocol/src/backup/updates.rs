//! Brings a snapshot up to date with what its cluster did afterwards, so that a restore does not undo a withdrawal.

use std::collections::{BTreeMap, BTreeSet};

use super::snapshot::{SavedKey, SavedVersion, Snapshot, is_kept};
use crate::audit::Record;
use crate::entry::{Entry, Payload};
use crate::id::{Digest, KeyId, KeyVersion};
use crate::lifecycle::KeyState;
use crate::outcome::Outcome;
use crate::request::{Action, AsCommand as _, BackupCommand, Command, RequestBody};
use crate::state::revocations::Revocation;

/// Changes to a snapshot. Each is described in one line of [`Updater::finish`].
#[derive(Debug)]
pub struct Updater<'a> {
    snapshot: &'a mut Snapshot,
    changes: Vec<String>,
}

impl<'a> Updater<'a> {
    /// Begins with no changes.
    pub const fn new(snapshot: &'a mut Snapshot) -> Self {
        Self { snapshot, changes: Vec::new() }
    }

    /// What was changed.
    #[must_use]
    pub fn finish(self) -> Vec<String> {
        self.changes
    }

    /// Applies a line of a verified revocation list.
    pub fn revoke(&mut self, revocation: Revocation) {
        let Revocation { key, version, .. } = revocation;
        self.supersede(&key, version);
        if let Some(saved) = self.version(&key, version).filter(|saved| is_kept(saved.state)) {
            saved.state = KeyState::Revoked;
            saved.reason.get_or_insert_with(|| revocation.reason.clone());
        }
        if !self.snapshot.revocations.iter().any(|known| (known.key, known.version) == (key, version)) {
            self.changes.push(format!("version {version} of key `{}` was revoked", revocation.name));
            self.snapshot.revocations.push(revocation);
        }
    }

    /// Applies the verified records after entry `after`, in order. Earlier ones only explain later approvals.
    pub fn replay<'r>(&mut self, records: impl IntoIterator<Item = &'r Record>, after: u64) {
        let mut requests: BTreeMap<Digest, RequestBody<Command>> = BTreeMap::new();
        // A request that is ordered again repeats its outcome, but not its effect.
        let mut seen = BTreeSet::new();
        for record in records {
            let Some(Entry { time_ms, payload }) = record.entry() else { continue };
            let mut body = None;
            if let Payload::Request(request) = payload {
                if matches!(record.outcome, Outcome::Refused(_)) || !seen.insert(request.digest()) {
                    continue;
                }
                body = request.unverified_body().ok();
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
            if record.index <= after || matches!(record.outcome, Outcome::Waiting { .. } | Outcome::Dropped { .. }) {
                continue;
            }
            if body.is_some() && done.is_none() {
                let index = record.index;
                self.changes
                    .push(format!("entry {index} approved a change that the export does not show: repeat it by hand"));
            }
            match done.map(|body| (&body.action, body.key)) {
                Some((Command::Backup(command), key)) => self.apply_to_escrow(command, key),
                done => self.apply(record, time_ms, done.and_then(|(command, _)| command.as_action())),
            }
        }
    }

    /// Only what narrows later backups is taken over.
    fn apply_to_escrow(&mut self, command: &BackupCommand, key: Option<KeyId>) {
        match (command, key.and_then(|key| self.key(&key))) {
            (BackupCommand::SetCustodians(_), _) => {
                self.snapshot.forget_custodians();
                self.changes.push("the custodians were changed, so none are restored".to_owned());
            }
            (BackupCommand::Exclude, Some(saved)) => {
                saved.included = false;
                let change = format!("key `{}` was excluded from backups", saved.record.name);
                self.changes.push(change);
            }
            _ => {}
        }
    }

    fn apply(&mut self, record: &Record, time_ms: u64, action: Option<&Action>) {
        let snapshot = &mut *self.snapshot;
        let change = match (&record.outcome, action) {
            (Outcome::KeyChanged { key, versions }, _) => {
                let reason = match action {
                    Some(Action::RevokeKey { reason }) => reason,
                    _ => "revoked after the backup",
                };
                versions.iter().for_each(|change| self.set_state(key, *change, (time_ms, reason)));
                return;
            }
            (Outcome::Activated { key, version, .. }, _) => return self.supersede(key, *version),
            (Outcome::PolicyChanged { key }, Some(Action::SetKeyPolicy { policy })) => {
                let Some(saved) = snapshot.keys.iter_mut().find(|saved| saved.record.id == *key) else { return };
                saved.record.policy = policy.clone();
                format!("the rules of key `{}` were changed", saved.record.name)
            }
            (
                Outcome::ClientChanged { .. } | Outcome::MembershipChanged { .. },
                Some(Action::RemoveClient { name }),
            ) => {
                snapshot.clients.retain(|client| client.record.name != *name);
                format!("client `{name}` was removed")
            }
            (Outcome::ClientChanged { .. }, Some(Action::RemoveCredential { client, key })) => {
                let named = snapshot.clients.iter_mut().filter(|saved| saved.record.name == *client);
                named.for_each(|saved| drop(saved.record.credentials.remove(key)));
                format!("client `{client}` lost a credential")
            }
            (Outcome::AccessChanged { .. }, Some(Action::RemoveFromGroup { group, clients })) => {
                let named = snapshot.clients.iter_mut().filter(|saved| clients.contains(&saved.record.name));
                named.for_each(|saved| saved.groups.retain(|other| other != group));
                format!("clients left group `{group}`")
            }
            (Outcome::AccessChanged { .. }, Some(Action::AddToGroup { group, clients })) => {
                let named = snapshot.clients.iter_mut().filter(|saved| clients.contains(&saved.record.name));
                named.for_each(|saved| saved.groups.extend([group.clone()]));
                format!("clients joined group `{group}`")
            }
            (Outcome::AccessChanged { .. }, Some(Action::PutPolicy { name, text })) => {
                snapshot.policies.insert(name.clone(), text.clone());
                format!("policy `{name}` was written")
            }
            (Outcome::AccessChanged { .. }, Some(Action::RemovePolicy { name })) => {
                snapshot.policies.remove(name);
                format!("policy `{name}` was removed")
            }
            (Outcome::AccessChanged { .. }, Some(Action::SetClass { class, rules })) => {
                snapshot.classes.remove(class);
                snapshot.classes.extend(rules.clone().map(|rules| (*class, rules)));
                format!("the rules of class `{class}` were changed")
            }
            _ => return,
        };
        self.changes.push(change);
    }

    fn set_state(&mut self, key: &KeyId, (version, state): (KeyVersion, KeyState), (time_ms, reason): (u64, &str)) {
        let Some(name) = self.key(key).map(|saved| saved.record.name.clone()) else { return };
        let Some(saved) = self.version(key, version) else { return };
        saved.state = state;
        if state == KeyState::Revoked {
            let (key, public_key, reason) = (*key, saved.public_key, reason.to_owned());
            return self.revoke(Revocation { index: 0, time_ms, key, name, version, public_key, reason });
        }
        self.changes.push(format!("version {version} of key `{name}` became {state}"));
    }

    /// A version that the snapshot lacks was made. Its number stays used, and the one before does not sign by itself again.
    fn supersede(&mut self, key: &KeyId, version: KeyVersion) {
        let is_later = |saved: &&mut SavedKey| saved.versions.keys().all(|known| *known < version);
        let Some(saved) = self.key(key).filter(is_later) else { return };
        let active = saved.versions.values_mut().filter(|version| version.state == KeyState::Active);
        active.for_each(|version| version.state = KeyState::Suspended);
        saved.record.latest = saved.record.latest.max(version);
        let change =
            format!("key `{}` was rotated to version {version}, which is not in the backup", saved.record.name);
        if !self.changes.contains(&change) {
            self.changes.push(change);
        }
    }

    fn key(&mut self, id: &KeyId) -> Option<&mut SavedKey> {
        self.snapshot.keys.iter_mut().find(|key| key.record.id == *id)
    }

    fn version(&mut self, id: &KeyId, version: KeyVersion) -> Option<&mut SavedVersion> {
        self.key(id)?.versions.get_mut(&version)
    }
}
