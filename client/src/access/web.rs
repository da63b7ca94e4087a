//! Calls to identity providers, which answer in JSON.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use symbolon_rpc::http::post::{Answer, Receiver, ReceiverError, Uri, tls_config, tls_config_of};
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::base::error::Error;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES: usize = 1 << 20;
const REDIRECTS: usize = 3;

/// The HTTP settings with which an identity provider is reached.
#[derive(Clone, Default)]
pub struct Web {
    /// The file of CA certificates to trust, in place of the system's.
    pub authorities: Option<PathBuf>,
    /// CA certificates in PEM, used if `authorities` names no file.
    pub authorities_pem: Option<String>,
    /// The URL of an HTTP proxy.
    pub proxy: Option<String>,
    /// The value of the `Authorization` header.
    pub authorization: Option<Zeroizing<String>>,
}

impl Web {
    /// A client without credentials.
    #[must_use]
    pub fn trusting(authorities: Option<&Path>) -> Self {
        Self { authorities: authorities.map(Path::to_owned), ..Self::default() }
    }

    /// Sends a GET, or a POST of a content type and a body. Returns the status, and the body or else null.
    ///
    /// # Errors
    /// `invalid_argument` unless the URL is https or on loopback; `unreachable` without an answer.
    pub async fn call(&self, url: &str, body: Option<(&'static str, String)>) -> Result<(u16, Value), Error> {
        let Answer { status, body, .. } = self.fetch(url, body).await?;
        Ok((status, serde_json::from_slice(&Zeroizing::new(body)).unwrap_or_default()))
    }

    async fn fetch(&self, url: &str, body: Option<(&'static str, String)>) -> Result<Answer, Error> {
        let receiver = self.receiver(url)?;
        let headers = self.authorization.iter().map(|value| ("authorization", value.to_string()));
        let fetch = receiver.call(headers.chain([("accept", "*/*".to_owned())]), body, RESPONSE_BYTES);
        let answer = timeout(TIMEOUT, fetch).await.unwrap_or_else(|_| Err("no answer in time".to_owned()));
        answer.map_err(|why| failed(url, &why))
    }

    /// Fetches a document. It follows a few redirects, never from https to http, and sends its credentials only to the
    /// first origin.
    ///
    /// # Errors
    /// As [`Self::call`], also for another status than 200 or another form.
    pub async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, Error> {
        let mut web = self.clone();
        let mut url = url.to_owned();
        for _ in 0..=REDIRECTS {
            let Answer { status, location, body, .. } = web.fetch(&url, None).await?;
            let Some(location) = location else { return document(&url, status, &Zeroizing::new(body)) };
            let next = redirected(&url, &location)
                .ok_or_else(|| failed(&url, "it redirects to a URL that is missing or not safe"))?;
            web.authorization.take_if(|_| origin(&next) != origin(&url));
            url = next;
        }
        Err(failed(&url, &format!("more than {REDIRECTS} redirects")))
    }

    /// Checks that a URL can be called.
    ///
    /// # Errors
    /// `invalid_argument` unless it is https or on loopback, and the CA certificates and the proxy are usable.
    pub fn receiver(&self, url: &str) -> Result<Receiver, Error> {
        let tls = || match (&self.authorities, &self.authorities_pem) {
            (None, Some(pem)) => tls_config_of(pem.as_bytes()),
            (file, _) => tls_config(file.as_deref()),
        };
        let receiver = Receiver::parse_with(url, tls, false).and_then(|receiver| match &self.proxy {
            Some(proxy) => receiver.through(proxy),
            None => Ok(receiver),
        });
        receiver.map_err(|error| {
            let why = match error {
                ReceiverError::Unencrypted => "http is for loopback only".to_owned(),
                other => other.to_string(),
            };
            Error::new(ErrorCode::InvalidArgument, format!("cannot use {}: {why}", excerpt(url)))
                .with_hint("use an https URL")
        })
    }
}

fn document<T: DeserializeOwned>(url: &str, status: u16, body: &[u8]) -> Result<T, Error> {
    if status != 200 {
        return Err(failed(url, &format!("status {status}")));
    }
    let json: Value =
        serde_json::from_slice(body).map_err(|error| failed(url, &format!("the answer is not JSON: {error}")))?;
    serde_json::from_value(json).map_err(|_| failed(url, "this is not the expected document"))
}

/// Where a `Location` leads, unless that is plain HTTP at another origin.
fn redirected(url: &str, location: &str) -> Option<String> {
    let from = origin(url)?;
    let next = match location {
        _ if location.starts_with("//") => format!("{}:{location}", from.split_once(':')?.0),
        _ if location.starts_with('/') => format!("{from}{location}"),
        _ => location.to_owned(),
    };
    let to = origin(&next)?;
    (to.starts_with("https:") || to == from).then_some(next)
}

/// A URL's scheme, host and port, in canonical form.
#[must_use]
pub fn origin(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let scheme = uri.scheme_str()?;
    let usual_port = if scheme == "http" { 80 } else { 443 };
    let port = uri.port_u16().filter(|port| *port != usual_port).map(|port| format!(":{port}"));
    Some(format!("{scheme}://{}{}", uri.host()?.to_ascii_lowercase(), port.unwrap_or_default()))
}

pub(super) fn failed(url: &str, why: &str) -> Error {
    Error::new(ErrorCode::Unreachable, format!("{}: {why}", excerpt(url)))
        .with_hint("check the URL, and that its CA certificate is trusted")
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn an_origin_has_one_spelling() {
        assert_eq!(origin("https://Issuer.test:443/a").unwrap(), "https://issuer.test");
        assert_eq!(origin("https://issuer.test@other.test:6443").unwrap(), "https://other.test:6443");
        assert_eq!(origin("http://[::1]:443").unwrap(), "http://[::1]:443");
        assert_eq!(origin("issuer.test"), None);
    }

    #[test]
    fn a_redirect_never_leads_to_plain_http_elsewhere() {
        assert_eq!(redirected("https://a.test/x", "/keys").unwrap(), "https://a.test/keys");
        assert_eq!(redirected("https://a.test/x", "//b.test/keys").unwrap(), "https://b.test/keys");
        assert_eq!(redirected("http://localhost:1/x", "/keys").unwrap(), "http://localhost:1/keys");
        for location in ["http://a.test/keys", "http://localhost/keys", "keys", "file:///keys"] {
            assert_eq!(redirected("https://a.test/x", location), None, "{location}");
        }
    }
}
