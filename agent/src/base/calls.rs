//! What every API does around a call: it counts the call, and records it in the audit log.

use std::pin::{Pin, pin};
use std::time::Instant;

use symbolon_client::Error;

use super::audit::{self, Peer, Unwritable};
use super::metrics::{METRICS, Outcome, Service};

/// Runs a call. `judge` gives its outcome, or `None` for a connection that ended without asking anything.
///
/// The call is pinned by its caller, because a future that is passed by value takes its size twice.
pub(crate) async fn serve<T, E: From<Unwritable>>(
    service: Service,
    peer: Peer,
    call: Pin<&mut impl Future<Output = Result<T, E>>>,
    judge: impl FnOnce(&Result<T, E>) -> Option<Outcome>,
) -> Result<T, E> {
    let started = Instant::now();
    let judged = pin!(async {
        let result = call.await;
        let outcome = judge(&result);
        audit::note(|entry| entry.outcome = outcome);
        (result, outcome)
    });
    let recorded = if audit::is_on() { Box::pin(audit::record(service, peer, judged)).await } else { Ok(judged.await) };
    let (result, outcome) = recorded.unwrap_or_else(|unwritable| (Err(unwritable.into()), Some(Outcome::Failed)));
    if let Some(outcome) = outcome {
        METRICS.count_call(service, outcome, started);
    }
    result
}

/// The judge of a call that fails with the cluster's errors.
pub(crate) fn by_error_code<T>(result: &Result<T, Error>) -> Option<Outcome> {
    audit::note(|entry| entry.error = result.as_ref().err().map(|error| error.code().row().name));
    Some(Outcome::of(result))
}
