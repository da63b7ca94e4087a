//! One signer's attempt at a signature (Mithril, figures 6 and 7). Each step consumes the one before, so no nonce
//! answers two challenges.

use shake::XofReader as _;
use zeroize::Zeroizing;

use crate::ball::Nonce;
use crate::encoding::{self, POLYNOMIAL_BYTES, RESIDUE_BITS};
use crate::key::{Mu, PublicKey, Seed, expand_piece};
use crate::parameters::{Level, Shape};
use crate::ring::{self, N, Polynomial, Spectrum};
use crate::sampling::{self, shake256};
use crate::wiping_stack;

/// The byte that stands for a repetition in a response.
const REJECTED: u8 = 0;
const ACCEPTED: u8 = 1;

/// The message of the other signer with this index is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed(pub usize);

/// A public key, and the sum of the pieces that one signer answers for. Dropping it wipes that sum.
pub struct Signer {
    key: PublicKey,
    shape: Shape,
    secret: Zeroizing<Vec<Spectrum>>,
}

/// An attempt whose nonces are drawn.
pub struct Committed {
    pub(crate) nonces: Vec<Nonce>,
    /// This signer's w for each nonce, one after another.
    commitment: Vec<Polynomial>,
}

/// An attempt that has no secret left.
pub struct Responded {
    mu: Mu,
    challenges: Vec<Challenge>,
    responses: Responses,
}

/// One signer's z for each repetition, from 0 to q-1, unless it rejected that one.
type Responses = Vec<Option<Vec<Polynomial>>>;

/// The challenge of one repetition.
pub(crate) struct Challenge {
    /// w1, the high bits of the sum of all signers' commitments.
    high: Vec<Polynomial>,
    /// c̃.
    hash: Vec<u8>,
    /// The transform of c.
    pub(crate) spectrum: Spectrum,
}

impl Signer {
    /// Sums the pieces with these seeds. `None` if they are more than the shape's rejection sampling hides.
    #[must_use]
    pub fn new(key: PublicKey, shape: Shape, seeds: &[Seed]) -> Option<Self> {
        if seeds.len() > shape.pieces_of_signer() {
            return None;
        }
        let secret = wiping_stack(|| {
            let mut sum = Zeroizing::new(vec![[0; N]; key.level().ball(shape).dimension / N]);
            seeds.iter().for_each(|seed| ring::add_to(&mut sum, &expand_piece(key.level(), seed)));
            Zeroizing::new(sum.iter().map(ring::transform).collect())
        });
        Some(Self { key, shape, secret })
    }

    /// Begins an attempt. **Two attempts with the same `randomness` reveal the signer's pieces.**
    #[must_use]
    pub fn commit(&self, randomness: &[u8; 32]) -> Committed {
        let level = self.key.level();
        let ball = level.ball(self.shape);
        wiping_stack(|| {
            let mut stream = shake256(&[b"symbolon/ml-dsa/nonces/v1", randomness]);
            let nonces = Vec::from_iter((0..level.repetitions(self.shape)).map(|_| ball.draw(&mut stream)));
            let commitment = nonces.iter().flat_map(|nonce| self.key.matrix.image(&nonce.rounded())).collect();
            Committed { nonces, commitment }
        })
    }

    /// Adds the other signers' [commitments](Committed::commitment) to its own, and answers the challenges.
    ///
    /// # Errors
    /// A commitment has the wrong length, or a coefficient that is not below q.
    pub fn respond(&self, own: Committed, mu: &Mu, others: &[&[u8]]) -> Result<Responded, Malformed> {
        wiping_stack(|| {
            let level = self.key.level();
            let Committed { nonces, commitment: mut sum } = own;
            for (index, commitment) in others.iter().enumerate() {
                let commitment = encoding::unpack_residues(commitment, sum.len()).ok_or(Malformed(index))?;
                ring::add_to(&mut sum, &commitment);
            }
            let challenges = Vec::from_iter(sum.chunks(level.parameters().rows).map(|w| Challenge::new(level, mu, w)));
            let responses = nonces.into_iter().zip(&challenges).map(|(nonce, c)| self.answer(nonce, c)).collect();
            Ok(Responded { mu: *mu, challenges, responses })
        })
    }

    /// y + c·s1, unless that would tell something about the secret.
    fn answer(&self, nonce: Nonce, challenge: &Challenge) -> Option<Vec<Polynomial>> {
        let level = self.key.level();
        let shift = self.shift(challenge);
        if !level.ball(self.shape).accepts(&nonce, &shift) {
            return None;
        }
        let rounded = nonce.rounded();
        let first_half = rounded.iter().zip(shift.iter()).take(level.parameters().columns);
        Some(first_half.map(|(nonce, shift)| ring::add(nonce, shift)).collect())
    }

    /// c·s, over the integers.
    pub(crate) fn shift(&self, challenge: &Challenge) -> Zeroizing<Vec<Polynomial>> {
        let product = |secret| ring::invert(&(&challenge.spectrum * secret)).map(ring::centred);
        Zeroizing::new(self.secret.iter().map(product).collect())
    }

    /// The first valid signature that the other signers' [responses](Responded::response) give with its own. About half
    /// of all attempts give none.
    ///
    /// # Errors
    /// A response is malformed.
    pub fn combine(&self, own: Responded, others: &[&[u8]]) -> Result<Option<Vec<u8>>, Malformed> {
        let Responded { mu, challenges, responses: mut sums } = own;
        for (index, response) in others.iter().enumerate() {
            for (sum, response) in sums.iter_mut().zip(self.parse(response).ok_or(Malformed(index))?) {
                match (sum.as_mut(), response) {
                    (Some(sum), Some(response)) => ring::add_to(sum, &response),
                    _ => *sum = None,
                }
            }
        }
        let mut signatures = challenges.iter().zip(sums).filter_map(|(c, sum)| c.signature(&self.key, &sum?));
        Ok(signatures.find(|signature| self.key.verifies(&mu, signature)))
    }

    fn parse(&self, mut bytes: &[u8]) -> Option<Responses> {
        let level = self.key.level();
        let columns = level.parameters().columns;
        let mut responses = Vec::new();
        for _ in 0..level.repetitions(self.shape) {
            responses.push(match *bytes.split_off_first()? {
                REJECTED => None,
                ACCEPTED => Some(encoding::unpack_residues(bytes.split_off(..columns * POLYNOMIAL_BYTES)?, columns)?),
                _ => return None,
            });
        }
        bytes.is_empty().then_some(responses)
    }
}

impl Committed {
    /// What the other signers get, once each of them is bound to its own.
    #[must_use]
    pub fn commitment(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.commitment.len() * POLYNOMIAL_BYTES);
        encoding::pack(&self.commitment, RESIDUE_BITS, &mut bytes);
        bytes
    }
}

impl Responded {
    /// What the other signers get. Of a rejected repetition it has only that fact.
    #[must_use]
    pub fn response(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for response in &self.responses {
            bytes.push(if response.is_some() { ACCEPTED } else { REJECTED });
            encoding::pack(response.as_deref().unwrap_or_default(), RESIDUE_BITS, &mut bytes);
        }
        bytes
    }
}

impl Challenge {
    pub(crate) fn new(level: Level, mu: &Mu, commitment: &[Polynomial]) -> Self {
        let parameters = level.parameters();
        // Every signer has revealed its part of the commitment.
        let high = Vec::from_iter(commitment.iter().map(|w| encoding::high_bits(parameters, &crate::declassify(*w))));
        let mut hash = vec![0; parameters.challenge_bytes];
        shake256(&[mu, &encoding::encode_high_bits(parameters, &high)]).read(&mut hash);
        Self { spectrum: ring::transform(&sampling::challenge(parameters, &hash)), high, hash }
    }

    /// Encodes a signature with the sum of all responses, unless that is too long or needs too many hints.
    pub(crate) fn signature(&self, key: &PublicKey, sum: &[Polynomial]) -> Option<Vec<u8>> {
        let parameters = key.level().parameters();
        let response = Vec::from_iter(sum.iter().map(|polynomial| polynomial.map(ring::centred)));
        if !encoding::is_short(parameters, &response) {
            return None;
        }
        let approximate = key.approximate_commitment(&response, &self.spectrum);
        let found = Vec::from_iter(approximate.iter().map(|w| encoding::high_bits(parameters, w)));
        let hints = encoding::hints(parameters, &self.high, &found)?;
        Some(encoding::signature(parameters, &self.hash, &response, &hints))
    }
}
