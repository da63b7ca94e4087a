//! Level B: the node core with Raft, on a simulated network, disk and clock.
//!
//! One process, one thread, one seed, one history: the runtime has one thread and virtual time, its scheduler and Raft's
//! election timeouts are seeded, every delay and loss comes from the seed, all maps are ordered. Two runs of one seed in one
//! process are not promised to be equal (libraries may keep global state): run one seed per process.
//!
//! - `types`: Raft's types, seeds, the life of a boot. `trace`: the hash of everything that happened.
//! - `store`: a disk that loses what was not synced. `attic`: what copies of it keep. `vault`: key slots.
//! - `environment`, `system_entropy`: clocks and entropy.
//! - `network`: delays, losses, cut links, lies. `pause`: nodes that stand still.
//! - `cluster`: nodes that join, start, crash and start again from bytes.
//! - `heard`: what they write to their logs. `wiretap`: what they send and store. `ledger`: checks of every signature share and
//!   contribution that leaves them.
//! - `evaluation`: clients that encrypt, derive and keep secrets.
//! - `client`: who asks, and checks. `crowd`: many who ask, whatever happens. `log_order`: what they may have been answered.
//! - `scenario`: what is done; the seed says which one. `many`: many seeds.

mod attic;
mod byzantine;
mod client;
mod cluster;
mod crowd;
mod environment;
mod evaluation;
mod heard;
mod ledger;
mod log_order;
pub mod many;
mod network;
mod pause;
pub mod scenario;
mod store;
pub mod system_entropy;
mod trace;
mod types;
mod vault;
mod wiretap;

use tokio::runtime::{Builder, RngSeed};

use scenario::Scenario;
use types::{SimRuntime, derive, derive_number};

/// Plays the scenario of a seed and returns the hash of its trace and the number of shares checked.
///
/// # Errors
/// What went wrong, or what was waited for in vain, and how it is played again.
pub fn run(seed: u64) -> Result<String, String> {
    system_entropy::seed(seed);
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&derive(seed, "scheduler", &[])))
        .build()
        .map_err(|e| e.to_string())?;
    let played = SimRuntime::scope(derive_number(seed, "world", &[]), scenario::play(seed));
    runtime
        .block_on(played)
        .map_err(|why| format!("level B, {}, seed {seed}: {why}\n  replay: {}", Scenario::of(seed), replay(seed)))
}

/// How a seed is replayed.
#[must_use]
pub fn replay(seed: u64) -> String {
    format!("cargo run --bin sim -- --level b --seed {seed}")
}
