//! Reply keys, on which a client and a holder agree once, so that a reply costs only symmetric cryptography.
//!
//! A reply key depends on two encapsulations. One is to the X25519 key that each request names, so nobody can redirect
//! the reply to a signed request. The other is to an X-Wing key, so a quantum computer cannot open a recorded reply.
//! That protects the PRF values of a post-quantum version, which are all that it could not compute from the public key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use crate::format::v5::strictness::Strictness;
use aes_gcm::aead::{Aead as _, Payload};
use aes_gcm::{Aes256Gcm, KeyInit as _};
use hpke::aead::ExportOnlyAead;
use hpke::kdf::HkdfSha256;
use hpke::kem::{X25519HkdfSha256 as X25519, XWing};
use hpke::{Deserializable as _, Kem, OpModeR, OpModeS, Serializable as _};
use rand_core::{CryptoRng, RngCore};
use zeroize::Zeroizing;

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{ClusterId, Digest, NodeId};
use crate::base::identity::voucher::{Signed, Vouchers};
use crate::base::identity::{Identity, PublicKey, Signature, tagged_hash};
use crate::base::memo::{Memo, insert_evicting, lock};
use crate::base::wire::{Reader, Wire, WireError, Writer, joined};
use crate::command::operation::ReplyKey;
use crate::command::request::{Command, EvaluateCommand, RequestBody};
use crate::crypto::hash::hash32;
use crate::crypto::rng::Rng;
use crate::schemes::evaluate::contribution::{ReplyKeyPair, ReplySecret};

/// How long clients and holders keep a reply key, in milliseconds.
pub const REPLY_KEY_MS: u64 = 300_000;
/// The most reply keys that a holder keeps, at about 1.5 KiB each, or 5.5 KiB with a voucher.
/// An evicted key is simply agreed again.
const REPLY_KEYS: usize = 4_096;

const OFFER: &str = "symbolon/evaluate/offer/v1";
const AGREEMENT: &str = "symbolon/evaluate/agreement/v1";
const XWING_KEY_BYTES: usize = 1_216;
const XWING_ENCAPSULATED_BYTES: usize = 1_120;

/// A client's public keys for replies, signed by its identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    client: PublicKey,
    pub(super) x25519: ReplyKey,
    xwing: [u8; XWING_KEY_BYTES],
    signature: Signature,
    /// The hash of the keys. It is not encoded.
    digest: Digest,
}

impl Wire for Offer {
    fn put(&self, w: &mut Writer) {
        self.client.put(w);
        self.x25519.put(w);
        self.xwing.put(w);
        self.signature.put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let client = Wire::take(r)?;
        let x25519 = Wire::take(r)?;
        let xwing = Wire::take(r)?;
        let signature = Wire::take(r)?;
        Ok(Self::new(client, x25519, xwing, |_| signature))
    }
}

/// Recently verified offers. Every envelope carries one.
static VERIFIED: Memo<(), 4_096> = Memo::new();

impl Offer {
    fn new(
        client: PublicKey,
        x25519: ReplyKey,
        xwing: [u8; XWING_KEY_BYTES],
        sign: impl FnOnce(&Digest) -> Signature,
    ) -> Self {
        let digest = tagged_hash(OFFER, &joined!(client, x25519, xwing));
        Self { client, x25519, xwing, signature: sign(&digest), digest }
    }

    /// The hash of the offer's keys.
    pub(super) const fn digest(&self) -> Digest {
        self.digest
    }

    /// The client's signature.
    pub(crate) const fn signed(&self) -> Signed {
        Signed { signer: self.client, signature: self.signature }
    }

    /// Checks that a request comes from the offer's client, and names the offer's X25519 key.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn check_request(&self, body: &RequestBody<Command>) -> Result<(), Refusal> {
        match &body.action {
            Command::Evaluate(EvaluateCommand::Run { reply_key, .. })
                if body.client == self.client && *reply_key == self.x25519 =>
            {
                Ok(())
            }
            _ => Err(Refusal::new(
                ErrorCode::InvalidArgument,
                "the request does not name the reply keys of its envelope",
            )),
        }
    }

    pub(super) fn check(&self, cluster: &ClusterId) -> Result<(), Refusal> {
        let digest = self.digest();
        let id = tagged_hash(OFFER, &joined!(cluster, digest, self.signature));
        let verify = || self.client.verifies_tagged(OFFER, cluster, digest.as_bytes(), &self.signature).then_some(());
        let unsigned = || Refusal::new(ErrorCode::BadSignature, "the client did not sign these reply keys");
        VERIFIED.get_or_compute(id.as_bytes(), verify).ok_or_else(unsigned)
    }
}

/// The private keys of an offer. Wiped when dropped.
pub(super) struct OfferSecrets {
    pub(super) x25519: Arc<ReplySecret>,
    xwing: Box<<XWing as Kem>::PrivateKey>,
}

impl OfferSecrets {
    pub(super) fn generate(
        client: &Identity,
        cluster: &ClusterId,
        x25519: ReplyKeyPair,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> (Self, Offer) {
        let (xwing, public) = XWing::gen_keypair_with_rng(&mut Rng(rng));
        let mut encoded = [0; XWING_KEY_BYTES];
        public.write_exact(&mut encoded);
        let sign = |digest: &Digest| client.sign_tagged(OFFER, cluster, digest.as_bytes());
        let offer = Offer::new(client.public(), x25519.public, encoded, sign);
        (Self { x25519: x25519.secret, xwing: Box::new(xwing) }, offer)
    }

    /// Decapsulates the reply key from a holder's agreement to this offer.
    pub(super) fn accept(&self, offer: &Digest, holder: NodeId, agreement: &Agreement) -> Option<SharedKey> {
        let info = joined!(offer, holder);
        let classical = decapsulate::<X25519>(&self.x25519.0, &agreement.x25519, &info)?;
        let hybrid = decapsulate::<XWing>(&self.xwing, &agreement.xwing, &info)?;
        Some(SharedKey::of(&classical, &hybrid))
    }
}

/// A holder's encapsulations to an offer, signed by its identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agreement {
    x25519: [u8; 32],
    xwing: [u8; XWING_ENCAPSULATED_BYTES],
    signature: Signature,
}
crate::wire_struct!(Agreement { x25519, xwing, signature });

impl Agreement {
    /// Encapsulates a new reply key to an offer, and signs the agreement. Returns `None` if a key of the offer is
    /// invalid.
    fn make(
        offer: &Offer,
        cluster: &ClusterId,
        node: NodeId,
        identity: &Identity,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<(Self, SharedKey)> {
        let digest = offer.digest();
        let info = joined!(digest, node);
        let (x25519, classical) = encapsulate::<X25519, _>(&offer.x25519.0, &info, rng)?;
        let (xwing, hybrid) = encapsulate::<XWing, _>(&offer.xwing, &info, rng)?;
        let mut agreement = Self { x25519, xwing, signature: Signature::from_bytes([0; 64]) };
        agreement.signature = identity.sign_tagged(AGREEMENT, cluster, &agreement.payload(&digest, node));
        Some((agreement, SharedKey::of(&classical, &hybrid)))
    }

    /// The signature, in the name of a holder.
    #[must_use]
    pub const fn signed_by(&self, holder: PublicKey) -> Signed {
        Signed { signer: holder, signature: self.signature }
    }

    fn payload(&self, offer: &Digest, holder: NodeId) -> Vec<u8> {
        joined!(offer, holder, self.x25519, self.xwing)
    }

    pub(super) fn is_signed_by(&self, key: &PublicKey, cluster: &ClusterId, offer: &Digest, holder: NodeId) -> bool {
        key.verifies_tagged(AGREEMENT, cluster, &self.payload(offer, holder), &self.signature)
    }
}

type Secret = Zeroizing<[u8; 32]>;

fn encapsulate<K: Kem, const N: usize>(
    public_key: &[u8],
    info: &[u8],
    rng: &mut (impl RngCore + CryptoRng),
) -> Option<([u8; N], Secret)> {
    let recipient = K::PublicKey::from_bytes(public_key).ok()?;
    let mut secret = Secret::default();
    let (encapsulated, context) =
        hpke::setup_sender_with_rng::<ExportOnlyAead, HkdfSha256, K>(&OpModeS::Base, &recipient, info, &mut Rng(rng))
            .ok()?;
    context.export(AGREEMENT.as_bytes(), secret.as_mut_slice()).ok()?;
    Some((encapsulated.to_bytes().as_slice().try_into().ok()?, secret))
}

fn decapsulate<K: Kem>(private_key: &K::PrivateKey, encapsulated: &[u8], info: &[u8]) -> Option<Secret> {
    let encapsulated = K::EncappedKey::from_bytes(encapsulated).ok()?;
    let mut secret = Secret::default();
    let context =
        hpke::setup_receiver::<ExportOnlyAead, HkdfSha256, K>(&OpModeR::Base, private_key, &encapsulated, info).ok()?;
    context.export(AGREEMENT.as_bytes(), secret.as_mut_slice()).ok()?;
    Some(secret)
}

/// A reply key. Wiped when dropped.
pub(super) struct SharedKey(pub(super) Secret);

impl SharedKey {
    fn of(classical: &Secret, hybrid: &Secret) -> Self {
        Self(hash32("symbolon/evaluate/reply-key/v1", &[classical.as_slice(), hybrid.as_slice()]))
    }

    pub(super) fn seal(&self, nonce: &[u8; 12], aad: &[u8], msg: &[u8]) -> Option<Vec<u8>> {
        Aes256Gcm::new((&*self.0).into()).encrypt(nonce.into(), Payload { msg, aad }).ok()
    }

    pub(super) fn open(&self, nonce: &[u8; 12], aad: &[u8], msg: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        Aes256Gcm::new((&*self.0).into()).decrypt(nonce.into(), Payload { msg, aad }).ok().map(Zeroizing::new)
    }
}

/// A reply key with the agreement that it came from.
pub(super) struct Agreed {
    pub(super) agreement: Arc<Agreement>,
    pub(super) key: SharedKey,
    /// At the holder, its voucher for the agreement.
    pub(super) vouchers: Vouchers,
    /// The identity that has been found to have signed the agreement.
    signer: OnceLock<PublicKey>,
}

impl Agreed {
    pub(super) fn new(agreement: Arc<Agreement>, key: SharedKey, vouchers: Vouchers) -> Arc<Self> {
        Arc::new(Self { agreement, key, vouchers, signer: OnceLock::new() })
    }

    /// Like [`Agreement::is_signed_by`], but caches the signer, so that all replies need only one verification.
    pub(super) fn is_signed_by(&self, key: &PublicKey, cluster: &ClusterId, offer: &Digest, holder: NodeId) -> bool {
        let verify =
            || self.agreement.is_signed_by(key, cluster, offer, holder).then(|| self.signer.get_or_init(|| *key));
        self.signer.get().or_else(verify) == Some(key)
    }
}

/// A holder's reply keys, by the digests of their offers, each with its expiry. Nothing in it survives a restart.
#[derive(Default)]
pub struct ReplyKeys(Mutex<BTreeMap<Digest, (u64, Arc<Agreed>)>>);

/// The holder that seals a reply.
#[derive(Clone, Copy)]
pub(super) struct Replier<'a> {
    pub(super) identity: &'a Identity,
    pub(super) strictness: Strictness,
    /// The reading of its monotonic clock.
    pub(super) boot_ms: u64,
}

impl ReplyKeys {
    /// The reply key for an offer, which is newly agreed if none is cached. Returns `None` if the offer has an invalid
    /// key.
    pub(super) fn get_or_agree(
        &self,
        offer: &Offer,
        cluster: &ClusterId,
        node: NodeId,
        replier: Replier<'_>,
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Option<Arc<Agreed>> {
        let Replier { identity, strictness, boot_ms } = replier;
        let digest = offer.digest();
        // A key from before a switch has no voucher.
        let is_usable = |(expires_ms, agreed): &&(u64, Arc<Agreed>)| {
            boot_ms < *expires_ms && agreed.vouchers.is_empty() != strictness.is_strict()
        };
        if let Some((_, agreed)) = lock(&self.0).get(&digest).filter(is_usable) {
            return Some(Arc::clone(agreed));
        }
        let (agreement, key) = Agreement::make(offer, cluster, node, identity, rng)?;
        let vouchers = match strictness {
            Strictness::Off => Vouchers::default(),
            Strictness::Strict => Vouchers::of_own(identity, cluster, &agreement.signature).ok()?,
        };
        let agreed = Agreed::new(Arc::new(agreement), key, vouchers);
        let expires_ms = boot_ms.saturating_add(REPLY_KEY_MS);
        insert_evicting(&mut lock(&self.0), REPLY_KEYS, digest, (expires_ms, Arc::clone(&agreed)));
        Some(agreed)
    }

    /// Wipes the keys that have expired by this reading of the monotonic clock.
    pub fn expire(&self, boot_ms: u64) {
        lock(&self.0).retain(|_, (expires_ms, _)| boot_ms < *expires_ms);
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng as _;

    use super::*;
    use crate::testing::{CLUSTER, identity, node};

    fn offer(rng: &mut ChaCha20Rng) -> Offer {
        OfferSecrets::generate(&identity(100), &CLUSTER, ReplyKeyPair::generate(rng), rng).1
    }

    /// A coordinator could otherwise put a holder's signature on a reply key of its own.
    #[test]
    fn a_holder_signs_the_offer_its_own_number_and_both_encapsulations() {
        let rng = &mut ChaCha20Rng::seed_from_u64(1);
        let [offer, other_offer] = [(); 2].map(|()| offer(rng));
        let [signed, other] =
            [(); 2].map(|()| Agreement::make(&offer, &CLUSTER, node(1), &identity(1), rng).unwrap().0);
        let verifies = |agreement: &Agreement, offer: &Offer, holder| {
            agreement.is_signed_by(&identity(1).public(), &CLUSTER, &offer.digest(), node(holder))
        };
        assert!(verifies(&signed, &offer, 1));
        assert!(!verifies(&signed, &other_offer, 1));
        assert!(!verifies(&signed, &offer, 2));
        assert!(!verifies(&Agreement { x25519: other.x25519, ..signed }, &offer, 1));
        assert!(!verifies(&Agreement { xwing: other.xwing, ..signed }, &offer, 1));
    }

    #[test]
    fn an_expired_key_is_replaced_even_before_it_is_wiped() {
        let rng = &mut ChaCha20Rng::seed_from_u64(1);
        let offer = offer(rng);
        let keys = ReplyKeys::default();
        let [first, last, next] = [0, REPLY_KEY_MS - 1, REPLY_KEY_MS].map(|boot_ms| {
            *keys
                .get_or_agree(
                    &offer,
                    &CLUSTER,
                    node(1),
                    Replier { identity: &identity(1), strictness: Strictness::Off, boot_ms },
                    rng,
                )
                .unwrap()
                .key
                .0
        });
        assert_eq!(first, last);
        assert_ne!(last, next);
    }
}
