//! One HTTP request, to a webhook or an identity provider. Redirects are left to the caller.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use http_body_util::{BodyExt as _, Limited};
pub use hyper::Uri;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, LOCATION, RETRY_AFTER, USER_AGENT};
use hyper::http::request::Builder;
use hyper::http::uri::Authority;
use hyper::upgrade::Upgraded;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use symbolon_files::{input, text};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;

use crate::connect::race;

/// Where systems keep the certification authorities that they trust.
const AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The destination of HTTP requests. Its URL is never displayed, because many URLs hold a secret.
pub struct Receiver {
    /// Host and port, as they are dialled.
    address: (String, u16),
    /// The value of the `Host` header.
    host: String,
    path: String,
    /// The TLS client and server name; `None` for plain HTTP.
    tls: Option<(TlsConnector, ServerName<'static>)>,
    /// The host and port of an HTTP proxy.
    proxy: Option<(String, u16)>,
}

/// The status and headers that a webhook's sender needs from a response.
#[derive(Debug)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The `Retry-After` header.
    pub retry_after: Option<String>,
}

/// A response with its body.
#[non_exhaustive]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The `Location` header of a redirect.
    pub location: Option<String>,
    /// The body, which may hold secrets.
    pub body: Vec<u8>,
}

/// Why a [`Receiver`] cannot be made. It never holds the URL.
#[derive(Debug)]
#[non_exhaustive]
pub enum ReceiverError {
    /// The URL is `http://` to another host, and that was not allowed.
    Unencrypted,
    /// The URL or the file of certification authorities is unusable.
    Invalid(String),
}

impl fmt::Display for ReceiverError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unencrypted => "sending events unencrypted to another host requires allow_http = true",
            Self::Invalid(problem) => problem,
        })
    }
}

impl std::error::Error for ReceiverError {}

impl fmt::Debug for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Receiver(not shown)")
    }
}

impl Receiver {
    /// Parses a URL as [`Receiver::parse`] does, and returns any error as text.
    ///
    /// # Errors
    /// When the URL or the TLS configuration is unusable, or plain HTTP is not allowed. The error omits the URL.
    pub fn new(url: &str, authorities: Option<&Path>, allow_http: bool) -> Result<Self, String> {
        Self::parse(url, authorities, allow_http).map_err(|error| error.to_string())
    }

    /// Parses a URL. For HTTPS it loads the trusted authorities from the given file, or else from the system.
    ///
    /// # Errors
    /// When the URL or the TLS configuration is unusable, or plain HTTP is not allowed. The error omits the URL.
    pub fn parse(url: &str, authorities: Option<&Path>, allow_http: bool) -> Result<Self, ReceiverError> {
        Self::parse_with(url, || tls_config(authorities), allow_http)
    }

    /// Parses a URL, with a TLS configuration that the caller supplies. `tls` is called only for HTTPS.
    ///
    /// # Errors
    /// When the URL or the TLS configuration is unusable, or plain HTTP is not allowed. The error omits the URL.
    pub fn parse_with(
        url: &str,
        tls: impl FnOnce() -> Result<ClientConfig, String>,
        allow_http: bool,
    ) -> Result<Self, ReceiverError> {
        use ReceiverError::{Invalid, Unencrypted};
        let wrong = || Invalid("the URL must begin with https:// and name a host".to_owned());
        let uri: Uri = url.parse().map_err(|_| wrong())?;
        let authority = uri.authority().ok_or_else(wrong)?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let is_tls = match uri.scheme_str() {
            Some("https") => true,
            Some("http") if allow_http || is_loopback(&host) => false,
            Some("http") => return Err(Unencrypted),
            _ => return Err(wrong()),
        };
        if authority.as_str().contains('@') {
            return Err(Invalid("a name or password in the URL is not supported".to_owned()));
        }
        let tls = if is_tls {
            let name = ServerName::try_from(host.clone()).map_err(|_| wrong())?;
            Some((TlsConnector::from(Arc::new(tls().map_err(Invalid)?)), name))
        } else {
            None
        };
        let port = port(authority).map_err(Invalid)?.unwrap_or(if is_tls { 443 } else { 80 });
        // Unlike `path_and_query`, `path` is never empty.
        let path = uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path()));
        Ok(Self { address: (host, port), host: authority.as_str().to_owned(), path, tls, proxy: None })
    }

    /// Routes requests through a tunnel of the proxy at `http://HOST:PORT`. A receiver without TLS is still reached
    /// directly, since the proxy would see everything.
    ///
    /// # Errors
    /// When `proxy` does not have the form `http://HOST:PORT`.
    pub fn through(self, proxy: &str) -> Result<Self, ReceiverError> {
        let wrong = || "a proxy is given as http://HOST:PORT, without a name or password".to_owned();
        let allow_http = true;
        let proxy = Self::parse_with(proxy, || Err(wrong()), allow_http).ok().filter(|proxy| proxy.path == "/");
        let proxy = proxy.ok_or_else(|| ReceiverError::Invalid(wrong()))?;
        Ok(Self { proxy: self.tls.is_some().then_some(proxy.address), ..self })
    }

    /// Sends a JSON body in a POST. The caller sets the timeout.
    ///
    /// # Errors
    /// When the connection or the HTTP exchange fails. An error status is not an error here.
    pub async fn post(
        &self,
        headers: impl Iterator<Item = (&'static str, String)>,
        body: String,
    ) -> Result<Reply, String> {
        let request = self.request(Method::POST, headers).header(CONTENT_TYPE, "application/json");
        let answer = self.send(request, body, None).await?;
        let retry_after = answer.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()).map(str::to_owned);
        Ok(Reply { status: answer.status().as_u16(), retry_after })
    }

    /// Sends a GET, or a POST of a content type and a body. Returns the status and the body of the response, which has
    /// at most `limit` bytes. The caller sets the timeout.
    ///
    /// # Errors
    /// When the connection or the HTTP exchange fails. An error status is not an error here.
    pub async fn fetch(
        &self,
        headers: impl Iterator<Item = (&'static str, String)>,
        body: Option<(&'static str, String)>,
        limit: usize,
    ) -> Result<(u16, Vec<u8>), String> {
        let answer = self.call(headers, body, limit).await?;
        Ok((answer.status, answer.body))
    }

    /// Sends a GET or a POST as [`Receiver::fetch`] does, and also returns the target of a redirect.
    ///
    /// # Errors
    /// When the connection or the HTTP exchange fails. An error status is not an error here.
    pub async fn call(
        &self,
        headers: impl Iterator<Item = (&'static str, String)>,
        body: Option<(&'static str, String)>,
        limit: usize,
    ) -> Result<Answer, String> {
        let (request, body) = match body {
            Some((kind, body)) => (self.request(Method::POST, headers).header(CONTENT_TYPE, kind), body),
            None => (self.request(Method::GET, headers), String::new()),
        };
        let answer = self.send(request, body, Some(limit)).await?;
        let location = answer.headers().get(LOCATION).filter(|_| answer.status().is_redirection());
        let location = location.and_then(|value| value.to_str().ok()).map(str::to_owned);
        Ok(Answer { status: answer.status().as_u16(), location, body: answer.into_body() })
    }

    /// Sends a DELETE, and returns the status. The caller sets the timeout.
    ///
    /// # Errors
    /// When the connection or the HTTP exchange fails. An error status is not an error here.
    pub async fn delete(&self, headers: impl Iterator<Item = (&'static str, String)>) -> Result<u16, String> {
        Ok(self.send(self.request(Method::DELETE, headers), String::new(), None).await?.status().as_u16())
    }

    fn request(&self, method: Method, headers: impl Iterator<Item = (&'static str, String)>) -> Builder {
        let request = Request::builder()
            .method(method)
            .uri(&self.path)
            .header(HOST, &self.host)
            .header(CONNECTION, "close")
            .header(USER_AGENT, concat!("symbolon/", env!("CARGO_PKG_VERSION")));
        headers.fold(request, |request, (name, value)| request.header(name, value))
    }

    async fn send(&self, request: Builder, body: String, limit: Option<usize>) -> Result<Response<Vec<u8>>, String> {
        let request = request.body(body).map_err(|error| error.to_string())?;
        let dial = |address: (String, u16)| async { race(lookup_host(address).await?.collect()).await };
        let Some(proxy) = &self.proxy else {
            let stream = dial(self.address.clone()).await;
            let stream = stream.map_err(|error| format!("the receiver cannot be reached: {error}"))?;
            return self.send_over(stream, request, limit).await;
        };
        let stream = dial(proxy.clone()).await.map_err(|error| format!("the proxy cannot be reached: {error}"))?;
        let tunnel = self.tunnel(stream).await.map_err(|why| format!("the proxy did not open a tunnel: {why}"))?;
        self.send_over(tunnel, request, limit).await
    }

    async fn tunnel(&self, proxy: TcpStream) -> Result<TokioIo<Upgraded>, Box<dyn std::error::Error + Send + Sync>> {
        let target = match &self.address {
            (host, port) if host.contains(':') => format!("[{host}]:{port}"),
            (host, port) => format!("{host}:{port}"),
        };
        let (mut sender, connection) = http1::handshake(TokioIo::new(proxy)).await?;
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(connection.with_upgrades());
        let answer = sender.send_request(Request::connect(&target).header(HOST, &target).body(String::new())?).await?;
        if !answer.status().is_success() {
            return Err(format!("status {}", answer.status().as_u16()).into());
        }
        Ok(TokioIo::new(hyper::upgrade::on(answer).await?))
    }

    async fn send_over(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        request: Request<String>,
        limit: Option<usize>,
    ) -> Result<Response<Vec<u8>>, String> {
        match &self.tls {
            Some((connector, name)) => {
                let stream = connector.connect(name.clone(), stream).await.map_err(|error| tls_failure(&error))?;
                exchange(stream, request, limit).await
            }
            None => exchange(stream, request, limit).await,
        }
    }
}

/// Sends one request over a stream and reads the response. Without a limit, the body of the response is not read.
async fn exchange<S>(stream: S, request: Request<String>, limit: Option<usize>) -> Result<Response<Vec<u8>>, String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|error| format!("the HTTP handshake failed: {error}"))?;
    // This task drives the connection, and is aborted when the set is dropped.
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(connection);
    let (head, body) = sender.send_request(request).await.map_err(|error| format!("no answer: {error}"))?.into_parts();
    let Some(limit) = limit else { return Ok(Response::from_parts(head, Vec::new())) };
    let body =
        Limited::new(body, limit).collect().await.map_err(|error| format!("the answer cannot be read: {error}"))?;
    Ok(Response::from_parts(head, body.to_bytes().into()))
}

/// The port, if one is given. `Authority::port` would treat an invalid port as absent.
fn port(authority: &Authority) -> Result<Option<u16>, String> {
    let digits = match authority.as_str().strip_prefix(authority.host()) {
        Some("" | ":") => return Ok(None),
        rest => rest.and_then(|rest| rest.strip_prefix(':')),
    };
    let port = digits.and_then(|digits| digits.parse().ok()).filter(|port| *port != 0);
    port.map(Some).ok_or_else(|| "the port in the URL must be a number from 1 to 65535".to_owned())
}

/// Whether TLS failed because the server presented a CA certificate. rustls has no variant for this error, and passes
/// it on boxed.
fn is_ca_certificate(error: &std::io::Error) -> bool {
    match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(other))) => {
            matches!(other.0.downcast_ref::<webpki::Error>(), Some(webpki::Error::CaUsedAsEndEntity))
        }
        _ => false,
    }
}

fn tls_failure(error: &std::io::Error) -> String {
    if is_ca_certificate(error) {
        return "TLS: the receiver's certificate is a CA certificate; create it with \
                `openssl req -x509 -addext basicConstraints=critical,CA:FALSE`"
            .to_owned();
    }
    format!("TLS: {error}")
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

const CA_FILE_BYTES: usize = 16 << 20;

/// A TLS client that trusts the CA certificates in a file, or else those of the system.
///
/// # Errors
/// When the file cannot be read, or has no certificate.
pub fn tls_config(authorities: Option<&Path>) -> Result<ClientConfig, String> {
    trusting(match authorities {
        Some(path) => authorities_in(path)?,
        None => system_authorities().map_err(|problem| format!("{problem}, or name a ca_file"))?,
    })
}

/// The CA certificates that this machine trusts.
///
/// # Errors
/// When it has no list of them that can be read. The caller may add an alternative to the text.
pub fn system_authorities() -> Result<RootCertStore, String> {
    let path = AUTHORITIES.into_iter().map(Path::new).find(|path| path.exists());
    path.map_or_else(|| Err("this machine has no list of certification authorities".to_owned()), authorities_in)
        .map_err(|problem| format!("{problem}: install ca-certificates"))
}

fn authorities_in(path: &Path) -> Result<RootCertStore, String> {
    let named = |what: String| format!("{}: {what}", path.display());
    let bytes = input::read(path, CA_FILE_BYTES).map_err(|error| named(error.to_string()))?;
    // Comments in a bundle may be in any encoding.
    let bytes = text::decode(&bytes).map_or(bytes, |text| text::tidy(&text).into_bytes());
    authorities_of(&bytes).map_err(named)
}

/// A TLS client that trusts these CA certificates in PEM.
///
/// # Errors
/// When `pem` has no usable CA certificate.
pub fn tls_config_of(pem: &[u8]) -> Result<ClientConfig, String> {
    trusting(authorities_of(pem)?)
}

fn authorities_of(pem: &[u8]) -> Result<RootCertStore, String> {
    let certificates = CertificateDer::pem_slice_iter(pem);
    let mut roots = RootCertStore::empty();
    // The list of a machine may hold some that this library does not read.
    roots.add_parsable_certificates(certificates.filter_map(Result::ok));
    if roots.is_empty() {
        return Err("there is no certification authority in it".to_owned());
    }
    Ok(roots)
}

fn trusting(roots: RootCertStore) -> Result<ClientConfig, String> {
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let config = config.with_protocol_versions(&[&TLS13, &TLS12]).map_err(|error| error.to_string())?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}
