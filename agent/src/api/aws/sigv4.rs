//! Verifies Signature Version 4 by signing the request again with AWS's own library.

use std::time::{Duration, UNIX_EPOCH};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4::SigningParams;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use subtle::ConstantTimeEq as _;

use super::error::{Error, Result};
use crate::http::Request;

/// How far a signature's time may be from this clock. For that long a captured request can be replayed, as with AWS.
const MAX_SKEW_MS: u64 = 5 * 60_000;

/// What a signature is made for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Service {
    name: &'static str,
    required_headers: &'static [&'static str],
}

/// Without the last header, a captured signature would serve for another operation.
pub(super) const KMS: Service = Service { name: "kms", required_headers: &["host", "x-amz-date", "x-amz-target"] };
/// The body names the operation.
pub(super) const STS: Service = Service { name: "sts", required_headers: &["host", "x-amz-date"] };

/// What a request's headers say about its signature.
pub(super) struct Claim {
    pub(super) access_key: String,
    pub(super) region: String,
    service: Service,
    signed_headers: Vec<String>,
    signature: String,
    time_ms: u64,
}

fn refused(message: impl Into<String>) -> Error {
    Error::new("InvalidSignatureException", message)
}

/// Whether a request has the access key's session token, or neither has one.
pub(super) fn has_session_token(request: &Request, credentials: &Credentials) -> bool {
    let given = request.header("x-amz-security-token").unwrap_or_default();
    given.as_bytes().ct_eq(credentials.session_token().unwrap_or_default().as_bytes()).into()
}

impl Claim {
    pub(super) fn of(request: &Request, service: Service) -> Result<Self> {
        let missing = || Error::new("MissingAuthenticationTokenException", "Missing Authentication Token");
        let incomplete = || {
            let name = service.name;
            let headers = service.required_headers.join(", ");
            Error::new(
                "IncompleteSignatureException",
                format!("sign with AWS4-HMAC-SHA256 for the service `{name}`, over at least {headers}"),
            )
        };
        Self::parse(request.header("authorization").ok_or_else(missing)?, request.header("x-amz-date"), service)
            .ok_or_else(incomplete)
    }

    fn parse(authorization: &str, date: Option<&str>, service: Service) -> Option<Self> {
        let parts = authorization.strip_prefix("AWS4-HMAC-SHA256 ")?;
        let part = |name: &str| parts.split(',').find_map(|part| part.trim().strip_prefix(name)?.strip_prefix('='));
        let scope: Vec<&str> = part("Credential")?.split('/').collect();
        let [access_key, _, region, _, "aws4_request"] = scope.as_slice() else { return None };
        let signed_headers: Vec<String> = part("SignedHeaders")?.split(';').map(str::to_owned).collect();
        let time = Offset::UTC.to_timestamp(DateTime::strptime("%Y%m%dT%H%M%SZ", date?).ok()?).ok()?;
        let is_complete =
            service.required_headers.iter().all(|required| signed_headers.iter().any(|name| name == required));
        // A repeated name would multiply the work.
        let is_canonical = signed_headers.is_sorted_by(|a, b| a < b);
        let is_region = region.len() <= 64
            && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
        (is_complete && is_canonical && is_region).then_some(Self {
            access_key: (*access_key).to_owned(),
            region: (*region).to_owned(),
            service,
            signed_headers,
            signature: part("Signature")?.to_owned(),
            time_ms: time.as_millisecond().try_into().ok()?,
        })
    }

    pub(super) fn verify(&self, request: &Request, body: &[u8], credentials: &Credentials, now_ms: u64) -> Result<()> {
        let expected = self.expected(request, body, credentials);
        if !expected.is_some_and(|expected| expected.as_bytes().ct_eq(self.signature.as_bytes()).into()) {
            return Err(refused("The request signature we calculated does not match the signature you provided."));
        }
        match self.time_ms {
            time_ms if time_ms.abs_diff(now_ms) <= MAX_SKEW_MS => Ok(()),
            time_ms if time_ms < now_ms => Err(refused("Signature expired: it is more than 5 minutes old")),
            _ => Err(refused("Signature not yet current: it is more than 5 minutes ahead")),
        }
    }

    fn expected(&self, request: &Request, body: &[u8], credentials: &Credentials) -> Option<String> {
        let mut headers = Vec::new();
        for name in &self.signed_headers {
            for value in request.headers().get_all(name.as_str()) {
                headers.push((name.as_str(), value.to_str().ok()?));
            }
        }
        let identity = credentials.clone().into();
        let mut settings = SigningSettings::default();
        settings.excluded_headers = None;
        let time = UNIX_EPOCH.checked_add(Duration::from_millis(self.time_ms))?;
        let parameters = SigningParams::builder()
            .identity(&identity)
            .region(&self.region)
            .name(self.service.name)
            .time(time)
            .settings(settings);
        // The library signs the Host header, and never this one.
        let uri = format!("http://unused{}", request.uri().path_and_query()?);
        let signable =
            SignableRequest::new(request.method(), uri, headers.into_iter(), SignableBody::Bytes(body)).ok()?;
        Some(sign(signable, &parameters.build().ok()?.into()).ok()?.signature().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_must_cover_the_operation() {
        let parse = |headers: &str, date| {
            let scope = "AKID/20260101/eu-west-1/kms/aws4_request";
            Claim::parse(
                &format!("AWS4-HMAC-SHA256 Credential={scope},SignedHeaders={headers}, Signature=ab"),
                Some(date),
                KMS,
            )
        };
        let claim = parse("host;x-amz-date;x-amz-target", "19700102T000001Z");
        assert_eq!(claim.map(|claim| (claim.region, claim.time_ms)), Some(("eu-west-1".to_owned(), 86_401_000)));
        assert!(parse("host;x-amz-date", "20260101T000000Z").is_none());
        assert!(parse("host;x-amz-date;x-amz-target", "19690101T000000Z").is_none());
    }

    /// The date, and on the next line the header `Authorization`.
    #[test]
    fn fuzz_sigv4() {
        let seed = "20260101T000000Z\nAWS4-HMAC-SHA256 Credential=AKID/20260101/eu-west-1/kms/aws4_request, \
                    SignedHeaders=host;x-amz-date;x-amz-target, Signature=ab";
        symbolon_fuzz::run_text([seed], |text| {
            let claim = text.split_once('\n').and_then(|(date, header)| Claim::parse(header, Some(date), KMS));
            claim.inspect(|claim| assert!(claim.signed_headers.contains(&"x-amz-target".to_owned()))).is_some()
        });
    }
}
