//! Chooses the dealers of each key version from the handovers at hand.

use std::collections::{BTreeMap, BTreeSet};

use super::VersionId;
use super::dealing::{Dealing, Resharing};
use super::handover::{Handover, Source};
use super::snapshot::SavedKey;
use crate::certificate::CertificateCore;
use crate::id::{Digest, KeyVersion, NodeId};

/// One dealer's dealing, and the position of the handover that it is in.
type Offer<'a> = (usize, &'a Dealing);

/// The dealings of one sharing that have the same new threshold.
#[derive(Debug)]
struct Candidate<'a> {
    base: &'a CertificateCore,
    offers: BTreeMap<NodeId, Vec<Offer<'a>>>,
}

/// Dealings by key version. Those of different epochs or backups never mix.
#[derive(Debug)]
pub struct Dealers<'a> {
    candidates: BTreeMap<VersionId, BTreeMap<(Digest, usize), Candidate<'a>>>,
    /// The positions of handovers that must not be used.
    excluded: BTreeSet<usize>,
}

/// A choice of dealers.
#[derive(Debug)]
pub struct Choice {
    /// Their dealings.
    pub resharing: Resharing,
    /// The position of each dealer's handover.
    pub handovers: BTreeMap<NodeId, usize>,
}

/// Why a version cannot be restored: the sharing that is nearest to its threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Shortfall {
    /// Its dealers.
    pub present: usize,
    /// Its threshold; 0 if nobody dealt the version.
    pub needed: usize,
}

/// The source with the longest history.
#[must_use]
pub fn newest(handovers: &[Handover]) -> Option<&Source> {
    handovers.iter().map(|handover| &handover.content.source).max_by_key(|source| source.origin.index)
}

impl<'a> Dealers<'a> {
    /// Indexes verified handovers.
    #[must_use]
    pub fn new(handovers: &'a [Handover]) -> Self {
        let mut candidates: BTreeMap<VersionId, BTreeMap<_, Candidate<'a>>> = BTreeMap::new();
        for (position, Handover { content, .. }) in handovers.iter().enumerate() {
            for (base, dealing) in &content.dealings {
                let version = candidates.entry((base.key, base.version)).or_default();
                let candidate = version.entry((base.digest(), dealing.commitments.len()));
                let candidate = candidate.or_insert_with(|| Candidate { base, offers: BTreeMap::new() });
                candidate.offers.entry(content.dealer).or_default().push((position, dealing));
            }
        }
        Self { candidates, excluded: BTreeSet::new() }
    }

    /// Stops using a handover. False if it was excluded already.
    pub fn exclude(&mut self, position: usize) -> bool {
        self.excluded.insert(position)
    }

    /// Enough dealers of one sharing of a version.
    ///
    /// # Errors
    /// When no sharing has enough.
    pub fn choose(&self, key: &SavedKey, version: KeyVersion) -> Result<Choice, Shortfall> {
        let public_key = key.versions.get(&version).map(|saved| saved.public_key);
        let candidates = self.candidates.get(&(key.record.id, version)).into_iter().flat_map(BTreeMap::values);
        let mut nearest = Shortfall::default();
        for Candidate { base, offers } in candidates {
            if Some(base.public_key) != public_key || base.name != key.record.name {
                continue;
            }
            let usable = offers.iter().filter_map(|(dealer, offers)| {
                offers.iter().find(|(position, _)| !self.excluded.contains(position)).map(|offer| (*dealer, *offer))
            });
            let chosen: Vec<(NodeId, Offer<'_>)> = usable.take(base.threshold.get()).collect();
            if chosen.len() == base.threshold.get() {
                let dealings = chosen.iter().map(|(dealer, (_, dealing))| (*dealer, (*dealing).clone())).collect();
                let handovers = chosen.iter().map(|(dealer, (position, _))| (*dealer, *position)).collect();
                return Ok(Choice { resharing: Resharing { base: (*base).clone(), dealings }, handovers });
            }
            if nearest.needed == 0 || base.threshold.get() - chosen.len() < nearest.needed - nearest.present {
                nearest = Shortfall { present: chosen.len(), needed: base.threshold.get() };
            }
        }
        Err(nearest)
    }
}
