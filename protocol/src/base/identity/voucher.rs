//! Vouchers, by which a committing identity confirms its Ed25519 signatures with ML-DSA (`docs/spec/strict.md`).

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use super::committing::{CommittingKey, Opening, OwnSignature};
use super::ml_dsa::{self, SIGNATURE_BYTES};
use super::scope::VoucherScope;
use super::{Identity, PublicKey, Signature, tagged_hash, tagged_preimage};
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::ClusterId;
use crate::base::memo::Memo;
use crate::base::wire::{Reader, Wire, WireError, Writer, decode, encode, joined};

const TAG: &str = "symbolon/voucher/v1";
/// The most signatures in one voucher.
pub const VOUCHER_SIGNATURES: usize = 128;
/// The detail of a refusal which says that a signature lacks its voucher.
const UNVOUCHED: &str = "unvouched";

/// Recently verified vouchers. One may come with many requests, and again in the log.
static VERIFIED: Memo<(), 4_096> = Memo::new();

/// A signature, with the identity in whose name it is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Signed {
    /// The identity that must vouch for the signature.
    pub signer: PublicKey,
    /// The signature.
    pub signature: Signature,
}

impl Signed {
    /// The refusal of a message that has this signature, and no valid voucher for it.
    #[must_use]
    pub fn unvouched(&self) -> Refusal {
        unvouched(format!("this cluster is strict, and a signature of identity {} has no valid voucher", self.signer))
    }
}

/// The refusal of a message for its vouchers.
pub(crate) fn unvouched(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::BadSignature, message).with(UNVOUCHED, Detail::Number(1))
}

/// Whether a message was refused for its vouchers.
#[must_use]
pub fn is_unvouched(refusal: &Refusal) -> bool {
    refusal.details.contains_key(UNVOUCHED)
}

/// Why a voucher cannot be made, or does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoucherError {
    /// The identity has not made one of the signatures, or no longer remembers it.
    ForeignSignature,
    /// There is no signature, or there are too many.
    SignatureCount,
    /// The library failed to sign.
    Library,
    /// The voucher's keys are not those that the identity commits to.
    OtherIdentity,
    /// The ML-DSA signature is not valid for this cluster and these signatures.
    Invalid,
}

impl fmt::Display for VoucherError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ForeignSignature => f.write_str("the identity has not made this signature, or made it too long ago"),
            Self::SignatureCount => write!(f, "a voucher covers 1 to {VOUCHER_SIGNATURES} signatures"),
            Self::Library => f.write_str("the ML-DSA library failed to sign"),
            Self::OtherIdentity => f.write_str("the voucher belongs to another identity"),
            Self::Invalid => f.write_str("the voucher's ML-DSA signature is not valid"),
        }
    }
}

impl std::error::Error for VoucherError {}

impl From<VoucherError> for Refusal {
    fn from(error: VoucherError) -> Self {
        Self::new(ErrorCode::Internal, format!("cannot make a voucher: {error}"))
    }
}

/// Whose voucher is expected.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Subject {
    identity: PublicKey,
    /// The key that must commit to the voucher's ML-DSA key.
    commitment: PublicKey,
    cluster: ClusterId,
}

/// Some of an identity's Ed25519 signatures, signed with the ML-DSA key that its public key commits to.
pub struct Voucher {
    opening: Opening,
    signatures: BTreeSet<Signature>,
    ml_dsa_signature: [u8; SIGNATURE_BYTES],
    /// The result of its first check, with the subject of that check. It is not encoded.
    checked: OnceLock<(Subject, Result<(), VoucherError>)>,
}
impl_fmt!(Debug for Voucher, |this| "Voucher({} signatures)", this.signatures.len());

impl Wire for Voucher {
    fn put(&self, w: &mut Writer) {
        self.opening.put(w);
        self.signatures.put(w);
        self.ml_dsa_signature.put(w);
    }
    fn take(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            opening: Wire::take(r)?,
            signatures: Wire::take(r)?,
            ml_dsa_signature: Wire::take(r)?,
            checked: OnceLock::new(),
        })
    }
}

impl PartialEq for Voucher {
    fn eq(&self, other: &Self) -> bool {
        self.ml_dsa_signature == other.ml_dsa_signature
            && self.signatures == other.signatures
            && self.opening == other.opening
    }
}

impl Eq for Voucher {}

impl Voucher {
    /// Vouches for signatures of `key`.
    ///
    /// # Errors
    /// [`VoucherError::ForeignSignature`] if one is another identity's, [`VoucherError::SignatureCount`] and
    /// [`VoucherError::Library`].
    pub fn new(key: &CommittingKey, cluster: &ClusterId, own: &[OwnSignature]) -> Result<Arc<Self>, VoucherError> {
        let identity = key.public();
        if own.iter().any(|own| own.signer != identity) {
            return Err(VoucherError::ForeignSignature);
        }
        let signatures = own.iter().map(|own| own.signature).collect();
        let message = message(&identity, cluster, &signatures)?;
        let ml_dsa_signature = key.ml_dsa.sign(&message).ok_or(VoucherError::Library)?;
        let checked = OnceLock::from((Subject { identity, commitment: key.commitment(), cluster: *cluster }, Ok(())));
        Ok(Arc::new(Self { opening: key.opening().clone(), signatures, ml_dsa_signature, checked }))
    }

    /// The signatures that the voucher lists, whether or not it is valid.
    #[must_use]
    pub const fn signatures(&self) -> &BTreeSet<Signature> {
        &self.signatures
    }

    /// Checks that `identity` has made the voucher. Each signature must still be verified against its statement.
    ///
    /// # Errors
    /// [`VoucherError::OtherIdentity`], [`VoucherError::SignatureCount`] and [`VoucherError::Invalid`].
    pub fn verify(&self, identity: &PublicKey, scope: &VoucherScope) -> Result<(), VoucherError> {
        let subject =
            Subject { identity: *identity, commitment: scope.commitment_of(identity), cluster: *scope.cluster() };
        if let Some((_, result)) = self.checked.get().filter(|(checked, _)| *checked == subject) {
            return *result;
        }
        let id = tagged_hash(TAG, &joined!(identity, subject.commitment, subject.cluster, self));
        let mut result = Ok(());
        VERIFIED.get_or_compute(id.as_bytes(), || {
            result = self.verify_anew(&subject);
            result.ok()
        });
        self.checked.get_or_init(|| (subject, result));
        result
    }

    fn verify_anew(&self, Subject { identity, commitment, cluster }: &Subject) -> Result<(), VoucherError> {
        let message = message(identity, cluster, &self.signatures)?;
        if !self.opening.opens(commitment) {
            return Err(VoucherError::OtherIdentity);
        }
        let is_valid = ml_dsa::verifies(&self.opening.ml_dsa, &message, &self.ml_dsa_signature);
        if is_valid { Ok(()) } else { Err(VoucherError::Invalid) }
    }
}

/// What ML-DSA signs.
fn message(
    identity: &PublicKey,
    cluster: &ClusterId,
    signatures: &BTreeSet<Signature>,
) -> Result<Vec<u8>, VoucherError> {
    if !(1..=VOUCHER_SIGNATURES).contains(&signatures.len()) {
        return Err(VoucherError::SignatureCount);
    }
    Ok(tagged_preimage(TAG, cluster, &joined!(identity, signatures)))
}

/// The vouchers that travel beside a message. Each is verified when a signature needs it. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Vouchers(Vec<Arc<Voucher>>);
wire_newtype!(Vouchers, |vouchers: Vec<Arc<Voucher>>| Ok(Self(vouchers)));

impl Vouchers {
    /// The voucher for a signature that an identity has just made. There is none unless the identity is committing.
    ///
    /// # Errors
    /// As [`Voucher::new`].
    pub fn of_own(identity: &Identity, cluster: &ClusterId, signature: &Signature) -> Result<Self, VoucherError> {
        let Some(key) = CommittingKey::of(identity) else { return Ok(Self::default()) };
        let own = key.claim(signature).ok_or(VoucherError::ForeignSignature)?;
        Voucher::new(key, cluster, &[own]).map(Self::from)
    }

    /// Decodes a field of a client's call or of its reply, which is empty if there are none.
    ///
    /// # Errors
    /// [`WireError`] if it is malformed.
    pub fn from_field(bytes: &[u8]) -> Result<Self, WireError> {
        if bytes.is_empty() { Ok(Self::default()) } else { decode(bytes) }
    }

    /// The inverse of [`Self::from_field`].
    #[must_use]
    pub fn to_field(&self) -> Vec<u8> {
        if self.is_empty() { Vec::new() } else { encode(self) }
    }

    /// How many there are.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The vouchers, in their order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Voucher>> {
        self.0.iter()
    }

    /// Appends a voucher, unless it is listed already.
    pub fn add(&mut self, voucher: &Arc<Voucher>) {
        if !self.0.contains(voucher) {
            self.0.push(Arc::clone(voucher));
        }
    }

    /// Appends those that are not listed yet.
    pub fn merge(&mut self, others: &Self) {
        others.iter().for_each(|voucher| self.add(voucher));
    }

    /// The first voucher that lists each of these signatures, whether or not it is valid.
    #[must_use]
    pub fn listing<'a>(&self, signatures: impl IntoIterator<Item = &'a Signature>) -> Self {
        signatures.into_iter().filter_map(|signature| self.first_listing(signature)).collect()
    }

    fn first_listing(&self, signature: &Signature) -> Option<&Arc<Voucher>> {
        self.0.iter().find(|voucher| voucher.signatures.contains(signature))
    }

    /// The valid voucher for a signature. Only the first that lists it is tried.
    #[must_use]
    pub fn find(&self, scope: &VoucherScope, Signed { signer, signature }: &Signed) -> Option<&Arc<Voucher>> {
        let first = self.first_listing(signature)?;
        first.verify(signer, scope).is_ok().then_some(first)
    }

    /// Whether a signature is vouched for.
    #[must_use]
    pub fn cover(&self, scope: &VoucherScope, signer: PublicKey, signature: Signature) -> bool {
        self.find(scope, &Signed { signer, signature }).is_some()
    }

    /// The valid vouchers for these signatures, in the order of their first use.
    ///
    /// # Errors
    /// `bad_signature` if one has none.
    pub fn select(&self, scope: &VoucherScope, signatures: &[Signed]) -> Result<Self, Refusal> {
        signatures.iter().map(|signed| self.find(scope, signed).ok_or_else(|| signed.unvouched())).collect()
    }
}

impl<'a> FromIterator<&'a Arc<Voucher>> for Vouchers {
    fn from_iter<I: IntoIterator<Item = &'a Arc<Voucher>>>(vouchers: I) -> Self {
        let mut all = Self::default();
        vouchers.into_iter().for_each(|voucher| all.add(voucher));
        all
    }
}

impl From<Arc<Voucher>> for Vouchers {
    fn from(voucher: Arc<Voucher>) -> Self {
        Self(vec![voucher])
    }
}
