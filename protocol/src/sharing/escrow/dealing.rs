//! Resharing without interaction: each dealer publishes Feldman commitments and seals one subshare to each recipient.
//!
//! Recipients are numbered like nodes, and the result is a [`CertificateCore`]. So custodians hold an ordinary sharing
//! of the key, which they can deal again.

use std::collections::BTreeMap;

use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use super::envelope::{Envelope, OpeningKey, SealingKey};
use crate::base::collect::CollectMap as _;
use crate::base::id::{ClusterId, Digest, Epoch, NodeId, OperationId, Threshold};
use crate::base::identity::{Identity, tagged_hash};
use crate::base::limits;
use crate::base::wire::{Wire as _, joined};
use crate::crypto::prf::PrfKey;
use crate::format::v1::certificate::{CertificateCore, Ready};
use crate::model::suite::KeySuite;
use crate::sharing::generate::{Base, Ceremony, ShareSecret, Vote, sign_ready};
use crate::sharing::vss::{self, Vss};

/// The recipients of a dealing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipients {
    /// The id of the backup or restore. Subshares are bound to it.
    pub context: Digest,
    /// The recipients' public keys, by number.
    pub keys: BTreeMap<NodeId, SealingKey>,
}

impl Recipients {
    fn numbers(&self) -> Vec<NodeId> {
        self.keys.keys().copied().collect()
    }
}

/// One dealer's share of one key version, split among the recipients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dealing {
    /// Commitments to the dealer's polynomial. On a curve, the first is its verifying share.
    pub commitments: Vec<[u8; 32]>,
    /// The subshare of each recipient.
    pub subshares: BTreeMap<NodeId, Envelope>,
}
crate::wire_struct!(Dealing { commitments, subshares });

impl Dealing {
    /// Splits a share with a fresh polynomial. The PRF key of a post-quantum version is split too, as custodians need
    /// it. Returns `None` if `share` is not the dealer's share of `base`, or the recipients are too few.
    pub fn new(
        base: &CertificateCore,
        (dealer, share): (NodeId, &ShareSecret),
        (recipients, threshold): (&Recipients, Threshold),
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Self> {
        let split = match base.is_post_quantum() {
            true => PrfKey::new(share.prf_key(base)?).split(threshold, &recipients.numbers(), rng)?,
            false => Zeroizing::default(),
        };
        let prf = |at| split.get(at..=at).unwrap_or_default();
        Self::with_prf(base, dealer, share, recipients, threshold, prf, rng)
    }

    /// Like [`Dealing::new`], for the nodes of a restored cluster. Each gets all that the dealer has of the PRF key.
    pub(crate) fn for_holders(
        base: &CertificateCore,
        dealer: NodeId,
        share: &ShareSecret,
        recipients: &Recipients,
        threshold: Threshold,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Self> {
        let has_prf = share.prf().is_empty() != base.is_post_quantum();
        has_prf.then(|| Self::with_prf(base, dealer, share, recipients, threshold, |_| share.prf(), rng))?
    }

    /// Splits a share and seals the subshares. `prf` gives the part of the PRF key for the recipient at each position.
    pub(crate) fn with_prf<'a>(
        base: &CertificateCore,
        dealer: NodeId,
        share: &ShareSecret,
        recipients: &Recipients,
        threshold: Threshold,
        prf: impl Fn(usize) -> &'a [[u8; 32]],
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Self> {
        if !share.is_share_of(base, dealer) {
            return None;
        }
        let roster = &recipients.numbers();
        let mut dealt = Vss { base, roster, threshold }.deal(share, roster, rng)?;
        let mut dealing = Self { commitments: dealt.commitments, subshares: BTreeMap::new() };
        for (at, (number, key)) in recipients.keys.iter().enumerate() {
            let binding = dealing.binding(&recipients.context, &base.digest(), dealer, *number);
            let subshare = dealt.subshares.remove(number)?.with_prf(prf(at));
            dealing.subshares.insert(*number, key.seal(&binding, &subshare, rng)?);
        }
        Some(dealing)
    }

    /// The threshold of the new sharing, or `None` if it is invalid for this many recipients.
    #[must_use]
    pub fn threshold(&self, base: &CertificateCore, recipients: usize) -> Option<Threshold> {
        Threshold::new(vss::coefficients(base.key.suite(), &self.commitments), recipients)
    }

    /// The public check: the dealer committed to its own share of `base`, with a polynomial of the right degree.
    #[must_use]
    pub fn is_sound(&self, base: &CertificateCore, dealer: NodeId, threshold: Threshold) -> bool {
        vss::is_sound(base, dealer, &self.commitments, threshold)
    }

    /// The subshare that `dealer` sealed to the recipient `me`; `None` unless it opens and matches the commitments.
    pub(crate) fn open(
        &self,
        context: &Digest,
        vss: Vss<'_>,
        dealer: NodeId,
        me: NodeId,
        key: &OpeningKey,
    ) -> Option<ShareSecret> {
        let base = vss.base;
        let subshare = key.open(&self.binding(context, &base.digest(), dealer, me), self.subshares.get(&me)?)?;
        let has_prf = subshare.prf().is_empty() != base.is_post_quantum();
        (has_prf && vss.fits(&self.commitments, me, &subshare)).then_some(subshare)
    }

    pub(crate) fn binding(&self, context: &Digest, base: &Digest, dealer: NodeId, recipient: NodeId) -> Digest {
        tagged_hash("symbolon/sealed-subshare/v1", &joined!(context, base, dealer, recipient, self.commitments))
    }
}

/// Signs a node's vote that its share of a restored sharing is durable. Returns `None` if `share` is not that node's
/// share.
pub fn ready_vote(
    core: &CertificateCore,
    (me, identity): (NodeId, &Identity),
    share: &ShareSecret,
    rng: &mut (impl RngCore + CryptoRng),
) -> Option<Ready> {
    match sign_ready(me, core, share, identity, rng)? {
        Vote::Ready { ready, .. } => Some(ready),
        Vote::Fault { .. } => None,
    }
}

/// The parameters of the sharing that a resharing produces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The id of the backup or restore.
    pub context: Digest,
    /// The cluster that the new sharing belongs to.
    pub cluster: ClusterId,
    /// The membership version of the new sharing's cluster.
    pub membership: u64,
    /// The epoch of the new shares.
    pub epoch: Epoch,
    /// The recipients.
    pub roster: Vec<NodeId>,
}

/// The dealings of exactly t holders, where t is the threshold of the base sharing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resharing {
    /// The sharing that was dealt.
    pub base: CertificateCore,
    /// The dealings, by dealer.
    pub dealings: BTreeMap<NodeId, Dealing>,
}
crate::wire_struct!(Resharing { base, dealings });

/// The dealers whose dealings are invalid. Empty if the dealings do not fit together and no single one is at fault.
pub type BadDealers = Vec<NodeId>;

/// A node's answer to a resharing: its vote, or else the dealers that it blames.
pub type Staged = (Option<Ready>, BadDealers);

impl Resharing {
    /// The new sharing, from public values alone.
    ///
    /// # Errors
    /// When the dealings are not a resharing of the same key to the target.
    pub fn result(&self, target: &Target) -> Result<CertificateCore, BadDealers> {
        let Self { base, dealings } = self;
        let threshold = dealings.values().next().and_then(|first| first.threshold(base, target.roster.len()));
        let threshold = threshold.filter(|_| dealings.len() == base.threshold.get()).ok_or_else(Vec::new)?;
        let unsound = dealings.iter().filter(|(dealer, dealing)| !dealing.is_sound(base, **dealer, threshold));
        let unsound: BadDealers = unsound.map(|(dealer, _)| *dealer).collect();
        if !unsound.is_empty() {
            return Err(unsound);
        }
        let ceremony = Ceremony {
            cluster: target.cluster,
            operation: OperationId::from_bytes(*target.context.as_bytes()),
            key: base.key,
            name: base.name.clone(),
            version: base.version,
            suite: base.suite,
            roster: target.roster.clone(),
            holders: target.roster.clone(),
            threshold,
            membership: target.membership,
            epoch: target.epoch,
            base: Some(Base { core: base.digest(), dealers: dealings.keys().copied().collect() }),
        };
        let commitments = dealings.iter().map(|(dealer, dealing)| (*dealer, dealing.commitments.clone())).collect_map();
        let core = vss::result(&ceremony, base, &commitments).ok();
        core.filter(|_| vss::keeps_secret(base, &commitments, threshold)).ok_or_else(Vec::new)
    }

    /// Whether the first t dealings are each sound and yet give no sharing. That happens only to an RSA key whose
    /// shares were corrupted by somebody who knows its factors.
    pub(crate) fn is_spoiled(&self, recipients: impl Iterator<Item = NodeId>) -> bool {
        let CertificateCore { key, threshold, cluster, membership, epoch, transcript: context, .. } = self.base;
        if key.suite() != KeySuite::Rsa || self.dealings.len() < threshold.get() {
            return false;
        }
        let first = Self {
            base: self.base.clone(),
            dealings: self.dealings.clone().into_iter().take(threshold.get()).collect_map(),
        };
        first.result(&Target { context, cluster, membership, epoch, roster: recipients.collect() }) == Err(Vec::new())
    }

    /// The new sharing, and one new holder's share of it.
    ///
    /// # Errors
    /// As [`Resharing::result`], when a subshare does not open or does not match its dealer's commitments, and when the
    /// dealings of a post-quantum version do not yield its PRF key.
    pub fn receive(
        &self,
        target: &Target,
        me: NodeId,
        key: &OpeningKey,
    ) -> Result<(CertificateCore, ShareSecret), BadDealers> {
        let (core, share, subshares) = self.open(target, me, key)?;
        let Some(commitment) = core.prf_commitment() else { return Ok((core, share)) };
        let prf_key = prf_candidates(&subshares).find(|key| key.commitment() == commitment).ok_or_else(Vec::new)?;
        Ok((core, share.with_prf(std::slice::from_ref(prf_key.expose()))))
    }

    /// Like [`Resharing::receive`], for a custodian. A custodian cannot check its Shamir shares of a PRF key, so it
    /// keeps the one from each dealer: at least one of the t dealers is honest.
    pub(crate) fn receive_in_custody(
        &self,
        target: &Target,
        me: NodeId,
        key: &OpeningKey,
    ) -> Result<(CertificateCore, ShareSecret), BadDealers> {
        let (core, share, subshares) = self.open(target, me, key)?;
        let mut prf = Zeroizing::new(Vec::with_capacity(subshares.len()));
        prf.extend(subshares.iter().filter_map(|(_, subshare)| subshare.prf().first()));
        Ok((core, share.with_prf(&prf)))
    }

    /// The new sharing, the sum of a recipient's subshares, and those subshares.
    fn open(
        &self,
        target: &Target,
        me: NodeId,
        key: &OpeningKey,
    ) -> Result<(CertificateCore, ShareSecret, Subshares), BadDealers> {
        let core = self.result(target)?;
        let vss = Vss { base: &self.base, roster: &core.roster, threshold: core.threshold };
        let mut good = Vec::new();
        let mut bad = Vec::new();
        for (dealer, dealing) in &self.dealings {
            match dealing.open(&target.context, vss, *dealer, me, key) {
                Some(subshare) => good.push((*dealer, subshare)),
                None => bad.push(*dealer),
            }
        }
        if !bad.is_empty() {
            return Err(bad);
        }
        let parts = good.iter().zip(self.dealings.values());
        let parts =
            Vec::from_iter(parts.map(|((dealer, subshare), one)| (*dealer, one.commitments.as_slice(), subshare)));
        let share = vss.combine(&parts).ok_or_else(Vec::new)?;
        if share.is_share_of(&core, me) { Ok((core, share, good)) } else { Err(Vec::new()) }
    }

    /// A copy with only one recipient's subshares.
    #[must_use]
    pub fn for_recipient(&self, recipient: NodeId) -> Self {
        let mut copy = self.clone();
        copy.dealings.values_mut().for_each(|dealing| dealing.subshares.retain(|number, _| *number == recipient));
        copy
    }
}

/// One recipient's subshares, each with its dealer.
type Subshares = Vec<(NodeId, ShareSecret)>;

/// The values that may be the PRF key. An old node hands over the key itself. Custodians hand over their Shamir shares
/// from each old holder, in the same order.
fn prf_candidates(subshares: &Subshares) -> impl Iterator<Item = PrfKey> {
    let at = |at: usize| subshares.iter().filter_map(move |(dealer, one)| Some((*dealer, one.prf().get(at)?)));
    let combined = (0..limits::ROSTER_NODES).filter_map(move |position| PrfKey::combine(at(position)));
    at(0).map(|(_, whole)| PrfKey::new(whole)).chain(combined)
}
