//! Evaluation operations, and the curve point that each of their items maps to. Holders and clients compute the same
//! points.

use std::collections::BTreeMap;

use curve25519_dalek_5::{EdwardsPoint, MontgomeryPoint, RistrettoPoint};

use crate::base::collect::CollectMap as _;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, KeyId, Name};
use crate::base::limits;
use crate::base::wire::{Wire, joined};
use crate::crypto::hash::{hash32, hash64};
use crate::format::v2::ciphertext::Header;
use crate::model::purpose::KeyPurpose;
use crate::model::secret::SecretId;

/// A use of a key. Each has a hash domain of its own, except that opening shares the domain of sealing.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Wraps the seeds of new ciphertexts.
    Encrypt,
    /// Unwraps the seeds of existing ciphertexts.
    Decrypt,
    /// Computes X25519 with senders' public keys.
    Agree,
    /// Derives a key.
    Derive {
        /// The derivation path.
        path: String,
    },
    /// Derives the key that hides messages from the holders.
    MacKey,
    /// Computes the MACs of hidden messages.
    Mac,
    /// Wraps the seed of a secret.
    SealSecret(SecretId),
    /// Unwraps the seed of a secret.
    ReadSecret {
        /// The version of the secret.
        secret: SecretId,
        /// Whether to refuse the read unless this is the current version.
        as_current: bool,
    },
}
crate::wire_enum!(Operation {
    1 => Encrypt,
    2 => Decrypt,
    3 => Agree,
    4 => Derive { path },
    5 => MacKey,
    6 => Mac,
    7 => SealSecret(secret),
    8 => ReadSecret { secret, as_current },
});

/// Public attributes that a ciphertext is bound to. Decryption must supply the same ones.
pub type EncryptionContext = BTreeMap<String, String>;

/// The part of a ciphertext that holders see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Label {
    /// The ciphertext's encryption context.
    pub context: EncryptionContext,
    /// The ciphertext's time lock, milliseconds since 1970; 0 for none.
    pub not_before_ms: u64,
    /// Commits to the ciphertext's seed and body.
    pub commitment: [u8; 32],
}
crate::wire_struct!(Label { context, not_before_ms, commitment });

impl Label {
    /// Checks the limits of an encryption context.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn check_context(context: &EncryptionContext) -> Result<(), Refusal> {
        let size: usize = context.iter().map(|(name, value)| name.len() + value.len() + 8).sum();
        let bytes = limits::ENCRYPTION_CONTEXT_BYTES;
        let pairs = limits::ENCRYPTION_CONTEXT_PAIRS;
        if size <= bytes && context.len() <= pairs && !context.contains_key("") {
            return Ok(());
        }
        let message = format!(
            "an encryption context has no empty name, and at most {pairs} pairs and {bytes} bytes, counting 8 for each pair"
        );
        Err(Refusal::new(ErrorCode::InvalidArgument, message))
    }
}

/// One input of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Item {
    /// A new ciphertext. Its nonce is derived from the request, so an encryption cannot be used to open an existing
    /// one.
    New(Label),
    /// An existing ciphertext, with its nonce.
    Existing(Label, [u8; 32]),
    /// A hidden message, or a sender's X25519 public key.
    Value([u8; 32]),
    /// No input beyond the operation itself.
    Empty,
}
crate::wire_enum!(Item { 1 => New(label), 2 => Existing(label, nonce), 3 => Value(value), 4 => Empty });

impl Item {
    /// The item's label, if it is a ciphertext.
    #[must_use]
    pub const fn label(&self) -> Option<&Label> {
        match self {
            Self::New(label) | Self::Existing(label, _) => Some(label),
            Self::Value(_) | Self::Empty => None,
        }
    }
}

/// The attributes of an encryption or decryption request, which the usage log records: the context pairs common to all
/// items, as far as they fit a request's limits.
#[must_use]
pub fn logged_context(items: &[Item]) -> BTreeMap<String, String> {
    let mut contexts = items.iter().filter_map(Item::label).map(|label| &label.context);
    let Some(first) = contexts.next() else { return BTreeMap::new() };
    let is_logged = |(name, value): &(&String, &String)| {
        name.len().max(value.len()) <= limits::TAG_BYTES
            && contexts.clone().all(|other| other.get(*name) == Some(value))
    };
    first
        .iter()
        .filter(is_logged)
        .take(limits::CONTEXT)
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect_map()
}

/// The nonce of a new ciphertext.
pub(crate) fn nonce(request: &Digest, index: usize) -> [u8; 32] {
    let index = u32::try_from(index).unwrap_or(u32::MAX).to_be_bytes();
    *hash32("symbolon/encrypt/nonce/v1", &[request.as_bytes(), &index])
}

/// The points of a request's items.
pub(crate) enum Points {
    /// Hashed to ristretto255.
    Hashed(Vec<RistrettoPoint>),
    /// Senders' public keys, in the prime-order subgroup of edwards25519.
    Senders(Vec<EdwardsPoint>),
}

impl Operation {
    /// The purpose of the keys that serve the operation.
    #[must_use]
    pub const fn purpose(&self) -> KeyPurpose {
        match self {
            Self::Encrypt | Self::Decrypt | Self::SealSecret(_) | Self::ReadSecret { .. } => KeyPurpose::Encrypt,
            Self::Derive { .. } | Self::MacKey | Self::Mac => KeyPurpose::Derive,
            Self::Agree => KeyPurpose::Agree,
        }
    }

    /// Whether the operation creates a ciphertext. That requires the active version, and counts against the version's
    /// use limit.
    #[must_use]
    pub const fn encrypts(&self) -> bool {
        matches!(self, Self::Encrypt | Self::SealSecret(_))
    }

    /// Whether the operation opens ciphertexts, which show whether its outputs are right.
    #[must_use]
    pub const fn decrypts(&self) -> bool {
        matches!(self, Self::Decrypt | Self::ReadSecret { .. })
    }

    /// The secret that the operation is about.
    #[must_use]
    pub const fn secret(&self) -> Option<&SecretId> {
        match self {
            Self::SealSecret(secret) | Self::ReadSecret { secret, .. } => Some(secret),
            _ => None,
        }
    }

    pub(crate) fn path(&self) -> Option<&str> {
        match self {
            Self::Derive { path } => Some(path),
            _ => self.secret().map(|secret| secret.path.as_str()),
        }
    }

    /// Whether policies see each item's encryption context in place of the request's attributes.
    #[must_use]
    pub const fn has_encryption_context(&self) -> bool {
        matches!(self, Self::Encrypt | Self::Decrypt | Self::Agree)
    }

    /// Whether an approval binds the exact items. Those of a new ciphertext or a MAC are not known in advance.
    #[must_use]
    pub const fn approves_items(&self) -> bool {
        !matches!(self, Self::Encrypt | Self::SealSecret(_) | Self::MacKey | Self::Mac)
    }

    /// Checks the operation's own arguments.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Derive { path }
                if !(1..=limits::PATH_BYTES).contains(&path.len()) || path.contains(char::is_control) =>
            {
                let message = format!(
                    "the path of a derived key has 1 to {} bytes, and no control character",
                    limits::PATH_BYTES
                );
                Err(Refusal::new(ErrorCode::InvalidArgument, message))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a key has the purpose that the operation needs.
    ///
    /// # Errors
    /// `wrong_state`.
    pub fn check_key(&self, key: &KeyId, name: &Name) -> Result<(), Refusal> {
        let has = key.purpose();
        let needed = self.purpose();
        if has == needed {
            return Ok(());
        }
        let message =
            format!("key `{name}` has purpose `{has}`, and this takes a key created with `--purpose {needed}`");
        Err(Refusal::new(ErrorCode::WrongState, message))
    }

    /// Checks that the items are of the kind and number that the operation takes.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn check_items(&self, items: &[Item]) -> Result<(), Refusal> {
        if !(1..=limits::MESSAGES_PER_REQUEST).contains(&items.len())
            || !items.iter().all(|item| self.accepts(item, items.len()))
        {
            return Err(Refusal::new(ErrorCode::InvalidArgument, "the items of the request do not fit its operation"));
        }
        items.iter().filter_map(Item::label).try_for_each(|label| Label::check_context(&label.context))
    }

    /// Whether the operation accepts `item` as one of `count` items.
    fn accepts(&self, item: &Item, count: usize) -> bool {
        match (self, item) {
            (Self::Encrypt, Item::New(_))
            | (Self::Decrypt, Item::Existing(..))
            | (Self::Agree | Self::Mac, Item::Value(_)) => true,
            (Self::Derive { .. } | Self::MacKey, Item::Empty) => count == 1,
            (Self::SealSecret(_), Item::New(label)) | (Self::ReadSecret { .. }, Item::Existing(label, _)) => {
                count == 1 && label.context.is_empty() && label.not_before_ms == 0
            }
            _ => false,
        }
    }

    /// Maps validated items to points. The cluster id is not an input, so ciphertexts survive a restore.
    pub(crate) fn points(&self, public_key: &[u8; 32], request: &Digest, items: &[Item]) -> Result<Points, Refusal> {
        let (domain, subject) = match self {
            Self::Agree => return items.iter().map(sender).collect::<Result<_, _>>().map(Points::Senders),
            Self::Encrypt | Self::Decrypt => ("symbolon/encrypt/point/v1", Vec::new()),
            Self::SealSecret(secret) | Self::ReadSecret { secret, .. } => ("symbolon/secret/point/v1", joined!(secret)),
            Self::Derive { path } => ("symbolon/derive/point/v1", path.as_bytes().to_vec()),
            Self::MacKey => ("symbolon/mac-key/point/v1", Vec::new()),
            Self::Mac => ("symbolon/mac/point/v1", Vec::new()),
        };
        let point = |(index, item): (usize, &Item)| {
            let input = match item {
                Item::New(label) => joined!(label, nonce(request, index)),
                Item::Existing(label, nonce) => joined!(label, nonce),
                Item::Value(value) => value.to_vec(),
                Item::Empty => Vec::new(),
            };
            RistrettoPoint::from_uniform_bytes(&hash64(domain, &[public_key, &subject, &input]))
        };
        Ok(Points::Hashed(items.iter().enumerate().map(point).collect()))
    }
}

/// Lifts an X25519 public key to edwards25519. Rejects points outside the prime-order subgroup, which would leak bits
/// of a share and which honest senders never produce.
pub(crate) fn sender(item: &Item) -> Result<EdwardsPoint, Refusal> {
    let point = if let Item::Value(u) = item { prime_order_point(u) } else { None };
    point.ok_or_else(|| {
        Refusal::new(ErrorCode::InvalidArgument, "the sender's X25519 public key is not a point of prime order")
    })
}

/// The point of prime order with the canonically encoded Montgomery coordinate `u`, if there is one.
fn prime_order_point(u: &[u8; 32]) -> Option<EdwardsPoint> {
    let point = MontgomeryPoint(*u).to_edwards(0)?;
    let is_canonical = point.to_montgomery().to_bytes() == *u;
    (is_canonical && point.is_torsion_free() && !point.is_small_order()).then_some(point)
}

impl Header {
    /// The item to evaluate in order to decrypt this ciphertext.
    #[must_use]
    pub fn item(&self, context: EncryptionContext) -> Item {
        Item::Existing(Label { context, not_before_ms: self.not_before_ms, commitment: self.commitment }, self.nonce)
    }
}

/// The public half of a client's key for replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplyKey(pub(crate) [u8; 32]);
wire_newtype!(ReplyKey, |bytes: [u8; 32]| Ok(Self(bytes)));
