//! The Taproot tweaks of a BIP-340 key (BIP-341 and BIP-86).

use std::collections::BTreeMap;

use frost_secp256k1_tr::keys::{PublicKeyPackage, Tweak as _};

use super::{KeySuite, VerifyingKey};
use crate::base::error::{ErrorCode, Refusal};

/// Turns a `bip340` key, as the internal key, into a Taproot output key.
///
/// The key itself must never be an output key: a holder could have hidden a script in it during key generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TaprootTweak {
    /// An output without scripts (BIP-86).
    KeyOnly,
    /// An output that commits to the script tree with this Merkle root (BIP-341).
    ScriptTree([u8; 32]),
}

impl TaprootTweak {
    /// The attribute by which a signing request names a tweak. Policies, approvers and usage records see it.
    pub const ATTRIBUTE: &str = "symbolon.taproot";
    const KEY_ONLY: &str = "bip86";

    /// The tweak among a request's attributes.
    ///
    /// # Errors
    /// `invalid_argument` if its value is not one of [`TaprootTweak::attribute_value`].
    pub fn of_request(attributes: &BTreeMap<String, String>) -> Result<Option<Self>, Refusal> {
        let Some(value) = attributes.get(Self::ATTRIBUTE) else { return Ok(None) };
        // Accept only one spelling, or a policy that forbids a root could be evaded.
        let tweak = value.parse::<Self>().ok().filter(|tweak| tweak.attribute_value() == *value);
        tweak.map(Some).ok_or_else(|| {
            let message = format!("attribute `{}` is `bip86`, or 64 lower-case hexadecimal digits", Self::ATTRIBUTE);
            Refusal::new(ErrorCode::InvalidArgument, message)
        })
    }

    /// `bip86`, or the Merkle root in hexadecimal.
    #[must_use]
    pub fn attribute_value(&self) -> String {
        self.merkle_root().map_or_else(|| Self::KEY_ONLY.to_owned(), hex::encode)
    }

    pub(crate) const fn merkle_root(&self) -> Option<&[u8; 32]> {
        match self {
            Self::KeyOnly => None,
            Self::ScriptTree(root) => Some(root),
        }
    }

    /// The output key, under which signatures with this tweak verify.
    ///
    /// # Errors
    /// `invalid_argument` for a key of another suite.
    pub fn output_key(&self, internal: &VerifyingKey) -> Result<VerifyingKey, Refusal> {
        let tweak = || {
            let even = frost_secp256k1_tr::VerifyingKey::deserialize(&[&[2], internal.as_bytes()].concat()).ok()?;
            let output = PublicKeyPackage::new(BTreeMap::new(), even, None).tweak(self.merkle_root());
            VerifyingKey::from_parts(KeySuite::Bip340, &output.verifying_key().serialize().ok()?, &[])
        };
        (internal.suite() == KeySuite::Bip340).then(tweak).flatten().ok_or_else(|| {
            let message = format!("a Taproot tweak needs a key of suite bip340, not {}", internal.suite());
            Refusal::new(ErrorCode::InvalidArgument, message)
        })
    }

    /// The key under which the signatures for a request with these attributes verify.
    ///
    /// # Errors
    /// As [`TaprootTweak::of_request`] and [`TaprootTweak::output_key`].
    pub fn apply(attributes: &BTreeMap<String, String>, key: VerifyingKey) -> Result<VerifyingKey, Refusal> {
        match Self::of_request(attributes)? {
            Some(tweak) => tweak.output_key(&key),
            None => Ok(key),
        }
    }
}

impl std::str::FromStr for TaprootTweak {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let mut root = [0; 32];
        match hex::decode_to_slice(text, &mut root) {
            Ok(()) => Ok(Self::ScriptTree(root)),
            Err(_) if text == Self::KEY_ONLY => Ok(Self::KeyOnly),
            Err(_) => {
                let message = "a Taproot tweak is `bip86`, or a Merkle root of 64 hexadecimal digits";
                Err(Refusal::new(ErrorCode::InvalidArgument, message))
            }
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    /// The internal key, tweak and output key of the three vectors of BIP-86, and the first three of BIP-341.
    const VECTORS: &str = "
        cc8a4bc64d897bddc5fbc2f670f7a8ba0b386779106cf1223c6fc5d7cd6fc115 bip86
        a60869f0dbcf1dc659c9cecbaf8050135ea9e8cdc487053f1dc6880949dc684c
        83dfe85a3151d2517290da461fe2815591ef69f2b18a2ce63f01697a8b313145 bip86
        a82f29944d65b86ae6b5e5cc75e294ead6c59391a1edc5e016e3498c67fc7bbb
        399f1b2f4393f29a18c937859c5dd8a77350103157eb880f02e8c08214277cef bip86
        882d74e5d0572d5a816cef0041a96b6c1de832f6f9676d9605c44d5e9a97d3dc
        d6889cb081036e0faefa3a35157ad71086b123b2b144b649798b494c300a961d bip86
        53a1f6e454df1aa2776a2814a721372d6258050de330b3c6d10ee8f4e0dda343
        187791b6f712a8ea41c8ecdd0ee77fab3e85263b37e1ec18a3651926b3a6cf27
        5b75adecf53548f3ec6ad7d78383bf84cc57b55a3127c72b9a2481752dd88b21
        147c9c57132f6e7ecddba9800bb0c4449251c92a1e60371ee77557b6620f3ea3
        93478e9488f956df2396be2ce6c5cced75f900dfa18e7dabd2428aae78451820
        c525714a7f49c28aedbbba78c005931a81c234b2f6c99a73e4d06082adc8bf2b
        e4d810fd50586274face62b8a807eb9719cef49c04177cc6b76a9a4251d5450e";

    #[test]
    fn output_keys_match_the_published_vectors() {
        let words = Vec::from_iter(VECTORS.split_whitespace());
        let (vectors, rest) = words.as_chunks();
        assert_eq!((vectors.len(), rest.len()), (6, 0));
        for [internal, tweak, output] in vectors {
            let internal = VerifyingKey::from_bytes(KeySuite::Bip340, &hex::decode(internal).unwrap()).unwrap();
            assert_eq!(tweak.parse::<TaprootTweak>().unwrap().output_key(&internal).unwrap().to_string(), *output);
        }
    }

    #[test]
    fn a_request_has_one_spelling_for_a_tweak() {
        let of = |value: String| TaprootTweak::of_request(&[(TaprootTweak::ATTRIBUTE.to_owned(), value)].into());
        assert_eq!(of("ab".repeat(32)), Ok(Some(TaprootTweak::ScriptTree([0xab; 32]))));
        for value in ["AB".repeat(32), "ab".repeat(31), "BIP86".to_owned(), String::new()] {
            assert_eq!(of(value).unwrap_err().code, ErrorCode::InvalidArgument);
        }
    }
}
