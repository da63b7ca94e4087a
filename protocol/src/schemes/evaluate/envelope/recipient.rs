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
use super::{Claim, Reply};
use crate::base::error::Refusal;
use crate::base::id::{ClusterId, Digest, NodeId};
use crate::base::identity::committing::{CommittingKey, OwnSignature};
use crate::base::identity::voucher::Vouchers;
use crate::base::identity::{Identity, PublicKey};
use crate::base::memo::lock;
use crate::command::operation::{Item, Operation, Points};
use crate::crypto::group::{Group as _, Ristretto255};
use crate::format::v1::certificate::CertificateCore;
use crate::schemes::evaluate::contribution::ReplyKeyPair;
use crate::schemes::evaluate::session::{Holders, hashed_output, hybrid_output, outputs};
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
pub struct Proved {
    node: NodeId,
    claim: Claim,
    points: Arc<[RistrettoPoint]>,
    partials: Zeroizing<Vec<RistrettoPoint>>,
    /// The PRF value of each point, if the version is post-quantum. No proof covers them.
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
        let prf_count = |claim: &Claim, points: &[RistrettoPoint]| if claim.is_post_quantum { points.len() } else { 0 };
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
    #[must_use]
    pub fn is_agreed_by(&self, holder: &PublicKey, cluster: &ClusterId) -> bool {
        let (offer, agreed) = &self.channel;
        agreed.is_signed_by(holder, cluster, offer, self.node)
    }

    /// Whether `holder` vouches for the key agreement under which these partials arrived.
    #[must_use]
    pub fn is_vouched_by(&self, holder: PublicKey, scope: &VoucherScope, vouchers: &Vouchers) -> bool {
        vouchers.find(scope, &self.channel.1.agreement.signed_by(holder)).is_some()
    }

    /// Whether the PRF values that [`Proved::combine`] takes come from a threshold of the certificate's own holders
    /// that are still `members`. Whoever breaks the curve can make the verifying shares of any other nodes, or of fewer,
    /// interpolate to the key.
    #[must_use]
    pub fn has_certified_quorum(certified: &CertificateCore, members: &[NodeId], proved: &[Self]) -> bool {
        Self::quorum(certified, proved).is_some_and(|(first, _)| {
            let is_named = |node| certified.holders.contains(node) && members.contains(node);
            let named = proved.iter().filter(|one| one.agrees_with(first) && is_named(&one.node));
            named.count() >= certified.threshold.get()
        })
    }

    /// The result for each item of the request with this digest, under the rules of [`Session::finish`].
    ///
    /// # Errors
    /// [`Flaw::Mismatched`] unless the partials are for this request, from enough holders of this version.
    /// [`Flaw::Disputed`] if too few of those agree on the PRF values.
    pub fn combine(certified: &CertificateCore, request: &Digest, proved: &[Self]) -> Result<Vec<Output>, Flaw> {
        if !proved.iter().all(|one| one.is_for(certified, request)) {
            return Err(Flaw::Mismatched);
        }

        let Some((first, holders)) = Self::quorum(certified, proved) else {
            let is_disputed = proved.iter().zip(proved.iter().skip(1)).any(|(one, next)| !one.agrees_with(next));
            return Err(if is_disputed { Flaw::Disputed } else { Flaw::Mismatched });
        };
        let agreeing = Vec::from_iter(proved.iter().filter(|one| one.agrees_with(first)));
        let values = first.points.iter().enumerate().map(|(index, point)| {
            let partials = agreeing.iter().filter_map(|one| one.partials.get(index).copied());
            let point = Ristretto255::encode(point);
            let result = holders.interpolation.apply::<Ristretto255>(partials);
            match first.prf_values.get(index) {
                Some(prf_value) => hybrid_output(&point, &result, prf_value),
                None => hashed_output(&point, &result),
            }
        });
        Ok(outputs(request, values))
    }

    /// The holders whose PRF values [`Proved::combine`] rejects.
    #[must_use]
    pub fn outvoted(certified: &CertificateCore, proved: &[Self]) -> Vec<NodeId> {
        let Some((first, _)) = Self::quorum(certified, proved) else { return Vec::new() };
        proved.iter().filter(|one| !one.agrees_with(first)).map(Self::node).collect()
    }

    /// Finds holders that have equal PRF values and whose shares make up the key, and returns the first of them too. At
    /// least one of them is honest, so the values are right.
    fn quorum<'a>(certified: &CertificateCore, proved: &'a [Self]) -> Option<(&'a Self, Holders)> {
        proved.iter().find_map(|first| {
            let agreeing = proved.iter().filter(|one| one.agrees_with(first));
            let shares = Vec::from_iter(agreeing.map(|one| (one.node, one.claim.version, one.claim.verifying_share)));
            Some((first, Holders::check(certified, &shares)?))
        })
    }

    /// Whether the holder's claim is for this request and this key version.
    fn is_for(&self, certified: &CertificateCore, request: &Digest) -> bool {
        // The points depend on the public key, so partials under another one would give other outputs.
        (self.claim.request, self.claim.public_key) == (*request, certified.public_key)
            && self.claim.is_post_quantum == certified.is_post_quantum()
    }

    fn agrees_with(&self, other: &Self) -> bool {
        self.prf_values.as_flattened().ct_eq(other.prf_values.as_flattened()).into()
    }
}
