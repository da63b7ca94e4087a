//! What a restore of an earlier state leaves out.

use std::collections::{BTreeMap, BTreeSet};

use super::certificates;
use super::folder::StateFile;
use crate::base::collect::CollectMap as _;
use crate::base::error::Refusal;
use crate::base::id::{KeyVersion, Name};
use crate::base::identity::voucher::Vouchers;
use crate::command::request::{RestoreStep, RevertedFor};
use crate::format::v2::backup::{Origin, unverified};
use crate::model::lifecycle::KeyState;
use crate::model::secret::SecretPath;
use crate::state::backup::additions::Additions;
use crate::state::backup::increment::{Increment, KeyEntry, RulesEntry, SecretEntry};
use crate::state::backup::secrets::SavedSecret;
use crate::state::catalog::Entry;
use crate::state::secrets::SecretRecord;
use crate::state::secrets::metadata::SecretMetadata;

/// The names that one handover may list.
const MAX_NAMES: usize = 100_000;

/// How a key was taken out of use, in whole or in part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Withdrawal {
    /// The whole key was suspended.
    Suspended,
    /// The newest version that was withdrawn, and its state.
    Version(KeyVersion, KeyState),
    /// The minimum version was raised to the given version.
    MinVersion(KeyVersion),
}
crate::wire_enum!(Withdrawal { 1 => Suspended, 2 => Version(number, state), 3 => MinVersion(number) });

impl Withdrawal {
    /// How a key was withdrawn between two states, if it was. The withdrawal of a version that `before` lacks counts
    /// too: the restored key would serve with that version's predecessor.
    fn between(before: &KeyEntry, after: &KeyEntry) -> Option<Self> {
        use KeyState::{Destroyed, Destroying, Revoked, Suspended};
        let before = &before.saved;
        let after = &after.saved;
        let version = after.versions.iter().rev().find(|(number, new)| {
            matches!(new.state, Suspended | Revoked | Destroying | Destroyed)
                && before.versions.get(number).map(|old| old.state) != Some(new.state)
        });
        let old = &before.controls;
        let new = &after.controls;
        version
            .map(|(number, version)| Self::Version(*number, version.state))
            .or((new.suspended && !old.suspended).then_some(Self::Suspended))
            .or((new.min_version > old.min_version).then_some(Self::MinVersion(new.min_version)))
    }

    fn describe(self, key: &Name) -> String {
        match self {
            Self::Suspended => format!("key `{key}` was suspended"),
            Self::Version(number, KeyState::Destroying) => format!("version {number} of key `{key}` was destroyed"),
            Self::Version(number, state) => format!("version {number} of key `{key}` was {state}"),
            Self::MinVersion(number) => format!("the minimum version of key `{key}` was raised to {number}"),
        }
    }
}

/// The changes to keys, clients and rules that a folder holds after the state that is restored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LaterChanges {
    /// Keys that gained a version.
    pub extended_keys: BTreeSet<Name>,
    /// Keys that were suspended, or had a version revoked or deleted.
    pub withdrawn_keys: BTreeMap<Name, Withdrawal>,
    /// Clients that were removed, or whose rights or credentials changed.
    pub changed_clients: BTreeSet<Name>,
    /// Login roles that were changed or removed. They are not restored.
    pub changed_login_roles: BTreeSet<Name>,
    /// Keys that got other rules, or a scheduled action.
    pub reconfigured_keys: BTreeSet<Name>,
    /// Policies that were added, changed or removed.
    pub changed_policies: BTreeSet<Name>,
    /// Whether the custodians changed.
    pub has_other_custodians: bool,
    /// Whether the rules of key classes, tenants, mounts, the subjects of clients or the cluster settings changed.
    pub has_other_settings: bool,
    /// Whether a later file is damaged or missing, so that the lists of changes may be incomplete.
    pub is_incomplete: bool,
    /// Catalog entries that were changed or removed, such as PKI and SSH roles. Revoked certificates are not among
    /// them.
    pub changed_catalog: BTreeSet<Name>,
    /// Secrets that were deleted or disabled, lost a share, or got other rules.
    pub withdrawn_secrets: BTreeSet<SecretPath>,
    /// Owners that lost their role, or whose ACL policies, auth methods or secret ids were changed or removed.
    pub changed_owners: BTreeSet<Name>,
    /// The later files that show certificates as revoked which the restored state does not.
    revoking_files: Vec<StateFile>,
}
wire_extended!(LaterChanges {
    0xfc => changed_owners, 0xfd => changed_catalog, 0xfe => withdrawn_secrets, 0xff => revoking_files;
    extended_keys,
    withdrawn_keys,
    changed_clients,
    changed_login_roles,
    reconfigured_keys,
    changed_policies,
    has_other_custodians,
    has_other_settings,
    is_incomplete
});

impl LaterChanges {
    fn add(&mut self, restored: &Increment, later: &Increment) {
        for (id, key) in &later.keys {
            let name = &key.saved.record.name;
            let before = restored.keys.get(id);
            if has_new_version(before, key) {
                self.extended_keys.insert(name.clone());
            }
            match before.and_then(|before| Withdrawal::between(before, key)) {
                Some(withdrawal) => self.withdrawn_keys.insert(name.clone(), withdrawal),
                None => self.withdrawn_keys.remove(name),
            };
            mark(&mut self.reconfigured_keys, name, before.is_some_and(|old| is_reconfigured(old, key)));
        }
        if let Some((old, new)) = restored.rules.as_ref().zip(later.rules.as_ref()) {
            self.compare_rules(old, new);
            let suspended = later.clients.suspended.keys();
            self.changed_clients
                .extend(suspended.filter(|name| !restored.clients.suspended.contains_key(*name)).cloned());
            let next = |of: &Increment| of.additions.as_ref()?.rules.as_ref()?.next_custodians.clone();
            self.has_other_custodians |= later.additions.is_some() && next(restored) != next(later);
        }
    }

    /// Adds the next later file, which the caller has verified.
    pub fn add_file(&mut self, restored: &Increment, file: StateFile) {
        let later = &file.increment;
        self.add(restored, later);
        // An item that a full snapshot lacks has been deleted.
        let is_full = file.manifest.since.is_none();
        let revocations = certificates::Lists::of(restored);
        let listed = if is_full { &restored.catalog } else { &later.catalog };
        let entries = listed.keys().filter_map(|name| restored.catalog.get_key_value(name));
        for (name, old) in entries.filter(|(name, old)| old.is_some() && !revocations.holds(name)) {
            if let Some(new) = later.catalog.get(name).or(is_full.then_some(&None)) {
                let content = |entry: &Option<Entry>| entry.clone().map(|entry| (entry.target, entry.labels));
                mark(&mut self.changed_catalog, name, content(old) != content(new));
            }
        }
        let listed = if is_full { &restored.secrets } else { &later.secrets };
        let paths = listed.keys().chain(later.secret_metadata.keys());
        for (path, old) in paths.filter_map(|path| restored.secrets.get_key_value(path)) {
            let SecretEntry::Saved(old) = old else { continue };
            let new = later.secrets.get(path).or(is_full.then_some(&SecretEntry::Deleted));
            let rules = |saved: Option<&Option<SecretMetadata>>| saved.into_iter().flatten().next().map(|it| it.rules);
            let has_other_rules = (is_full || later.secret_metadata.contains_key(path))
                && rules(restored.secret_metadata.get(path)).unwrap_or_default()
                    != rules(later.secret_metadata.get(path)).unwrap_or_default();
            if has_other_rules || new.is_some_and(|new| is_withdrawn(&old.record, new)) {
                self.withdrawn_secrets.insert(path.clone());
            }
        }
        if let Some((old, new)) = restored.additions.as_ref().zip(later.additions.as_ref()) {
            self.compare_owners(old, new, is_full);
            let rules = old.rules.as_ref().zip(new.rules.as_ref());
            self.has_other_settings |= rules.is_some_and(|(old, new)| old.mount_keys != new.mount_keys);
        }
        self.revoking_files.push(file);
        self.revoking_files = revocations.needed_files(restored, std::mem::take(&mut self.revoking_files));
    }

    /// Checks that a majority of the voters signed each file that revokes certificates, after the restored state.
    pub(super) fn verify_evidence(&self, restored: &Origin, links: &Vouchers) -> Result<(), Refusal> {
        for file in &self.revoking_files {
            file.verify(links)?;
            let Origin { cluster, index, .. } = file.manifest.origin;
            if cluster != restored.cluster || index <= restored.index {
                return unverified("its revoked certificates are not from a later state of the same cluster");
            }
        }
        Ok(())
    }

    /// The states that revoke certificates, newest first.
    pub(super) fn revoking_states(&self) -> Vec<&Increment> {
        let mut files = Vec::from_iter(&self.revoking_files);
        files.sort_by_key(|file| std::cmp::Reverse(file.manifest.origin.index));
        files.into_iter().map(|file| &file.increment).collect()
    }

    fn compare_owners(&mut self, old: &Additions, new: &Additions, is_full: bool) {
        let Some(owners) = old.rules.as_ref().map(|rules| &rules.owners) else { return };
        self.changed_owners.extend(new.rules.iter().flat_map(|rules| owners.difference(&rules.owners)).cloned());
        let listed = new.delegations.keys().chain(old.delegations.keys().filter(|_| is_full));
        for place @ (owner, id) in listed.filter(|(owner, _)| owners.contains(owner)) {
            let [before, after] = [old, new].map(|of| of.delegations.get(place).and_then(Option::as_ref));
            // A new policy or group may deny, while any other new record only allows.
            if before != after && !id.is_annotation() && (before.is_some() || id.may_deny()) {
                self.changed_owners.insert(owner.clone());
            }
        }
    }

    fn compare_rules(&mut self, old: &RulesEntry, new: &RulesEntry) {
        self.has_other_settings = (&old.settings, &old.snapshot.classes) != (&new.settings, &new.snapshot.classes)
            || !old.tenancy.is_same_apart_from_roles(&new.tenancy);
        self.changed_login_roles = old.tenancy.roles_changed_in(&new.tenancy);
        let old = &old.snapshot;
        let new = &new.snapshot;
        self.has_other_custodians = old.custody != new.custody;
        let policies = old.policies.keys().chain(new.policies.keys());
        self.changed_policies =
            policies.filter(|name| old.policies.get(*name) != new.policies.get(*name)).cloned().collect();
        let clients = new.clients.iter().map(|client| (&client.record.name, client)).collect_map();
        let changed = old.clients.iter().filter(|client| clients.get(&client.record.name) != Some(client));
        self.changed_clients = changed.map(|client| client.record.name.clone()).collect();
    }

    /// Merges in the changes that another custodian lists.
    pub(super) fn merge(mut self, other: Self) -> Self {
        self.extended_keys.extend(other.extended_keys);
        self.withdrawn_keys.extend(other.withdrawn_keys);
        self.changed_clients.extend(other.changed_clients);
        self.changed_login_roles.extend(other.changed_login_roles);
        self.reconfigured_keys.extend(other.reconfigured_keys);
        self.changed_policies.extend(other.changed_policies);
        self.has_other_custodians |= other.has_other_custodians;
        self.has_other_settings |= other.has_other_settings;
        self.is_incomplete |= other.is_incomplete;
        self.changed_catalog.extend(other.changed_catalog);
        self.changed_owners.extend(other.changed_owners);
        self.withdrawn_secrets.extend(other.withdrawn_secrets);
        self.revoking_files.extend(other.revoking_files);
        self
    }

    /// Checks that the lists together stay within the limit on names.
    ///
    /// # Errors
    /// `verification_failed` if they exceed it.
    pub fn check(&self) -> Result<(), Refusal> {
        let lists = [
            &self.extended_keys,
            &self.reconfigured_keys,
            &self.changed_clients,
            &self.changed_policies,
            &self.changed_login_roles,
            &self.changed_catalog,
            &self.changed_owners,
        ];
        if self.withdrawn_keys.len()
            + self.withdrawn_secrets.len()
            + lists.into_iter().map(BTreeSet::len).sum::<usize>()
            > MAX_NAMES
        {
            return unverified(format!("it lists more than {MAX_NAMES} names that changed after its state"));
        }
        Ok(())
    }

    /// A step for each change of access that the state at `index` lacks.
    #[must_use]
    pub fn steps(&self, index: u64) -> Vec<RestoreStep> {
        let reverted = |subject, what: String| RestoreStep::Reverted {
            subject,
            what: format!("{what} after entry {index}, which the restored state lacks"),
        };
        let of_key = |name: &Name, what| reverted(RevertedFor::Key(name.clone()), what);
        let of_client = |name: &Name| {
            reverted(RevertedFor::Client(name.clone()), format!("client `{name}` was changed or removed"))
        };
        let of_owner = |name: &Name| {
            let what =
                format!("the ACL policies, auth methods or secret ids of client `{name}` were changed or removed");
            reverted(RevertedFor::Client(name.clone()), what)
        };
        let lost_role = |name| {
            RestoreStep::Lost(format!(
                "login role `{name}` was changed or removed after entry {index}, and is not restored"
            ))
        };
        let others =
            (self.changed_policies.iter().map(|name| format!("policy `{name}` changed")))
                .chain(
                    self.changed_catalog
                        .iter()
                        .map(|name| format!("role or catalog entry `{name}` was changed or removed")),
                )
                .chain(
                    self.withdrawn_secrets
                        .iter()
                        .map(|path| format!("secret `{path}` was deleted, disabled or restricted")),
                )
                .chain(self.has_other_custodians.then(|| "the custodians changed".to_owned()))
                .chain(self.has_other_settings.then(|| {
                    "key classes, tenants, mounts, subjects of clients or cluster settings changed".to_owned()
                }));
        let gap = self.is_incomplete.then_some(RestoreStep::UnknownChanges(index));
        (self.withdrawn_keys.iter().map(|(name, withdrawal)| of_key(name, withdrawal.describe(name))))
            .chain(self.changed_clients.iter().map(of_client))
            .chain(self.changed_owners.iter().map(of_owner))
            .chain(self.changed_login_roles.iter().map(lost_role))
            .chain(self.reconfigured_keys.iter().map(|name| of_key(name, format!("the rules of key `{name}` changed"))))
            .chain(others.map(|what| reverted(RevertedFor::Cluster, what)))
            .chain(gap)
            .collect()
    }

    /// A warning for each change of access that the state at `index` lacks, with the option that keeps the key or
    /// client out of the restore.
    #[must_use]
    pub fn undone(&self, index: u64) -> Vec<String> {
        let warning = |step: RestoreStep| match &step {
            RestoreStep::Reverted { subject: RevertedFor::Key(name), .. } => {
                format!("{step}: `restore confirm --except-key {name}` keeps the key suspended")
            }
            RestoreStep::Reverted { subject: RevertedFor::Client(name), .. } => {
                format!("{step}: `restore confirm --except-client {name}` leaves it out")
            }
            _ => step.to_string(),
        };
        self.steps(index).into_iter().map(warning).collect()
    }
}

/// Whether a key has a live version that was not live in `before`, its state in the restored backup.
fn has_new_version(before: Option<&KeyEntry>, key: &KeyEntry) -> bool {
    !key.live_versions()
        .all(|(number, _)| before.is_some_and(|old| old.live_versions().any(|(known, _)| known == number)))
}

fn mark(names: &mut BTreeSet<Name>, name: &Name, is_changed: bool) {
    if is_changed {
        names.insert(name.clone());
    } else {
        names.remove(name);
    }
}

/// Whether a later state gives a key other rules, an exclusion from backups, post-quantum versions or a new scheduled
/// action.
fn is_reconfigured(old: &KeyEntry, new: &KeyEntry) -> bool {
    old.saved.record.policy != new.saved.record.policy
        || old.extras.deletion.rules != new.extras.deletion.rules
        || old.extras.earlier.rule != new.extras.earlier.rule
        || (new.extras.is_excluded && !old.extras.is_excluded)
        || (new.extras.is_post_quantum && !old.extras.is_post_quantum)
        || new.schedules.iter().any(|action| !old.schedules.contains(action))
}

/// Whether a later state lets fewer clients read a secret, or has deleted or disabled one of the versions that it had.
fn is_withdrawn(old: &SecretRecord, later: &SecretEntry) -> bool {
    let SecretEntry::Saved(SavedSecret { record: new, .. }) = later else { return true };
    new.generation != old.generation
        || old.shares.iter().any(|(client, until_ms)| new.shares.get(client) < Some(until_ms))
        || old.versions.keys().any(|number| old.is_open(*number) && !new.is_open(*number))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn the_limit_counts_keys_and_clients_together() {
        let extended_keys = (0..MAX_NAMES).map(|number| format!("key{number}").parse().unwrap()).collect();
        let mut later = LaterChanges { extended_keys, ..LaterChanges::default() };
        assert_eq!(later.check(), Ok(()));
        later.changed_clients.insert("leaver".parse().unwrap());
        assert!(later.check().unwrap_err().message.contains("more than 100000"));
    }
}
