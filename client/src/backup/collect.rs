//! Collects the dealings of key versions from their holders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use symbolon_protocol::backup::VersionId;
use symbolon_protocol::backup::archive::Part;
use symbolon_protocol::backup::dealing::Dealing;
use symbolon_protocol::certificate::{CertificateCore, KeyCertificate};
use symbolon_protocol::id::{Digest, Epoch, Name, NodeId, Threshold};
use symbolon_protocol::membership::Followed;
use symbolon_protocol::request::BackupCommand;

use super::Progress;
use crate::base::error::Error;
use crate::transport::call::unconfirmed::Unconfirmed;
use crate::transport::client::Client;
use crate::trust::bad;

/// The dealings so far.
pub(super) struct Collection {
    pub(super) backup: Digest,
    /// The custodians' threshold.
    threshold: Threshold,
    /// How many holders should deal a version.
    wanted: fn(&CertificateCore) -> usize,
    /// Every version that is due; with a part once it has a valid certificate.
    pub(super) parts: BTreeMap<VersionId, Option<Part>>,
    /// Holders that are asked last, with the reason.
    pub(super) failed: BTreeMap<NodeId, String>,
    /// Holders that are not asked at all.
    pub(super) excluded: BTreeSet<NodeId>,
    /// Holders that had no share of an epoch.
    lacking: BTreeSet<(VersionId, Epoch, NodeId)>,
}

impl Collection {
    pub(super) fn new(backup: Digest, threshold: Threshold, wanted: fn(&CertificateCore) -> usize) -> Self {
        let (parts, failed, excluded, lacking) = Default::default();
        Self { backup, threshold, wanted, parts, failed, excluded, lacking }
    }

    pub(super) fn is_complete(&self, part: &Part) -> bool {
        part.dealings.len() >= (self.wanted)(&part.certificate.core)
    }

    pub(super) fn complete(&self) -> usize {
        self.parts.values().flatten().filter(|part| self.is_complete(part)).count()
    }

    /// Adds a version, or starts an incomplete one again if it has a new epoch: dealings of two epochs do not mix.
    pub(super) fn offer(&mut self, id: VersionId, certificate: Option<KeyCertificate>, followed: &Followed) {
        let members = |version| followed.at(version).map(|membership| &membership.members);
        let known = self.parts.get(&id).and_then(Option::as_ref);
        let is_better = |new: &KeyCertificate| {
            known.is_none_or(|part| !self.is_complete(part) && part.certificate.core != new.core)
                && (new.core.key, new.core.version) == id
                && new.verify_under(&followed.cluster(), members).is_ok()
        };
        let better = certificate.filter(is_better).map(|certificate| Part { certificate, dealings: BTreeMap::new() });
        let part = self.parts.entry(id).or_default();
        *part = better.or(part.take());
    }

    /// Whom to ask for what. Successive versions begin with different holders, which spreads the work.
    pub(super) fn assign(&self) -> BTreeMap<NodeId, Vec<(VersionId, Epoch)>> {
        let mut work: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (position, part) in self.parts.values().flatten().enumerate() {
            let core = &part.certificate.core;
            let id = part.id();
            let mut holders = core.holders.clone();
            holders.rotate_left(position % core.holders.len().max(1));
            holders.retain(|node| !self.excluded.contains(node) && !part.dealings.contains_key(node));
            holders
                .sort_by_key(|node| (self.lacking.contains(&(id, core.epoch, *node)), self.failed.contains_key(node)));
            for node in holders.into_iter().take((self.wanted)(core).saturating_sub(part.dealings.len())) {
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
    /// The ids of members that are given by name.
    pub(super) fn member_ids(&self, names: &[Name]) -> Result<BTreeSet<NodeId>, Error> {
        names.iter().map(|name| self.member_id(name)).collect()
    }

    /// Asks each holder once for the dealings that are missing.
    pub(super) async fn deal_round(&self, collection: &mut Collection, progress: Progress<'_>) {
        let work = collection.assign();
        let done = AtomicUsize::new(0);
        let due = work.values().map(Vec::len).sum();
        let advance = |count| progress("dealing", done.fetch_add(count, Ordering::Relaxed) + count, due);
        let asked = work.iter().map(|(node, versions)| self.deal_at(*node, collection.backup, versions, &advance));
        for ((node, versions), (dealings, failure)) in work.iter().zip(join_all(asked).await) {
            versions.iter().zip(dealings).for_each(|(version, dealing)| collection.take(*node, *version, dealing));
            collection.failed.extend(failure.map(|error| (*node, error.message().to_owned())));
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
        for batch in super::batches(versions, |((key, _), _)| *key) {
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
            match ask.await.map(Unconfirmed::for_check) {
                Ok(mut answer) if answer.len() == batch.len() => dealings.append(&mut answer),
                Ok(_) => return (dealings, Some(bad("returned other key versions than those requested").into())),
                Err(error) => return (dealings, Some(error)),
            }
            advance(batch.len());
        }
        (dealings, None)
    }
}
