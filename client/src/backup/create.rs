//! Collects a backup: certificates, then dealings from the holders, then the voters' signatures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use symbolon_protocol::backup::archive::{Archive, Manifest, Part, SignedManifest};
use symbolon_protocol::backup::dealing::Dealing;
use symbolon_protocol::backup::snapshot::{Lineage, Origin, Snapshot};
use symbolon_protocol::backup::{BATCH, OMITTED, PAGE_BYTES, SNAPSHOT_BYTES, VersionId};
use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, Epoch, Name, NodeId, Threshold};
use symbolon_protocol::identity::Signature;
use symbolon_protocol::membership::is_majority;
use symbolon_protocol::request::BackupCommand;
use symbolon_protocol::state::backups::view::{CertificatePage, SnapshotPage};

use super::Progress;
use crate::client::Client;
use crate::error::Error;
use crate::trust::{bad, read};

/// Rounds without a new dealing after which the remaining versions are given up, and snapshots that are tried.
const TRIES: u32 = 4;
/// Lets a refresh finish, or a lagging node catch up.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// How a backup is collected.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct BackupOptions {
    /// The proposal of an earlier call that needed approvals and has them now.
    pub approved: Option<Digest>,
    /// Holders that must not deal.
    pub without: Vec<Name>,
}

/// A backup that was collected.
#[derive(Debug)]
#[non_exhaustive]
pub struct CreatedBackup {
    /// It is good once every custodian has verified it. Its manifest lists the versions that too few holders dealt.
    pub archive: Archive,
    /// Why holders did not deal.
    pub failures: Vec<String>,
}

/// The dealings so far.
struct Collection {
    backup: Digest,
    threshold: Threshold,
    /// Every version that is due; with a part once it has a valid certificate.
    parts: BTreeMap<VersionId, Option<Part>>,
    /// Holders that are asked last, with the reason.
    failed: BTreeMap<NodeId, String>,
    /// Holders that are not asked at all.
    excluded: BTreeSet<NodeId>,
    /// Holders that had no share of an epoch.
    lacking: BTreeSet<(VersionId, Epoch, NodeId)>,
}

fn is_complete(part: &Part) -> bool {
    part.dealings.len() == part.certificate.core.threshold.get()
}

impl Collection {
    fn complete(&self) -> usize {
        self.parts.values().flatten().filter(|part| is_complete(part)).count()
    }

    /// Whom to ask for what. Successive versions begin with different holders, which spreads the work.
    fn assign(&self) -> BTreeMap<NodeId, Vec<(VersionId, Epoch)>> {
        let mut work: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (position, part) in self.parts.values().flatten().enumerate() {
            let (core, id) = (&part.certificate.core, part.id());
            let mut holders = core.holders.clone();
            holders.rotate_left(position % core.holders.len().max(1));
            holders.retain(|node| !self.excluded.contains(node) && !part.dealings.contains_key(node));
            holders
                .sort_by_key(|node| (self.lacking.contains(&(id, core.epoch, *node)), self.failed.contains_key(node)));
            for node in holders.into_iter().take(core.threshold.get().saturating_sub(part.dealings.len())) {
                work.entry(node).or_default().push((id, core.epoch));
            }
        }
        work
    }

    fn take(&mut self, node: NodeId, (id, epoch): (VersionId, Epoch), dealing: Option<Dealing>) {
        let Some(Some(part)) = self.parts.get_mut(&id) else { return };
        match dealing {
            Some(dealing) if dealing.is_sound(&part.certificate.core, node, self.threshold) => {
                part.dealings.insert(node, dealing);
            }
            Some(_) => {
                self.failed
                    .insert(node, format!("it dealt invalid commitments for key `{}`", part.certificate.core.name));
                self.excluded.insert(node);
            }
            None => drop(self.lacking.insert((id, epoch, node))),
        }
    }
}

impl Client {
    /// Has every included key dealt to the custodians. No share is readable on the way.
    ///
    /// # Errors
    /// `approval_needed` if included keys demand approvals: call again with [`BackupOptions::approved`]. `below_threshold` if
    /// too many versions cannot be dealt, `no_quorum` if too few voters sign, and what the table has for ordered requests.
    pub async fn create_backup(&self, options: &BackupOptions, progress: Progress<'_>) -> Result<CreatedBackup, Error> {
        self.list_members().await?;
        let (membership, threshold) = (self.trust().membership(), self.custody().await?.threshold);
        let mut excluded: BTreeSet<NodeId> = membership.departed.keys().copied().collect();
        for name in &options.without {
            let member = membership.members.iter().find(|(_, member)| member.name == *name);
            excluded.insert(
                *member.ok_or_else(|| Error::new(ErrorCode::NotFound, format!("there is no node `{name}`")))?.0,
            );
        }
        let backup = match options.approved {
            Some(proposal) => proposal,
            None => self.order_command(BackupCommand::Begin).await?,
        };
        let down = self.node_status().await?.nodes.into_iter().filter(|node| !node.reachable);
        let failed = down.map(|node| (node.id, "it cannot be reached".to_owned())).collect();
        let mut collection =
            Collection { backup, threshold, parts: BTreeMap::new(), failed, excluded, lacking: BTreeSet::new() };
        self.collect(&mut collection, progress).await?;

        let failures: Vec<String> =
            collection.failed.iter().map(|(node, why)| format!("{}: {why}", self.node_name(*node))).collect();
        let (mut parts, mut omitted) = (Vec::new(), BTreeSet::new());
        for (id, part) in collection.parts {
            match part.filter(is_complete) {
                Some(part) => parts.push(part),
                None => drop(omitted.insert(id)),
            }
        }
        if parts.is_empty() || omitted.len() > OMITTED {
            let causes: String = failures.iter().map(|failure| format!("; {failure}")).collect();
            let message = format!("too few holders dealt {} key versions{causes}", omitted.len());
            return Err(Error::new(ErrorCode::BelowThreshold, message));
        }
        let (snapshot, signed) = self.attested_snapshot(backup, &parts, &omitted).await?;
        let links = self.trust().followed().links().iter().map(|link| (**link).clone()).collect();
        let archive =
            Archive { lineage: Lineage { genesis: self.trust().genesis().clone(), links }, signed, snapshot, parts };
        let mut checked = 0..;
        archive.verify(&mut || progress("checking", checked.next().unwrap_or_default() + 1, archive.parts.len()))?;
        Ok(CreatedBackup { archive, failures })
    }

    async fn collect(&self, collection: &mut Collection, progress: Progress<'_>) -> Result<(), Error> {
        let mut idle = 0;
        while idle < TRIES {
            self.update_certificates(collection).await?;
            let (work, before) = (collection.assign(), collection.complete());
            let (done, due) = (AtomicUsize::new(0), work.values().map(Vec::len).sum());
            let advance = |count| progress("dealing", done.fetch_add(count, Ordering::Relaxed) + count, due);
            let asked = work.iter().map(|(node, versions)| self.deal_at(*node, collection.backup, versions, &advance));
            for ((node, versions), (dealings, failure)) in work.iter().zip(join_all(asked).await) {
                versions.iter().zip(dealings).for_each(|(version, dealing)| collection.take(*node, *version, dealing));
                collection.failed.extend(failure.map(|error| (*node, error.message().to_owned())));
            }
            if collection.complete() == collection.parts.len() {
                break;
            }
            idle = if collection.complete() > before { 0 } else { idle + 1 };
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Reads the certificates of incomplete versions anew: after a refresh their earlier dealings are useless.
    async fn update_certificates(&self, collection: &mut Collection) -> Result<(), Error> {
        let (followed, mut after) = (self.trust().followed(), None);
        let members = |version| followed.at(version).map(|membership| &membership.members);
        loop {
            let request = self.prepare(BackupCommand::Certificates { backup: collection.backup, after })?;
            let (page, next): CertificatePage = self.query_any("page of certificates", request).await?;
            for (id, certificate) in page {
                let part = collection.parts.entry(id).or_default();
                let is_better = |new: &KeyCertificate| {
                    part.as_ref().is_none_or(|part| !is_complete(part) && part.certificate.core != new.core)
                        && (new.core.key, new.core.version) == id
                        && new.verify_under(&followed.cluster(), members).is_ok()
                };
                if let Some(certificate) = certificate.filter(is_better) {
                    *part = Some(Part { certificate, dealings: BTreeMap::new() });
                }
            }
            match next {
                None => return Ok(()),
                Some(_) if next > after => after = next,
                Some(_) => return Err(bad("shows a list of certificates that does not advance").into()),
            }
        }
    }

    /// One holder's answers, in order, up to its first failure.
    async fn deal_at(
        &self,
        node: NodeId,
        backup: Digest,
        versions: &[(VersionId, Epoch)],
        advance: &(dyn Fn(usize) + Sync),
    ) -> (Vec<Option<Dealing>>, Option<Error>) {
        let mut dealings = Vec::new();
        for batch in versions.chunks(BATCH) {
            let ask = async {
                let request = self.prepare(BackupCommand::Deal { backup, versions: batch.to_vec() })?;
                self.query_node::<Vec<Option<Dealing>>>(
                    &self.member_name(node)?,
                    "list of dealings",
                    request,
                    Vec::new(),
                )
                .await
            };
            match ask.await {
                Ok(mut answer) if answer.len() == batch.len() => dealings.append(&mut answer),
                Ok(_) => return (dealings, Some(bad("answers for other versions than it was asked for").into())),
                Err(error) => return (dealings, Some(error)),
            }
            advance(batch.len());
        }
        (dealings, None)
    }

    /// A snapshot that a majority of the voters had too, at the same entry.
    async fn attested_snapshot(
        &self,
        backup: Digest,
        parts: &[Part],
        omitted: &BTreeSet<VersionId>,
    ) -> Result<(Snapshot, SignedManifest), Error> {
        let (contents, parts) =
            (Manifest::contents_of(&parts.iter().map(Part::id).collect()), Manifest::parts_of(parts));
        let mut refusals = Vec::new();
        for attempt in 0..TRIES {
            self.list_members().await?;
            let (snapshot, (origin, membership)) = match self.take_snapshot(backup, attempt as usize).await {
                Ok(taken) => taken,
                Err(error) if attempt + 1 == TRIES => return Err(error),
                Err(_) => continue,
            };
            let manifest = Manifest {
                backup,
                origin,
                membership,
                snapshot: snapshot.digest(),
                contents,
                parts,
                omitted: omitted.clone(),
            };
            match self.sign_manifest(&manifest).await {
                Ok(signatures) => return Ok((snapshot, SignedManifest { manifest, signatures })),
                Err(causes) => refusals = causes,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(Error::new(ErrorCode::NoQuorum, format!("too few voters signed the backup: {}", refusals.join("; "))))
    }

    /// Has every voter hold a view of its state, and reads the snapshot from one that holds a later view. Each attempt asks
    /// another, in case one lies.
    async fn take_snapshot(&self, backup: Digest, attempt: usize) -> Result<(Snapshot, (Origin, u64)), Error> {
        let quick = &self.with_deadline(self.deadline() / 2);
        let hold = |node: NodeId, at_least| async move {
            let (name, request) = (self.member_name(node)?, self.prepare(BackupCommand::Hold { backup, at_least })?);
            Ok::<_, Error>((node, quick.query_node::<u64>(&name, "index", request, Vec::new()).await?))
        };
        let answers = join_all(self.trust().membership().voters().into_keys().map(|node| hold(node, 0))).await;
        let held: Vec<(NodeId, u64)> = answers.iter().flatten().copied().collect();
        let Some((source, _)) = held.iter().cycle().nth(attempt) else {
            let none = || Error::new(ErrorCode::NoQuorum, "no voter answers");
            return Err(answers.into_iter().find_map(Result::err).unwrap_or_else(none));
        };
        hold(*source, held.iter().map(|(_, index)| *index).max().unwrap_or_default()).await?;
        let (name, mut encoded) = (self.member_name(*source)?, Vec::new());
        for page in (0..).take(SNAPSHOT_BYTES / PAGE_BYTES + 1) {
            let request = self.prepare(BackupCommand::Snapshot { backup, page })?;
            let answer = self.query_node(&name, "snapshot", request, Vec::new()).await;
            let SnapshotPage { origin, membership, bytes } = answer.map_err(|error| match error.code() {
                ErrorCode::TooLarge => error.with_hint("delete secrets, remove clients, or exclude keys from backups"),
                _ => error,
            })?;
            encoded.extend_from_slice(&bytes.0);
            if bytes.0.len() < PAGE_BYTES {
                return Ok((read("snapshot", &encoded)?, (origin, membership)));
            }
        }
        Err(bad("shows a snapshot that does not end").into())
    }

    /// The signatures of the first majority to answer, or each voter's refusal.
    async fn sign_manifest(&self, manifest: &Manifest) -> Result<BTreeMap<NodeId, Signature>, Vec<String>> {
        let voters =
            self.trust().followed().at(manifest.membership).map(|members| members.voters()).unwrap_or_default();
        let ask = |(node, key)| async move {
            let signed = async {
                let request = self.prepare(BackupCommand::Attest(manifest.clone()))?;
                let signature = self.query_node(&self.member_name(node)?, "signature", request, Vec::new()).await?;
                let invalid = || Error::from(Refusal::new(ErrorCode::BadSignature, "its signature is invalid"));
                manifest.is_signed_by(&key, &signature).then_some(signature).ok_or_else(invalid)
            };
            (node, signed.await)
        };
        let mut answers: FuturesUnordered<_> = voters.clone().into_iter().map(ask).collect();
        let (mut signatures, mut refusals) = (BTreeMap::new(), Vec::new());
        while let Some((node, answer)) = answers.next().await {
            match answer {
                Ok(signature) => drop(signatures.insert(node, signature)),
                Err::<_, Error>(error) => refusals.push(format!("{}: {}", self.node_name(node), error.message())),
            }
            if is_majority(signatures.len(), voters.len()) {
                return Ok(signatures);
            }
        }
        Err(refusals)
    }
}
