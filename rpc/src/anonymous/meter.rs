//! The middleware that charges an anonymous connection for its calls and their messages.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use hyper::body::{Body as HttpBody, Bytes, Frame};
use hyper::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tower::{Layer, Service};

use super::{Account, OpenCall};
use crate::serve::PeerInfo;

/// The largest message that is charged for: tonic's default limit, and the highest of any service here. It refuses
/// longer messages without allocating.
const LARGEST_MESSAGE_BYTES: usize = 4 << 20;
/// The compression flag and length before each gRPC message.
const PREFIX_BYTES: usize = 5;

/// The layer for a server whose connections come from [`crate::serve::incoming_anonymous`].
#[derive(Debug, Clone, Copy)]
pub struct Meter;

impl<S> Layer<S> for Meter {
    type Service = Metered<S>;
    fn layer(&self, service: S) -> Metered<S> {
        Metered(service)
    }
}

/// A service behind [`Meter`].
#[derive(Debug, Clone)]
pub struct Metered<S>(S);

impl<S> Service<Request<Body>> for Metered<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<Response<Body>, S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let account = request.extensions().get::<PeerInfo>().map(|info| &info.account);
        let Some(account) = account.filter(|account| account.is_anonymous()).cloned() else {
            return Box::pin(self.0.call(request));
        };
        let call = match account.open_call() {
            Ok(call) => call,
            Err(evicted) => return Box::pin(async move { Ok(Status::from(evicted).into_http()) }),
        };
        let response = self.0.call(request.map(|body| Messages::wrap(body, account.clone(), None)));
        Box::pin(async move { Ok(response.await?.map(|body| Messages::wrap(body, account, Some(call)))) })
    }
}

/// A body that charges for each message at its prefix, which is when tonic allocates the whole announced length.
struct Messages {
    body: Body,
    account: Account,
    framing: Framing,
    /// Keeps the call charged until its response ends.
    _call: Option<OpenCall>,
}

impl Messages {
    fn wrap(body: Body, account: Account, call: Option<OpenCall>) -> Body {
        Body::new(Self { body, account, framing: Framing::default(), _call: call })
    }
}

impl HttpBody for Messages {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if self.account.is_anonymous()
            && let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref())
        {
            let announced = self.framing.announced(data);
            self.account.charge(announced).map_err(Status::from)?;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// The position in a stream of length-prefixed messages.
#[derive(Default)]
struct Framing {
    prefix_read: usize,
    length: u32,
    /// Bytes until the next prefix.
    remaining: usize,
}

impl Framing {
    /// The total length of the messages whose prefixes end in `data`.
    fn announced(&mut self, mut data: &[u8]) -> usize {
        let mut total = 0_usize;
        loop {
            let skipped = self.remaining.min(data.len());
            self.remaining -= skipped;
            let Some([byte, rest @ ..]) = data.get(skipped..) else { return total };
            data = rest;
            // The fifth byte shifts the flag out.
            self.length = (self.length << 8) | u32::from(*byte);
            self.prefix_read = (self.prefix_read + 1) % PREFIX_BYTES;
            if self.prefix_read == 0 {
                self.remaining = usize::try_from(self.length).unwrap_or(usize::MAX);
                total = total.saturating_add(self.remaining.min(LARGEST_MESSAGE_BYTES));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_are_found_however_the_stream_is_split() {
        let stream = [[0, 0, 0, 0, 2, 9, 9].as_slice(), &[0; 5], &[1, 0, 0, 1, 0, 9]].concat();
        for size in 1..=stream.len() {
            let mut framing = Framing::default();
            assert_eq!(stream.chunks(size).map(|data| framing.announced(data)).sum::<usize>(), 258, "{size}");
        }
        assert_eq!(Framing::default().announced(&[0, 255, 255, 255, 255]), LARGEST_MESSAGE_BYTES);
    }
}
