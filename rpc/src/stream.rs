//! The server side of streamed signing requests. Each is answered like a call of its own.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::anonymous::Account;
use crate::serve::PeerInfo;
use crate::v1::{NumberedCall, NumberedReply, Refused, SignCall, SignReply};

/// The stream of replies, in the order in which they become ready.
pub type Replies = Pin<Box<dyn Stream<Item = Result<NumberedReply, Status>> + Send>>;

/// The queue of finished replies. Each holds its request's permit until it is sent, so a client that does not read its
/// replies gets no more requests read.
type Ready = mpsc::UnboundedSender<(Result<NumberedReply, Status>, OwnedSemaphorePermit)>;

impl NumberedReply {
    fn new(number: u64, result: Result<SignReply, Status>) -> Self {
        let refused = result.as_ref().err().map(|status| Refused {
            code: status.code().into(),
            message: status.message().to_owned(),
            details: status.details().to_vec().into(),
        });
        Self { number, reply: result.ok(), refused }
    }

    /// Converts the reply to the result that a unary call would have had.
    ///
    /// # Errors
    /// The status of a request that was refused.
    pub fn result(self) -> Result<SignReply, Status> {
        let Refused { code, message, details } = self.refused.unwrap_or_default();
        self.reply.ok_or_else(|| Status::with_details(Code::from_i32(code), message, details))
    }
}

/// Answers each request of a stream with `sign`, [`STREAMED`](crate::serve::STREAMED) of a connection at a time.
///
/// # Errors
/// When the connection is not one of [`incoming`](crate::serve::incoming).
pub fn answer<F>(
    request: Request<Streaming<NumberedCall>>,
    sign: impl Fn(SignCall) -> F + Send + 'static,
) -> Result<Response<Replies>, Status>
where
    F: Future<Output = Result<SignReply, Status>> + Send + 'static,
{
    let info = request.extensions().get::<PeerInfo>().cloned();
    let PeerInfo { permits, account, .. } =
        info.ok_or_else(|| Status::internal("the connection has no peer information"))?;
    let sign = move |call| metered(&account, sign(call));
    Ok(Response::new(replies(request.into_inner(), permits, sign)))
}

/// Charges an anonymous connection for a request in its stream as for a call.
fn metered<F>(account: &Account, signed: F) -> impl Future<Output = F::Output> + use<F>
where
    F: Future<Output = Result<SignReply, Status>>,
{
    // Boxed, or it would be copied with everything around it.
    let charged = account.open_call().map(|call| (call, Box::pin(signed)));
    async move {
        let (_call, signed) = charged?;
        signed.await
    }
}

/// Starts answering a stream of requests. Dropping the returned stream cancels the work.
fn replies<F>(
    calls: impl Stream<Item = Result<NumberedCall, Status>> + Send + Unpin + 'static,
    permits: Arc<Semaphore>,
    sign: impl Fn(SignCall) -> F + Send + 'static,
) -> Replies
where
    F: Future<Output = Result<SignReply, Status>> + Send + 'static,
{
    let (ready, replies) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        tokio::select! {
            () = ready.closed() => {}
            () = work(calls, permits, sign, &ready) => {}
        }
    });
    Box::pin(UnboundedReceiverStream::new(replies).map(|(reply, _permit)| reply))
}

async fn work<F>(
    mut calls: impl Stream<Item = Result<NumberedCall, Status>> + Unpin,
    permits: Arc<Semaphore>,
    sign: impl Fn(SignCall) -> F,
    ready: &Ready,
) where
    F: Future<Output = Result<SignReply, Status>> + Send + 'static,
{
    let mut working = JoinSet::new();
    // The permit comes first: a request that has not been read takes no memory here.
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await
        && let Some(call) = calls.next().await
    {
        let NumberedCall { number, call, timeout_ms } = match call {
            Ok(call) => call,
            Err(broken) => return drop(ready.send((Err(broken), permit))),
        };
        let limit = if timeout_ms == 0 { Duration::MAX } else { Duration::from_millis(timeout_ms.into()) };
        let signed = tokio::time::timeout(limit, sign(call.unwrap_or_default()));
        let ready = ready.clone();
        working.spawn(async move {
            let result = signed.await.unwrap_or_else(|_| Err(Status::deadline_exceeded("the request timed out")));
            // A failed send means that the client has gone.
            let _ = ready.send((Ok(NumberedReply::new(number, result)), permit));
        });
        while working.try_join_next().is_some() {}
    }
    while working.join_next().await.is_some() {}
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use symbolon_protocol::error::{ErrorCode, Refusal};

    use super::*;
    use crate::convert::{from_status, to_status};

    /// A request with as many messages as its number says.
    fn call(number: u8, timeout_ms: u32) -> Result<NumberedCall, Status> {
        let call = SignCall { messages: vec![Vec::new().into(); number.into()], ..SignCall::default() };
        Ok(NumberedCall { number: number.into(), call: Some(call), timeout_ms })
    }

    /// Everything that can run has run.
    async fn settled() {
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_request_that_hangs_or_is_refused_concerns_no_other() {
        let sign = |call: SignCall| async move {
            match call.messages.len() {
                0 | 3 => std::future::pending().await,
                1 => Err(to_status(&Refusal::new(ErrorCode::Overloaded, "later"))),
                _ => Ok(SignReply { version: 7, ..SignReply::default() }),
            }
        };
        let permits = Arc::new(Semaphore::new(2));
        let calls = tokio_stream::iter([call(0, 0), call(1, 0), call(2, 0), call(3, 1)]);
        let read = |reply: NumberedReply| {
            (
                reply.number,
                reply.result().map(|reply| reply.version).map_err(|status| (status.code(), from_status(&status).code)),
            )
        };
        let got: Vec<_> =
            replies(calls, Arc::clone(&permits), sign).take(3).map(|reply| read(reply.unwrap())).collect().await;
        let later = (Code::ResourceExhausted, ErrorCode::Overloaded);
        let over = (Code::DeadlineExceeded, ErrorCode::DeadlineExceeded);
        assert_eq!(got, [(1, Err(later)), (2, Ok(7)), (3, Err(over))]);
        settled().await;
        assert_eq!(permits.available_permits(), 2, "the first one ends with the stream");
    }

    #[tokio::test]
    async fn who_does_not_read_gets_no_more_work_done_by_more_streams() {
        let permits = Arc::new(Semaphore::new(4));
        let begun = Arc::new(AtomicUsize::new(0));
        let [one, other] = [(); 2].map(|()| {
            let begun = Arc::clone(&begun);
            replies(tokio_stream::iter((0..50).map(|number| call(number, 0))), Arc::clone(&permits), move |_| {
                begun.fetch_add(1, Ordering::SeqCst);
                std::future::ready(Ok(SignReply::default()))
            })
        });
        settled().await;
        assert_eq!(begun.load(Ordering::SeqCst), 4);
        assert_eq!(one.merge(other).collect::<Vec<_>>().await.len(), 100);
    }
}
