//! The post-quantum half of `ed25519-mldsa65`: a quorum signature, not threshold ML-DSA. Each holder has a whole
//! ML-DSA-65 key of its own, and t of them sign.
//!
//! ```text
//! public key   Ed25519 key (32) || t (32, big-endian) || SHA-256 of each holder's ML-DSA key (32 each)
//! signature    Ed25519 signature (64) || t times: ML-DSA key (1952) || ML-DSA signature (3309),
//!              in the order of the digests
//! ```
//!
//! ML-DSA signs `"symbolon/quorum/v1" || SHA-256(public key) || message`, with an empty context.

use hkdf::Hkdf;
use ml_dsa::{EncodedVerifyingKey, ExpandedSigningKey, MlDsa65};
use rand_core::{CryptoRng, RngCore};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use super::VerifyingKey;
use crate::base::id::{KeyId, KeyVersion, Threshold};
use crate::base::identity::Identity;
use crate::base::limits;
use crate::base::wire::{Wire as _, joined};

/// The threshold, or the digest of one holder's key.
type Word = [u8; 32];

const PREFIX: &[u8] = b"symbolon/quorum/v1";
const KEY_BYTES: usize = 1_952;
/// The size of one holder's part of a signature.
pub const PART_BYTES: usize = KEY_BYTES + 3_309;

/// The public key's words after the Ed25519 key.
pub(crate) fn words(threshold: Threshold, digests: impl Iterator<Item = Word>) -> Vec<Word> {
    let mut first = Word::default();
    first[31] = u8::try_from(threshold.get()).unwrap_or(u8::MAX);
    [first].into_iter().chain(digests).collect()
}

/// Parses the words of a public key into the threshold and the digests of the holders' keys.
fn read(words: &[Word]) -> Option<(usize, &[Word])> {
    let ([padding @ .., t], digests) = words.split_first()?;
    let threshold = Threshold::new((*t).into(), digests.len())?;
    (*padding == [0; 31] && digests.len() <= limits::ROSTER_NODES).then_some((threshold.get(), digests))
}

pub(crate) fn is_well_formed(words: &[Word]) -> bool {
    read(words).is_some()
}

fn quorum_of(key: &VerifyingKey) -> Option<(usize, &[Word])> {
    read(key.as_bytes().as_chunks().0.get(1..)?)
}

fn signed(key: &VerifyingKey, message: &[u8]) -> Vec<u8> {
    [PREFIX, &Sha256::digest(key.as_bytes()), message].concat()
}

/// The index of a part's ML-DSA key among the digests. The first match counts, so a holder gains nothing by copying
/// another's digest.
fn holder_index(digests: &[Word], part: &[u8]) -> Option<usize> {
    let digest: Word = Sha256::digest(part.get(..KEY_BYTES)?).into();
    digests.iter().position(|known| *known == digest)
}

/// Whether `parts` are exactly t valid signatures by different holders, in order.
pub(super) fn verifies(key: &VerifyingKey, message: &[u8], parts: &[u8]) -> bool {
    let (Some((t, digests)), (parts, [])) = (quorum_of(key), parts.as_chunks::<PART_BYTES>()) else { return false };
    let indices: Option<Vec<usize>> = parts.iter().map(|part| holder_index(digests, part)).collect();
    let signed = signed(key, message);
    indices.is_some_and(|indices| indices.len() == t && indices.is_sorted_by(|a, b| a < b))
        && parts.iter().all(|part| is_valid_part(part, &signed))
}

/// Whether a part's signature over `signed` verifies under the ML-DSA key in that part.
fn is_valid_part(part: &[u8; PART_BYTES], signed: &[u8]) -> bool {
    let (public, signature) = part.split_at(KEY_BYTES);
    let public = EncodedVerifyingKey::<MlDsa65>::try_from(public).ok();
    public.zip(ml_dsa::Signature::try_from(signature).ok()).is_some_and(|(public, signature)| {
        ml_dsa::VerifyingKey::<MlDsa65>::decode(&public).verify_with_context(signed, &[], &signature)
    })
}

/// Joins the holders' parts in the order that verifiers expect.
pub(crate) fn join(key: &VerifyingKey, mut parts: Vec<&[u8]>) -> Vec<u8> {
    let (_, digests) = quorum_of(key).unwrap_or_default();
    parts.sort_by_cached_key(|part| holder_index(digests, part));
    parts.concat()
}

/// A holder's ML-DSA key for one key version. It is derived from the node's identity, so it needs no storage and cannot
/// move.
pub(crate) struct HolderKey {
    secret: ExpandedSigningKey<MlDsa65>,
    public: EncodedVerifyingKey<MlDsa65>,
}

impl HolderKey {
    pub(crate) fn of(identity: &Identity, key: &KeyId, version: KeyVersion) -> Self {
        let mut seed = Zeroizing::new([0; 32]);
        // 32 bytes are within the limit of HKDF.
        let _ = Hkdf::<Sha256>::new(Some(PREFIX), identity.expose_seed()).expand(&joined!(key, version), &mut *seed);
        let secret = ExpandedSigningKey::<MlDsa65>::from_seed((&*seed).into());
        Self { public: secret.verifying_key().encode(), secret }
    }

    pub(crate) fn digest(&self) -> Word {
        Sha256::digest(self.public.as_slice()).into()
    }

    /// Whether the hybrid public key lists this holder's key.
    pub(crate) fn is_part_of(&self, key: &VerifyingKey) -> bool {
        quorum_of(key).is_some_and(|(_, digests)| digests.contains(&self.digest()))
    }

    /// This holder's part of a signature, hedged as FIPS 204 recommends.
    pub(crate) fn sign(&self, key: &VerifyingKey, message: &[u8], rng: &mut (impl RngCore + CryptoRng)) -> Vec<u8> {
        let mut random = Zeroizing::new([0; 32]);
        rng.fill_bytes(&mut *random);
        // FIPS 204, algorithm 2: a zero byte and the length of the context precede the message.
        let signature = self.secret.sign_internal(&[&[0, 0], &signed(key, message)], (&*random).into());
        [self.public.as_slice(), &signature.encode()].concat()
    }
}
