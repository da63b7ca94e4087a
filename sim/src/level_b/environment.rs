//! Clock and entropy of a simulated node.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rand_chacha::ChaCha20Rng;
use rand_core::{CryptoRng, Error, RngCore, SeedableRng as _};
use symbolon_node::core::types::Environment;
use tokio::time::Instant;

use super::types::lock;

/// Where virtual time begins, milliseconds since 1970.
pub(crate) const EPOCH_MS: u64 = 1_800_000_000_000;

/// A seeded source of random bytes; clones draw from the same one.
#[derive(Clone)]
pub(crate) struct SharedRng {
    stream: Arc<Mutex<ChaCha20Rng>>,
    stuck: Arc<AtomicBool>,
}

impl SharedRng {
    /// From a seed.
    pub(crate) fn new(seed: [u8; 32]) -> Self {
        Self { stream: Arc::new(Mutex::new(ChaCha20Rng::from_seed(seed))), stuck: Arc::default() }
    }
    /// Injected fault: from now on every draw returns the same bytes.
    pub(crate) fn stick(&self) {
        self.stuck.store(true, Ordering::Relaxed);
    }
    fn stream(&self) -> MutexGuard<'_, ChaCha20Rng> {
        let mut stream = lock(&self.stream);
        if self.stuck.load(Ordering::Relaxed) {
            stream.set_word_pos(0);
        }
        stream
    }
    /// A number between two others, both included.
    pub(crate) fn between(&self, low: u64, high: u64) -> u64 {
        let drawn = self.stream().next_u64();
        match high.saturating_sub(low).checked_add(1) {
            Some(width) => low + drawn % width,
            None => drawn,
        }
    }
    /// A number below `count`; 0 if that is 0.
    pub(crate) fn below(&self, count: usize) -> usize {
        usize::try_from(self.between(0, count.saturating_sub(1) as u64)).unwrap_or(0)
    }
    pub(crate) fn pick<T: Copy>(&self, things: &[T]) -> Result<T, String> {
        things.get(self.below(things.len())).copied().ok_or_else(|| "there is nothing to choose from".to_owned())
    }
    pub(crate) fn shuffled<T: Clone>(&self, things: &[T]) -> Vec<T> {
        let mut rest = things.to_vec();
        things.iter().map(|_| rest.swap_remove(self.below(rest.len()))).collect()
    }
    /// A time between two bounds in milliseconds.
    pub(crate) fn time(&self, (low, high): (u64, u64)) -> Duration {
        Duration::from_millis(self.between(low, high))
    }
    /// Random bytes.
    pub(crate) fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.stream().fill_bytes(&mut bytes);
        bytes
    }
}

thread_local! {
    /// The latest draws of 32 bytes in this thread's simulation, among which are the nodes' secrets.
    static DRAWS: RefCell<VecDeque<[u8; 32]>> = RefCell::default();
}

/// The last 1,024 draws of 32 bytes.
pub(crate) fn recent_draws() -> Vec<[u8; 32]> {
    DRAWS.with_borrow(|draws| draws.iter().copied().collect())
}

fn note_draw(bytes: &[u8]) {
    let Ok(draw) = bytes.try_into() else { return };
    DRAWS.with_borrow_mut(|draws| {
        draws.truncate(1_023);
        draws.push_front(draw);
    });
}

impl RngCore for SharedRng {
    fn next_u32(&mut self) -> u32 {
        self.stream().next_u32()
    }
    fn next_u64(&mut self) -> u64 {
        self.stream().next_u64()
    }
    fn fill_bytes(&mut self, dest: &mut [u8]) {
        self.stream().fill_bytes(dest);
        note_draw(dest);
    }
    fn try_fill_bytes(&mut self, dest: &mut [u8]) -> Result<(), Error> {
        self.stream().try_fill_bytes(dest)
    }
}

impl CryptoRng for SharedRng {}

/// Virtual time as milliseconds since 1970.
pub(crate) fn clock_ms(origin: Instant) -> u64 {
    EPOCH_MS.saturating_add(u64::try_from(origin.elapsed().as_millis()).unwrap_or(u64::MAX))
}

/// How a machine measures time that passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Clock {
    /// Milliseconds that it counts while a thousand pass.
    pub(crate) per_mille: u64,
    /// Where it begins, milliseconds.
    pub(crate) begins_ms: u64,
}

impl Clock {
    /// One that is right.
    pub(crate) const TRUE: Self = Self { per_mille: 1_000, begins_ms: 0 };

    fn read(self, origin: Instant) -> u64 {
        let passed = u64::try_from(origin.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.begins_ms.saturating_add(passed.saturating_mul(self.per_mille) / 1_000)
    }
}

/// How far the time of day of a machine is off, milliseconds; clones are handles to the same one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Day(Arc<AtomicI64>);

impl Day {
    /// Somebody sets it, as far off as this.
    pub(crate) fn set(&self, off_ms: i64) {
        self.0.store(off_ms, Ordering::Relaxed);
    }

    fn read(&self, origin: Instant) -> u64 {
        clock_ms(origin).saturating_add_signed(self.0.load(Ordering::Relaxed))
    }
}

/// Virtual clocks and seeded entropy of one boot of a node.
#[derive(Clone)]
pub(crate) struct SimEnvironment {
    /// The beginning of virtual time.
    pub(crate) origin: Instant,
    pub(crate) clock: Clock,
    pub(crate) day: Day,
    pub(crate) rng: SharedRng,
}

impl Environment for SimEnvironment {
    type Rng = SharedRng;

    fn now_ms(&self) -> u64 {
        self.day.read(self.origin)
    }

    fn boot_ms(&self) -> u64 {
        self.clock.read(self.origin)
    }

    fn rng(&self) -> SharedRng {
        self.rng.clone()
    }
}
