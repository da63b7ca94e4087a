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
use crate::model::pieces::{PieceList, Pieces, Placement, select};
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
    /// Splits a share with a fresh polynomial. The dealer's pieces are split too, as custodians need them.
    /// Returns `None` if `share` is not the dealer's share of `base`, or the recipients are too few.
    pub fn new(
        base: &CertificateCore,
        (dealer, share): (NodeId, &ShareSecret),
        (recipients, threshold): (&Recipients, Threshold),
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Self> {
        let numbers = recipients.numbers();
        let pieces = share.prf_keys(base, dealer)?;
        let mut shares = Vec::from_iter(numbers.iter().map(|_| Zeroizing::new(Vec::with_capacity(pieces.len()))));
        for piece in pieces {
            let split = PrfKey::new(piece).split(threshold, &numbers, rng)?;
            shares.iter_mut().zip(split.chunks(1)).for_each(|(own, share)| own.extend_from_slice(share));
        }
        Self::with_pieces(base, dealer, share, recipients, threshold, shares, rng)
    }

    /// Like [`Dealing::new`], for the nodes of a restored cluster. Each gets what the dealer has of its pieces, and
    /// one that gets no seat gets nothing.
    pub(crate) fn for_holders(
        base: &CertificateCore,
        dealer: NodeId,
        share: &ShareSecret,
        recipients: &Recipients,
        threshold: Threshold,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Self> {
        if share.pieces().is_empty() == base.is_post_quantum() {
            return None;
        }
        let held = base.pieces().held_by(dealer);
        let next = base.pieces().restored(&recipients.numbers());
        let mut seated = recipients.clone();
        seated.keys.retain(|node, _| next.admits(*node));
        let pieces = seated.keys.keys().map(|node| match next.seated() {
            Some(_) => select(share.pieces(), &held, &next.held_by(*node)),
            None => Zeroizing::new(share.pieces().to_vec()),
        });
        Self::with_pieces(base, dealer, share, &seated, threshold, pieces.collect(), rng)
    }

    /// Splits a share and seals the subshares. `pieces` has what goes with the subshare of each recipient, in order.
    pub(crate) fn with_pieces(
        base: &CertificateCore,
        dealer: NodeId,
        share: &ShareSecret,
        recipients: &Recipients,
        threshold: Threshold,
        pieces: Vec<PieceList>,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Self> {
        if !share.is_share_of(base, dealer) {
            return None;
        }
        let roster = &recipients.numbers();
        let mut dealt = Vss { base, roster, threshold }.deal(share, roster, rng)?;
        let mut dealing = Self { commitments: dealt.commitments, subshares: BTreeMap::new() };
        for ((number, key), pieces) in recipients.keys.iter().zip(pieces) {
            let binding = dealing.binding(&recipients.context, &base.digest(), dealer, *number);
            let subshare = dealt.subshares.remove(number)?.with_pieces(&pieces);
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
        let has_pieces = subshare.pieces().is_empty() != base.is_post_quantum();
        (has_pieces && vss.fits(&self.commitments, me, &subshare)).then_some(subshare)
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

/// The dealings of exactly t holders, where t is the threshold of the base sharing. The backup of a version with seats
/// has more, for their pieces.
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
        self.result_with(target, self.base.pieces().restored(&target.roster))
    }

    /// Like [`Resharing::result`], where the recipients are custodians.
    pub(crate) fn result_in_custody(&self, target: &Target) -> Result<CertificateCore, BadDealers> {
        self.result_with(target, self.base.pieces().placed(Placement::InCustody))
    }

    /// The new sharing, in which the pieces have these places. The first t dealings determine its shares.
    fn result_with(&self, target: &Target, pieces: Pieces) -> Result<CertificateCore, BadDealers> {
        let Self { base, dealings } = self;
        let roster = Vec::from_iter(target.roster.iter().copied().filter(|node| pieces.admits(*node)));
        let needed = base.threshold.get();
        let allowed = needed..=if base.pieces().seated().is_some() { limits::ROSTER_NODES } else { needed };
        let threshold = dealings.values().next().and_then(|first| first.threshold(base, roster.len()));
        let threshold = threshold.filter(|_| allowed.contains(&dealings.len())).ok_or_else(Vec::new)?;
        let unsound = dealings.iter().filter(|(dealer, dealing)| !dealing.is_sound(base, **dealer, threshold));
        let unsound: BadDealers = unsound.map(|(dealer, _)| *dealer).collect();
        if !unsound.is_empty() {
            return Err(unsound);
        }
        let commitments =
            dealings.iter().take(needed).map(|(dealer, dealing)| (*dealer, dealing.commitments.clone())).collect_map();
        let ceremony = Ceremony {
            cluster: target.cluster,
            operation: OperationId::from_bytes(*target.context.as_bytes()),
            key: base.key,
            name: base.name.clone(),
            version: base.version,
            suite: base.suite,
            holders: roster.clone(),
            roster,
            threshold,
            membership: target.membership,
            epoch: target.epoch,
            base: Some(Base { core: base.digest(), dealers: commitments.keys().copied().collect() }),
        };
        let core = vss::result(&ceremony, base, &commitments).ok().map(|core| core.with_pieces(pieces));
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
    /// dealings of a post-quantum version do not yield the holder's PRF keys.
    pub fn receive(
        &self,
        target: &Target,
        me: NodeId,
        key: &OpeningKey,
    ) -> Result<(CertificateCore, ShareSecret), BadDealers> {
        let core = self.result(target)?;
        if !core.holders.contains(&me) {
            return Err(Vec::new());
        }
        let (share, subshares) = self.open(&core, &target.context, me, key)?;
        match core.pieces().find(me, candidates(&subshares)) {
            Some(pieces) => Ok((core, share.with_pieces(&pieces))),
            None => Err(self.false_seats(&core, me, &subshares)),
        }
    }

    /// The old nodes that did not hand over the pieces which their seats have in common with that of `me`.
    fn false_seats(&self, core: &CertificateCore, me: NodeId, subshares: &Subshares) -> BadDealers {
        let old = self.base.pieces();
        let new = core.pieces();
        let is_false = |(dealer, subshare): &&(NodeId, ShareSecret)| {
            old.seated().is_some() && !new.are(&old.passed_on(*dealer, &new, me), subshare.pieces())
        };
        subshares.iter().filter(is_false).map(|(dealer, _)| *dealer).collect()
    }

    /// Like [`Resharing::receive`], for a custodian. A custodian cannot check its Shamir shares of a piece, so it keeps
    /// the one from each dealer: of the t dealers that hold the piece, at least one is honest.
    pub(crate) fn receive_in_custody(
        &self,
        target: &Target,
        me: NodeId,
        key: &OpeningKey,
    ) -> Result<(CertificateCore, ShareSecret), BadDealers> {
        let core = self.result_in_custody(target)?;
        let (share, subshares) = self.open(&core, &target.context, me, key)?;
        let old = self.base.pieces();
        let held = Vec::from_iter(subshares.iter().map(|(dealer, _)| old.held_by(*dealer)));
        let indexes = core.pieces().held_by(me);
        let mut shares = Zeroizing::new(Vec::with_capacity(indexes.len() * subshares.len()));
        for index in indexes {
            for (held, (_, subshare)) in held.iter().zip(&subshares) {
                // Zeros stand for a piece that the dealer lacks, so that every custodian has the same layout.
                let share = held.iter().zip(subshare.pieces()).find(|(own, _)| **own == index);
                shares.push(share.map_or([0; 32], |(_, share)| *share));
            }
        }
        Ok((core, share.with_pieces(&shares)))
    }

    /// A recipient's share of the new sharing `core`, without pieces, and all of its subshares.
    fn open(
        &self,
        core: &CertificateCore,
        context: &Digest,
        me: NodeId,
        key: &OpeningKey,
    ) -> Result<(ShareSecret, Subshares), BadDealers> {
        let vss = Vss { base: &self.base, roster: &core.roster, threshold: core.threshold };
        let mut good = Vec::new();
        let mut bad = Vec::new();
        for (dealer, dealing) in &self.dealings {
            match dealing.open(context, vss, *dealer, me, key) {
                Some(subshare) => good.push((*dealer, subshare)),
                None => bad.push(*dealer),
            }
        }
        if !bad.is_empty() {
            return Err(bad);
        }
        let parts = good.iter().zip(self.dealings.values()).take(self.base.threshold.get());
        let parts =
            Vec::from_iter(parts.map(|((dealer, subshare), one)| (*dealer, one.commitments.as_slice(), subshare)));
        let share = vss.combine(&parts).ok_or_else(Vec::new)?;
        if share.is_share_of(core, me) { Ok((share, good)) } else { Err(Vec::new()) }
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

/// The values that may be pieces. Old nodes hand over pieces themselves. Custodians hand over Shamir shares, all in the
/// same order.
fn candidates(subshares: &Subshares) -> impl Iterator<Item = PrfKey> {
    let at = |at: usize| subshares.iter().filter_map(move |(dealer, one)| Some((*dealer, one.pieces().get(at)?)));
    let longest = subshares.iter().map(|(_, one)| one.pieces().len()).max().unwrap_or(0);
    let combined = (0..longest).filter_map(move |position| PrfKey::combine(at(position)));
    subshares.iter().flat_map(|(_, one)| one.pieces()).map(PrfKey::new).chain(combined)
}

/// How many holders must deal a version for a backup: its threshold, or with seats t+f, so that each piece has t
/// dealers. A version that a restore has left with fewer holders is dealt by them all.
#[doc(hidden)]
#[must_use]
pub fn dealers_needed(core: &CertificateCore) -> usize {
    let dealers = core.pieces().seats().map_or(0, |seats| seats.writers(core.threshold));
    dealers.min(core.holders.len()).max(core.threshold.get())
}
