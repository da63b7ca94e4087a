//! Chooses what is restored from the handovers at hand: one snapshot, and the dealers of each key version.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::handover::{Handover, Source};
use crate::base::id::{Digest, KeyVersion, NodeId, Threshold};
use crate::format::v1::certificate::CertificateCore;
use crate::format::v2::backup::VersionId;
use crate::model::lifecycle::KeyState;
use crate::sharing::escrow::dealing::{Dealing, Resharing};
use crate::state::backup::snapshot::{SavedKey, Snapshot};

/// One dealer's dealing, and the position of the handover that it is in.
type Offer<'a> = (usize, &'a Dealing);

/// The dealings of one sharing that have the same new threshold.
#[derive(Debug)]
struct Candidate<'a> {
    base: &'a CertificateCore,
    offers: BTreeMap<NodeId, Vec<Offer<'a>>>,
}

/// Higher thresholds come first: too few dealers to reach the real one could invent a sharing with a lower one.
type Candidates<'a> = BTreeMap<(Reverse<Threshold>, Digest, usize), Candidate<'a>>;

/// Dealings by key version. Those of different epochs or backups never mix.
#[derive(Debug)]
pub struct Dealers<'a> {
    candidates: BTreeMap<VersionId, Candidates<'a>>,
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

/// Chooses the snapshot with the highest log index, and returns it with notes for the administrator. `names` names each
/// handover's dealer.
///
/// A snapshot from a data directory is vouched for by one node only. Its custodians and backup selection are kept only
/// where all dealers agree, and its other differences are reported.
#[must_use]
pub fn newest(handovers: &[Handover], names: &[String]) -> Option<(Source, Vec<String>)> {
    let sources = || names.iter().zip(handovers.iter().map(|handover| &handover.content.source));
    let (name, source) = sources().max_by_key(|(_, source)| (source.origin.index, source.backup.is_some()))?;
    let (mut chosen, mut notes) = (source.clone(), Vec::new());
    for (other, Source { snapshot, .. }) in sources().filter(|_| source.backup.is_none()) {
        let differences = differences(&source.snapshot, snapshot);
        if !differences.is_empty() {
            notes.push(format!("{name} is newer than {other}, and is followed for: {}", differences.join(", ")));
        }
        if (&snapshot.custody, &snapshot.custodians) != (&source.snapshot.custody, &source.snapshot.custodians) {
            chosen.snapshot.forget_custodians();
            notes.push(format!("{name} and {other} name different custodians, so none are restored"));
        }
        let included: BTreeSet<_> = snapshot.keys.iter().filter(|key| key.included).map(|key| key.record.id).collect();
        chosen.snapshot.keys.iter_mut().for_each(|key| key.included &= included.contains(&key.record.id));
    }
    // A version that was not dealt is marked destroyed, unless it counts as missing: because the manifest lists it as
    // omitted, or because a directory should have had it.
    let dealt = handovers.iter().flat_map(|handover| &handover.content.dealings);
    let dealt: BTreeSet<VersionId> = dealt.map(|(base, _)| (base.key, base.version)).collect();
    for SavedKey { record, versions, .. } in &mut chosen.snapshot.keys {
        for (number, saved) in versions.iter_mut().filter(|(_, saved)| saved.is_restorable(true)) {
            let (id, name) = ((record.id, *number), &record.name);
            notes.push(match &source.backup {
                _ if dealt.contains(&id) => continue,
                Some(signed) if signed.manifest.omitted.contains(&id) => continue,
                _ if saved.state == KeyState::Destroying => {
                    format!("version {number} of key `{name}` was being destroyed, and no share of it was dealt")
                }
                Some(_) => format!("version {number} of key `{name}` is not in the backup"),
                None => continue,
            });
            saved.state = KeyState::Destroyed;
        }
    }
    Some((chosen, notes))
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

impl<'a> Dealers<'a> {
    /// Indexes verified handovers.
    #[must_use]
    pub fn new(handovers: &'a [Handover]) -> Self {
        let mut candidates: BTreeMap<VersionId, BTreeMap<_, Candidate<'a>>> = BTreeMap::new();
        for (position, Handover { content, .. }) in handovers.iter().enumerate() {
            for (base, dealing) in &content.dealings {
                let version = candidates.entry((base.key, base.version)).or_default();
                let candidate = version.entry((Reverse(base.threshold), base.digest(), dealing.commitments.len()));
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
