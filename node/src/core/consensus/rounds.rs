//! Lets callers share a catch-up with the leader. Each gets the result of one that began after it arrived.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

/// Runs one catch-up at a time, for everyone who is waiting.
#[derive(Default)]
pub(super) struct Rounds {
    begun: AtomicU64,
    /// The result of the last round; `None` if it was cancelled.
    last: Mutex<Option<bool>>,
}

impl Rounds {
    /// Returns the result of a catch-up that began after this call. A caller that has to run the round itself awaits
    /// `pause`, during which others can still join, and then `catch_up`.
    pub(super) async fn join(&self, pause: impl Future<Output = ()>, catch_up: impl Future<Output = bool>) -> bool {
        let begun = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some(result) = last.filter(|_| self.begun.load(Ordering::SeqCst) != begun) {
            return result;
        }
        pause.await;
        *last = None;
        self.begun.fetch_add(1, Ordering::SeqCst);
        *last.insert(catch_up.await)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn nobody_gets_the_result_of_a_round_that_began_earlier() {
        let rounds = Rounds::default();
        let (finish, finished) = oneshot::channel();
        let mut first = Box::pin(rounds.join(ready(()), finished.map(|_| true)));
        assert_eq!((&mut first).now_or_never(), None);
        // The second runs the next round, and the third shares it.
        let mut later = [false, true].map(|result| Box::pin(rounds.join(ready(()), ready(result))));
        assert!(later.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        assert_eq!((finish.send(()), first.await), (Ok(()), true));
        assert_eq!(futures::future::join_all(later).await, [false, false]);
    }

    #[tokio::test]
    async fn a_cancelled_round_is_repeated() {
        let rounds = Rounds::default();
        let (resume, resumed) = oneshot::channel();
        assert!(!rounds.join(ready(()), ready(false)).await);
        let mut first = Box::pin(rounds.join(resumed.map(drop), pending()));
        let mut second = Box::pin(rounds.join(ready(()), ready(true)));
        assert_eq!([(&mut first).now_or_never(), (&mut second).now_or_never()], [None, None]);
        assert_eq!((resume.send(()), first.now_or_never()), (Ok(()), None));
        assert!(second.await);
    }
}
