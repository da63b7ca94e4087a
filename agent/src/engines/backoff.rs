//! Backs off after a failure, by repeating it to callers for a moment. Some callers need no token, and must not
//! multiply the load on a cluster that is in trouble.

use std::time::{Duration, Instant};

use super::error::{Error, Result};
use crate::backend::Age;

const PAUSE: Duration = Duration::from_secs(1);

/// Remembers the last failure of some work, so that it is not retried at once.
#[derive(Default)]
pub(super) struct Backoff(Option<(Instant, Error)>);

impl Backoff {
    /// Does the work, unless it has just failed and a recent answer will do.
    pub(super) async fn attempt<T>(&mut self, age: Age, work: impl Future<Output = Result<T>>) -> Result<T> {
        if let Some((_, error)) = self.0.as_ref().filter(|(at, _)| age == Age::Recent && at.elapsed() < PAUSE) {
            return Err(error.clone());
        }
        let result = work.await;
        self.0 = result.as_ref().err().map(|error| (Instant::now(), error.clone()));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engines::error::ErrorKind;

    #[tokio::test]
    async fn a_failure_is_repeated_until_it_is_old_or_a_fresh_attempt_succeeds() {
        let mut backoff = Backoff::default();
        let fails = || async { Err::<(), _>(Error::new(ErrorKind::Unavailable, "down")) };
        let works = || async { Ok(()) };
        assert!(backoff.attempt(Age::Recent, fails()).await.is_err());
        assert!(backoff.attempt(Age::Recent, works()).await.is_err_and(|error| error.message == "down"));
        assert!(backoff.attempt(Age::Fresh, works()).await.is_ok());
        assert!(backoff.attempt(Age::Recent, works()).await.is_ok());

        backoff.0 = Instant::now().checked_sub(PAUSE).map(|at| (at, Error::new(ErrorKind::Unavailable, "down")));
        assert!(backoff.attempt(Age::Recent, works()).await.is_ok());
    }
}
