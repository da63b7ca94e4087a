//! Bounds the checks that concurrent sessions run on one set-up.
//!
//! A cheater can make a check pass or fail depending on a secret bit of the set-up. The first wrong guess burns the
//! set-up, but the checks that are already running still leak their results, if only by their timing.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// The most checks that run at once, and thus the most wrong guesses.
const CONCURRENT_CHECKS: usize = 4;

#[derive(Default)]
pub(crate) struct Ledger {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    running: usize,
    is_burnt: bool,
}

/// A running check. It ends when dropped.
pub(crate) struct Ticket<'a>(&'a Ledger);

impl Ledger {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a check may run; `None` if the set-up is burnt. To avoid deadlock, callers take several tickets in
    /// the order of the peers' numbers.
    pub(crate) fn begin(&self) -> Option<Ticket<'_>> {
        let is_full = |state: &mut State| state.running >= CONCURRENT_CHECKS;
        let mut state = self.changed.wait_while(self.state(), is_full).unwrap_or_else(PoisonError::into_inner);
        if state.is_burnt {
            return None;
        }
        state.running += 1;
        Some(Ticket(self))
    }

    pub(crate) fn burn(&self) {
        self.state().is_burnt = true;
    }

    pub(crate) fn is_burnt(&self) -> bool {
        self.state().is_burnt
    }

    /// Blocks every other use of the ledger until the result is dropped, so that a test can stop a thread there.
    #[cfg(test)]
    pub(crate) fn freeze(&self) -> impl Sized {
        self.state()
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.0.state().running -= 1;
        self.0.changed.notify_all();
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn a_fifth_check_waits_and_learns_nothing_if_one_of_four_fails() {
        for fails in [false, true].repeat(100) {
            let ledger = Ledger::default();
            let started = Barrier::new(2);
            let running = [(); 4].map(|()| ledger.begin().unwrap());
            std::thread::scope(|scope| {
                let fifth = scope.spawn(|| {
                    started.wait();
                    ledger.begin().is_some()
                });
                started.wait();
                std::thread::yield_now();
                if fails {
                    ledger.burn();
                }
                drop(running);
                assert_eq!(fifth.join().unwrap(), !fails);
            });
        }
    }
}
