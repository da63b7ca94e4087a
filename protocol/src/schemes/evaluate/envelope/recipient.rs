//! A client's side of envelopes. As with a single request, it trusts the certified public key and nothing else.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};

use curve25519_dalek_5::RistrettoPoint;
use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use super::proof::Statement;
use super::reply_key::{Agreed, Offer, OfferSecrets};
use super::{Claim, Reply};
use crate::base::error::Refusal;
use crate::base::id::{ClusterId, Digest, NodeId};
use crate::base::identity::{Identity, PublicKey};
use crate::base::memo::lock;
use crate::command::operation::{Item, Operation, Points};
use crate::crypto::group::{Group as _, Ristretto255};
use crate::format::v1::certificate::CertificateCore;
use crate::schemes::evaluate::session::{Holders, hashed_output, outputs};
use crate::schemes::evaluate::{Flaw, Output, Session};

/// The most holders whose reply keys are kept. A coordinator could name any number.
const HOLDERS: usize = 64;

/// A client's keys for replies, for as long as one offer is in use. Wiped when dropped.
pub struct Recipient {
    offer: Arc<Offer>,
    digest: Digest,
    secrets: OfferSecrets,
    agreed: Mutex<BTreeMap<NodeId, Arc<Agreed>>>,
}

/// One holder's partials for one request, which match the verifying share that it claims.
pub struct Proved {
    node: NodeId,
    claim: Claim,
    points: Arc<[RistrettoPoint]>,
    partials: Zeroizing<Vec<RistrettoPoint>>,
}

/// What a client makes of a reply.
pub enum Opened {
    /// Its proof holds. The partials are listed by request.
    Proved(BTreeMap<Digest, Proved>),
    /// It cannot be decrypted, or is about other requests. Its holder or the coordinator is at fault.
    Unreadable,
    /// Its proof fails. Whoever made its agreement is at fault.
    Disproved,
}

/// The points of requests, by their digests and the public keys that holders claim.
type PointCache = BTreeMap<(Digest, [u8; 32]), Arc<[RistrettoPoint]>>;

impl Recipient {
    /// Draws the keys and signs their offer.
    pub fn generate(client: &Identity, cluster: &ClusterId, rng: &mut (impl RngCore + CryptoRng)) -> Self {
        let (secrets, offer) = OfferSecrets::generate(client, cluster, rng);
        Self { digest: offer.digest(), offer: Arc::new(offer), secrets, agreed: Mutex::default() }
    }

    /// What goes into each envelope.
    #[must_use]
    pub const fn offer(&self) -> &Arc<Offer> {
        &self.offer
    }

    /// A session whose request can go in an envelope with this offer, or by itself.
    ///
    /// # Errors
    /// As [`Session::new`].
    pub fn session(&self, operation: Operation, items: Vec<Item>) -> Result<Session, Refusal> {
        Session::with_reply_key(operation, items, || (Arc::clone(&self.secrets.x25519), self.offer.x25519))
    }

    /// Opens the replies to an envelope, given its sessions by the digests of their requests.
    #[must_use]
    pub fn open(&self, sessions: &BTreeMap<Digest, &Session>, replies: &[Reply]) -> Vec<Opened> {
        let mut points = PointCache::new();
        replies.iter().map(|reply| self.open_one(sessions, reply, &mut points).unwrap_or(Opened::Unreadable)).collect()
    }

    /// Whether a holder made the agreement of a reply, so that nobody else but this client knows its key.
    #[must_use]
    pub fn is_agreed_by(&self, reply: &Reply, holder: &PublicKey, cluster: &ClusterId) -> bool {
        reply.agreement.is_signed_by(holder, cluster, (&self.digest, reply.node))
    }

    /// The key of a reply, and its proof and partials, unchecked. It lets tests search for them where they must not be.
    #[doc(hidden)]
    #[must_use]
    pub fn unseal(&self, reply: &Reply) -> Option<([u8; 32], Zeroizing<Vec<u8>>)> {
        let key = &self.agreed(reply)?.key;
        Some((*key.0, key.open(&reply.nonce, &reply.binding(&self.digest), &reply.sealed.0)?))
    }

    /// The reply with another proof, as its holder could have sent it.
    #[cfg(test)]
    pub(crate) fn reseal(&self, reply: &Reply, proof: &[u8]) -> Option<Reply> {
        let sealed = self.agreed(reply)?.key.seal(&reply.nonce, &reply.binding(&self.digest), proof)?;
        Some(Reply { sealed: sealed.into(), ..reply.clone() })
    }

    fn agreed(&self, reply: &Reply) -> Option<Arc<Agreed>> {
        if let Some(known) = lock(&self.agreed).get(&reply.node).filter(|known| known.agreement == reply.agreement) {
            return Some(Arc::clone(known));
        }
        let key = self.secrets.accept((&self.digest, reply.node), &reply.agreement)?;
        let (agreed, mut all) = (Arc::new(Agreed { agreement: Arc::clone(&reply.agreement), key }), lock(&self.agreed));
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
        let binding = reply.binding(&self.digest);
        let proof = self.agreed(reply)?.key.open(&reply.nonce, &binding, &reply.sealed.0)?;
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
        let Some(partials) = (Statement { context: &binding, requests: requests.collect() }).verify(&proof) else {
            return Some(Opened::Disproved);
        };
        let mut partials = partials.iter().copied();
        let proved = reply.claims.iter().zip(points).map(|(claim, points)| {
            let partials = Zeroizing::new(partials.by_ref().take(points.len()).collect());
            (claim.request, Proved { node: reply.node, claim: *claim, points, partials })
        });
        Some(Opened::Proved(proved.collect()))
    }
}

impl Proved {
    /// The result for each item of the request with this digest, under the rules of [`Session::finish`].
    ///
    /// # Errors
    /// [`Flaw::Mismatched`] unless the partials are for this request, from enough holders of this version.
    pub fn combine(certified: &CertificateCore, request: &Digest, proved: &[Self]) -> Result<Vec<Output>, Flaw> {
        // The points depend on the public key, so partials under another one would give other outputs.
        let is_meant = |one: &Self| one.claim.request == *request && one.claim.public_key == certified.public_key;
        let shares = Vec::from_iter(proved.iter().map(|one| (one.node, one.claim.version, one.claim.verifying_share)));
        let holders = Holders::check(certified, &shares).filter(|_| proved.iter().all(is_meant));
        let (holders, first) = holders.zip(proved.first()).ok_or(Flaw::Mismatched)?;
        let values = first.points.iter().enumerate().map(|(index, point)| {
            let partials = proved.iter().filter_map(|one| one.partials.get(index).copied());
            hashed_output(&Ristretto255::encode(point), &holders.interpolation.apply::<Ristretto255>(partials))
        });
        Ok(outputs(request, values))
    }
}
