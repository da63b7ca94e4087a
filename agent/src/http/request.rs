//! A request whose body is read only on demand, so that it can be authenticated first.

use std::io::Read as _;
use std::net::IpAddr;
use std::time::Duration;

use flate2::bufread::MultiGzDecoder;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Uri, Version};
use percent_encoding::percent_decode_str;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::rejection::Rejection;
use crate::base::fields::{Bytes, Fields};

/// Larger bodies share [`LARGE_BODIES`].
const SMALL_BODY: usize = 64 * 1024;
/// A body without a declared length reserves this much, and has no more.
const CHUNKED_BODY: usize = 4 << 20;
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const DISCARD_TIMEOUT: Duration = Duration::from_secs(3);

/// Bytes of large bodies that are worked on at once. No API has a higher limit.
static LARGE_BODIES: Semaphore = Semaphore::const_new(32 << 20);

pub(crate) struct Request {
    peer: IpAddr,
    head: Parts,
    body: Incoming,
    memory: Option<SemaphorePermit<'static>>,
}

impl Request {
    pub(super) fn new(peer: IpAddr, request: hyper::Request<Incoming>) -> Self {
        let (head, body) = request.into_parts();
        Self { peer, head, body, memory: None }
    }

    pub(crate) const fn peer(&self) -> IpAddr {
        self.peer
    }

    pub(crate) fn method(&self) -> &str {
        self.head.method.as_str()
    }

    pub(crate) const fn uri(&self) -> &Uri {
        &self.head.uri
    }

    /// As it was sent.
    pub(crate) fn path(&self) -> &str {
        self.head.uri.path()
    }

    pub(crate) fn decoded_path(&self) -> String {
        percent_decode_str(self.path()).decode_utf8_lossy().into_owned()
    }

    pub(crate) fn query(&self) -> Fields {
        Fields::of_form(self.head.uri.query().unwrap_or_default().as_bytes())
    }

    pub(crate) const fn headers(&self) -> &HeaderMap {
        &self.head.headers
    }

    /// None if it is empty.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.headers.get(name)?.to_str().ok().filter(|value| !value.is_empty())
    }

    /// The host and port that the client addressed.
    pub(super) fn host(&self) -> &str {
        self.header("host").or_else(|| Some(self.head.uri.authority()?.as_str())).unwrap_or_default()
    }

    pub(crate) fn bearer_token(&self) -> Option<&str> {
        let (scheme, token) = self.header("authorization")?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    }

    pub(crate) async fn body(&mut self, limit: usize) -> Result<Bytes, Rejection> {
        let declared = self.body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        let limit = if declared.is_some() { limit } else { limit.min(CHUNKED_BODY) };
        if declared.is_some_and(|bytes| bytes > limit) {
            return Err(Rejection::TooLarge(limit));
        }
        let read = async {
            let mut body = Bytes::new(Vec::with_capacity(declared.unwrap_or(0).min(SMALL_BODY)));
            while let Some(frame) = self.body.frame().await {
                let Ok(data) = frame.map_err(|_| Rejection::Incomplete)?.into_data() else { continue };
                let size = body.len() + data.len();
                if size > limit {
                    return Err(Rejection::TooLarge(limit));
                }
                if size > SMALL_BODY && self.memory.is_none() {
                    self.reserve(declared.unwrap_or(limit)).await?;
                }
                body.extend_from_slice(&data);
            }
            Ok(body)
        };
        timeout(BODY_TIMEOUT, read).await.unwrap_or(Err(Rejection::Incomplete))
    }

    /// Decompresses a body as `header` says. The result has at most `limit` bytes.
    pub(crate) async fn inflate(&mut self, body: Bytes, header: &str, limit: usize) -> Result<Bytes, Rejection> {
        let is = |name: &str| self.header(header).unwrap_or("identity").eq_ignore_ascii_case(name);
        if is("identity") || body.is_empty() {
            return Ok(body);
        }
        if !is("gzip") {
            return Err(Rejection::Encoding("the only supported compression is gzip"));
        }
        self.reserve(limit).await?;
        let mut inflated = Bytes::default();
        let read = MultiGzDecoder::new(body.as_slice()).take(limit as u64 + 1).read_to_end(&mut inflated);
        match read.map_err(|_| Rejection::Encoding("the request body is not valid gzip"))? {
            size if size > limit => Err(Rejection::TooLarge(limit)),
            _ => Ok(inflated),
        }
    }

    /// Waits for a share of [`LARGE_BODIES`], in place of any earlier one.
    async fn reserve(&mut self, bytes: usize) -> Result<(), Rejection> {
        let permits = u32::try_from(bytes).map_err(|_| Rejection::TooLarge(bytes))?;
        self.memory = None;
        self.memory =
            timeout(MEMORY_TIMEOUT, LARGE_BODIES.acquire_many(permits)).await.map_err(|_| Rejection::Busy)?.ok();
        Ok(())
    }

    /// A client that is still sending would see a reset connection in place of the error. HTTP/2 ends only the stream.
    pub(super) async fn discard_body(&mut self) {
        if self.head.version < Version::HTTP_2
            && !self.body.is_end_stream()
            && !self.head.headers.contains_key("expect")
        {
            let _ = timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = self.body.frame().await {} }).await;
        }
    }
}
