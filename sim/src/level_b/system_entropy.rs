//! Seeded bytes in place of the operating system's, for `dkls23-core`, which takes no random number generator.
//!
//! The simulator's executable defines the C function `getrandom`, and calls [`fill`] from it.

use std::cell::Cell;

use super::types::derive;

thread_local! {
    /// The seed of this thread's run, and the number of blocks drawn.
    static STREAM: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

pub(super) fn seed(seed: u64) {
    STREAM.set((seed, 0));
}

/// The next bytes of this thread's stream.
pub fn fill(bytes: &mut [u8]) {
    for chunk in bytes.chunks_mut(32) {
        let (seed, drawn) = STREAM.get();
        STREAM.set((seed, drawn + 1));
        chunk.iter_mut().zip(derive(seed, "system entropy", &[drawn])).for_each(|(byte, value)| *byte = value);
    }
}
