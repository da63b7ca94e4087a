//! Limits failed logins for each address and login role. No credential can be guessed, so the limit protects the cluster
//! and the log.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use symbolon_client::Name;

use super::failure::Failure;

/// The number of failures that are allowed in a burst.
const BURST: u32 = 20;
/// After a burst, one failure is allowed per interval.
const INTERVAL: Duration = Duration::from_secs(1);
const MAX_SOURCES: usize = 50_000;

/// An address, and the role unless that is unknown.
pub(in crate::auth) type Source = (IpAddr, Option<Name>);

/// The network that a failure counts against, because one subscriber has a whole IPv6 network.
pub(in crate::auth) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

fn has_room(forgiven: Instant, now: Instant) -> bool {
    forgiven.saturating_duration_since(now) <= INTERVAL * (BURST - 1)
}

/// The limits of a broker, or of one owner. They are not shared, so that one tenant's failures never delay another's logins.
#[derive(Default)]
pub(in crate::auth) struct Limits {
    pub(in crate::auth) logins: Limiter,
    /// Counts the failed calls to issuers and API servers.
    calls: Limiter,
}

impl Limits {
    /// Makes a call to another server, unless too many have failed: anybody can cause one.
    pub(in crate::auth) async fn call<T>(
        &self,
        source: Source,
        call: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        if !self.calls.allows(&source, Instant::now()) {
            return Err(Failure::Limited);
        }
        call.await.inspect_err(|_| _ = self.calls.admits_failure(source, Instant::now()))
    }
}

/// A rate limiter, which keeps for each source the time at which all its failures are forgiven.
#[derive(Default)]
pub(in crate::auth) struct Limiter(Mutex<HashMap<Source, Instant>>);

impl Limiter {
    fn sources(&self) -> MutexGuard<'_, HashMap<Source, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::auth) fn allows(&self, source: &Source, now: Instant) -> bool {
        self.sources().get(source).is_none_or(|until| has_room(*until, now))
    }

    /// Counts a failure and returns `true`, unless the source is over its limit.
    pub(in crate::auth) fn admits_failure(&self, source: Source, now: Instant) -> bool {
        let mut sources = self.sources();
        if sources.len() >= MAX_SOURCES {
            // Keep the sources with the most failures.
            sources.retain(|_, until| until.saturating_duration_since(now) > INTERVAL * (BURST / 2));
            if sources.len() >= MAX_SOURCES / 2 {
                sources.clear();
            }
        }
        let until = sources.entry(source).or_insert(now);
        let is_admitted = has_room(*until, now);
        if is_admitted {
            *until = now.max(*until) + INTERVAL;
        }
        is_admitted
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_source_fails_twenty_times_and_then_once_a_second() {
        let source = |address: &str, role: &str| (network(address.parse().unwrap()), Name::new(role).ok());
        let limiter = Limiter::default();
        let now = Instant::now();
        let guesser = source("2001:db8::1", "ci");
        for _ in 0..BURST {
            assert!(limiter.admits_failure(guesser.clone(), now));
        }
        assert!(!limiter.admits_failure(guesser.clone(), now));
        assert!(!limiter.allows(&source("2001:db8::2", "ci"), now));
        assert!(
            limiter.allows(&source("2001:db8:0:1::1", "ci"), now)
                && limiter.allows(&source("2001:db8::1", "staff"), now)
        );
        assert!(limiter.allows(&guesser, now + INTERVAL));
    }
}
