//! Why an operation of threshold RSA fails.

use std::fmt;

/// Why an operation of threshold RSA fails, in the notation of `docs/spec/rsa.md`. No variant carries a value, so none
/// can carry a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RsaError {
    // Keys.
    /// The public key is of another suite.
    NotAnRsaKey,
    /// N has fewer than 2048 or more than 4096 bits.
    ModulusSize,
    /// The encoding of N begins with a zero byte.
    ModulusLeadingZero,
    /// N is even.
    EvenModulus,
    /// The bytes of N are also an `RSAPublicKey` in DER, and would be read as that key.
    AmbiguousModulus,
    /// The exponent is not d: `v^d ≠ w`.
    WrongPrivateExponent,

    // Arithmetic.
    /// The encoding of a number modulo N is not as long as N.
    ElementLength,
    /// A number is not below N.
    ElementNotReduced,
    /// A number has no inverse modulo N.
    NotAUnit,
    /// The encoding of an integer has the wrong length.
    IntegerLength,
    /// A division leaves a remainder, or its divisor is not positive.
    NotDivisible,
    /// A share, a subshare or another secret exponent has more bits than its public bound.
    ExponentTooLong,

    // Sharings and dealings.
    /// The words are not the padded encoding of a sharing or a dealing.
    MalformedWords,
    /// The sharing's modulus is not the one that its certificate core names.
    WrongModulus,
    /// `share bits` exceeds B + 768.
    ShareBoundTooLarge,
    /// `share bits` of an import is not what follows from its roster and threshold.
    WrongShareBound,
    /// The commitments are not those of a polynomial of degree t-1.
    CommitmentCount,
    /// The roster has more than 15 nodes, for which Δ is too small.
    RosterTooLarge,
    /// A node is not in the roster, and so has no position.
    NotInRoster,
    /// The secret is a scalar of a curve, and not an integer.
    NotAnRsaShare,
    /// A share or subshare is not the value of the committed polynomial at its holder's position.
    NotOnPolynomial,
    /// The offset `p_i` is longer than an honest dealer's can be.
    OffsetTooLong,
    /// A dealing does not split its dealer's share: `v^p_i · C_i0^Δ ≠ Y_i`.
    NotDealersShare,
    /// A dealing set does not have exactly t dealers.
    DealerCount,
    /// A dealing set shares another secret: `v^P · ∏ C_i0^L_i ≠ C_0`.
    SecretChanged,

    // Signatures.
    /// A digest is not as long as those of the scheme's hash function.
    DigestLength,
    /// The digest and the salt do not fit into a number modulo N.
    PaddingTooLong,
    /// A signer's contribution is not a list of byte strings.
    MalformedContribution,
    /// A signer's contribution does not have one partial signature for each message.
    PartialCount,
    /// The signature does not verify: `y^e ≠ x`.
    InvalidSignature,
}

impl fmt::Display for RsaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotAnRsaKey => "the key is not an RSA key",
            Self::ModulusSize => "the modulus has an unsupported size",
            Self::ModulusLeadingZero => "the modulus begins with a zero byte",
            Self::EvenModulus => "the modulus is even",
            Self::AmbiguousModulus => "the modulus is also the DER encoding of a public key",
            Self::WrongPrivateExponent => "the private exponent does not belong to the modulus",
            Self::ElementLength => "a number is not as long as the modulus",
            Self::ElementNotReduced => "a number is not below the modulus",
            Self::NotAUnit => "a number has no inverse",
            Self::IntegerLength => "an integer has the wrong length",
            Self::NotDivisible => "a division is not exact",
            Self::ExponentTooLong => "an exponent exceeds its bound",
            Self::MalformedWords => "a sharing or dealing is malformed",
            Self::WrongModulus => "the sharing and its certificate name different keys",
            Self::ShareBoundTooLarge => "the bound on shares is too large",
            Self::WrongShareBound => "the bound on shares is not that of an import",
            Self::CommitmentCount => "the number of commitments does not match the threshold",
            Self::RosterTooLarge => "the roster has too many nodes",
            Self::NotInRoster => "a node is not in the roster",
            Self::NotAnRsaShare => "the share is not of an RSA key",
            Self::NotOnPolynomial => "a share does not match its commitments",
            Self::OffsetTooLong => "the offset of a dealing exceeds its bound",
            Self::NotDealersShare => "a dealing does not split its dealer's share",
            Self::DealerCount => "the number of dealers does not match the threshold",
            Self::SecretChanged => "the dealings do not preserve the shared secret",
            Self::DigestLength => "a digest has the wrong length",
            Self::PaddingTooLong => "the padded digest is longer than the modulus",
            Self::MalformedContribution => "a contribution is malformed",
            Self::PartialCount => "a contribution does not have one partial signature for each message",
            Self::InvalidSignature => "the signature does not verify",
        })
    }
}

impl std::error::Error for RsaError {}
