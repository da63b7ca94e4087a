//! What the concurrent clients of a benchmark saw.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Serialize;
use symbolon_client::{Client, Error};
use symbolon_protocol::error::ErrorCode;
use tokio::task::JoinSet;

use super::figures::{Times, rounded};
use crate::cli::common::out::{Done, fail};

/// Pause of a client after an error, so that a cluster that refuses is not asked in a tight loop.
const AFTER_ERROR: Duration = Duration::from_millis(50);

/// The rate and latency of calls.
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    pub(super) per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    errors: u64,
    error_codes: BTreeMap<&'static str, u64>,
}

impl std::fmt::Display for Measured {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { per_second, p50_ms, p99_ms, errors, .. } = self;
        write!(f, "{per_second:.0} per second, p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, {errors} errors")
    }
}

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

    /// Has each of some clients repeat a call for a time. Each begins at another node, over the same connections.
    pub(super) async fn of_calls<F, T>(
        client: &Client,
        (clients, seconds): (u32, u32),
        call: impl Fn(Arc<Client>) -> F + Clone + Send + 'static,
    ) -> Done<Measured>
    where
        F: Future<Output = Result<T, Error>> + Send,
        T: Send,
    {
        let started = Instant::now();
        let mut tasks = JoinSet::new();
        for number in 0..clients {
            let client = Arc::new(client.starting_at(usize::try_from(number).unwrap_or(0)));
            let call = call.clone();
            tasks.spawn(async move {
                let mut tally = Self::default();
                while started.elapsed().as_secs() < seconds.into() {
                    tally.note_and_back_off(Instant::now(), call(Arc::clone(&client)).await).await;
                }
                tally
            });
        }
        let Self { times, errors, .. } = Self::sum(tasks).await?.any_succeeded()?;
        let per_second = rounded(times.len() as f64 / started.elapsed().as_secs_f64());
        let times = Times::new(times);
        Ok(Measured {
            per_second,
            p50_ms: times.percentile_ms(50),
            p99_ms: times.percentile_ms(99),
            errors: errors.values().sum(),
            error_codes: errors,
        })
    }

    /// Fails with the last error if no call succeeded.
    pub(super) fn any_succeeded(self) -> Done<Self> {
        match self.last_error {
            Some(error) if self.times.is_empty() => Err(error.into()),
            _ => Ok(self),
        }
    }
}
