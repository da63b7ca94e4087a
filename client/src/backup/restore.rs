//! Drives a restore into a new cluster. Every step reads how far the cluster is, so each can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use symbolon_protocol::backup::dealing::{Staged, Target};
use symbolon_protocol::backup::handover::{Handover, Invitation, Source, Terms};
use symbolon_protocol::backup::plan::{Choice, Dealers, Shortfall, newest};
use symbolon_protocol::backup::snapshot::{Origin, Snapshot};
use symbolon_protocol::backup::{BATCH, CHUNK_BYTES, SNAPSHOT_BYTES};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, Name, NodeId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::{MessageDigest, RestoreCommand, SecretId};
use symbolon_protocol::state::restore::Stage;
use symbolon_protocol::state::restore::view::RestoreView;
use symbolon_protocol::wire::{Wire, encode};

use super::{Evidence, Progress};
use crate::client::Client;
use crate::error::Error;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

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

/// What an import did. The import has ended unless versions are missing.
#[derive(Debug)]
#[non_exhaustive]
pub struct Imported {
    /// The restore as it is now.
    pub view: RestoreView,
    /// The versions that could not be restored.
    pub missing: Vec<Missing>,
    /// What the evidence changed in the snapshot.
    pub updates: Vec<String>,
    /// Dealers that were left out, and other things to know.
    pub warnings: Vec<String>,
    /// The versions of secrets whose key version is not restored. They stay listed, and cannot be read.
    pub unreadable_secrets: Vec<SecretId>,
}

/// What an administrator confirms.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Confirmation {
    /// The keys that can be used again. The others stay suspended.
    pub keys: BTreeSet<KeyId>,
    /// The clients that get their rights back. The others are forgotten.
    pub clients: BTreeSet<Name>,
    /// Restored policies to remove.
    pub drop_policies: BTreeSet<Name>,
}

/// A dealer whose dealing was invalid: the position of its handover, and the evidence.
type Accusation = (usize, String);

impl Client {
    /// The restore into this cluster, according to one node.
    ///
    /// # Errors
    /// `wrong_state` if none was begun, and what the table has for reads.
    pub async fn restore_status(&self) -> Result<RestoreView, Error> {
        self.show_restore().await?.ok_or_else(|| {
            Error::new(ErrorCode::WrongState, "no restore was begun in this cluster")
                .with_hint("connect to the new cluster, and run `symbolon restore begin`")
        })
    }

    /// Opens a restore, unless one with these terms is open, and returns the invitation for its dealers.
    ///
    /// # Errors
    /// `wrong_state` if the cluster has keys or policies, `unreachable` unless the whole roster answers.
    pub async fn begin_restore(&self, terms: Terms) -> Result<Invitation, Error> {
        let genesis = self.trust().genesis().clone();
        if let Some(later) = terms.roster.iter().find(|node| !genesis.members.contains_key(node)) {
            let message = format!("{} is not in the genesis file, so dealers cannot verify it", self.node_name(*later));
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        let open = self.show_restore().await?.map(|view| view.record);
        let restore = match open.filter(|open| open.stage == Stage::Importing && open.terms == terms) {
            Some(open) => open.id,
            None => self.order_command(RestoreCommand::Begin(terms.clone())).await?,
        };
        let keys = terms.roster.iter().map(|node| async move {
            let key = self.ask_holder(*node, RestoreCommand::OneTimeKey { restore }, Vec::new()).await?;
            Ok::<_, Error>((*node, key))
        });
        let keys = try_join_all(keys).await?.into_iter().collect();
        let invitation = Invitation { genesis, restore, terms, keys };
        invitation.accept(&self.trust().cluster(), &invitation.terms.source)?;
        Ok(invitation)
    }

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
        let mut view = self.restore_status().await?;
        let (mut labels, handovers): (Vec<String>, Vec<Handover>) = handovers.into_iter().unzip();
        for (label, handover) in labels.iter_mut().zip(&handovers) {
            let verified = handover.verify(&view.record.id, &view.record.terms.source);
            let dealer =
                verified.map_err(|refusal| Error::new(refusal.code, format!("{label}: {}", refusal.message)))?;
            *label = format!("{dealer} ({label})");
        }
        let none = || Error::new(ErrorCode::InvalidArgument, "no handover was given");
        let (source, mut warnings) = newest(&handovers, &labels).ok_or_else(none)?;
        let backup_of = |source: &Source| source.backup.as_ref().map(|signed| signed.manifest.backup);
        for (label, handover) in labels.iter().zip(&handovers) {
            if backup_of(&handover.content.source).is_some_and(|id| Some(id) != backup_of(&source)) {
                warnings.push(format!("{label} dealt from an older backup than the other dealers"));
            }
        }
        let (snapshot, updates) = evidence.apply(&source)?;
        let is_fixed = view.record.stage != Stage::Importing || view.keys.iter().any(|key| !key.restored.is_empty());
        let fixed = view.record.loaded.filter(|_| is_fixed).map(|loaded| (loaded.origin, loaded.snapshot));
        if fixed.is_some_and(|(_, digest)| digest != snapshot.digest()) {
            let message =
                "keys were restored from another snapshot already, whose keys, clients, policies and secrets stay";
            if !evidence.is_empty() {
                let hint = "repeat the first command, then revoke by hand what was withdrawn since";
                return Err(Error::new(ErrorCode::WrongState, message).with_hint(hint));
            }
            warnings.push(message.to_owned());
        }

        let restores_deletions = self.supports_deletion().await?;
        let (mut dealers, mut missing) = (Dealers::new(&handovers), Vec::new());
        while view.record.stage == Stage::Importing {
            let choices;
            (choices, missing) = choose((&snapshot, restores_deletions), fixed.is_some(), &view, &dealers);
            if choices.is_empty() {
                break;
            }
            self.load(&view, (source.origin, &snapshot), fixed, progress).await?;
            let accused = self.restore_versions(&self.restore_status().await?, &choices, progress).await?;
            view = self.restore_status().await?;
            if accused.is_empty() {
                warnings.extend(class_violations(&snapshot, &choices, view.record.terms.roster.len()));
                break;
            }
            for (position, what) in
                accused.into_iter().filter(|(position, _)| dealers.exclude(*position)).collect::<Vec<_>>()
            {
                warnings.push(format!(
                    "{} dealt an invalid subshare: {what}",
                    labels.get(position).map_or("", String::as_str)
                ));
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
                self.order_command(RestoreCommand::EndImport).await?;
            }
        }
        let view = self.restore_status().await?;
        let restored: BTreeSet<_> =
            view.keys.iter().flat_map(|key| key.restored.iter().map(|version| (key.id, *version))).collect();
        let unreadable_secrets = snapshot.secrets.unreadable(|version| restored.contains(version));
        warnings.extend(pending_deletions(&snapshot, &restored));
        Ok(Imported { view, missing, updates, warnings, unreadable_secrets })
    }

    /// Ends the import if it has not ended, confirms keys and clients, and closes the restore.
    ///
    /// # Errors
    /// `last_administrator` if restored policies lock the administrators out; the restore then stays open.
    pub async fn finish_restore(&self, confirmation: &Confirmation) -> Result<(), Error> {
        if self.restore_status().await?.record.stage == Stage::Importing {
            self.order_command(RestoreCommand::EndImport).await?;
        }
        let (clients, keys) = (Vec::from_iter(confirmation.clients.clone()), Vec::from_iter(confirmation.keys.clone()));
        let commands = confirmation.drop_policies.iter().cloned().map(RestoreCommand::DropPolicy);
        let commands: Vec<_> = commands
            .chain(clients.chunks(BATCH).map(|names| RestoreCommand::ConfirmClients(names.iter().cloned().collect())))
            .chain(keys.chunks(BATCH).map(|ids| RestoreCommand::ConfirmKeys(ids.iter().copied().collect())))
            .chain([RestoreCommand::Finish])
            .collect();
        for command in commands {
            self.order_command(command).await?;
        }
        Ok(())
    }

    async fn show_restore(&self) -> Result<Option<RestoreView>, Error> {
        self.query_any("restore", self.prepare(RestoreCommand::Show)?).await
    }

    /// Uploads the snapshot unless the cluster has it or another is fixed, and begins an attempt.
    async fn load(
        &self,
        view: &RestoreView,
        (origin, snapshot): (Origin, &Snapshot),
        fixed: Option<(Origin, Digest)>,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let (origin, digest) = fixed.unwrap_or_else(|| (origin, snapshot.digest()));
        let is_loaded = view.record.loaded.is_some_and(|loaded| loaded.snapshot == digest);
        let bytes = if is_loaded { Vec::new() } else { encode(snapshot) };
        if bytes.len() > SNAPSHOT_BYTES {
            return Err(Error::new(ErrorCode::TooLarge, format!("a snapshot has at most {SNAPSHOT_BYTES} bytes")));
        }
        let (pieces, mut chunks): (Vec<_>, u32) = ((0..).zip(bytes.chunks(CHUNK_BYTES)).collect(), 0);
        for batch in pieces.chunks(BATCH) {
            let upload = |(number, piece): &(u32, &[u8])| RestoreCommand::Upload {
                number: *number,
                bytes: piece.to_vec().into(),
            };
            try_join_all(batch.iter().map(|piece| self.order_command(upload(piece)))).await?;
            chunks = batch.last().map_or(chunks, |(number, _)| number + 1);
            progress("uploading", chunks as usize, pieces.len());
        }
        self.order_command(RestoreCommand::Load { origin, snapshot: digest, chunks }).await.map(drop)
    }

    /// One attempt. It ends early, with the accusations, at the first batch that has an invalid dealing.
    async fn restore_versions(
        &self,
        view: &RestoreView,
        choices: &[Choice],
        progress: Progress<'_>,
    ) -> Result<Vec<Accusation>, Error> {
        let (record, membership) = (&view.record, view.membership);
        let epoch = record.loaded.map(|loaded| loaded.epoch);
        let epoch = epoch.ok_or_else(|| Error::new(ErrorCode::WrongState, "another restore was begun meanwhile"))?;
        let roster = record.terms.roster.clone();
        let target = Target { context: record.id, cluster: self.trust().cluster(), membership, epoch, roster };
        let mut done = 0;
        for batch in choices.chunks(BATCH) {
            let stage = |node: &NodeId| {
                let attachment =
                    encode(&batch.iter().map(|choice| choice.resharing.for_recipient(*node)).collect::<Vec<_>>());
                let command =
                    RestoreCommand::Stage { epoch, membership, attachment: MessageDigest::of(&attachment).digest };
                self.ask_holder::<Vec<Staged>>(*node, command, attachment)
            };
            let answers = try_join_all(target.roster.iter().map(stage)).await?;
            let (mut activations, mut accused) = (Vec::new(), Vec::new());
            for (at, Choice { resharing, handovers }) in batch.iter().enumerate() {
                let what = format!("version {} of key `{}`", resharing.base.version, resharing.base.name);
                let (mut ready, known) = (BTreeMap::new(), accused.len());
                for (node, (vote, blamed)) in
                    target.roster.iter().zip(&answers).filter_map(|(node, all)| Some((node, all.get(at)?)))
                {
                    ready.extend(vote.clone().map(|vote| (*node, vote)));
                    let positions = blamed.iter().filter_map(|dealer| handovers.get(dealer));
                    accused.extend(
                        positions.map(|position| {
                            (*position, format!("{} rejected its part of {what}", self.node_name(*node)))
                        }),
                    );
                }
                match resharing.result(&target) {
                    Ok(core) if ready.len() == target.roster.len() => activations.push((core, ready)),
                    _ if accused.len() > known => {}
                    _ => {
                        return Err(Error::new(
                            ErrorCode::VerificationFailed,
                            format!("the dealings of {what} do not fit together"),
                        ));
                    }
                }
            }
            let activate = |(core, ready): (CertificateCore, _)| async move {
                let key = core.key;
                self.order(self.prepare(RestoreCommand::Activate { core, ready })?, Some(key), None).await
            };
            done += try_join_all(activations.into_iter().map(activate)).await?.len();
            progress("restoring", done, choices.len());
            if !accused.is_empty() {
                return Ok(accused);
            }
        }
        Ok(Vec::new())
    }

    /// Waits until every holder has activated every restored version, for as long as more of them do.
    async fn await_activation(&self, progress: Progress<'_>) -> Result<(), Error> {
        let (mut best, mut since) = (0, Instant::now());
        loop {
            let keys = self.restore_status().await?.keys;
            let done = keys.iter().filter(|key| key.is_final).count();
            progress("activating", done, keys.len());
            if done == keys.len() {
                return Ok(());
            }
            if done > best {
                (best, since) = (done, Instant::now());
            } else if since.elapsed() > self.deadline() {
                let error =
                    Error::new(ErrorCode::DeadlineExceeded, "not every node has activated the restored keys yet");
                return Err(error.with_hint("start every node of the new cluster, and repeat the command"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn ask_holder<A: Wire>(
        &self,
        node: NodeId,
        command: RestoreCommand,
        attachment: Vec<u8>,
    ) -> Result<A, Error> {
        let name = self.member_name(node)?;
        let answer = self.query_node(&name, "answer to a restore", self.prepare(command)?, attachment).await;
        answer.map_err(|error| {
            Error::new(error.code(), format!("{name}: {}", error.message()))
                .with_hint("a restore needs every node of its roster; repeat the command when they all run")
        })
    }
}

/// The dealers of each version that is not restored yet, and the versions without enough. If the cluster's snapshot
/// `is_fixed`, only versions that it awaits count.
fn choose(
    (snapshot, restores_deletions): (&Snapshot, bool),
    is_fixed: bool,
    view: &RestoreView,
    dealers: &Dealers<'_>,
) -> (Vec<Choice>, Vec<Missing>) {
    let known: BTreeMap<KeyId, _> = view.keys.iter().map(|key| (key.id, key)).collect();
    let (mut choices, mut missing) = (Vec::new(), Vec::new());
    for key in &snapshot.keys {
        let known = known.get(&key.record.id);
        for (version, _) in key.versions.iter().filter(|(_, saved)| saved.is_restorable(restores_deletions)) {
            let is_awaited = known.is_some_and(|known| known.missing.contains(version));
            if known.is_some_and(|known| known.restored.contains(version)) || (is_fixed && !is_awaited) {
                continue;
            }
            match dealers.choose(key, *version) {
                Ok(choice) => choices.push(choice),
                Err(shortfall) => missing.push(Missing { name: key.record.name.clone(), version: *version, shortfall }),
            }
        }
    }
    (choices, missing)
}

/// A warning for each key with versions that were being deleted.
fn pending_deletions(snapshot: &Snapshot, restored: &BTreeSet<(KeyId, KeyVersion)>) -> Vec<String> {
    let mut warnings = Vec::new();
    for key in &snapshot.keys {
        let (id, name) = (key.record.id, &key.record.name);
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

/// A restore may break class rules, since the alternative could be no key at all. The administrator is told.
fn class_violations(snapshot: &Snapshot, choices: &[Choice], holders: usize) -> BTreeSet<String> {
    let classes: BTreeMap<KeyId, _> =
        snapshot.keys.iter().map(|key| (key.record.id, key.record.policy.class)).collect();
    let violation = |Choice { resharing, .. }: &Choice| {
        let rules = snapshot.classes.get(&(*classes.get(&resharing.base.key)?)?)?;
        let refusal = rules
            .admit_threshold(resharing.dealings.values().next()?.threshold(&resharing.base, holders)?, holders)
            .err()?;
        Some(format!("reshare key `{}` to meet the rules of its class: {}", resharing.base.name, refusal.message))
    };
    choices.iter().filter_map(violation).collect()
}
