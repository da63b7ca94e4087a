//! The state that a restore starts from, whichever kind of backup it is in, and the choice among several.

use std::collections::{BTreeMap, BTreeSet};

use super::certificates::Lists;
use super::handover::Source;
use super::later::LaterChanges;
use crate::api::voters::Assurance;
use crate::base::collect::CollectMap as _;
use crate::base::error::Refusal;
use crate::base::id::{Digest, KeyId, KeyVersion};
use crate::base::identity::{PublicKey, tagged_hash};
use crate::base::wire::{Wire as _, joined};
use crate::command::membership::Followed;
use crate::command::request::{LostSchedule, RestoreStep};
use crate::format::v2::backup::{Manifest, Origin, VersionId, unverified};
use crate::model::lifecycle::KeyState;
use crate::state::backup::additions::{Additions, KeyAdditions, RuleAdditions};
use crate::state::backup::increment::{Increment, KeyEntry, RulesEntry, SecretEntry};
use crate::state::backup::restore::supplement::{KeyExtras, Supplement, SupplementAdditions};
use crate::state::backup::snapshot::{SavedKey, SavedVersion, Snapshot, is_kept};
use crate::state::backup::updates::Updater;

/// Where a state comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Provenance {
    /// A backup file.
    File {
        /// The backup's id.
        backup: Digest,
        /// The versions that too few holders dealt.
        omitted: BTreeSet<VersionId>,
    },
    /// The folder of a backup service.
    Folder,
    /// The directory of a stopped node.
    Directory {
        /// The Raft term of the node's last entry; 0 if the handover does not say.
        term: u64,
    },
}

impl Provenance {
    pub(super) fn of_file(manifest: &Manifest) -> Self {
        Self::File { backup: manifest.backup, omitted: manifest.omitted.clone() }
    }
}

/// The digest that names a saved state, given the digest of its snapshot or increment.
#[must_use]
pub fn state_digest(origin: &Origin, content: &Digest) -> Digest {
    tagged_hash("symbolon/saved-state/v1", &joined!(origin, content))
}

/// Why a strict cluster may believe a state (`docs/spec/strict.md`, Restores).
#[derive(Debug, Clone, Default)]
pub struct Basis {
    /// The memberships of the state's cluster, if that was strict and the dealer vouches for its handover.
    pub strict_chain: Option<Followed>,
    /// The state's [`state_digest`].
    pub digest: Option<Digest>,
    /// The identity that signed the handover, if that is an indexed one.
    pub dealer: Option<PublicKey>,
}

impl Basis {
    pub(super) fn new(followed: Followed, origin: &Origin, content: &Digest) -> Self {
        let strict_chain = Some(followed).filter(|followed| followed.voucher_scope().is_some());
        Self { strict_chain, digest: Some(state_digest(origin, content)), dealer: None }
    }

    /// What the state and its handover rest on.
    #[must_use]
    pub fn assurance(&self) -> Assurance {
        self.strict_chain.as_ref().map_or(Assurance::Curve, Assurance::of)
    }
}

/// The state of a lost cluster.
#[derive(Debug, Clone)]
pub struct SavedState {
    /// The point in the cluster's history at which the state was saved.
    pub origin: Origin,
    /// Keys, clients, rules and secrets.
    pub snapshot: Snapshot,
    /// What a snapshot cannot hold.
    pub supplement: Supplement,
    /// The kind of backup that the state comes from.
    pub provenance: Provenance,
    /// Why a strict cluster may believe it.
    pub basis: Basis,
    /// The changes that followed this state, if its dealer chose an earlier state than the newest.
    pub later: Option<LaterChanges>,
    /// Whether the custodians changed after this state.
    has_outdated_custodians: bool,
    staged: BTreeMap<KeyId, (KeyVersion, SavedVersion)>,
    /// Notes on what the state mentions but does not bring back.
    losses: Vec<String>,
}

impl From<Source> for SavedState {
    fn from(Source { origin, snapshot, backup, .. }: Source) -> Self {
        let provenance =
            backup.map_or(Provenance::Directory { term: 0 }, |signed| Provenance::of_file(&signed.manifest));
        let (supplement, staged, losses) = Default::default();
        let basis = Basis { digest: Some(state_digest(&origin, &snapshot.digest())), ..Basis::default() };
        Self {
            origin,
            snapshot,
            supplement,
            provenance,
            basis,
            later: None,
            has_outdated_custodians: false,
            staged,
            losses,
        }
    }
}

impl SavedState {
    /// Converts a full snapshot, whether a folder, a file or a directory held it.
    ///
    /// # Errors
    /// `verification_failed` if the increment is not a full snapshot.
    pub fn of_increment(origin: Origin, increment: Increment, provenance: Provenance) -> Result<Self, Refusal> {
        let Increment { rules, keys, secrets, secret_metadata, generations, catalog, additions, clients } = increment;
        let Some(RulesEntry { mut snapshot, settings, lost_names, tenancy }) = rules else {
            return unverified("its snapshot is incomplete");
        };
        let secret_metadata =
            secret_metadata.into_iter().filter_map(|(path, saved)| Some((path, saved?))).collect_map();
        let Additions { rules: added_rules, keys: mut added_keys, leases, delegations } = additions.unwrap_or_default();
        let RuleAdditions { next_custodians, mut steps, owners, mount_keys } = added_rules.unwrap_or_default();
        steps.retain(|step| !matches!(step, RestoreStep::CustodyChange(_)));
        for step in &mut steps {
            // The action's number belongs to the cluster from which the saved one was itself restored.
            if let RestoreStep::Schedule(lost) = step {
                lost.number = None;
            }
        }
        let leases = leases.into_iter().filter_map(|(place, lease)| Some((place, lease?))).collect_map();
        let mut owners = BTreeMap::from_iter(owners.into_iter().map(|owner| (owner, BTreeMap::new())));
        for ((owner, _), record) in delegations {
            owners.entry(owner).and_modify(|saved| saved.extend(record.map(|record| (record.id(), record))));
        }
        let additions = SupplementAdditions {
            has_all_rules: true,
            steps,
            leases,
            next_custodians,
            exposed: [].into(),
            owners,
            mount_keys,
        };
        let mut supplement =
            Supplement { keys: BTreeMap::new(), settings, lost_names, tenancy, secret_metadata, additions, clients };
        let mut all_staged = BTreeMap::new();
        let mut losses = Vec::new();
        for (id, KeyEntry { mut saved, included_from_ms, extras, staged, schedules }) in keys {
            let name = &saved.record.name;
            let KeyAdditions { schedules: detailed, exposed } = added_keys.remove(&id).unwrap_or_default();
            // Both lists are in the order of the actions' numbers.
            for (position, (at_ms, planned)) in schedules.into_iter().enumerate() {
                let version = detailed.get(position).map(|action| action.version);
                let number = detailed.get(position).map(|action| action.number);
                let lost = LostSchedule { key: name.clone(), at_ms, planned, version, number };
                supplement.additions.steps.push(RestoreStep::Schedule(lost));
            }
            supplement.additions.exposed.extend(exposed.into_iter().map(|version| (id, version)));
            if included_from_ms.is_some_and(|from_ms| from_ms > origin.time_ms) {
                let what = format!("key `{name}` was waiting to be included in backups");
                supplement.additions.steps.push(RestoreStep::Lost(what));
            }
            saved.included = included_from_ms.is_some_and(|from_ms| from_ms <= origin.time_ms);
            supplement.keys.extend((extras != KeyExtras::default()).then_some((id, extras)));
            all_staged.extend(staged.map(|staged| (id, staged)));
            snapshot.keys.push(saved);
        }
        snapshot.secrets.generations = generations;
        for (path, entry) in secrets {
            match entry {
                SecretEntry::Saved(secret) => drop(snapshot.secrets.by_path.insert(path, secret)),
                SecretEntry::Withheld { generation } => {
                    losses.push(format!("secret `{path}` is lost: its key was not included in backups"));
                    snapshot.secrets.retire(&path, generation);
                }
                SecretEntry::Deleted => {}
            }
        }
        snapshot.catalog = catalog.into_iter().filter_map(|(name, entry)| Some((name, entry?))).collect_map();
        Ok(Self {
            origin,
            snapshot,
            supplement,
            provenance,
            basis: Basis::default(),
            later: None,
            has_outdated_custodians: false,
            staged: all_staged,
            losses,
        })
    }

    pub(super) fn with_basis(self, basis: Basis) -> Self {
        Self { basis, ..self }
    }

    /// An updater for the snapshot and its supplement.
    pub fn updater(&mut self) -> Updater<'_> {
        Updater::new(&mut self.snapshot).with_supplement(&mut self.supplement)
    }

    /// Drops the custodians if they were replaced after this state, so that a strict restore sends no backup to them.
    pub fn drop_outdated_custodians(&mut self) {
        if self.has_outdated_custodians {
            self.updater().forget_custodians();
        }
    }

    /// Drops the custodians, because they may have no ML-DSA keys.
    pub fn drop_custodians(&mut self) {
        self.updater().forget_custodians();
    }

    /// Lists what is lost and undone, and reserves the names of the keys that this state lacks.
    fn leave_out(&mut self, later: LaterChanges) {
        let known = self.snapshot.keys.iter().filter(|key| !key.versions.is_empty()).map(|key| &key.record.name);
        let known = known.collect::<BTreeSet<_>>();
        let index = self.origin.index;
        self.losses.extend(later.undone(index));
        self.supplement.additions.steps.extend(later.steps(index));
        self.has_outdated_custodians = later.has_other_custodians;
        if later.has_other_custodians {
            // The pending change may have been cancelled since.
            self.supplement.additions.next_custodians = None;
        }
        let lists = Lists::of_mounts(self.supplement.tenancy.mounts.values());
        match lists.carry_over(&later.revoking_states(), &mut self.snapshot.catalog) {
            0 => {}
            count => {
                self.losses.push(format!("certificates that were revoked after entry {index} stay revoked: {count}"))
            }
        }
        self.supplement.tenancy.login_roles.retain(|name, _| !later.changed_login_roles.contains(name));
        for name in later.extended_keys {
            if known.contains(&name) {
                let loss = format!("key `{name}` loses its versions from after entry {index}");
                self.supplement.additions.steps.push(RestoreStep::Lost(loss.clone()));
                self.losses.push(loss);
            } else {
                self.losses.push(format!("key `{name}` is lost: it was created after entry {index}"));
                self.supplement.additions.steps.push(RestoreStep::LostKey(name.clone()));
                self.supplement.lost_names.insert(name);
            }
        }
    }

    const fn term(&self) -> Option<u64> {
        match self.provenance {
            Provenance::Directory { term } => Some(term),
            Provenance::File { .. } | Provenance::Folder => None,
        }
    }

    /// Promotes each staged version that was dealt, since the old cluster may have promoted it too. A staged version
    /// that nobody dealt has served nothing.
    pub(super) fn promote_staged(&mut self, dealt: &BTreeSet<VersionId>) {
        for key in &mut self.snapshot.keys {
            let id = key.record.id;
            if let Some((number, version)) =
                self.staged.remove(&id).filter(|(number, _)| dealt.contains(&(id, *number)))
            {
                let earlier = self.supplement.keys.get_mut(&id).map(|extras| &mut extras.earlier);
                if let Some(earlier) = earlier.filter(|earlier| earlier.rule.is_some()) {
                    let active = key.versions.iter().filter(|(_, before)| before.state == KeyState::Active);
                    earlier.rotated_ms.extend(active.map(|(number, _)| (*number, self.origin.time_ms)));
                }
                let before = key.versions.values_mut();
                let before = before.filter(|before| matches!(before.state, KeyState::Active | KeyState::Suspended));
                before.for_each(|before| before.state = KeyState::Rotated);
                key.versions.insert(number, SavedVersion { state: KeyState::Active, ..version });
                key.record.current = Some(number);
            }
        }
    }

    /// Marks the versions that nobody dealt as destroyed, unless they count as missing: those that the backup should
    /// have had.
    fn give_up_undealt(&mut self, dealt: &BTreeSet<VersionId>) {
        for SavedKey { record, versions, included, .. } in &mut self.snapshot.keys {
            let was_kept = versions.values().any(|saved| is_kept(saved.state));
            for (number, saved) in versions.iter_mut().filter(|(_, saved)| saved.is_live()) {
                let id = (record.id, *number);
                let name = &record.name;
                self.losses.push(match &self.provenance {
                    _ if dealt.contains(&id) => continue,
                    Provenance::File { omitted, .. } if omitted.contains(&id) => continue,
                    _ if saved.state == KeyState::Destroying => {
                        format!("version {number} of key `{name}` was being destroyed, and no share of it was dealt")
                    }
                    Provenance::File { .. } | Provenance::Folder if !*included => {
                        format!("version {number} of key `{name}` is lost: the key was not included in backups")
                    }
                    Provenance::File { .. } => format!("version {number} of key `{name}` is not in the backup"),
                    Provenance::Folder | Provenance::Directory { .. } => continue,
                });
                saved.state = KeyState::Destroyed;
            }
            if was_kept && !versions.values().any(|saved| saved.is_live()) {
                self.supplement.additions.steps.push(RestoreStep::LostKey(record.name.clone()));
            }
        }
    }
}

/// Chooses the newest of some dealers' states. Returns its position, the state to restore given the versions that were
/// dealt, and notes for the administrator.
///
/// Directories are compared as Raft compares logs, so the newest of a majority has every committed entry. One node
/// alone vouches for it: its custodians and inclusions are kept only where all dealers agree, and its other
/// differences are reported.
#[must_use]
pub fn choose(
    mut states: Vec<(String, SavedState)>,
    dealt: &BTreeSet<VersionId>,
) -> Option<(usize, SavedState, Vec<String>)> {
    let last_term = states.iter().filter_map(|(_, state)| state.term()).max();
    let candidates =
        states.iter().enumerate().filter(|(_, (_, state))| state.term().is_none() || state.term() == last_term);
    let (position, _) = candidates.max_by_key(|(_, (_, state))| (state.origin.index, state.term().is_none()))?;
    let (name, mut chosen) = states.remove(position);
    let mut notes = if chosen.term().is_some() { cross_check(&name, &mut chosen, &states) } else { Vec::new() };
    chosen.promote_staged(dealt);
    // A custodian's copy of the folder may end earlier than another's.
    let others = states.into_iter().filter(|(_, state)| state.origin.index == chosen.origin.index);
    let later = others.filter_map(|(_, state)| state.later).chain(chosen.later.take()).reduce(LaterChanges::merge);
    chosen.leave_out(later.unwrap_or_default());
    chosen.give_up_undealt(dealt);
    notes.append(&mut chosen.losses);
    Some((position, chosen, notes))
}

/// Compares the state from the directory of node `name` with those of the other dealers. Keeps its custodians and
/// inclusions only where all agree, and returns notes on the differences.
fn cross_check(name: &str, chosen: &mut SavedState, others: &[(String, SavedState)]) -> Vec<String> {
    let own = chosen.snapshot.clone();
    let own_next = chosen.supplement.additions.next_custodians.clone();
    let mut notes = Vec::new();
    for (other, SavedState { snapshot, supplement, .. }) in others {
        let mut differences = differences(&own, snapshot);
        differences.extend(supplement_differences(&chosen.supplement, supplement));
        if !differences.is_empty() {
            notes.push(format!("{name} is newer than {other}, and is followed for: {}", differences.join(", ")));
        }
        if (&snapshot.custody, &snapshot.custodians) != (&own.custody, &own.custodians)
            || supplement.additions.next_custodians != own_next
        {
            chosen.updater().forget_custodians();
            notes.push(format!("{name} and {other} name different custodians, so none are restored"));
        }
        let included: BTreeSet<_> = snapshot.keys.iter().filter(|key| key.included).map(|key| key.record.id).collect();
        chosen.snapshot.keys.iter_mut().for_each(|key| key.included &= included.contains(&key.record.id));
    }
    notes
}

/// The kinds of state in which two supplements differ.
fn supplement_differences(new: &Supplement, old: &Supplement) -> Vec<String> {
    let mut differences = Vec::new();
    if (&new.keys, &new.settings, &new.tenancy) != (&old.keys, &old.settings, &old.tenancy)
        || new.additions.mount_keys != old.additions.mount_keys
    {
        differences.push("deletion rules, settings, tenants, login roles or mounts".to_owned());
    }
    if new.additions.owners != old.additions.owners {
        differences.push("ACL policies or auth methods".to_owned());
    }
    if new.clients != old.clients {
        differences.push("suspended or removed clients".to_owned());
    }
    differences
}

/// The keys that are new or changed in `new`, and all clients, rules and secrets that differ.
fn differences(new: &Snapshot, old: &Snapshot) -> Vec<String> {
    let keys: BTreeMap<_, _> = old.keys.iter().map(|key| (key.record.id, key)).collect();
    let [is, was] = [new, old].map(|side| BTreeMap::from_iter(side.clients.iter().map(|one| (&one.record.name, one))));
    let clients: BTreeSet<_> = is.keys().chain(was.keys()).filter(|name| is.get(*name) != was.get(*name)).collect();
    let [has, had] = [new, old].map(|side| &side.secrets.by_path);
    let secrets: BTreeSet<_> = has.keys().chain(had.keys()).filter(|path| has.get(*path) != had.get(*path)).collect();
    let policies: BTreeSet<_> = new.policies.keys().chain(old.policies.keys()).collect();
    let keys = new.keys.iter().filter(|key| keys.get(&key.record.id) != Some(key));
    let policies = policies.into_iter().filter(|name| new.policies.get(*name) != old.policies.get(*name));
    (keys.map(|key| format!("key `{}`", key.record.name)))
        .chain(clients.into_iter().map(|name| format!("client `{name}`")))
        .chain(policies.map(|name| format!("policy `{name}`")))
        .chain((new.classes != old.classes).then(|| "class rules".to_owned()))
        .chain(secrets.into_iter().map(|path| format!("secret `{path}`")))
        .collect()
}
