//! What the concurrent clients of a benchmark saw.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use symbolon_client::Error;
use symbolon_protocol::error::ErrorCode;
use tokio::task::JoinSet;

use super::super::out::{Done, fail};

/// Pause of a client after an error, so that a cluster that refuses is not asked in a tight loop.
const AFTER_ERROR: Duration = Duration::from_millis(50);

/// The times of the calls that succeeded, and the others by error code.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) times: Vec<Duration>,
    pub(super) errors: BTreeMap<&'static str, u64>,
    last_error: Option<Error>,
}

impl Tally {
    pub(super) fn note(&mut self, result: Result<Duration, Error>) {
        match result {
            Ok(time) => self.times.push(time),
            Err(error) => {
                *self.errors.entry(error.code().row().name).or_default() += 1;
                self.last_error = Some(error);
            }
        }
    }

    /// Notes a call that began at `asked`, and pauses if it failed.
    pub(super) async fn note_and_back_off<T>(&mut self, asked: Instant, result: Result<T, Error>) {
        let failed = result.is_err();
        self.note(result.map(|_| asked.elapsed()));
        if failed {
            tokio::time::sleep(AFTER_ERROR).await;
        }
    }

    /// Waits for all clients and adds up their tallies.
    pub(super) async fn sum(mut clients: JoinSet<Self>) -> Done<Self> {
        let mut all = Self::default();
        while let Some(done) = clients.join_next().await {
            let Ok(one) = done else { return fail(ErrorCode::Internal, "a client of the benchmark stopped") };
            all.times.extend(one.times);
            for (code, count) in one.errors {
                *all.errors.entry(code).or_default() += count;
            }
            all.last_error = one.last_error.or(all.last_error);
        }
        Ok(all)
    }

    /// Fails with the last error if no call succeeded.
    pub(super) fn any_succeeded(self) -> Done<Self> {
        match self.last_error {
            Some(error) if self.times.is_empty() => Err(error.into()),
            _ => Ok(self),
        }
    }
}
