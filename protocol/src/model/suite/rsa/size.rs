//! The sizes and thresholds at which the cluster generates RSA keys (`docs/spec/rsa-generation.md`).

use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::Threshold;

/// The detail of a refusal by [`RsaSize::check_shape`] that has the highest threshold for the roster, if there is one.
pub const HIGHEST_THRESHOLD: &str = "highest_threshold";

/// The size of an RSA key that the cluster generates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[non_exhaustive]
pub enum RsaSize {
    /// 2048 bits.
    Bits2048,
    /// 3072 bits.
    #[default]
    Bits3072,
    /// 4096 bits.
    Bits4096,
}
crate::wire_enum!(RsaSize { 1 => Bits2048, 2 => Bits3072, 3 => Bits4096 });
impl_fmt!(Display for RsaSize, |this| "{}", this.bits());

impl RsaSize {
    /// Every size, ascending.
    pub const ALL: &[Self] = &[Self::Bits2048, Self::Bits3072, Self::Bits4096];
    /// The highest threshold at which a key is generated. It can be reshared to a higher one.
    pub const MAX_THRESHOLD: usize = 4;

    /// The size of the modulus in bits.
    #[must_use]
    pub const fn bits(self) -> u32 {
        match self {
            Self::Bits2048 => 2048,
            Self::Bits3072 => 3072,
            Self::Bits4096 => 4096,
        }
    }

    /// The size with exactly this many bits.
    ///
    /// # Errors
    /// `invalid_argument`, naming the sizes.
    pub fn from_bits(bits: u64) -> Result<Self, Refusal> {
        let message = || format!("an RSA key is generated with 2048, 3072 or 4096 bits, and not {bits}");
        let size = Self::ALL.iter().copied().find(|size| u64::from(size.bits()) == bits);
        size.ok_or_else(|| Refusal::new(ErrorCode::InvalidArgument, message()))
    }

    /// The size of the successor of a key of `bits`: the smallest that is no weaker.
    #[must_use]
    pub fn at_least(bits: u32) -> Self {
        Self::ALL.iter().copied().find(|size| size.bits() >= bits).unwrap_or(Self::Bits4096)
    }

    /// The mean number of candidates until a modulus is found. The chance of each is the same, so this is also the
    /// mean number that is left at any time.
    #[must_use]
    pub const fn mean_candidates(self) -> u64 {
        match self {
            Self::Bits2048 => 126_000,
            Self::Bits3072 => 283_000,
            Self::Bits4096 => 504_000,
        }
    }

    /// The number of nodes that generate a key of this threshold: 2t-1.
    #[must_use]
    pub fn generators(threshold: Threshold) -> usize {
        2 * threshold.get() - 1
    }

    /// Checks that a roster of `nodes` can generate an RSA key of this threshold.
    ///
    /// # Errors
    /// `invalid_argument`, with the cause and the alternative.
    pub fn check_shape(threshold: Threshold, nodes: usize) -> Result<(), Refusal> {
        let needed = Self::generators(threshold);
        let highest = nodes.div_ceil(2).min(Self::MAX_THRESHOLD);
        let cause = if threshold.get() > Self::MAX_THRESHOLD {
            format!("an RSA key is generated with a threshold of at most {}, and not {threshold}", Self::MAX_THRESHOLD)
        } else if nodes < needed {
            format!("generating an RSA key with threshold {threshold} takes {needed} nodes, and the roster has {nodes}")
        } else {
            return Ok(());
        };
        if highest < 2 {
            return Err(Refusal::new(ErrorCode::InvalidArgument, format!("{cause}: add a node, or use another suite")));
        }
        let message =
            format!("{cause}: generate it with threshold {highest}, and raise that with `symbolon key reshare`");
        Err(Refusal::new(ErrorCode::InvalidArgument, message).with(HIGHEST_THRESHOLD, Detail::Number(highest as u64)))
    }
}
