//! Decides which key versions are due, and collects and stores their dealings.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use symbolon_protocol::backup::archive::Part;
use symbolon_protocol::backup::custodian::Custody;
use symbolon_protocol::backup::{BATCH, VersionId};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, Name, NodeId};
use symbolon_protocol::internal::backup::{Dealings, DealingsFile, Offer, WrittenDealings, complete_dealers};
use symbolon_protocol::internal::seats::dealers_needed;
use symbolon_protocol::membership::Followed;
use symbolon_protocol::request::ServiceCommand;

use super::Service;
use crate::backup::collect::Collection;
use crate::backup::folder;
use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::trust::bad;

/// Versions in one step. It bounds memory, and how long a new version waits behind a backlog.
const STEP: usize = 2 * BATCH;
/// How often holders are asked within a step; one may not have applied the newest entries yet.
const ROUNDS: u32 = 3;
const ROUND_DELAY: Duration = Duration::from_millis(100);
/// The delay before a version is tried again. It doubles up to a limit.
const FIRST_RETRY: Duration = Duration::from_millis(125);
const LAST_RETRY: Duration = Duration::from_secs(30);
/// The delay for a version that waits for approval.
const APPROVAL_RETRY: Duration = Duration::from_secs(2);

/// A file of dealings.
pub(super) struct StoredSet {
    pub(super) report: WrittenDealings,
    pub(super) custody: Digest,
    pub(super) dealers: Vec<NodeId>,
    pub(super) public_key: [u8; 32],
    /// Whether a majority of the voters vouches for it.
    pub(super) is_vouched: bool,
}

impl StoredSet {
    fn new(file: &DealingsFile, followed: &Followed) -> Self {
        let dealings = &file.value;
        let dealers = dealings.part.dealings.keys().copied().collect();
        let public_key = dealings.part.certificate.core.public_key;
        Self {
            report: dealings.report(),
            custody: dealings.custody.digest(),
            dealers,
            public_key,
            is_vouched: file.is_vouched(followed),
        }
    }
}

/// A version that is not written yet.
pub(super) struct Due {
    /// When it is tried next.
    pub(super) at: Instant,
    delay: Duration,
    created_ms: u64,
    /// Why the last try failed.
    reason: Option<String>,
    /// The reason that was last reported to the operator.
    told: Option<String>,
}

/// A version of an included key that is not written.
#[derive(Debug, Clone)]
pub struct LeftOut {
    /// The key's name.
    pub key: Name,
    /// The version's number.
    pub version: KeyVersion,
    /// Why the version is not written.
    pub reason: String,
}

impl Service<'_> {
    /// The versions that were tried and are not written.
    #[must_use]
    pub fn left_out(&self) -> Vec<LeftOut> {
        let tried = self.due.iter().filter_map(|((id, version), due)| {
            Some(LeftOut { key: self.keys.get(id)?.name.clone(), version: *version, reason: due.reason.clone()? })
        });
        tried.collect()
    }

    /// Whether a session must be opened, or some version is due within `delay` and has not failed for longer than that.
    #[must_use]
    pub fn has_work_within(&self, delay: Duration) -> bool {
        let end = Instant::now() + delay;
        self.session.is_none() || self.due.values().any(|due| due.at <= end && due.delay <= delay)
    }

    /// Reads every file of dealings. A damaged one is set aside, so that its version is dealt again.
    pub(super) fn read_dealings(&mut self) -> Result<(), Error> {
        let mut stored: BTreeMap<VersionId, Vec<StoredSet>> = BTreeMap::new();
        let followed = self.client.trust().followed();
        for (id, path) in self.folder.dealings_paths()? {
            let found = match folder::read::<DealingsFile>(&path) {
                Ok(file) => {
                    self.check_cluster(file.value.part.certificate.core.cluster)?;
                    Some(StoredSet::new(&file, &followed)).filter(|set| self.folder.dealings_path(&set.report) == path)
                }
                Err(error) if error.code() == ErrorCode::VerificationFailed => None,
                Err(error) => {
                    self.warn(format!("{}; its version is dealt again", error.message()));
                    continue;
                }
            };
            match found {
                Some(set) => stored.entry(id).or_default().push(set),
                None => {
                    let aside = folder::set_aside(&path)?;
                    self.warn(format!(
                        "a damaged file is now {}; its version is dealt again, and must be verified again",
                        aside.display()
                    ));
                }
            }
        }
        self.stored = stored;
        self.links_at_reading = followed.version();
        Ok(())
    }

    /// Whether a set was dealt to these custodians, by holders that are not left out. In a strict cluster, the
    /// voters must vouch for it.
    pub(super) fn is_usable(&self, set: &StoredSet, custody: Digest) -> bool {
        (set.is_vouched || !self.client.trust().is_strict())
            && set.custody == custody
            && set.dealers.iter().all(|dealer| !self.without.contains(dealer))
    }

    pub(super) fn best_set(&self, id: &VersionId, custody: Digest) -> Option<&StoredSet> {
        let usable = self.stored.get(id)?.iter().filter(|set| self.is_usable(set, custody));
        usable.max_by_key(|set| (set.report.is_complete, set.dealers.len()))
    }

    /// Makes the versions of a key due that are included and not written.
    pub(super) fn plan(&mut self, id: &KeyId, custody: Digest) {
        let planned = self.due.range((*id, KeyVersion::FIRST)..).map(|(version, _)| *version);
        let planned: Vec<VersionId> = planned.take_while(|(key, _)| key == id).collect();
        let mut before: BTreeMap<_, _> = planned.iter().filter_map(|version| self.due.remove_entry(version)).collect();
        let Some((key, from_ms)) = self.keys.get(id).and_then(|key| Some((key, key.included_from_ms?))) else { return };
        let wait = Duration::from_millis(from_ms.saturating_sub(now_ms()));
        for (version, created_ms) in key.versions.iter().map(|(number, created_ms)| ((*id, *number), *created_ms)) {
            // The cluster may have no record of a set from before the key was excluded.
            if !wait.is_zero() || !self.best_set(&version, custody).is_some_and(|set| set.report.is_complete) {
                let at = Instant::now() + wait;
                let known = before.remove(&version);
                let due = known.unwrap_or(Due { at, delay: FIRST_RETRY, created_ms, reason: None, told: None });
                self.due.insert(version, Due { at, ..due });
            }
        }
    }

    /// Deals and stores a batch of the versions that are due, newest first.
    pub(super) async fn deal_due(&mut self, session: Digest, custody: &Custody) -> Result<(), Error> {
        let now = Instant::now();
        let ready =
            self.due.iter().filter(|(_, due)| due.at <= now).map(|(id, due)| (due.delay, Reverse(due.created_ms), *id));
        let mut ready: Vec<_> = ready.collect();
        if ready.is_empty() {
            return Ok(());
        }
        ready.sort_unstable();
        let versions: Vec<VersionId> = ready.into_iter().take(STEP).map(|(.., id)| id).collect();
        let mut written = 0;
        for mut collection in self.collections(session, custody, &versions).await? {
            for round in 0..ROUNDS {
                if collection.assign().is_empty() {
                    break;
                }
                tokio::time::sleep(ROUND_DELAY * round).await;
                self.client.deal_round(&mut collection, &|_, _, _| ()).await;
                collection.excluded.extend(collection.failed.keys());
            }
            let parts = std::mem::take(&mut collection.parts).into_iter();
            let sets =
                Vec::from_iter(parts.filter_map(|(id, part)| self.worth_keeping(id, part, &collection, custody)));
            for batch in sets.chunks(BATCH) {
                written += self.keep(batch, &collection).await?;
            }
        }
        self.warn_of_delays(&versions);
        if written > 0 {
            self.info(format!("wrote {written} key versions; {} are left", self.due.len()));
        }
        Ok(())
    }

    /// Asks which versions can be dealt, and groups those by their session. The others are postponed.
    async fn collections(
        &mut self,
        session: Digest,
        custody: &Custody,
        versions: &[VersionId],
    ) -> Result<Vec<Collection>, Error> {
        self.client.list_members().await?;
        let down = self.unreachable(session).await;
        let followed = self.client.trust().followed();
        if !self.has_every_link() {
            return Ok(Vec::new());
        }
        let departed = self.client.trust().membership().departed.keys().copied().collect();
        let excluded = &(&down | &departed) | &self.without;
        let mut collections = BTreeMap::new();
        let mut proposed = BTreeMap::new();
        let digest = custody.digest();
        for batch in versions.chunks(BATCH) {
            let command = ServiceCommand::Offers { session, versions: batch.to_vec() };
            let offers: Vec<Offer> = self.ask_in_turn("list of offers", command).await?;
            if offers.len() != batch.len() {
                return Err(bad("returned other key versions than those requested").into());
            }
            for (id, offer) in batch.iter().zip(offers) {
                match offer {
                    Offer::Dealable { session, certificate } => {
                        let core = &certificate.core;
                        let available = core.holders.iter().filter(|node| !excluded.contains(node)).count();
                        let stored = self.best_set(id, digest).map_or(0, |set| set.dealers.len());
                        if available <= stored && available < complete_dealers(core) {
                            self.postpone(id, shortfall(stored, complete_dealers(core)), None);
                            continue;
                        }
                        let collection = collections.entry(session).or_insert_with(|| {
                            let mut collection = Collection::new(session, custody.threshold, complete_dealers);
                            collection.excluded = BTreeSet::clone(&excluded);
                            collection
                        });
                        collection.offer(*id, Some(certificate), &followed);
                    }
                    Offer::NeedsApproval { is_proposed } => {
                        if !is_proposed && !proposed.contains_key(&id.0) {
                            proposed.insert(id.0, self.propose(&id.0).await);
                        }
                        match proposed.get(&id.0) {
                            Some(Err(reason)) => self.postpone(id, String::clone(reason), None),
                            _ => {
                                let reason = "it waits for approval: see `symbolon approval list`".to_owned();
                                self.postpone(id, reason, Some(APPROVAL_RETRY));
                            }
                        }
                    }
                    Offer::Unavailable(reason) => self.postpone(id, reason, None),
                }
            }
        }
        Ok(collections.into_values().collect())
    }

    /// Asks for the approvals that a key needs.
    async fn propose(&self, id: &KeyId) -> Result<(), String> {
        let name = self.keys.get(id).map(|key| key.name.clone()).ok_or_else(String::new)?;
        match self.client.commit_command(ServiceCommand::BeginFor(name)).await {
            Err(error) if error.proposal().is_none() => Err(error.message().to_owned()),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The set that was dealt of a version, if it can be restored and is more than the folder has. Otherwise the
    /// version is postponed.
    fn worth_keeping(
        &mut self,
        id: VersionId,
        part: Option<Part>,
        collection: &Collection,
        custody: &Custody,
    ) -> Option<Dealings> {
        let Some(part) = part else {
            self.postpone(&id, "its certificate is not complete yet".to_owned(), None);
            return None;
        };
        if part.is_spoiled(custody) {
            self.postpone(&id, crate::backup::SPOILED.to_owned(), None);
            return None;
        }
        let core = &part.certificate.core;
        let dealers = part.dealings.len();
        let stored = self.best_set(&id, custody.digest()).map_or(0, |set| set.dealers.len());
        if dealers >= complete_dealers(core) || (dealers >= dealers_needed(core) && dealers > stored) {
            return Some(Dealings { session: collection.backup, custody: custody.clone(), part });
        }
        self.postpone_degraded(&part, stored, collection);
        None
    }

    /// Stores sets, with the voters' proof in a strict cluster. Returns how many versions are now written.
    async fn keep(&mut self, sets: &[Dealings], collection: &Collection) -> Result<usize, Error> {
        let proof = match self.client.prove_sets(collection.backup, sets.iter().map(Dealings::summary).collect()).await
        {
            Ok(proof) => proof,
            Err(error) => {
                sets.iter().for_each(|set| self.postpone(&set.part.id(), error.message().to_owned(), None));
                return Ok(0);
            }
        };
        let followed = self.client.trust().followed();
        let mut written = 0;
        for dealings in sets {
            let file = DealingsFile { value: dealings.clone(), proof: proof.clone() };
            self.folder.write_dealings(&file)?;
            let set = StoredSet::new(&file, &followed);
            if set.report.is_complete {
                self.due.remove(&set.report.version);
                written += 1;
            } else {
                self.postpone_degraded(&dealings.part, set.dealers.len(), collection);
            }
            self.unreported.push(set.report);
            self.stored.entry(set.report.version).or_default().push(set);
        }
        Ok(written)
    }

    fn postpone_degraded(&mut self, part: &Part, stored: usize, collection: &Collection) {
        let failures = collection.failed.iter().map(|(node, why)| format!("; {}: {why}", self.client.node_name(*node)));
        let reason = shortfall(stored, complete_dealers(&part.certificate.core)) + &failures.collect::<String>();
        self.postpone(&part.id(), reason, None);
    }

    /// Tries a version again after `delay`, or else after its own growing one.
    fn postpone(&mut self, id: &VersionId, reason: String, delay: Option<Duration>) {
        let Some(due) = self.due.get_mut(id) else { return };
        due.delay = delay.unwrap_or((due.delay * 2).min(LAST_RETRY));
        due.at = Instant::now() + due.delay;
        due.reason = Some(reason);
    }

    /// Tells each lasting reason once, for all versions that have it.
    fn warn_of_delays(&mut self, versions: &[VersionId]) {
        let mut by_reason: BTreeMap<String, (VersionId, usize)> = BTreeMap::new();
        for id in versions {
            if let Some(due) = self.due.get_mut(id).filter(|due| due.delay >= APPROVAL_RETRY && due.told != due.reason)
            {
                due.told.clone_from(&due.reason);
                by_reason.entry(due.reason.clone().unwrap_or_default()).or_insert((*id, 0)).1 += 1;
            }
        }
        for (reason, ((key, number), count)) in by_reason {
            let name = self.keys.get(&key).map(|key| key.name.to_string()).unwrap_or_default();
            let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            self.warn(format!("not written: version {number} of key `{name}`{others}: {reason}"));
        }
    }
}

fn shortfall(stored: usize, wanted: usize) -> String {
    match stored {
        0 => "too few of its holders dealt their shares".to_owned(),
        _ => format!("it is degraded: {stored} holders have dealt it, and {wanted} should"),
    }
}
