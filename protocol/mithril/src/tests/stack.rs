//! No step leaves a polynomial on the stack.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use super::*;

/// How deep below its caller a step is searched. That is twice what it overwrites.
const DEPTH: usize = 128 << 10;
/// Lengths and halves of pointers look like residues too, but never this many in a row.
const FEW: usize = 32;

/// Runs a step, and finds the longest run of residues below it. Zeros are not counted.
#[inline(never)]
fn residues_left_by<T>(step: impl FnOnce() -> T) -> usize {
    let memory = File::open("/proc/self/mem").unwrap();
    let mut stack = vec![0; DEPTH];
    zeroize::zeroize_stack::<DEPTH>();
    let top = std::ptr::from_ref(&memory).addr() & !7;
    let result = std::hint::black_box(step());
    memory.read_exact_at(&mut stack, (top - DEPTH) as u64).unwrap();
    drop(result);
    let words = Vec::from_iter(stack.as_chunks().0.iter().map(|word| i32::from_ne_bytes(*word).unsigned_abs()));
    let runs = words.split(|word| *word >= ring::Q.cast_unsigned());
    runs.map(|run| run.iter().filter(|word| **word != 0).count()).max().unwrap()
}

#[test]
fn no_step_leaves_a_polynomial_on_the_stack() {
    let level = Level::MlDsa87;
    let (key, signers) = signers(level, Shape::TwoOfThree);
    let key = PublicKey::new(level, &key).unwrap();
    let committed = signers[0].commit(&[0; 32]);
    let control = residues_left_by(|| key.matrix.image(&committed.nonces[0].rounded()));
    assert!(control > 4 * FEW, "the search finds only {control} coefficients");
    let left = [
        residues_left_by(|| key.matrix.public_piece(&[1; 32])),
        residues_left_by(|| Signer::new(key, Shape::TwoOfThree, &[[1; 32]])),
        residues_left_by(|| signers[0].commit(&[0; 32])),
        residues_left_by(|| signers[0].respond(committed, &MU, &[])),
    ];
    assert!(left.iter().all(|count| *count < FEW), "{left:?}");
}
