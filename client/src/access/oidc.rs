//! The client side of OpenID Connect, for `symbolon login` and the agent. Any release may change this module.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rand_core::{OsRng, RngCore as _};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::PublicKey;
use symbolon_rpc::http::post::{Receiver, ReceiverError};
use tokio::time::{sleep, timeout};
use zeroize::Zeroizing;

use crate::base::error::Error;

/// The scopes that are asked for unless others are named.
pub const DEFAULT_SCOPE: &str = "openid email profile";

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES: usize = 1 << 20;
const FORM: &str = "application/x-www-form-urlencoded";
const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// RFC 8628's pause between two polls, and what `slow_down` adds to it.
const POLL: Duration = Duration::from_secs(5);
const LONGEST_SIGN_IN: Duration = Duration::from_secs(30 * 60);

/// 256 random bits as text.
#[must_use]
pub fn random_text() -> Zeroizing<String> {
    let mut bytes = Zeroizing::new([0; 32]);
    OsRng.fill_bytes(bytes.as_mut());
    Zeroizing::new(URL_SAFE_NO_PAD.encode(bytes.as_ref()))
}

fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}

/// The nonce that binds an ID token to the identity of the session that it is for.
#[must_use]
pub fn nonce_for(identity: &PublicKey) -> String {
    format!("{NONCE_PREFIX}{}", hash(&identity.to_string()))
}

/// What [`nonce_for`] starts with. Such a token opens no other session.
pub const NONCE_PREFIX: &str = "symbolon.";

/// Calls that answer in JSON.
#[derive(Clone, Default)]
pub struct Web {
    /// The CA certificates to trust, in place of the system's.
    pub authorities: Option<PathBuf>,
    /// The value of the `Authorization` header.
    pub authorization: Option<Zeroizing<String>>,
}

impl Web {
    /// A client without credentials.
    #[must_use]
    pub fn trusting(authorities: Option<&Path>) -> Self {
        Self { authorities: authorities.map(Path::to_owned), authorization: None }
    }

    /// Sends a GET, or a POST of a content type and a body. Returns the status, and the body or else null.
    ///
    /// # Errors
    /// `invalid_argument` unless the URL is https or on loopback; `unreachable` without an answer.
    pub async fn call(&self, url: &str, body: Option<(&'static str, String)>) -> Result<(u16, Value), Error> {
        let (status, json) = self.fetch(url, body).await?;
        Ok((status, json.unwrap_or_default()))
    }

    async fn fetch(
        &self,
        url: &str,
        body: Option<(&'static str, String)>,
    ) -> Result<(u16, serde_json::Result<Value>), Error> {
        let receiver = check_url(url, self.authorities.as_deref())?;
        let headers = self.authorization.iter().map(|value| ("authorization", value.to_string()));
        let fetch = receiver.fetch(headers.chain([("accept", "*/*".to_owned())]), body, RESPONSE_BYTES);
        let answer = timeout(TIMEOUT, fetch).await.unwrap_or_else(|_| Err("no answer in time".to_owned()));
        let (status, body) = answer.map_err(|why| failed(url, &why))?;
        Ok((status, serde_json::from_slice(&Zeroizing::new(body))))
    }

    /// Fetches a document.
    ///
    /// # Errors
    /// As [`Self::call`], also for another status than 200 or another form.
    pub async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, Error> {
        match self.fetch(url, None).await? {
            (200, Err(error)) => Err(failed(url, &format!("the answer is not JSON: {error}"))),
            (200, Ok(document)) => {
                serde_json::from_value(document).map_err(|_| failed(url, "this is not the expected document"))
            }
            (status, _) => Err(failed(url, &format!("status {status}"))),
        }
    }
}

fn check_url(url: &str, authorities: Option<&Path>) -> Result<Receiver, Error> {
    Receiver::parse(url, authorities, false).map_err(|error| {
        let why = match error {
            ReceiverError::Unencrypted => "http is for loopback only".to_owned(),
            other => other.to_string(),
        };
        Error::new(ErrorCode::InvalidArgument, format!("cannot use {}: {why}", excerpt(url)))
            .with_hint("use an https URL")
    })
}

fn failed(url: &str, why: &str) -> Error {
    Error::new(ErrorCode::Unreachable, format!("{}: {why}", excerpt(url)))
        .with_hint("check the URL, and that its CA certificate is trusted")
}

/// What an issuer publishes about itself.
#[derive(Debug, Clone, Deserialize)]
pub struct Discovery {
    issuer: String,
    /// Where its public keys are.
    pub jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    device_authorization_endpoint: Option<String>,
}

impl Discovery {
    /// Fetches an issuer's document.
    ///
    /// # Errors
    /// As [`Web::get`], also if the document names another issuer.
    pub async fn fetch(web: &Web, issuer: &str) -> Result<Self, Error> {
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let found: Self = web.get(&url).await?;
        if found.issuer != issuer {
            return Err(failed(&url, &format!("it names the issuer {}", excerpt(&found.issuer))));
        }
        Ok(found)
    }
}

/// An application that is registered with an issuer.
pub struct SignIn {
    web: Web,
    discovery: Discovery,
    client_id: String,
    scope: String,
}

/// What a person is asked to do on another device.
#[derive(Deserialize)]
pub struct DeviceCode {
    device_code: String,
    /// The code to enter.
    pub user_code: String,
    /// Where to enter it.
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    interval: Option<u64>,
    expires_in: u64,
}

/// The secret of one sign-in by browser: its PKCE verifier.
pub struct Attempt(pub Zeroizing<String>);

impl Attempt {
    /// The `state` that the browser must bring back.
    #[must_use]
    pub fn state(&self) -> String {
        hash(&format!("state {}", *self.0))
    }
}

impl SignIn {
    /// The application with this client id, and its secret if the issuer requires one.
    #[must_use]
    pub fn new(
        mut web: Web,
        discovery: Discovery,
        (client_id, client_secret): (&str, Option<&str>),
        scope: &str,
    ) -> Self {
        let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let basic =
            |secret| format!("Basic {}", STANDARD.encode(format!("{}:{}", encoded(client_id), encoded(secret))));
        web.authorization = client_secret.map(basic).map(Zeroizing::new);
        Self { web, discovery, client_id: client_id.to_owned(), scope: scope.to_owned() }
    }

    fn endpoint<'a>(&self, url: Option<&'a String>, flow: &str) -> Result<&'a str, Error> {
        let message = || format!("the issuer {} does not offer {flow}", excerpt(&self.discovery.issuer));
        url.map(String::as_str)
            .ok_or_else(|| Error::new(ErrorCode::Unsupported, message()).with_hint("sign in another way"))
    }

    fn form(&self, pairs: &[(&str, &str)]) -> String {
        form_urlencoded::Serializer::new(String::new())
            .append_pair("client_id", &self.client_id)
            .extend_pairs(pairs)
            .finish()
    }

    /// Where to send the browser.
    ///
    /// # Errors
    /// `unsupported` if the issuer has no such page, and `invalid_argument` if its address is not https.
    pub fn authorization_url(&self, attempt: &Attempt, redirect_uri: &str, nonce: &str) -> Result<String, Error> {
        self.authorization_url_with(attempt, &attempt.state(), redirect_uri, nonce)
    }

    /// The same with a `state` of the caller's, who then checks it.
    ///
    /// # Errors
    /// As [`SignIn::authorization_url`].
    pub fn authorization_url_with(
        &self,
        attempt: &Attempt,
        state: &str,
        redirect_uri: &str,
        nonce: &str,
    ) -> Result<String, Error> {
        let endpoint = self.endpoint(self.discovery.authorization_endpoint.as_ref(), "sign-in by browser")?;
        // A program opens it.
        check_url(endpoint, self.web.authorities.as_deref())?;
        let query = self.form(&[
            ("response_type", "code"),
            ("scope", &self.scope),
            ("redirect_uri", redirect_uri),
            ("state", state),
            ("nonce", nonce),
            ("code_challenge", &hash(&attempt.0)),
            ("code_challenge_method", "S256"),
        ]);
        Ok(format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' }))
    }

    /// Whether the query of a redirect belongs to an attempt.
    #[must_use]
    pub fn is_answer(attempt: &Attempt, query: &str) -> bool {
        parameter(query, "state") == Some(attempt.state())
    }

    /// Exchanges the code in the query of a redirect for an ID token.
    ///
    /// # Errors
    /// `permission_denied` if the query belongs to another attempt or the issuer refuses; otherwise as [`Web::call`].
    pub async fn finish(&self, attempt: &Attempt, redirect_uri: &str, query: &str) -> Result<Zeroizing<String>, Error> {
        let code = match parameter(query, "code") {
            _ if !Self::is_answer(attempt, query) => return Err(refused("the answer belongs to another sign-in")),
            Some(code) => code,
            None => return Err(refused(&parameter(query, "error").unwrap_or_default())),
        };
        self.exchange(attempt, redirect_uri, &code).await
    }

    /// Exchanges a code for an ID token.
    ///
    /// # Errors
    /// As [`SignIn::finish`].
    pub async fn exchange(
        &self,
        attempt: &Attempt,
        redirect_uri: &str,
        code: &str,
    ) -> Result<Zeroizing<String>, Error> {
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", &attempt.0),
        ];
        self.id_token(&grant).await?.map_err(|error| refused(&error))
    }

    /// Begins a sign-in on another device.
    ///
    /// # Errors
    /// `unsupported` if the issuer does not offer that; otherwise as [`Self::finish`].
    pub async fn device_code(&self) -> Result<DeviceCode, Error> {
        let url = self.endpoint(self.discovery.device_authorization_endpoint.as_ref(), "the device flow")?;
        let (_, answer) = self.web.call(url, Some((FORM, self.form(&[("scope", &self.scope)])))).await?;
        DeviceCode::deserialize(&answer).map_err(|_| refused(error_of(&answer)))
    }

    /// Waits until the person has entered the code, and returns the ID token.
    ///
    /// # Errors
    /// As [`Self::finish`], also when the code expires.
    pub async fn await_device(&self, code: &DeviceCode) -> Result<Zeroizing<String>, Error> {
        let started = Instant::now();
        let lifetime = Duration::from_secs(code.expires_in).min(LONGEST_SIGN_IN);
        let mut pause = code.interval.map_or(POLL, |seconds| Duration::from_secs(seconds.clamp(1, 60)));
        while started.elapsed() < lifetime {
            sleep(pause).await;
            match self.id_token(&[("grant_type", DEVICE_GRANT), ("device_code", &code.device_code)]).await? {
                Ok(token) => return Ok(token),
                Err(error) if error == "authorization_pending" => {}
                Err(error) if error == "slow_down" => pause += POLL,
                Err(error) => return Err(refused(&error)),
            }
        }
        Err(refused("the code has expired"))
    }

    /// The inner error is the issuer's error code.
    async fn id_token(&self, grant: &[(&str, &str)]) -> Result<Result<Zeroizing<String>, String>, Error> {
        let url = self.endpoint(self.discovery.token_endpoint.as_ref(), "a token endpoint")?;
        let (_, answer) = self.web.call(url, Some((FORM, self.form(grant)))).await?;
        let token = answer.get("id_token").and_then(Value::as_str).map(|token| Zeroizing::new(token.to_owned()));
        Ok(token.ok_or_else(|| error_of(&answer).to_owned()))
    }
}

fn parameter(query: &str, name: &str) -> Option<String> {
    form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn error_of(answer: &Value) -> &str {
    answer.get("error").and_then(Value::as_str).unwrap_or("the issuer's answer is incomplete")
}

fn refused(why: &str) -> Error {
    Error::new(ErrorCode::PermissionDenied, format!("the sign-in failed: {}", excerpt(why))).with_hint(match why {
        "invalid_client" => "check the client id, and give the client secret if the issuer requires one",
        _ => "try again; if it fails again, check how the application is registered with the issuer",
    })
}
