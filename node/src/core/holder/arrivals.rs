//! Batch verification of requests that use keys. A request yields once to others that are ready to run, so batching
//! adds no delay.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::task::Poll;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::ClusterId;
use symbolon_protocol::request::{Command, SignedRequest, VerifiedRequest};
use tokio::sync::oneshot;

use crate::core::lock;

/// The largest batch. Nothing else runs on its thread while it is verified.
const BATCH: usize = 32;

type Verdict = Result<VerifiedRequest<Command>, Refusal>;

/// Unverified requests, oldest first.
pub(crate) struct Arrivals {
    cluster: ClusterId,
    waiting: Mutex<VecDeque<(SignedRequest, oneshot::Sender<Verdict>)>>,
}

impl Arrivals {
    pub(crate) fn new(cluster: ClusterId) -> Self {
        Self { cluster, waiting: Mutex::default() }
    }

    /// Verifies a request for signatures.
    pub(super) async fn verify_action(&self, request: &SignedRequest) -> Result<VerifiedRequest, Refusal> {
        self.verify(request).await?.into_action().map_err(|other| {
            Refusal::new(
                ErrorCode::InvalidArgument,
                format!("`{}` is not a request for signatures", other.body().action.name()),
            )
        })
    }

    /// Verifies a request in a batch with others, with the same result as [`SignedRequest::verify_command`].
    pub(super) async fn verify(&self, request: &SignedRequest) -> Verdict {
        let (sender, receiver) = oneshot::channel();
        lock(&self.waiting).push_back((request.clone(), sender));
        requeue().await;
        // If none is left, another thread is verifying this one.
        while receiver.is_empty() && self.verify_oldest() {}
        receiver
            .await
            .map_err(|_| Refusal::new(ErrorCode::Internal, "the verification of a request ended without a result"))?
    }

    /// Verifies one batch of the oldest waiting requests. Returns whether any were waiting.
    fn verify_oldest(&self) -> bool {
        let (requests, sender): (Vec<_>, Vec<_>) = {
            let mut waiting = lock(&self.waiting);
            std::iter::from_fn(|| waiting.pop_front()).filter(|(_, sender)| !sender.is_closed()).take(BATCH).unzip()
        };
        for (verdict, sender) in SignedRequest::verify_all(&requests, &self.cluster).into_iter().zip(sender) {
            // The caller may have gone.
            let _ = sender.send(verdict);
        }
        !requests.is_empty()
    }
}

/// Moves to the back of the run queue. The runtime's `yield_now` would also poll for I/O.
async fn requeue() {
    let mut has_waited = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::core::holder::usage::tests::request;
    use crate::core::testing::genesis;

    #[tokio::test]
    async fn each_request_gets_its_own_verdict_whichever_is_polled_first() {
        let arrivals = Arrivals::new(genesis().cluster_id());
        let forged = |number| SignedRequest { signatures: request(999).1.signatures, ..request(number).1 };
        let requests: Vec<_> =
            (0..50).map(|number| if number % 3 == 1 { forged(number) } else { request(number).1 }).collect();
        let mut all: Vec<_> = requests.iter().map(|request| (request, Box::pin(arrivals.verify(request)))).collect();
        assert!(all.iter_mut().all(|(_, verdict)| verdict.now_or_never().is_none()));
        // The first caller goes away, and the last is polled first.
        drop(all.remove(0));
        for (request, verdict) in all.into_iter().rev() {
            let digest = |verdict: Verdict| verdict.map(|verified| verified.digest());
            assert_eq!(digest(verdict.await), digest(request.verify_command(&arrivals.cluster)));
            assert!(lock(&arrivals.waiting).is_empty());
        }
    }
}
