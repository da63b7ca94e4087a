//! Set-ups and signatures with secret shares and randomness, for valgrind (`docs/spec/constant-time.md`).

use std::cell::Cell;
use std::fs::File;
use std::io::Read as _;

use crabgrind::memcheck::{self, MemState};
use crabgrind::valgrind;

use super::*;

thread_local! {
    static IS_RANDOMNESS_SECRET: Cell<bool> = const { Cell::new(false) };
}

fn is_measured() -> bool {
    crabgrind::VALGRIND_AVAILABLE && valgrind::running_mode().is_valgrind()
}

fn mark(bytes: &[u8], state: MemState) {
    if is_measured() {
        memcheck::mark_memory(bytes.as_ptr().cast(), bytes.len(), state).unwrap();
    }
}

/// Takes the place of the C library's function in this process.
///
/// # Safety
/// `buffer` must be valid for `length` bytes of writes.
#[expect(unsafe_code, reason = "the only way to mark what `dkls23-core` draws")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    let mut bytes = vec![0; length];
    File::open("/dev/urandom").unwrap().read_exact(&mut bytes).unwrap();
    if IS_RANDOMNESS_SECRET.get() {
        mark(&bytes, MemState::Undefined);
    }
    // SAFETY: the caller owns `length` bytes at `buffer`, which cannot overlap a new vector.
    unsafe { buffer.copy_from_nonoverlapping(bytes.as_ptr(), length) };
    length.cast_signed()
}

/// Marks a message as public. It must depend on a secret, or the test has measured nothing.
fn send(message: &[u8]) {
    let mut undefined = vec![0; message.len()];
    if is_measured() {
        memcheck::vbits(message.as_ptr().cast(), &mut undefined).unwrap();
        assert!(undefined.iter().any(|bits| *bits != 0), "no secret has reached this message");
    }
    mark(message, MemState::Defined);
}

fn sign<C: Arithmetic>(curve: Curve) {
    let errors = || is_measured().then(valgrind::count_errors);
    let before = errors();
    let key = Key::deal::<C>(curve, 2, &[1, 2]);
    key.shares.values().for_each(|share| mark(share, MemState::Undefined));
    IS_RANDOMNESS_SECRET.set(true);
    let offers = [(1, 2), (2, 1)].map(|(me, peer)| Offer::new(curve, &[1; 32], me, peer).unwrap());
    offers.iter().for_each(|(_, message)| send(message));
    let [(first, to_second), (second, to_first)] = offers;
    let with = |peer, setup: Result<Setup, Abort>| BTreeMap::from([(peer, Arc::new(setup.unwrap()))]);
    let setups = Setups::from([(1, with(2, first.complete(&to_first))), (2, with(1, second.complete(&to_second)))]);
    let outcomes = key.sign((&[1, 2], &setups), &[DIGEST], |_, _, message| mark(message, MemState::Defined));
    let signatures = outcomes[&1].as_ref().unwrap();
    mark(signatures.as_flattened(), MemState::Defined);
    assert!(key.verifies(&DIGEST, &signatures[0]));
    assert_eq!(errors(), before, "valgrind has seen a dependency on a secret that is not yet listed");
}

#[test]
fn a_p256_key_signs() {
    sign::<NistP256>(Curve::P256);
}

#[test]
fn a_secp256k1_key_signs() {
    sign::<Secp256k1>(Curve::Secp256k1);
}
