//! One run, from its options to what came of it.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::World;
use crate::bugs::Bug;
use crate::count::Counters;
use crate::invariants::{NODE_RUNS, Violation, safety};
use crate::options::Options;

/// What came of a run.
#[derive(Debug, Clone)]
pub struct Report {
    /// Its options.
    pub options: Options,
    /// Hash over everything that happened, hexadecimal.
    pub hash: String,
    /// Events.
    pub steps: u64,
    /// Virtual milliseconds.
    pub virtual_ms: u64,
    /// Persist points of honest nodes.
    pub points: u64,
    /// What happened how often.
    pub count: Counters,
    /// The first invariant that was broken.
    pub violation: Option<Violation>,
    /// The events, where they were asked for.
    pub lines: Vec<String>,
}

/// Runs a seed, with a planted bug or none.
#[must_use]
pub fn run(seed: u64, bug: Option<Bug>, keep_lines: bool) -> Report {
    run_with(Options::draw(seed), bug, keep_lines)
}

/// Runs with given options.
#[must_use]
pub fn run_with(options: Options, bug: Option<Bug>, keep_lines: bool) -> Report {
    match World::new(options.clone(), bug, keep_lines) {
        Some(mut world) => {
            // What panics in a node ends the run like any other bug, and its seed is told.
            let lived = catch_unwind(AssertUnwindSafe(|| world.live()));
            let violation = lived.unwrap_or_else(|_| Err(safety(NODE_RUNS, "something panicked"))).err();
            Report {
                options,
                hash: world.trace.hash(),
                steps: world.step,
                virtual_ms: world.now_ms,
                points: world.points,
                count: world.count,
                violation,
                lines: world.trace.into_lines(),
            }
        }
        None => {
            let violation = Some(safety(NODE_RUNS, "the cluster could not be made"));
            let hash = String::new();
            let count = Counters::default();
            Report { options, hash, steps: 0, virtual_ms: 0, points: 0, count, violation, lines: Vec::new() }
        }
    }
}
