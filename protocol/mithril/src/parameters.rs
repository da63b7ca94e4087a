//! The parameters of FIPS 204 (table 1), and those of Mithril (figures 9 to 11).

use crate::ball::Ball;
use crate::ring::{N, Q};

/// A parameter set of FIPS 204.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// ML-DSA-44, of NIST's category 2.
    MlDsa44,
    /// ML-DSA-65, of category 3.
    MlDsa65,
    /// ML-DSA-87, of category 5.
    MlDsa87,
}

/// How many seats sign, out of how many.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// Three pieces, of which a signer takes at most two.
    TwoOfThree,
    /// Ten pieces, of which a signer takes at most four.
    ThreeOfFive,
}

/// What a level fixes.
pub(crate) struct Parameters {
    /// k, the rows of the public matrix.
    pub(crate) rows: usize,
    /// ℓ, its columns.
    pub(crate) columns: usize,
    /// η, the bound on the coefficients of a piece.
    pub(crate) eta: i32,
    /// τ, the number of a challenge's coefficients that are not zero.
    pub(crate) tau: usize,
    /// The length of a challenge's hash, λ/4.
    pub(crate) challenge_bytes: usize,
    /// log2 γ1, which bounds the coefficients of a signature.
    pub(crate) gamma1_bits: u32,
    /// γ2, half the step to which commitments are rounded.
    pub(crate) gamma2: i32,
    /// ω, the most hints in a signature.
    pub(crate) omega: usize,
    /// ν, by which the first ℓ polynomials of a nonce are stretched.
    stretch: u32,
}

const ML_DSA_44: Parameters = Parameters {
    rows: 4,
    columns: 4,
    eta: 2,
    tau: 39,
    challenge_bytes: 32,
    gamma1_bits: 17,
    gamma2: (Q - 1) / 88,
    omega: 80,
    stretch: 3,
};
const ML_DSA_65: Parameters = Parameters {
    rows: 6,
    columns: 5,
    eta: 4,
    tau: 49,
    challenge_bytes: 48,
    gamma1_bits: 19,
    gamma2: (Q - 1) / 32,
    omega: 55,
    stretch: 6,
};
const ML_DSA_87: Parameters = Parameters {
    rows: 8,
    columns: 7,
    eta: 2,
    tau: 60,
    challenge_bytes: 64,
    gamma1_bits: 19,
    gamma2: (Q - 1) / 32,
    omega: 75,
    stretch: 7,
};

impl Level {
    /// Every level.
    pub const ALL: [Self; 3] = [Self::MlDsa44, Self::MlDsa65, Self::MlDsa87];

    pub(crate) const fn parameters(self) -> &'static Parameters {
        match self {
            Self::MlDsa44 => &ML_DSA_44,
            Self::MlDsa65 => &ML_DSA_65,
            Self::MlDsa87 => &ML_DSA_87,
        }
    }

    /// The length of a public key.
    #[must_use]
    pub const fn public_key_bytes(self) -> usize {
        32 + self.parameters().rows * 320
    }

    /// The length of a signature.
    #[must_use]
    pub const fn signature_bytes(self) -> usize {
        let Parameters { rows, columns, challenge_bytes, gamma1_bits, omega, .. } = *self.parameters();
        challenge_bytes + columns * N * (gamma1_bits as usize + 1) / 8 + omega + rows
    }

    /// The length of the public side of a piece.
    #[must_use]
    pub const fn public_piece_bytes(self) -> usize {
        self.parameters().rows * crate::encoding::POLYNOMIAL_BYTES
    }

    /// K, the number of nonces that a signer tries at once. About half of all attempts then give a signature.
    #[must_use]
    pub const fn repetitions(self, shape: Shape) -> usize {
        self.tuning(shape).2
    }

    /// The most bytes of one signer's commitment and response in an attempt.
    #[must_use]
    pub const fn attempt_bytes(self, shape: Shape) -> usize {
        self.repetitions(shape) * (1 + self.ball(shape).dimension / N * crate::encoding::POLYNOMIAL_BYTES)
    }

    pub(crate) const fn ball(self, shape: Shape) -> Ball {
        let Parameters { rows, columns, stretch, .. } = *self.parameters();
        let (response_radius, nonce_radius, _) = self.tuning(shape);
        Ball { dimension: (columns + rows) * N, stretched: columns * N, stretch, nonce_radius, response_radius }
    }

    /// r, r′ and K.
    const fn tuning(self, shape: Shape) -> (u32, u32, usize) {
        match (self, shape) {
            (Self::MlDsa44, Shape::TwoOfThree) => (310_060, 310_138, 3),
            (Self::MlDsa44, Shape::ThreeOfFive) => (282_800, 282_912, 14),
            (Self::MlDsa65, Shape::TwoOfThree) => (540_212, 540_378, 5),
            (Self::MlDsa65, Shape::ThreeOfFive) => (552_909, 553_145, 62),
            (Self::MlDsa87, Shape::TwoOfThree) => (631_601, 631_703, 4),
            (Self::MlDsa87, Shape::ThreeOfFive) => (577_400, 577_546, 26),
        }
    }
}

impl Shape {
    /// Every shape.
    pub const ALL: [Self; 2] = [Self::TwoOfThree, Self::ThreeOfFive];

    /// The shape with this threshold.
    #[must_use]
    pub fn with_threshold(threshold: usize) -> Option<Self> {
        Self::ALL.into_iter().find(|shape| usize::from(shape.threshold()) == threshold)
    }

    /// The number of signers, t.
    #[must_use]
    pub const fn threshold(self) -> u8 {
        match self {
            Self::TwoOfThree => 2,
            Self::ThreeOfFive => 3,
        }
    }

    /// The number of seats, 2t-1. Every piece thus has an honest holder.
    #[must_use]
    pub const fn seats(self) -> u8 {
        2 * self.threshold() - 1
    }

    /// The most pieces whose sum the radii hide.
    pub(crate) const fn pieces_of_signer(self) -> usize {
        match self {
            Self::TwoOfThree => 2,
            Self::ThreeOfFive => 4,
        }
    }
}
