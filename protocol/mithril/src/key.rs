//! Public keys: how they follow from the pieces, and the verification of signatures.

use ml_dsa::{MlDsa44, MlDsa65, MlDsa87, MlDsaParams, Signature, VerifyingKey};
use shake::{ExtendableOutput as _, Shake256, Update as _};
use zeroize::Zeroizing;

use crate::encoding::{self, DROPPED_BITS, RESIDUE_BITS};
use crate::parameters::Level;
use crate::ring::{self, N, Polynomial, Spectrum};
use crate::sampling::{self, read, shake256};

/// The secret from which a piece is expanded.
pub type Seed = [u8; 32];
/// μ, the hash of a public key, a context and a message, which is all that signing needs of them.
pub type Mu = [u8; 64];

/// The matrix A of a key.
pub struct PublicMatrix {
    level: Level,
    rho: [u8; 32],
    rows: Vec<Vec<Spectrum>>,
}

impl PublicMatrix {
    /// Expands the matrix from its seed ρ.
    #[must_use]
    pub fn new(level: Level, rho: &[u8; 32]) -> Self {
        Self { level, rho: *rho, rows: sampling::expand_matrix(level.parameters(), rho) }
    }

    /// The public side of a piece, A·s1 + s2.
    #[must_use]
    pub fn public_piece(&self, seed: &Seed) -> Vec<u8> {
        let mut bytes = Vec::new();
        encoding::pack(&crate::wiping_stack(|| self.image(&expand_piece(self.level, seed))), RESIDUE_BITS, &mut bytes);
        bytes
    }

    /// The encoded public key of the sum of pieces, from their public sides. `None` if one is malformed.
    #[must_use]
    pub fn public_key(&self, pieces: &[&[u8]]) -> Option<Vec<u8>> {
        let mut sum = vec![[0; N]; self.rows.len()];
        for piece in pieces {
            ring::add_to(&mut sum, &encoding::unpack_residues(piece, self.rows.len())?);
        }
        let high = Vec::from_iter(sum.iter().map(|polynomial| polynomial.map(encoding::key_bits)));
        let mut bytes = self.rho.to_vec();
        encoding::pack(&high, RESIDUE_BITS - DROPPED_BITS, &mut bytes);
        Some(bytes)
    }

    /// [A | I] times a vector of ℓ+k polynomials.
    pub(crate) fn image(&self, vector: &[Polynomial]) -> Vec<Polynomial> {
        let columns = self.level.parameters().columns;
        let multiplied = Zeroizing::new(Vec::from_iter(vector.iter().take(columns).map(ring::transform)));
        let rows = self.rows.iter().zip(vector.iter().skip(columns));
        rows.map(|(row, added)| ring::add(&ring::dot(row, &multiplied), added)).collect()
    }
}

/// s1 and s2 of a piece.
pub(crate) fn expand_piece(level: Level, seed: &Seed) -> Zeroizing<Vec<Polynomial>> {
    let parameters = level.parameters();
    let dimensions = [parameters.rows as u8, parameters.columns as u8];
    let expanded = Zeroizing::new(read(&mut shake256(&[b"symbolon/ml-dsa/piece/v1", &dimensions, seed])));
    sampling::expand_secret(parameters, &expanded)
}

/// A public key, expanded for signing.
pub struct PublicKey {
    bytes: Vec<u8>,
    pub(crate) matrix: PublicMatrix,
    /// The transform of t1·2^d.
    scaled: Vec<Spectrum>,
}

impl PublicKey {
    /// Decodes a public key. `None` if it has the wrong length.
    #[must_use]
    pub fn new(level: Level, bytes: &[u8]) -> Option<Self> {
        let (rho, high) = bytes.split_first_chunk().filter(|_| bytes.len() == level.public_key_bytes())?;
        let scale = |polynomial: Polynomial| ring::transform(&polynomial.map(|high| high << DROPPED_BITS));
        let scaled = encoding::unpack(high, RESIDUE_BITS - DROPPED_BITS).into_iter().map(scale).collect();
        Some(Self { bytes: bytes.to_vec(), matrix: PublicMatrix::new(level, rho), scaled })
    }

    pub(crate) const fn level(&self) -> Level {
        self.matrix.level
    }

    /// A·z - c·t1·2^d, which is all that a verifier knows of the commitment.
    pub(crate) fn approximate_commitment(&self, response: &[Polynomial], challenge: &Spectrum) -> Vec<Polynomial> {
        let subtracted = self.scaled.iter().map(|scaled| ring::invert(&(challenge * scaled)).map(|value| -value));
        self.matrix.image(&Vec::from_iter(response.iter().copied().chain(subtracted)))
    }

    pub(crate) fn verifies(&self, mu: &Mu, signature: &[u8]) -> bool {
        verifies(self.level(), &self.bytes, mu, signature)
    }
}

/// Computes μ for pure ML-DSA, from a message that may come in parts.
pub struct MuHasher(Shake256);

impl MuHasher {
    /// Begins a message. `None` if the context has more than 255 bytes.
    #[must_use]
    pub fn new(public_key: &[u8], context: &[u8]) -> Option<Self> {
        let key_hash: [u8; 64] = read(&mut shake256(&[public_key]));
        Some(Self(Shake256::default().chain(key_hash).chain([0, context.len().try_into().ok()?]).chain(context)))
    }

    /// Adds the next part of the message.
    pub fn update(&mut self, part: &[u8]) {
        self.0.update(part);
    }

    /// Ends the message.
    #[must_use]
    pub fn finish(self) -> Mu {
        read(&mut self.0.finalize_xof())
    }
}

/// μ of a whole message. `None` if the context has more than 255 bytes.
#[must_use]
pub fn message_representative(public_key: &[u8], context: &[u8], message: &[u8]) -> Option<Mu> {
    let mut hasher = MuHasher::new(public_key, context)?;
    hasher.update(message);
    Some(hasher.finish())
}

/// Whether a signature is valid, according to the `ml-dsa` crate.
#[must_use]
pub fn verifies(level: Level, public_key: &[u8], mu: &Mu, signature: &[u8]) -> bool {
    fn check<P: MlDsaParams>(public_key: &[u8], mu: &Mu, signature: &[u8]) -> Option<bool> {
        let signature = Signature::<P>::decode(signature.try_into().ok()?)?;
        Some(VerifyingKey::<P>::decode(public_key.try_into().ok()?).verify_mu(mu.into(), &signature))
    }
    let verdict = match level {
        Level::MlDsa44 => check::<MlDsa44>(public_key, mu, signature),
        Level::MlDsa65 => check::<MlDsa65>(public_key, mu, signature),
        Level::MlDsa87 => check::<MlDsa87>(public_key, mu, signature),
    };
    verdict == Some(true)
}
