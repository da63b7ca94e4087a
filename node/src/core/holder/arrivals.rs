//! Requests for signatures that arrive together are verified together. Nobody waits for company: a request lets those go first that are
//! ready to run, and one that comes alone is verified at once.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::task::Poll;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::ClusterId;
use symbolon_protocol::request::{SignedRequest, VerifiedRequest};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::core::lock;

/// Requests that are verified in one go, while nothing else runs.
const BATCH: usize = 32;

type Verdict = Result<VerifiedRequest, Refusal>;

/// Requests that are not verified yet, the oldest first.
pub(crate) struct Arrivals {
    cluster: ClusterId,
    waiting: Mutex<VecDeque<(SignedRequest, oneshot::Sender<Verdict>)>>,
}

impl Arrivals {
    pub(crate) fn new(cluster: ClusterId) -> Self {
        Self { cluster, waiting: Mutex::default() }
    }

    /// What [`SignedRequest::verify`] says.
    pub(super) async fn verify(&self, request: &SignedRequest) -> Verdict {
        let (tell, mut told) = oneshot::channel();
        lock(&self.waiting).push_back((request.clone(), tell));
        after_those_that_are_ready().await;
        loop {
            match told.try_recv() {
                Ok(verdict) => return verdict,
                Err(TryRecvError::Empty) => self.verify_oldest(),
                Err(TryRecvError::Closed) => return Err(Refusal::new(ErrorCode::Internal, "a request got no verdict")),
            }
        }
    }

    fn verify_oldest(&self) {
        let mut waiting = lock(&self.waiting);
        let wanted = std::iter::from_fn(|| waiting.pop_front()).filter(|(_, tell)| !tell.is_closed());
        let (requests, tell): (Vec<_>, Vec<_>) = wanted.take(BATCH).unzip();
        for (verdict, tell) in SignedRequest::verify_batch(&requests, &self.cluster).into_iter().zip(tell) {
            // Somebody who went away does not need to know.
            let _ = tell.send(verdict);
        }
    }
}

/// Goes to the end of the queue of tasks. The runtime's own `yield_now` would ask the kernel for news first.
async fn after_those_that_are_ready() {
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
    async fn whoever_arrives_gets_its_own_verdict_from_whoever_goes_on_first() {
        let arrivals = Arrivals::new(genesis().cluster_id());
        let forged = |number| SignedRequest { signatures: request(999).1.signatures, ..request(number).1 };
        let requests: Vec<_> =
            (0..50).map(|number| if number % 3 == 1 { forged(number) } else { request(number).1 }).collect();
        let mut all: Vec<_> = requests.iter().map(|request| (request, Box::pin(arrivals.verify(request)))).collect();
        assert!(all.iter_mut().all(|(_, verdict)| verdict.now_or_never().is_none()));
        // The first one goes away, and the last one goes on first.
        drop(all.remove(0));
        for (request, verdict) in all.into_iter().rev() {
            let digest = |verdict: Verdict| verdict.map(|verified| verified.digest());
            assert_eq!(digest(verdict.await), digest(request.verify(&arrivals.cluster)));
            assert!(lock(&arrivals.waiting).is_empty());
        }
    }
}
