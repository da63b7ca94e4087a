//! Accepts connections: TLS, limits, and checks against requests from browsers.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use crate::base::exposure;
use hyper::StatusCode;
use hyper::http::uri::Authority;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use symbolon_client::Error;
use symbolon_files::escape;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::access::Access;
use super::api::{Api, ApiError};
use super::redaction::{redact, redact_operation};
use super::rejection::Rejection;
use super::request::Request;
use super::response::{Response, respond};
use crate::auth::credentials::Credentials;
use crate::base::audit::{self, Entry, Peer, Unwritable};
use crate::base::error::misconfigured;
use crate::base::metrics::{METRICS, Outcome, Service};
use crate::base::{calls, socket};

/// Connections of one listener. More wait to be accepted.
const MAX_CONNECTIONS: usize = 1024;
/// Requests that all listeners work on at once.
const MAX_REQUESTS: u32 = 1024;
/// Requests at once on one HTTP/2 connection.
const MAX_STREAMS: u32 = 128;
const HEADER_BYTES: u16 = 32 * 1024;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than clients keep idle connections, so that they are the ones to close them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// For the last requests of an idle connection. The slowest is a first ECDSA signature.
const DRAIN_TIMEOUT: Duration = Duration::from_mins(5);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

static OPEN_REQUESTS: Semaphore = Semaphore::const_new(MAX_REQUESTS as usize);

/// Gives changes that take several steps a moment to complete.
pub(crate) async fn finish_open_requests() {
    let _ = timeout(SHUTDOWN_TIMEOUT, OPEN_REQUESTS.acquire_many(MAX_REQUESTS)).await;
}

pub(crate) struct Listener {
    service: Service,
    listener: TcpListener,
    access: watch::Receiver<Arc<Access>>,
}

impl Listener {
    pub(crate) async fn bind(
        service: Service,
        address: &str,
        access: watch::Receiver<Arc<Access>>,
    ) -> Result<Self, Error> {
        let name = service.name();
        let shown = escape::excerpt(address);
        let address = socket::resolve(name, address).await?;
        if access.borrow().tls.is_none() && !address.ip().is_loopback() {
            let hint = "set [tls] in the file of --config; `symbolon-agent --init DIR` writes one";
            return Err(misconfigured(format!("--{name} {shown} is not on loopback, so it needs TLS"), hint));
        }
        exposure::note_listener(name, address);
        Ok(Self { service, listener: socket::listen(address).await?, access })
    }

    pub(crate) async fn serve(self, api: impl Api) {
        let Self { service, listener, access } = self;
        METRICS.register(service);
        let name = service.name();
        let scheme = if access.borrow().tls.is_some() { "https" } else { "http" };
        let address = listener.local_addr();
        tracing::info!(
            "listening: --{name} on {scheme}://{}",
            address.map(|address| address.to_string()).unwrap_or_default()
        );
        let server = Arc::new(Server { service, api, access });
        socket::accept_forever(
            MAX_CONNECTIONS,
            || listener.accept(),
            |(stream, peer)| Arc::clone(&server).connection(stream, peer.ip()),
        )
        .await;
    }
}

struct Server<A> {
    service: Service,
    api: A,
    access: watch::Receiver<Arc<Access>>,
}

impl<A: Api> Server<A> {
    async fn connection(self: Arc<Self>, stream: TcpStream, peer: IpAddr) -> std::io::Result<()> {
        stream.set_nodelay(true)?;
        let tls = self.access.borrow().tls.clone();
        match tls {
            // A probe of the port.
            Some(_) if timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut [0])).await?? == 0 => {}
            Some(_) if starts_with_plain_http(&stream).await? => return refuse_plain_http(stream).await,
            Some(mut tls) => {
                let protocols = A::SERVES_HTTP2.then_some("h2").into_iter().chain(["http/1.1"]);
                tls.alpn_protocols = protocols.map(Vec::from).collect();
                let handshake = TlsAcceptor::from(Arc::new(tls)).accept(stream);
                self.requests(timeout(HANDSHAKE_TIMEOUT, handshake).await??, peer).await;
            }
            None => self.requests(stream, peer).await,
        }
        Ok(())
    }

    async fn requests(self: Arc<Self>, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, peer: IpAddr) {
        let activity = Notify::new();
        let service = service_fn(|request| {
            activity.notify_one();
            let server = Arc::clone(&self);
            async move {
                let permit = OPEN_REQUESTS.acquire().await;
                // In a task of its own, so that a client that hangs up does not leave a change half done.
                let task =
                    tokio::spawn(async move { (server.answer(Request::new(peer, request)).await, drop(permit)).0 });
                Ok::<_, Infallible>(task.await.unwrap_or_else(|_| respond(500, "text/plain", String::new())))
            }
        });
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(HEADER_BYTES.into());
        builder.http2().max_header_list_size(HEADER_BYTES.into()).max_concurrent_streams(MAX_STREAMS);
        let builder = if A::SERVES_HTTP2 { builder } else { builder.http1_only() };
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        loop {
            tokio::select! {
                // Idle and dropped connections end in errors too, which are not worth a line.
                _ = connection.as_mut() => return,
                active = timeout(IDLE_TIMEOUT, activity.notified()) => if active.is_err() { break },
            }
        }
        connection.as_mut().graceful_shutdown();
        let _ = timeout(DRAIN_TIMEOUT, connection).await;
    }

    async fn answer(&self, mut request: Request) -> Response {
        let access = Arc::clone(&self.access.borrow());
        let is_probe = matches!(request.method(), "GET" | "HEAD") && A::PROBES.contains(&request.path());
        let peer = Peer::Network { address: request.peer() };
        let result = {
            let call = pin!(self.call(&access, &mut request));
            if is_probe {
                match audit::check_writable().await {
                    Ok(()) => call.await,
                    Err(unwritable) => Err(unwritable.into()),
                }
            } else {
                calls::serve(self.service, peer, call, |result| Some(Outcome::of_status(status(result)))).await
            }
        };
        request.discard_body().await;
        result.unwrap_or_else(|Failed(error)| {
            self.warn(&request, &error);
            A::adapt_error(&request, &error).unwrap_or_else(|| error.response())
        })
    }

    async fn call(&self, access: &Access, request: &mut Request) -> Result<Response, Failed<A::Error>> {
        // The server's own limit is that of a buffer, which may be larger.
        let header_bytes: usize = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let result = match admit(access, request) {
            _ if header_bytes > HEADER_BYTES.into() => {
                Ok(respond(431, "text/plain", format!("the headers exceed {HEADER_BYTES} bytes\n")))
            }
            Ok(()) => self.api.handle(access, request).await,
            Err(rejection) => Err(rejection.into()),
        }
        .map_err(Failed);
        audit::note(|entry| complete(entry, &access.credentials, request, &result));
        result
    }

    fn warn(&self, request: &Request, error: &A::Error) {
        let status = error.status();
        if let Some(message) = error.log_message().filter(|_| status != StatusCode::NOT_FOUND) {
            // Older Vault clients put a token into these paths.
            let path = if request.decoded_path().contains("/auth/") { "/v1/auth/..." } else { request.path() };
            let method = escape::excerpt(request.method());
            let path = escape::excerpt(path);
            tracing::warn!("{}: {method} {path}: {status} {}", self.service.name(), escape::line(message));
        }
    }
}

/// The error of any API.
struct Failed<E>(E);

impl<E: ApiError> From<Unwritable> for Failed<E> {
    fn from(unwritable: Unwritable) -> Self {
        Self(Rejection::Unaudited(unwritable).into())
    }
}

fn status(result: &Result<Response, Failed<impl ApiError>>) -> u16 {
    result.as_ref().map_or_else(|Failed(error)| error.status(), |response| response.status().as_u16())
}

/// Fills in what the API has not noted itself, and redacts every text that the caller has chosen.
fn complete(
    entry: &mut Entry,
    credentials: &Credentials,
    request: &Request,
    result: &Result<Response, Failed<impl ApiError>>,
) {
    let status = status(result);
    entry.status = Some(status);
    entry.error = result.as_ref().err().and_then(|Failed(error)| error.code());
    entry.operation.get_or_insert_with(|| request.method().to_owned());
    entry.path.get_or_insert_with(|| request.decoded_path());
    let outcome = Outcome::of_status(status);
    let is_token = |text: &str| credentials.looks_like_token(text);
    entry.operation = entry.operation.as_deref().map(|operation| redact_operation(operation, outcome, is_token));
    for text in [&mut entry.namespace, &mut entry.path].into_iter().flatten() {
        *text = redact(text, outcome, is_token);
    }
}

/// A TLS record starts with a control character, and a request with its method.
async fn starts_with_plain_http(stream: &TcpStream) -> std::io::Result<bool> {
    let mut first = [0];
    timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first)).await??;
    Ok(first.iter().all(u8::is_ascii_uppercase))
}

async fn refuse_plain_http(mut stream: TcpStream) -> std::io::Result<()> {
    use tokio::io::AsyncWriteExt as _;
    stream
        .write_all(b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\nthis port needs TLS: use https://\n")
        .await?;
    stream.shutdown().await?;
    // Closing with unread input would reset the connection before the client has the answer.
    let _ = timeout(HANDSHAKE_TIMEOUT, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
    Err(std::io::Error::other("a client sent plain HTTP to a port with TLS"))
}

fn admit(access: &Access, request: &Request) -> Result<(), Rejection> {
    if request.headers().contains_key("origin") {
        return Err(Rejection::Forbidden("requests from web pages are refused"));
    }
    // With TLS, the certificate already keeps a rebound name from reaching the agent.
    if (access.tls.is_some() && access.hosts.is_empty()) || is_known_host(request.host(), &access.hosts) {
        return Ok(());
    }
    Err(Rejection::Forbidden("the Host header is not among `hosts` in the agent's configuration"))
}

fn is_known_host(header: &str, hosts: &[String]) -> bool {
    let Ok(authority) = header.parse::<Authority>() else { return false };
    let host = authority.host();
    // A configured port says nothing about rebinding.
    let known = hosts.iter().map(|known| known.rsplit_once(':').map_or(known.as_str(), |(name, _)| name));
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || known.chain(["localhost"]).any(|known| known.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_configured_names_are_known_hosts() {
        let hosts = ["kms.example".to_owned(), "port.example:8200".to_owned()];
        for host in ["127.0.0.1:8200", "[::1]:1", "localhost", "KMS.example:443", "port.example:8200"] {
            assert!(is_known_host(host, &hosts), "{host}");
        }
        for host in ["", "other.example", "localhost.example", "127.0.0.1.example:80", "localhost@other.example"] {
            assert!(!is_known_host(host, &hosts), "{host}");
        }
    }
}
