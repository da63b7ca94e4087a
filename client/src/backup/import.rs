//! Imports the key versions that handovers have enough dealers for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use symbolon_protocol::backup::dealing::{Staged, Target};
use symbolon_protocol::backup::handover::Handover;
use symbolon_protocol::backup::plan::{Choice, Dealers, Shortfall};
use symbolon_protocol::backup::snapshot::{Origin, SavedKey, Snapshot};
use symbolon_protocol::backup::{BATCH, CHUNK_BYTES, SNAPSHOT_BYTES, VersionId};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::date::rfc3339;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, Name, NodeId};
use symbolon_protocol::internal::backup::{Provenance, SavedState, choose_state};
use symbolon_protocol::internal::strict::Strictness;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::{LostSchedule, MessageDigest, RestoreCommand, RestoreStep, SecretId};
use symbolon_protocol::state::restore::view::RestoreView;
use symbolon_protocol::state::restore::{RestoreSteps, Stage};
use symbolon_protocol::suite::KeySuite;
use symbolon_protocol::wire::encode;

use super::evidence::Applied;
use super::handovers::{HandoverFile, Verified};
use super::{Evidence, Progress};
use crate::access::tenants::Tenant;
use crate::base::STATE_VERSION_5;
use crate::base::error::Error;
use crate::transport::client::Client;

/// The most bytes of dealings that a node is sent at once, unless one version has more.
const STAGE_BYTES: usize = 512 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const FIRST_FORMAT: &str = "a backup file of the first format holds no schedules, deletion locks, minimum waiting times or \
                            settings: set them again, and also tenants, login roles, the subjects of clients, mounts, and \
                            the rules and labels of secrets. Earlier versions of signing keys no longer sign";

const ON_CURVE: &str = "a handover has no vouchers: rotate the `encrypt` and `derive` keys, and give ordinary clients \
                        identities from `symbolon identity new --strict`";

/// A key version that too few dealers have dealt.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Missing {
    /// The key.
    pub name: Name,
    /// The version.
    pub version: KeyVersion,
    /// How many dealers there are, and how many are needed.
    pub shortfall: Shortfall,
}

impl std::fmt::Display for Missing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "version {} of key `{}` ", self.version, self.name)?;
        match self.shortfall {
            Shortfall { needed: 0, .. } => write!(f, "is in none of the handovers"),
            Shortfall { present, needed } => {
                write!(f, "needs {needed} dealers of one backup or epoch, and has {present}")
            }
        }
    }
}

/// The result of importing handovers. The import has ended unless versions are missing.
#[derive(Debug)]
#[non_exhaustive]
pub struct Imported {
    /// The restore as it is now.
    pub view: RestoreView,
    /// The versions that could not be restored.
    pub missing: Vec<Missing>,
    /// What the evidence changed in the snapshot.
    pub updates: Vec<String>,
    /// Warnings, such as about dealers that were left out.
    pub warnings: Vec<String>,
    /// The versions of secrets whose key version is not restored. They stay listed, and cannot be read.
    pub unreadable_secrets: Vec<SecretId>,
}

/// A dealer whose dealing was invalid: the position of its handover, and the evidence.
type Accusation = (usize, String);

/// What is imported.
struct Import<'a> {
    state: SavedState,
    handovers: Vec<Verified>,
    /// The positions of the handovers that had an invalid dealing.
    excluded: BTreeSet<usize>,
    /// The origin and digest of the cluster's snapshot, once keys were restored from it.
    fixed: Option<(Origin, Digest)>,
    /// Whether the cluster has state version 3.
    is_upgraded: bool,
    progress: Progress<'a>,
}

/// What one attempt has found.
#[derive(Default)]
struct Attempt {
    missing: Vec<Missing>,
    accused: Vec<Accusation>,
    warnings: BTreeSet<String>,
}

impl Import<'_> {
    /// The versions that are not restored yet. If the cluster's snapshot is fixed, only those that it awaits count.
    fn awaited(&self, view: &RestoreView) -> Vec<(&SavedKey, KeyVersion)> {
        let known: BTreeMap<KeyId, _> = view.keys.iter().map(|key| (key.id, key)).collect();
        let mut awaited = Vec::new();
        for key in &self.state.snapshot.keys {
            let known = known.get(&key.record.id);
            for (version, _) in key.versions.iter().filter(|(_, saved)| saved.is_restorable(self.is_upgraded)) {
                let is_restored = known.is_some_and(|known| known.restored.contains(version));
                if !is_restored && (self.fixed.is_none() || known.is_some_and(|known| known.missing.contains(version)))
                {
                    awaited.push((key, *version));
                }
            }
        }
        awaited
    }

    /// Refuses a version that the cluster's state version lacks, before anything is restored.
    fn check_state_version(&self, view: &RestoreView, state_version: u32) -> Result<(), Error> {
        if state_version >= STATE_VERSION_5 || view.record.stage != Stage::Importing {
            return Ok(());
        }
        for batch in self.awaited(view).chunks(BATCH) {
            let choices = self.choose(batch, &mut Vec::new())?;
            for Choice { resharing, .. } in choices {
                let what = match &resharing.base {
                    base if base.rsa_generation_threshold().is_some() => {
                        "a generated RSA key, which needs state version 5"
                    }
                    base if base.key.suite().is_ml_dsa() => "an ML-DSA key, which needs state version 5",
                    base if base.has_seating() => "a key with seats, which needs state version 5",
                    _ if self.is_upgraded => continue,
                    base if base.is_post_quantum() => "post-quantum",
                    base if base.key.suite() == KeySuite::Rsa => "RSA",
                    _ => continue,
                };
                let error = Error::new(ErrorCode::WrongState, format!("key `{}` is {what}", resharing.base.name));
                return Err(error.with_hint("run `symbolon cluster upgrade` first"));
            }
        }
        Ok(())
    }

    /// The dealers of each version that has enough. The others are added to `missing`.
    fn choose(&self, versions: &[(&SavedKey, KeyVersion)], missing: &mut Vec<Missing>) -> Result<Vec<Choice>, Error> {
        let mut choices = Vec::new();
        for &(key, version) in versions {
            let mut dealt = Vec::new();
            // Whoever breaks the curve could deal all shares of an invented sharing, with a PRF key of its choice. So
            // each signer is one dealer of a sharing, however many files it has signed.
            let mut numbers = BTreeMap::new();
            for (position, handover) in self.handovers.iter().enumerate() {
                let mut own = handover.dealings(&(key.record.id, version))?;
                if let Some(signer) = handover.signer {
                    own.retain(|one| *numbers.entry((signer, one.base.digest())).or_insert(one.dealer) == one.dealer);
                }
                dealt.extend(own.into_iter().map(|one| (position, one)));
            }
            let mut dealers =
                Dealers::of(dealt.iter().map(|(position, one)| (*position, one.dealer, &one.base, &one.dealing)));
            self.excluded.iter().for_each(|position| _ = dealers.exclude(*position));
            match dealers.choose(key, version) {
                Ok(choice) => choices.push(choice),
                Err(shortfall) => missing.push(Missing { name: key.record.name.clone(), version, shortfall }),
            }
        }
        Ok(choices)
    }
}

/// Whether some access in a snapshot is limited only from state version 3 on.
fn relies_on_tenancy(snapshot: &Snapshot) -> bool {
    snapshot.keys.iter().any(|key| key.record.parent.is_some())
        || snapshot.clients.iter().flat_map(|client| &client.groups).any(|group| Tenant::of_group(group).is_some())
}

/// # Restoring key versions
impl Client {
    /// Restores every version for which the handovers have enough dealers. Each handover comes with a name for messages.
    ///
    /// # Errors
    /// `verification_failed` for an invalid handover or evidence, `below_threshold` if no version has enough dealers,
    /// `unreachable` unless the whole roster answers.
    pub async fn import(
        &self,
        handovers: Vec<(String, Handover)>,
        evidence: &Evidence,
        progress: Progress<'_>,
    ) -> Result<Imported, Error> {
        let files = handovers.into_iter().map(|(label, handover)| (label, handover.into()));
        self.import_files(files.collect(), evidence, progress).await
    }

    /// Like [`Client::import`], for handovers of either format.
    ///
    /// # Errors
    /// As [`Client::import`].
    pub async fn import_files(
        &self,
        files: Vec<(String, HandoverFile)>,
        evidence: &Evidence,
        progress: Progress<'_>,
    ) -> Result<Imported, Error> {
        let mut view = self.restore_status().await?;
        let is_upgraded = self.supports_deletion().await?;
        let strictness = self.trust().strictness();
        let (handovers, mut state, mut warnings) = open(files, &view, evidence, strictness)?;
        let Applied { updates, known_until_ms } = evidence.apply(&mut state, strictness)?;
        let state_version = self.state_version().await?;
        if state_version < STATE_VERSION_5 && !state.supplement.fit_to_version_4() {
            let message = "the backup needs state version 5: it has suspended clients, external groups, administration by policy or large labels";
            return Err(Error::new(ErrorCode::WrongState, message).with_hint("run `symbolon cluster upgrade` first"));
        }
        if !is_upgraded && relies_on_tenancy(&state.snapshot) {
            let message = "the backup has tenants or keys with a parent, which this cluster would not enforce";
            return Err(Error::new(ErrorCode::WrongState, message).with_hint("run `symbolon cluster upgrade` first"));
        }
        if !is_upgraded && !state.supplement.additions.has_all_rules {
            // Below state version 3 no name is reserved, and nothing else can be supplemented.
            state.supplement.lost_names.clear();
            state.supplement.keys.clear();
            state.supplement.settings.clear();
        } else if is_first_format(&state) {
            warnings.push(FIRST_FORMAT.to_owned());
        }
        let steps = self.restore_steps().await?;
        if !steps.as_ref().is_some_and(|steps| steps.is_strict) {
            warnings.extend(lost_schedules(&state));
        }
        fit_additions(&mut state, steps, known_until_ms)?;
        let is_fixed = view.record.stage != Stage::Importing || view.keys.iter().any(|key| !key.restored.is_empty());
        let fixed = view.record.loaded.filter(|_| is_fixed).map(|loaded| (loaded.origin, loaded.snapshot));
        if fixed.is_some_and(|(_, digest)| digest != state.supplement.digest_with(&state.snapshot)) {
            let message =
                "keys were restored from another snapshot already, whose keys, clients, policies and secrets stay";
            if !evidence.is_empty() {
                let message = "keys were restored already, and only the first `restore apply` takes a history or a revocation list";
                let hint =
                    "repeat the first command, then withdraw what was withdrawn since with `symbolon key revoke`";
                return Err(Error::new(ErrorCode::WrongState, message).with_hint(hint));
            }
            warnings.push(message.to_owned());
        }

        let mut import = Import { state, handovers, excluded: BTreeSet::new(), fixed, is_upgraded, progress };
        import.check_state_version(&view, state_version)?;
        let mut missing = Vec::new();
        while view.record.stage == Stage::Importing {
            let attempt = self.attempt_import(&import, &view).await?;
            view = self.restore_status().await?;
            missing = attempt.missing;
            warnings.extend(attempt.warnings);
            if attempt.accused.is_empty() {
                break;
            }
            for (position, what) in
                attempt.accused.into_iter().filter(|(position, _)| import.excluded.insert(*position))
            {
                let label = import.handovers.get(position).map_or("", |handover| &handover.label);
                warnings.push(format!("{label} dealt an invalid subshare: {what}"));
            }
        }
        if view.record.stage == Stage::Importing && view.keys.iter().all(|key| key.restored.is_empty()) {
            let causes = warnings.into_iter().chain(missing.first().map(ToString::to_string));
            let message = format!("no key can be restored: {}", causes.collect::<Vec<_>>().join("; "));
            return Err(Error::new(ErrorCode::BelowThreshold, message).with_hint("add the handovers of more dealers"));
        }
        if view.record.stage == Stage::Importing {
            self.await_activation(progress).await?;
            if view.keys.iter().all(|key| key.missing.is_empty()) {
                self.end_import().await?;
            }
        }
        let view = self.restore_status().await?;
        let snapshot = &import.state.snapshot;
        let restored: BTreeSet<_> =
            view.keys.iter().flat_map(|key| key.restored.iter().map(|version| (key.id, *version))).collect();
        let unreadable_secrets = snapshot.secrets.unreadable(|version| restored.contains(version));
        warnings.extend(pending_deletions(snapshot, &restored));
        warnings.extend(lost_current_versions(snapshot, &restored));
        Ok(Imported { view, missing, updates, warnings, unreadable_secrets })
    }

    /// One attempt, a batch at a time. It ends early at the first batch that has an invalid dealing.
    async fn attempt_import(&self, import: &Import<'_>, view: &RestoreView) -> Result<Attempt, Error> {
        let awaited = import.awaited(view);
        let mut attempt = Attempt::default();
        let mut begun = None;
        let keys = import.state.snapshot.keys.iter().map(|key| (key.record.id, key)).collect();
        let mut done = 0;
        for batch in super::batches(&awaited, |(key, _)| key.record.id) {
            let choices = import.choose(batch, &mut attempt.missing)?;
            if !choices.is_empty() {
                let target = match begun.take() {
                    Some(target) => target,
                    None => self.load(import, view).await?,
                };
                for together in staged_together(&choices, &target) {
                    attempt.accused.extend(self.restore_versions(&target, together).await?);
                }
                if !attempt.accused.is_empty() {
                    break;
                }
                let violation = |choice| class_violation((&import.state.snapshot, &keys), choice, target.roster.len());
                attempt.warnings.extend(choices.iter().filter_map(violation));
                attempt.warnings.extend(choices.iter().filter_map(|choice| seat_warning(choice, &target)));
                begun = Some(target);
            }
            done += batch.len();
            begun.iter().for_each(|_| (import.progress)("restoring", done, awaited.len()));
        }
        Ok(attempt)
    }

    /// Uploads the snapshot unless the cluster has it or another is fixed, and begins an attempt.
    async fn load(
        &self,
        Import { state, fixed, progress, .. }: &Import<'_>,
        view: &RestoreView,
    ) -> Result<Target, Error> {
        let SavedState { snapshot, supplement, .. } = state;
        let (origin, digest) = fixed.unwrap_or_else(|| (state.origin, supplement.digest_with(snapshot)));
        let bytes = match view.record.loaded {
            Some(loaded) if loaded.snapshot == digest => Vec::new(),
            _ if supplement.is_empty() => encode(snapshot),
            _ => encode(&(snapshot.clone(), supplement.clone())),
        };
        if bytes.len() > SNAPSHOT_BYTES {
            return Err(Error::new(ErrorCode::TooLarge, format!("a snapshot has at most {SNAPSHOT_BYTES} bytes")));
        }
        let pieces: Vec<_> = (0..).zip(bytes.chunks(CHUNK_BYTES)).collect();
        let mut chunks: u32 = 0;
        for batch in pieces.chunks(BATCH) {
            let upload = |(number, piece): &(u32, &[u8])| RestoreCommand::Upload {
                number: *number,
                bytes: piece.to_vec().into(),
            };
            try_join_all(batch.iter().map(|piece| self.commit_command(upload(piece)))).await?;
            chunks = batch.last().map_or(chunks, |(number, _)| number + 1);
            progress("uploading", chunks as usize, pieces.len());
        }
        self.commit_command(match supplement.is_empty() {
            true => RestoreCommand::Load { origin, snapshot: digest, chunks },
            false => RestoreCommand::LoadSupplemented { origin, snapshot: digest, chunks },
        })
        .await?;
        let RestoreView { record, membership, .. } = self.restore_status().await?;
        let epoch = record.loaded.map(|loaded| loaded.epoch);
        let epoch = epoch.ok_or_else(|| Error::new(ErrorCode::WrongState, "another restore was begun meanwhile"))?;
        Ok(Target {
            context: record.id,
            cluster: self.trust().cluster(),
            membership,
            epoch,
            roster: record.terms.roster,
        })
    }

    /// Restores a batch of versions, apart from those with an invalid dealing. Returns who dealt those.
    async fn restore_versions(&self, target: &Target, batch: &[Choice]) -> Result<Vec<Accusation>, Error> {
        let Target { epoch, membership, .. } = *target;
        let stage = |node: &NodeId| {
            let attachment =
                encode(&batch.iter().map(|choice| choice.resharing.for_recipient(*node)).collect::<Vec<_>>());
            let command =
                RestoreCommand::Stage { epoch, membership, attachment: MessageDigest::of(&attachment).digest };
            self.ask_holder::<Vec<Staged>>(*node, command, attachment)
        };
        let answers = try_join_all(target.roster.iter().map(stage)).await?;
        let mut activations = Vec::new();
        let mut accused = Vec::new();
        for (at, Choice { resharing, handovers }) in batch.iter().enumerate() {
            let what = format!("version {} of key `{}`", resharing.base.version, resharing.base.name);
            let mut ready = BTreeMap::new();
            let known = accused.len();
            for (node, (vote, blamed)) in
                target.roster.iter().zip(&answers).filter_map(|(node, all)| Some((node, all.get(at)?)))
            {
                ready.extend(vote.clone().map(|vote| (*node, vote)));
                let positions = blamed.iter().filter_map(|dealer| handovers.get(dealer));
                accused.extend(
                    positions
                        .map(|position| (*position, format!("{} rejected its part of {what}", self.node_name(*node)))),
                );
            }
            match resharing.result(target) {
                Ok(core) if ready.len() == core.roster.len() => activations.push((core, ready)),
                _ if accused.len() > known => {}
                Ok(core) if core.is_post_quantum() => {
                    let pieces = if core.key.suite().is_ml_dsa() { "pieces" } else { "PRF key" };
                    let message = format!("the handovers do not yield the {pieces} of {what}, so one of them is false");
                    return Err(Error::new(ErrorCode::VerificationFailed, message).with_hint(
                        "repeat the command with the handovers of other dealers, leaving out one at a time",
                    ));
                }
                _ => {
                    return Err(Error::new(
                        ErrorCode::VerificationFailed,
                        format!("the dealings of {what} are inconsistent"),
                    ));
                }
            }
        }
        let activate = |(core, ready): (CertificateCore, _)| async move {
            let key = core.key;
            self.commit(self.prepare(RestoreCommand::Activate { core, ready })?, Some(key), None).await
        };
        try_join_all(activations.into_iter().map(activate)).await?;
        Ok(accused)
    }

    /// Waits until every holder has activated every restored version, for as long as more of them do.
    async fn await_activation(&self, progress: Progress<'_>) -> Result<(), Error> {
        let mut best = 0;
        let mut since = Instant::now();
        loop {
            let asked = Instant::now();
            let keys = self.restore_status().await?.keys;
            let done = keys.iter().filter(|key| key.is_final).count();
            progress("activating", done, keys.len());
            if done == keys.len() {
                return Ok(());
            }
            if done > best {
                best = done;
                since = Instant::now();
            } else if since.elapsed() > self.deadline() {
                let error =
                    Error::new(ErrorCode::DeadlineExceeded, "not every node has activated the restored keys yet");
                return Err(error.with_hint("start every node of the new cluster, and repeat the command"));
            }
            // The answer lists every key, so a large restore must leave the node time for its work.
            tokio::time::sleep(POLL_INTERVAL + asked.elapsed()).await;
        }
    }
}

fn is_first_format(state: &SavedState) -> bool {
    matches!(state.provenance, Provenance::File { .. }) && !state.supplement.additions.has_all_rules
}

fn lost_schedules(state: &SavedState) -> impl Iterator<Item = String> {
    state.supplement.additions.steps.iter().filter_map(|step| {
        let RestoreStep::Schedule(LostSchedule { key, at_ms, planned, .. }) = step else { return None };
        Some(format!("key `{key}` loses its scheduled action for {}: {}", rfc3339(*at_ms), planned.name()))
    })
}

/// Adds the steps that follow from the kind of backup. A cluster below state version 4 has no `steps`, and takes no additions.
fn fit_additions(state: &mut SavedState, steps: Option<RestoreSteps>, known_until_ms: u64) -> Result<(), Error> {
    let Some(steps) = steps else {
        if std::mem::take(&mut state.supplement.additions).is_needed() {
            let message = "the backup has restrictions that this cluster would drop";
            return Err(Error::new(ErrorCode::WrongState, message).with_hint("run `symbolon cluster upgrade` first"));
        }
        return Ok(());
    };
    if steps.is_strict {
        state.drop_outdated_custodians();
    }
    let is_uncertain = matches!(state.provenance, Provenance::File { .. });
    let unknown = format!(
        "whatever the old cluster revoked, suspended, removed or deleted after {} is valid again, certificates included",
        rfc3339(known_until_ms)
    );
    let lost = [is_first_format(state).then(|| FIRST_FORMAT.to_owned()), is_uncertain.then_some(unknown)];
    state.supplement.additions.steps.extend(lost.into_iter().flatten().map(RestoreStep::Lost));
    Ok(())
}

/// Verifies handovers. Returns them with the state to restore, and with notes for the administrator.
fn open(
    files: Vec<(String, HandoverFile)>,
    view: &RestoreView,
    evidence: &Evidence,
    strictness: Strictness,
) -> Result<(Vec<Verified>, SavedState, Vec<String>), Error> {
    let mut handovers = Vec::new();
    let mut states = Vec::new();
    let mut backups = Vec::new();
    let backup_of = |state: &SavedState| match state.provenance {
        Provenance::File { backup, .. } => Some(backup),
        Provenance::Folder | Provenance::Directory { .. } => None,
    };
    for (label, file) in files {
        let (handover, state) = file.verify(&label, &view.record)?;
        if strictness.is_strict() {
            evidence.check_basis(&handover.label, &state)?;
        }
        backups.push(backup_of(&state));
        states.push((handover.label.clone(), state));
        handovers.push(handover);
    }
    check_one_entry(&states)?;
    if strictness.is_strict() {
        check_one_kind(&states)?;
        // Of equal states the last is chosen.
        states.sort_by_key(|(_, state)| state.basis.assurance().is_vouched());
    }
    let is_on_curve = strictness.is_strict() && states.iter().any(|(_, state)| !state.basis.assurance().is_vouched());
    let none = || Error::new(ErrorCode::InvalidArgument, "no handover was given");
    let (_, mut state, mut notes) =
        choose_state(states, &handovers.iter().flat_map(Verified::versions).collect()).ok_or_else(none)?;
    if is_on_curve {
        state.drop_custodians();
        state.supplement.additions.steps.push(RestoreStep::Lost(ON_CURVE.to_owned()));
        notes.push(ON_CURVE.to_owned());
    }
    let older = handovers.iter().zip(backups).filter(|(_, backup)| backup.is_some() && *backup != backup_of(&state));
    notes.extend(
        older.map(|(handover, _)| format!("{} dealt from an older backup than the other dealers", handover.label)),
    );
    Ok((handovers, state, notes))
}

/// One node's word is enough for the state of a directory, so that must not outbid what a majority has vouched for.
fn check_one_kind(states: &[(String, SavedState)]) -> Result<(), Error> {
    let is_directory = |state: &SavedState| matches!(state.provenance, Provenance::Directory { .. });
    let directory = states.iter().find(|(_, state)| is_directory(state));
    let backup = states.iter().find(|(_, state)| !is_directory(state));
    let Some(((directory, _), (backup, _))) = directory.zip(backup) else { return Ok(()) };
    let message = format!("this cluster is strict, and does not combine {directory} with {backup}");
    Err(Error::new(ErrorCode::InvalidArgument, message)
        .with_hint("nothing was restored; give only the handovers of custodians, or only those of nodes"))
}

/// The newest state wins, which must not override a custodian who chose an earlier one.
fn check_one_entry(states: &[(String, SavedState)]) -> Result<(), Error> {
    for (label, chosen) in states.iter().filter(|(_, state)| state.later.is_some()) {
        let index = chosen.origin.index;
        if let Some((other, newer)) = states.iter().find(|(_, state)| state.origin.index > index) {
            let message = format!("{label} chose entry {index}, but {other} dealt entry {}", newer.origin.index);
            return Err(Error::new(ErrorCode::InvalidArgument, message)
                .with_hint("nothing was restored; have every custodian deal with the same --as-of"));
        }
    }
    Ok(())
}

/// A warning for each key with versions that were being deleted.
fn pending_deletions(snapshot: &Snapshot, restored: &BTreeSet<VersionId>) -> Vec<String> {
    let mut warnings = Vec::new();
    for key in &snapshot.keys {
        let id = key.record.id;
        let name = &key.record.name;
        let deleted =
            key.versions.iter().filter(|(_, saved)| saved.state == KeyState::Destroying).map(|(number, _)| *number);
        let (back, lost): (Vec<_>, Vec<_>) = deleted.partition(|number| restored.contains(&(id, *number)));
        let list = |numbers: &[KeyVersion]| numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        if !back.is_empty() {
            warnings.push(format!(
                "key `{name}` is pending deletion without a date (versions: {}): `symbolon key delete` confirms that, \
                 and `symbolon key undelete` cancels it",
                list(&back)
            ));
        }
        if !lost.is_empty() {
            warnings
                .push(format!("key `{name}` was pending deletion, and is not restored (versions: {})", list(&lost)));
        }
    }
    warnings
}

/// A warning for each key whose newest restored version has been superseded.
fn lost_current_versions(snapshot: &Snapshot, restored: &BTreeSet<VersionId>) -> Vec<String> {
    let is_superseded = |key: &&SavedKey| {
        let newest = key.versions.iter().rfind(|(number, _)| restored.contains(&(key.record.id, **number)));
        newest.is_some_and(|(_, saved)| saved.state == KeyState::Rotated)
    };
    let warning = |key: &SavedKey| {
        format!(
            "key `{0}` lacks its current version, and serves nothing new until `symbolon key rotate {0}`",
            key.record.name
        )
    };
    snapshot.keys.iter().filter(is_superseded).map(warning).collect()
}

/// A restore may break class rules, since the alternative could be no key at all. The administrator is told.
fn class_violation(
    (snapshot, keys): (&Snapshot, &BTreeMap<KeyId, &SavedKey>),
    Choice { resharing, .. }: &Choice,
    holders: usize,
) -> Option<String> {
    let rules = snapshot.classes.get(&keys.get(&resharing.base.key)?.record.policy.class?)?;
    let holders = resharing.base.seats().map_or(holders, |seats| seats.min(holders));
    let threshold = resharing.dealings.values().next()?.threshold(&resharing.base, holders)?;
    let refusal = rules.admit_threshold(threshold, holders).err()?;
    Some(format!("reshare key `{}` to meet the rules of its class: {}", resharing.base.name, refusal.message))
}

/// Splits a batch into requests of bounded size. The dealings of a version with seats can be large.
fn staged_together<'a>(batch: &'a [Choice], target: &Target) -> Vec<&'a [Choice]> {
    let size =
        |choice: &Choice| target.roster.first().map_or(0, |node| encode(&choice.resharing.for_recipient(*node)).len());
    let largest = batch.iter().map(size).max().unwrap_or(0);
    batch.chunks((STAGE_BYTES / largest.max(1)).max(1)).collect()
}

/// What the restore costs a version with seats.
fn seat_warning(Choice { resharing, .. }: &Choice, target: &Target) -> Option<String> {
    let core = resharing.base.has_seating().then(|| resharing.result(target))?.ok()?;
    let what = format!("version {} of key `{}`", core.version, core.name);
    let needed = core.holders_needed().to_write;
    let holders = core.holders.len();
    match core.seats() {
        None => Some(format!("the seats of {what} are merged: its quantum threshold is 1")),
        Some(_) if holders < needed => Some(format!(
            "{what} has {holders} holders, and needs {needed} to encrypt or derive: add nodes, and name them in \
             `symbolon key reshare`"
        )),
        Some(_) => None,
    }
}
