//! Chooses what is restored from the handovers at hand: one snapshot, and the dealers of each key version.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::handover::{Handover, Source};
use super::saved;
use crate::base::collect::CollectMap as _;
use crate::base::id::{Digest, KeyVersion, NodeId, Threshold};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v2::backup::VersionId;
use crate::sharing::escrow::dealing::{Dealing, Resharing};
use crate::state::backup::snapshot::SavedKey;

/// One dealer's dealing, and the position of the handover that it is in.
type Offer<'a> = (usize, &'a Dealing);

/// The dealings of one sharing that have the same new threshold.
#[derive(Debug)]
struct Candidate<'a> {
    base: &'a CertificateCore,
    offers: BTreeMap<NodeId, Vec<Offer<'a>>>,
}

/// The candidate sharings of one version. Higher thresholds come first: dealers too few to reach the real threshold
/// could invent a sharing with a lower one.
type Candidates<'a> = BTreeMap<(Reverse<Threshold>, Digest, usize), Candidate<'a>>;

/// The available dealings, by key version. Dealings of different epochs or backups never mix.
#[derive(Debug)]
pub struct Dealers<'a> {
    candidates: BTreeMap<VersionId, Candidates<'a>>,
    /// The positions of handovers that must not be used.
    excluded: BTreeSet<usize>,
}

/// A choice of dealers.
#[derive(Debug)]
pub struct Choice {
    /// The dealings of the chosen dealers.
    pub resharing: Resharing,
    /// The position of each dealer's handover.
    pub handovers: BTreeMap<NodeId, usize>,
}

/// Why a version cannot be restored: the sharing that is nearest to its threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Shortfall {
    /// How many usable dealers the sharing has.
    pub present: usize,
    /// The sharing's threshold; 0 if nobody dealt the version.
    pub needed: usize,
}

/// Chooses the snapshot with the highest log index, and returns it with notes for the administrator. `names` names each
/// handover's dealer.
///
/// A snapshot from a data directory is vouched for by one node only. Its custodians and backup selection are kept only
/// where all dealers agree, and its other differences are reported.
#[must_use]
pub fn newest(handovers: &[Handover], names: &[String]) -> Option<(Source, Vec<String>)> {
    let states =
        names.iter().zip(handovers).map(|(name, handover)| (name.clone(), handover.content.source.clone().into()));
    let dealt = handovers.iter().flat_map(|handover| &handover.content.dealings);
    let (position, state, notes) =
        saved::choose(states.collect(), &dealt.map(|(base, _)| (base.key, base.version)).collect())?;
    Some((Source { snapshot: state.snapshot, ..handovers.get(position)?.content.source.clone() }, notes))
}

impl<'a> Dealers<'a> {
    /// Indexes verified handovers.
    #[must_use]
    pub fn new(handovers: &'a [Handover]) -> Self {
        Self::of(handovers.iter().enumerate().flat_map(|(position, Handover { content, .. })| {
            content.dealings.iter().map(move |(base, dealing)| (position, content.dealer, base, dealing))
        }))
    }

    /// Indexes dealings, each with the position of its handover, its dealer and its sharing.
    pub fn of(dealings: impl IntoIterator<Item = (usize, NodeId, &'a CertificateCore, &'a Dealing)>) -> Self {
        let mut candidates: BTreeMap<VersionId, Candidates<'a>> = BTreeMap::new();
        for (position, dealer, base, dealing) in dealings {
            let version = candidates.entry((base.key, base.version)).or_default();
            let candidate = version.entry((Reverse(base.threshold), base.digest(), dealing.commitments.len()));
            let candidate = candidate.or_insert_with(|| Candidate { base, offers: BTreeMap::new() });
            candidate.offers.entry(dealer).or_default().push((position, dealing));
        }
        Self { candidates, excluded: BTreeSet::new() }
    }

    /// Stops using a handover. Returns false if it was already excluded.
    pub fn exclude(&mut self, position: usize) -> bool {
        self.excluded.insert(position)
    }

    /// Chooses a threshold of dealers of one sharing of a version.
    ///
    /// # Errors
    /// A [`Shortfall`] if no sharing has enough dealers.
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
                let dealings = chosen.iter().map(|(dealer, (_, dealing))| (*dealer, (*dealing).clone())).collect_map();
                let handovers = chosen.iter().map(|(dealer, (position, _))| (*dealer, *position)).collect_map();
                return Ok(Choice { resharing: Resharing { base: (*base).clone(), dealings }, handovers });
            }
            if nearest.needed == 0 || base.threshold.get() - chosen.len() < nearest.needed - nearest.present {
                nearest = Shortfall { present: chosen.len(), needed: base.threshold.get() };
            }
        }
        Err(nearest)
    }
}
