//! A holder's reply: its proved partials, sealed to the client with HPKE (X25519, HKDF-SHA256, ChaCha20-Poly1305) and
//! signed.

use std::sync::Arc;

use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256 as X25519;
use hpke::{Deserializable as _, Kem, OpModeR, OpModeS, Serializable as _};
use rand_chacha::ChaCha20Rng;
use rand_core::{CryptoRng, RngCore, SeedableRng as _};
use zeroize::Zeroizing;

use crate::base::id::{ClusterId, Digest, Epoch, KeyVersion, NodeId};
use crate::base::identity::{Identity, PublicKey, Signature};
use crate::base::limits;
use crate::base::wire::{Bytes, Wire as _, joined};
use crate::command::operation::ReplyKey;
use crate::crypto::hash::hash32;
use crate::crypto::rng::Rng;

const INFO: &[u8] = b"symbolon/evaluate/reply/v1";
const SIGNED: &str = "symbolon/evaluate/contribution/v1";

/// The private half of a reply key. It is wiped when dropped.
pub(super) struct ReplySecret(pub(super) <X25519 as Kem>::PrivateKey);

/// The X25519 key that a request names for its replies, with its private half.
#[derive(Clone)]
pub(super) struct ReplyKeyPair {
    pub(super) secret: Arc<ReplySecret>,
    pub(super) public: ReplyKey,
}

impl ReplyKeyPair {
    pub(super) fn generate(rng: &mut (impl RngCore + CryptoRng)) -> Self {
        let (secret, public) = X25519::gen_keypair_with_rng(&mut Rng(rng));
        Self { secret: Arc::new(ReplySecret(secret)), public: ReplyKey(public.to_bytes().into()) }
    }
}

impl ReplySecret {
    pub(super) fn open(&self, binding: &[u8], sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (encapsulated, ciphertext) = sealed.split_first_chunk::<32>()?;
        let encapsulated = <X25519 as Kem>::EncappedKey::from_bytes(encapsulated).ok()?;
        let mode = OpModeR::Base;
        hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519>(
            &mode,
            &self.0,
            &encapsulated,
            INFO,
            ciphertext,
            binding,
        )
        .ok()
        .map(Zeroizing::new)
    }
}

impl ReplyKey {
    /// Encrypts a proof to this key; `None` for a key of small order. The ephemeral key is derived from the proof,
    /// which only the share's holder can compute.
    pub(super) fn seal(&self, binding: &[u8], proof: &[u8]) -> Option<Bytes> {
        let recipient = <X25519 as Kem>::PublicKey::from_bytes(&self.0).ok()?;
        let mut rng = ChaCha20Rng::from_seed(*hash32("symbolon/evaluate/ephemeral/v1", &[&self.0, binding, proof]));
        let (encapsulated, ciphertext) = hpke::single_shot_seal_with_rng::<ChaCha20Poly1305, HkdfSha256, X25519>(
            &OpModeS::Base,
            &recipient,
            INFO,
            proof,
            binding,
            &mut Rng(&mut rng),
        )
        .ok()?;
        Some(Bytes([encapsulated.to_bytes().as_slice(), &ciphertext].concat()))
    }
}

/// One holder's reply to one request. Only the client can open it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contribution {
    /// The holder.
    pub node: NodeId,
    /// The key version that the holder used.
    pub version: KeyVersion,
    /// The epoch of the holder's share.
    pub epoch: Epoch,
    /// The holder's verifying share, against which the proof is checked.
    pub verifying_share: [u8; 32],
    /// The encapsulated key, then the encrypted proof and partials.
    pub sealed: Bytes,
    /// The holder's signature over the other fields and the request's digest.
    pub signature: Signature,
}
crate::wire_struct!(Contribution { node, version, epoch, verifying_share, sealed, signature });

impl Contribution {
    /// The longest sealed part: encapsulated key, proof, partials and tag.
    pub(super) const SEALED_BYTES: usize = 32 * (3 + limits::MESSAGES_PER_REQUEST) + 16;

    /// The bytes to which the proof, the encryption and the signature are all bound.
    pub(super) fn binding(&self, request: &Digest) -> Vec<u8> {
        joined!(request, self.node, self.version, self.epoch, self.verifying_share)
    }

    fn payload(&self, request: &Digest) -> Vec<u8> {
        [self.binding(request).as_slice(), &self.sealed.0].concat()
    }

    /// Signs the contribution as its holder.
    #[must_use]
    pub fn signed(self, holder: &Identity, cluster: &ClusterId, request: &Digest) -> Self {
        Self { signature: holder.sign_tagged(SIGNED, cluster, &self.payload(request)), ..self }
    }

    /// Whether the holder signed the contribution. If so, a flaw in it is the holder's fault and not the coordinator's.
    #[must_use]
    pub fn is_signed_by(&self, holder: &PublicKey, cluster: &ClusterId, request: &Digest) -> bool {
        holder.verifies_tagged(SIGNED, cluster, &self.payload(request), &self.signature)
    }
}
