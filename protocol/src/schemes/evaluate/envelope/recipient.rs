//! A client's side of envelopes. As with a single request, it trusts the certified public key and nothing else.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};

use crate::base::identity::scope::VoucherScope;
use curve25519_dalek_5::RistrettoPoint;
use rand_core::{CryptoRng, RngCore};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use super::proof::Statement;
use super::reply_key::{Agreed, Offer, OfferSecrets};
use super::seats::Copies;
use super::{Claim, Reply};
use crate::base::error::Refusal;
use crate::base::id::{ClusterId, Digest, NodeId};
use crate::base::identity::committing::{CommittingKey, OwnSignature};
use crate::base::identity::voucher::Vouchers;
use crate::base::identity::{Identity, PublicKey};
use crate::base::memo::lock;
use crate::command::operation::{Item, Operation, Points, nonce};
use crate::crypto::group::{Group as _, Ristretto255};
use crate::format::v1::certificate::CertificateCore;
use crate::model::pieces::Pieces;
use crate::schemes::evaluate::contribution::ReplyKeyPair;
use crate::schemes::evaluate::session::{Holders, hashed_output, hybrid_output};
use crate::schemes::evaluate::{Flaw, Output, Session};

/// The most holders whose reply keys are kept. A coordinator could name any number.
const HOLDERS: usize = 64;

/// A client's keys for replies, for as long as one offer is in use. Wiped when dropped.
pub struct Recipient {
    offer: Arc<Offer>,
    /// The offer's signature, if the client's identity can vouch for it.
    own_signature: Option<OwnSignature>,
    secrets: OfferSecrets,
    agreed: Mutex<BTreeMap<NodeId, Arc<Agreed>>>,
}

/// One holder's partials for one request, which match the verifying share that it claims.
#[cfg_attr(test, derive(Clone))]
pub struct Proved {
    pub(super) node: NodeId,
    claim: Claim,
    points: Arc<[RistrettoPoint]>,
    partials: Zeroizing<Vec<RistrettoPoint>>,
    /// For each of the holder's PRF keys, its value at each point. No proof covers them.
    prf_values: Zeroizing<Vec<[u8; 32]>>,
    /// The offer's digest, and the reply key under which the partials and PRF values arrived.
    channel: (Digest, Arc<Agreed>),
}

/// The result of opening a holder's reply.
pub enum Opened {
    /// The reply's proof is valid. The partials are listed by request digest.
    Proved(BTreeMap<Digest, Proved>),
    /// The reply cannot be decrypted, or is about other requests. Its holder or the coordinator is at fault.
    Unreadable,
    /// The reply's proof is invalid. Whoever made its key agreement is at fault.
    Disproved,
}

/// The points of requests, by their digests and the public keys that holders claim.
type PointCache = BTreeMap<(Digest, [u8; 32]), Arc<[RistrettoPoint]>>;

impl Recipient {
    /// Generates the reply keys and signs their offer.
    pub fn generate(client: &Identity, cluster: &ClusterId, rng: &mut (impl RngCore + CryptoRng)) -> Self {
        Self::with_x25519(client, cluster, ReplyKeyPair::generate(rng), rng)
    }

    /// Offers the reply key of a session whose request is already signed, so that the request can still go in an
    /// envelope.
    pub fn for_session(
        session: &Session,
        client: &Identity,
        cluster: &ClusterId,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Self {
        Self::with_x25519(client, cluster, session.reply_keys(), rng)
    }

    fn with_x25519(
        client: &Identity,
        cluster: &ClusterId,
        x25519: ReplyKeyPair,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Self {
        let (secrets, offer) = OfferSecrets::generate(client, cluster, x25519, rng);
        let own_signature = CommittingKey::of(client).and_then(|key| key.claim(&offer.signed().signature));
        Self { offer: Arc::new(offer), own_signature, secrets, agreed: Mutex::default() }
    }

    /// The offer's signature, which the voucher of each envelope lists. `None` unless the identity is committing.
    #[must_use]
    pub const fn own_signature(&self) -> Option<OwnSignature> {
        self.own_signature
    }

    /// The signed offer that each envelope carries.
    #[must_use]
    pub const fn offer(&self) -> &Arc<Offer> {
        &self.offer
    }

    /// A session whose request can go in an envelope with this offer, or by itself.
    ///
    /// # Errors
    /// As [`Session::new`].
    pub fn session(&self, operation: Operation, items: Vec<Item>) -> Result<Session, Refusal> {
        Session::with_reply_key(operation, items, || ReplyKeyPair {
            secret: Arc::clone(&self.secrets.x25519),
            public: self.offer.x25519,
        })
    }

    /// Opens the replies to an envelope, given its sessions by the digests of their requests.
    #[must_use]
    pub fn open(&self, sessions: &BTreeMap<Digest, &Session>, replies: &[Reply]) -> Vec<Opened> {
        let mut points = PointCache::new();
        replies.iter().map(|reply| self.open_one(sessions, reply, &mut points).unwrap_or(Opened::Unreadable)).collect()
    }

    /// Whether `holder` signed the key agreement of a reply, so that only it and this client know the reply key.
    #[must_use]
    pub fn is_agreed_by(&self, reply: &Reply, holder: &PublicKey, cluster: &ClusterId) -> bool {
        reply.agreement.is_signed_by(holder, cluster, &self.offer.digest(), reply.node)
    }

    /// The key of a reply, and its proof and partials, unchecked. It lets tests search for them where they must not be.
    #[doc(hidden)]
    #[must_use]
    pub fn unseal(&self, reply: &Reply) -> Option<([u8; 32], Zeroizing<Vec<u8>>)> {
        let key = &self.agreed(reply)?.key;
        Some((*key.0, key.open(&reply.nonce, &reply.binding(&self.offer.digest()), &reply.sealed.0)?))
    }

    /// Encrypts other content into a reply, as its holder could have. It lets tests play a Byzantine holder.
    #[doc(hidden)]
    #[must_use]
    pub fn reseal(&self, reply: &Reply, proof: &[u8]) -> Option<Reply> {
        let sealed = self.agreed(reply)?.key.seal(&reply.nonce, &reply.binding(&self.offer.digest()), proof)?;
        Some(Reply { sealed: sealed.into(), ..reply.clone() })
    }

    /// Pairs these private keys with another client's offer.
    #[cfg(test)]
    pub(crate) fn claiming(self, offer: &Arc<Offer>) -> Self {
        Self { offer: Arc::clone(offer), ..self }
    }

    fn agreed(&self, reply: &Reply) -> Option<Arc<Agreed>> {
        if let Some(known) = lock(&self.agreed).get(&reply.node).filter(|known| known.agreement == reply.agreement) {
            return Some(Arc::clone(known));
        }
        let key = self.secrets.accept(&self.offer.digest(), reply.node, &reply.agreement)?;
        let agreed = Agreed::new(Arc::clone(&reply.agreement), key, Vouchers::default());
        let mut all = lock(&self.agreed);
        if all.len() >= HOLDERS {
            all.clear();
        }
        all.insert(reply.node, Arc::clone(&agreed));
        Some(agreed)
    }

    fn open_one(&self, sessions: &BTreeMap<Digest, &Session>, reply: &Reply, cache: &mut PointCache) -> Option<Opened> {
        if !reply.fits(reply.node) {
            return None;
        }
        let binding = reply.binding(&self.offer.digest());
        let agreed = self.agreed(reply)?;
        let plaintext = agreed.key.open(&reply.nonce, &binding, &reply.sealed.0)?;
        let points_of = |claim: &Claim| match cache.entry((claim.request, claim.public_key)) {
            Entry::Occupied(known) => Some(Arc::clone(known.get())),
            Entry::Vacant(slot) => {
                let session = sessions.get(&claim.request)?;
                match session.operation().points(&claim.public_key, &claim.request, session.items()).ok()? {
                    Points::Hashed(points) => Some(Arc::clone(slot.insert(points.into()))),
                    Points::Senders(_) => None,
                }
            }
        };
        let points: Vec<_> = reply.claims.iter().map(points_of).collect::<Option<_>>()?;
        let requests = reply.claims.iter().zip(&points).map(|(claim, points)| (&claim.verifying_share, &**points));
        let prf_count = |claim: &Claim, points: &[RistrettoPoint]| usize::from(claim.prf_keys) * points.len();
        let prf_bytes: usize = reply.claims.iter().zip(&points).map(|(claim, own)| 32 * prf_count(claim, own)).sum();
        let (proof, prf_values) = plaintext.split_at(plaintext.len().saturating_sub(prf_bytes));
        let Some(partials) = (Statement { context: &binding, requests: requests.collect() }).verify(proof) else {
            return Some(Opened::Disproved);
        };
        let mut partials = partials.iter().copied();
        let mut prf_values = prf_values.as_chunks().0.iter().copied();
        let proved = reply.claims.iter().zip(points).map(|(claim, points)| {
            let partials = Zeroizing::new(partials.by_ref().take(points.len()).collect());
            let prf_values = Zeroizing::new(prf_values.by_ref().take(prf_count(claim, &points)).collect());
            let channel = (self.offer.digest(), Arc::clone(&agreed));
            (claim.request, Proved { node: reply.node, claim: *claim, points, partials, prf_values, channel })
        });
        Some(Opened::Proved(proved.collect()))
    }
}

impl Proved {
    /// The holder that the reply names.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        self.node
    }

    /// Whether `holder` signed the key agreement under which these partials arrived. PRF values count only if it did,
    /// since no proof covers them.
    pub(crate) fn is_agreed_by(&self, holder: &PublicKey, cluster: &ClusterId) -> bool {
        let (offer, agreed) = &self.channel;
        agreed.is_signed_by(holder, cluster, offer, self.node)
    }

    /// Whether `holder` vouches for the key agreement under which these partials arrived.
    pub(super) fn is_vouched_by(&self, holder: PublicKey, scope: &VoucherScope, vouchers: &Vouchers) -> bool {
        vouchers.find(scope, &self.channel.1.agreement.signed_by(holder)).is_some()
    }

    /// Whether [`Proved::combine`] would take its result from less than a threshold of the certificate's own holders
    /// that are still members. Whoever breaks the curve can make the verifying shares of any other nodes, or of fewer,
    /// interpolate to the key. False if the partials hold no quorum at all: `combine` refuses those, and tells a dispute
    /// from a mismatch.
    pub(crate) fn has_uncertified_quorum(
        certified: &CertificateCore,
        is_member: impl Fn(NodeId) -> bool,
        proved: &[Self],
    ) -> bool {
        Self::quorum(certified, proved).is_some_and(|(first, _)| {
            let is_named = |node| certified.holders.contains(&node) && is_member(node);
            let named = proved.iter().filter(|one| one.agrees_with(first) && is_named(one.node));
            named.count() < certified.threshold.get()
        })
    }

    /// The result for each item of the request with this digest, under the rules of [`Session::finish`].
    ///
    /// # Errors
    /// [`Flaw::Mismatched`] unless the partials are for this request, from enough holders of this version.
    /// [`Flaw::Disputed`] if too few of those agree on the PRF values.
    pub fn combine(certified: &CertificateCore, request: &Digest, proved: &[Self]) -> Result<Vec<Output>, Flaw> {
        let pieces = certified.pieces();
        Self::check_claims(certified, &pieces, request, proved)?;
        if let Some(copies) = Copies::of(certified, &pieces, proved) {
            let values = copies.confirmed().ok_or_else(|| copies.flaw())?;
            return Ok(Product::of(certified, request, proved)?.outputs(&values));
        }
        let Some((first, holders)) = Self::quorum(certified, proved) else {
            let is_disputed = proved.iter().zip(proved.iter().skip(1)).any(|(one, next)| !one.agrees_with(next));
            return Err(if is_disputed { Flaw::Disputed } else { Flaw::Mismatched });
        };
        let agreeing = Vec::from_iter(proved.iter().filter(|one| one.agrees_with(first)));
        Ok(Product::interpolate(request, &holders, &agreeing).outputs(&Vec::from_iter(first.values())))
    }

    /// The values of each of the holder's PRF keys, in order.
    pub(super) fn values(&self) -> impl Iterator<Item = &Values> {
        self.prf_values.chunks(self.points.len().max(1))
    }

    /// The holders whose PRF values [`Proved::combine`] rejects.
    #[must_use]
    pub fn outvoted(certified: &CertificateCore, proved: &[Self]) -> Vec<NodeId> {
        if let Some(copies) = Copies::of(certified, &certified.pieces(), proved) {
            return copies.outvoted();
        }
        let Some((first, _)) = Self::quorum(certified, proved) else { return Vec::new() };
        proved.iter().filter(|one| !one.agrees_with(first)).map(Self::node).collect()
    }

    /// Finds holders that have equal PRF values and whose shares make up the key, and returns the first of them too. At
    /// least one of them is honest, so the values are right.
    fn quorum<'a>(certified: &CertificateCore, proved: &'a [Self]) -> Option<(&'a Self, Holders)> {
        proved.iter().find_map(|first| {
            let agreeing = proved.iter().filter(|one| one.agrees_with(first));
            Some((first, Self::holders(certified, agreeing)?))
        })
    }

    fn holders<'a>(certified: &CertificateCore, proved: impl Iterator<Item = &'a Self>) -> Option<Holders> {
        Holders::check(
            certified,
            &Vec::from_iter(proved.map(|one| (one.node, one.claim.version, one.claim.verifying_share))),
        )
    }

    /// Checks that each claim is for this request and this key version, and has the PRF keys of its holder.
    pub(super) fn check_claims(
        certified: &CertificateCore,
        pieces: &Pieces,
        request: &Digest,
        proved: &[Self],
    ) -> Result<(), Flaw> {
        // The points depend on the public key, so partials under another one would give other outputs.
        let fits = |Self { node, claim, .. }: &Self| {
            (claim.request, claim.public_key) == (*request, certified.public_key)
                && (claim.prf_keys > 0) == certified.is_post_quantum()
                && usize::from(claim.prf_keys) == pieces.held_by(*node).len()
        };
        if proved.iter().all(fits) { Ok(()) } else { Err(Flaw::Mismatched) }
    }

    fn agrees_with(&self, other: &Self) -> bool {
        self.prf_values.as_flattened().ct_eq(other.prf_values.as_flattened()).into()
    }
}

/// The values of one PRF key at the points of a request.
pub(super) type Values = [[u8; 32]];

/// The curve's part of a request's outputs: each encoded point, and its multiple by the key.
pub(super) struct Product {
    request: Digest,
    points: Vec<[u8; 32]>,
    multiples: Zeroizing<Vec<RistrettoPoint>>,
}

impl Product {
    /// Interpolates the partials of all these holders, if their shares make up the key.
    pub(super) fn of(certified: &CertificateCore, request: &Digest, proved: &[Proved]) -> Result<Self, Flaw> {
        let holders = Proved::holders(certified, proved.iter()).ok_or(Flaw::Mismatched)?;
        Ok(Self::interpolate(request, &holders, &Vec::from_iter(proved)))
    }

    fn interpolate(request: &Digest, holders: &Holders, proved: &[&Proved]) -> Self {
        let points = proved.first().map_or(&[][..], |first| &first.points);
        let multiple = |index| {
            let partials = proved.iter().filter_map(|one| one.partials.get(index).copied());
            holders.interpolation.apply::<Ristretto255>(partials)
        };
        let multiples = Zeroizing::new((0..points.len()).map(multiple).collect());
        Self { request: *request, points: points.iter().map(Ristretto255::encode).collect(), multiples }
    }

    /// The output of each item, given the values of every PRF key of the version.
    pub(super) fn outputs(&self, values: &[&Values]) -> Vec<Output> {
        (0..self.points.len()).filter_map(|index| self.output(index, values)).collect()
    }

    /// The output of the item with an index.
    pub(super) fn output(&self, index: usize, values: &[&Values]) -> Option<Output> {
        let point = self.points.get(index)?;
        let multiple = self.multiples.get(index)?;
        let prf =
            values.iter().map(|of_key| of_key.get(index).map(<[u8; 32]>::as_slice)).collect::<Option<Vec<_>>>()?;
        let value = match prf.as_slice() {
            [] => hashed_output(point, multiple),
            prf => hybrid_output(point, multiple, &Zeroizing::new(prf.concat())),
        };
        Some(Output { value, nonce: nonce(&self.request, index) })
    }
}
