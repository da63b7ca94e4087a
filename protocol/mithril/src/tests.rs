//! Whole signatures, and what the other test modules share.

pub(crate) mod constant_time;
mod precision;
#[cfg(target_os = "linux")]
mod stack;
mod statistics;
mod vectors;

use crate::encoding::POLYNOMIAL_BYTES;
use crate::*;

const MU: Mu = [7; 64];

fn settings() -> impl Iterator<Item = (Level, Shape)> {
    Level::ALL.into_iter().flat_map(|level| Shape::ALL.map(|shape| (level, shape)))
}

/// A public key and its signers. The first has the most pieces that a signer can have.
fn signers(level: Level, shape: Shape) -> (Vec<u8>, Vec<Signer>) {
    let seeds = Vec::from_iter((0..if shape == Shape::TwoOfThree { 3 } else { 10 }).map(|index| [index; 32]));
    let matrix = PublicMatrix::new(level, &[1; 32]);
    let pieces = Vec::from_iter(seeds.iter().map(|seed| matrix.public_piece(seed)));
    let key = matrix.public_key(&Vec::from_iter(pieces.iter().map(Vec::as_slice))).unwrap();
    let signer = |seeds| Signer::new(PublicKey::new(level, &key).unwrap(), shape, seeds).unwrap();
    let signers = seeds.chunks(shape.pieces_of_signer()).map(signer).collect();
    (key, signers)
}

fn randomness(attempt: u32, signer: usize) -> [u8; 32] {
    sampling::read(&mut sampling::shake256(&[&attempt.to_le_bytes(), &signer.to_le_bytes()]))
}

fn others(messages: &[Vec<u8>], me: usize) -> Vec<&[u8]> {
    messages.iter().enumerate().filter(|(index, _)| *index != me).map(|(_, message)| message.as_slice()).collect()
}

/// Runs an attempt up to its last step.
fn respond(signers: &[Signer], attempt: u32) -> Vec<Responded> {
    let committed = Vec::from_iter((0..signers.len()).map(|me| signers[me].commit(&randomness(attempt, me))));
    let commitments = Vec::from_iter(committed.iter().map(Committed::commitment));
    let respond = |(me, own): (usize, _)| signers[me].respond(own, &MU, &others(&commitments, me)).unwrap();
    committed.into_iter().enumerate().map(respond).collect()
}

fn attempt(signers: &[Signer], attempt: u32) -> Option<Vec<u8>> {
    let responded = respond(signers, attempt);
    let responses = Vec::from_iter(responded.iter().map(Responded::response));
    let combine = |(me, own): (usize, _)| signers[me].combine(own, &others(&responses, me)).unwrap();
    let results = Vec::from_iter(responded.into_iter().enumerate().map(combine));
    assert!(results.iter().all(|result| *result == results[0]), "the signers disagree");
    results[0].clone()
}

#[test]
fn about_half_of_all_attempts_give_a_signature() {
    for (level, shape) in settings() {
        let (key, signers) = signers(level, shape);
        let signatures = Vec::from_iter((0..40).filter_map(|number| attempt(&signers, number)));
        assert!((12..=34).contains(&signatures.len()), "{level:?} {shape:?}: {} of 40", signatures.len());
        for signature in signatures {
            assert!(verifies(level, &key, &MU, &signature) && !verifies(level, &key, &[8; 64], &signature));
        }
    }
}

#[test]
fn too_few_pieces_give_no_signature_and_too_many_no_signer() {
    let (key, mut signers) = signers(Level::MlDsa44, Shape::TwoOfThree);
    signers.pop();
    assert!((0..20).all(|number| attempt(&signers, number).is_none()));
    assert!(Signer::new(PublicKey::new(Level::MlDsa44, &key).unwrap(), Shape::TwoOfThree, &[[0; 32]; 3]).is_none());
}

#[test]
fn a_message_has_one_encoding() {
    let (_, signers) = signers(Level::MlDsa44, Shape::TwoOfThree);
    // The first coefficient becomes q, which is another name for 0.
    let with_modulus = |bytes: &[u8]| [&[0x01, 0xe0, 0x7f], &bytes[3..]].concat();
    let commitment = signers[1].commit(&[1; 32]).commitment();
    for bad in [with_modulus(&commitment), commitment[1..].to_vec(), [&commitment[..], &[0]].concat(), Vec::new()] {
        assert_eq!(signers[0].respond(signers[0].commit(&[0; 32]), &MU, &[&bad]).err(), Some(Malformed(0)));
    }
    let zeros = [0; 4 * POLYNOMIAL_BYTES];
    let combine = |response: &[u8]| signers[0].combine(respond(&signers, 0).remove(0), &[response]);
    assert_eq!(combine(&[&[0, 0, 1], &zeros[..]].concat()), Ok(None));
    for bad in [&[&[0, 0, 1], &with_modulus(&zeros)[..]].concat()[..], &[0, 0], &[0, 0, 0, 0], &[0, 0, 1], &[0, 0, 2]] {
        assert_eq!(combine(bad), Err(Malformed(0)));
    }
}
