//! Under valgrind: no branch or address depends on a piece or a nonce (`docs/spec/constant-time.md`).

use std::hint::black_box;

use crabgrind::memcheck::{self, MemState};
use crabgrind::valgrind;

use super::{MU, settings, signers};
use crate::{PublicKey, PublicMatrix, Signer};

fn is_measured() -> bool {
    crabgrind::VALGRIND_AVAILABLE && valgrind::running_mode().is_valgrind()
}

fn marked<T: Copy>(mut value: T, state: MemState) -> T {
    let place = black_box(&mut value);
    if is_measured() {
        memcheck::mark_memory(std::ptr::from_mut(place).cast_const().cast(), size_of::<T>(), state).unwrap();
    }
    *black_box(place)
}

/// A public copy.
pub(crate) fn public<T: Copy>(value: T) -> T {
    marked(value, MemState::Defined)
}

/// Whether a secret has reached these bytes. If none has, the test has measured nothing.
fn depends_on_secret(bytes: &[u8]) -> bool {
    let mut undefined = vec![0; bytes.len()];
    !is_measured() || (memcheck::vbits(bytes.as_ptr().cast(), &mut undefined).is_ok() && undefined.contains(&0xff))
}

#[test]
fn pieces_and_nonces_decide_no_branch() {
    let errors = || is_measured().then(valgrind::count_errors);
    let before = errors();
    for (level, shape) in settings() {
        let (key, _) = signers(level, shape);
        let seeds = marked([[1; 32], [2; 32]], MemState::Undefined);
        assert!(depends_on_secret(&PublicMatrix::new(level, &[1; 32]).public_piece(&seeds[0])));
        let signer = Signer::new(PublicKey::new(level, &key).unwrap(), shape, &seeds).unwrap();
        let respond = |randomness| {
            let committed = signer.commit(&marked([randomness; 32], MemState::Undefined));
            assert!(depends_on_secret(&committed.commitment()));
            signer.respond(committed, &MU, &[]).unwrap().response()
        };
        let accepted = (0..20).map(respond).find(|response| response.len() > level.repetitions(shape));
        assert!(depends_on_secret(&accepted.unwrap()));
    }
    assert_eq!(errors(), before, "valgrind's report shows what depends on a secret");
}
