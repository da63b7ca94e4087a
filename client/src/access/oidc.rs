//! The client side of OpenID Connect, for `symbolon login` and the agent. Any release may change this module.

use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rand_core::{OsRng, RngCore as _};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use symbolon_files::escape::{self, excerpt};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::PublicKey;
use tokio::time::sleep;
use zeroize::Zeroizing;

use super::web::failed;
pub use super::web::{Web, origin};
use crate::base::error::Error;

/// The scopes that are asked for unless others are named.
pub const DEFAULT_SCOPE: &str = "openid email profile";

const DESCRIPTION_CHARS: usize = 300;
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

/// The prefix of every [`nonce_for`]. A token with such a nonce can open no other session.
pub const NONCE_PREFIX: &str = "symbolon.";

/// An issuer's OpenID Connect discovery document.
#[derive(Debug, Clone, Deserialize)]
pub struct Discovery {
    issuer: String,
    /// The URL of the issuer's public keys.
    pub jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    device_authorization_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// How an application sends its secret. RFC 6749 allows only one way in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum ClientAuth {
    /// In the `Authorization` header.
    #[serde(rename = "client_secret_basic")]
    Basic,
    /// In the form.
    #[serde(rename = "client_secret_post")]
    Post,
}

impl Discovery {
    /// Fetches an issuer's discovery document.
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

    /// The header, unless the issuer offers only the form.
    fn client_auth(&self) -> ClientAuth {
        let offers = |method| self.token_endpoint_auth_methods_supported.iter().flatten().any(|one| one == method);
        if offers("client_secret_post") && !offers("client_secret_basic") {
            ClientAuth::Post
        } else {
            ClientAuth::Basic
        }
    }
}

/// An application that is registered with an issuer.
pub struct SignIn {
    web: Web,
    discovery: Discovery,
    client_id: String,
    client_secret: Option<Zeroizing<String>>,
    /// How the client secret is sent; `None` follows the discovery document.
    pub client_auth: Option<ClientAuth>,
    scope: String,
}

/// The tokens that an issuer returns for a sign-in.
pub struct Tokens {
    /// The ID token.
    pub id: Zeroizing<String>,
    access: Option<Zeroizing<String>>,
}

impl Tokens {
    /// The access token, if the issuer gave one.
    #[must_use]
    pub fn access(&self) -> Option<&str> {
        self.access.as_deref().map(String::as_str)
    }
}

/// An issuer's error, as RFC 6749 has it.
struct IssuerError {
    code: String,
    description: Option<String>,
}

impl IssuerError {
    fn of(answer: &Value) -> Self {
        let text = |name| answer.get(name).and_then(Value::as_str).map(str::to_owned);
        let code = text("error").unwrap_or_else(|| "the issuer's answer is incomplete".to_owned());
        Self { code, description: text("error_description") }
    }
}

impl From<IssuerError> for Error {
    fn from(IssuerError { code, description }: IssuerError) -> Self {
        let error = refused(&code);
        let Some(description) = description else { return error };
        let description = String::from_iter(escape::line(&description).chars().take(DESCRIPTION_CHARS));
        Self::new(error.code(), format!("{}: {description}", error.message())).with_hint(error.hint())
    }
}

/// The instructions for signing in on another device (RFC 8628).
#[derive(Deserialize)]
pub struct DeviceCode {
    device_code: String,
    /// The code to enter.
    pub user_code: String,
    /// The URL at which to enter the code.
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
    pub fn new(web: Web, discovery: Discovery, (client_id, client_secret): (&str, Option<&str>), scope: &str) -> Self {
        let client_secret = client_secret.map(|secret| Zeroizing::new(secret.to_owned()));
        Self {
            web,
            discovery,
            client_id: client_id.to_owned(),
            client_secret,
            client_auth: None,
            scope: scope.to_owned(),
        }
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

    fn client_auth(&self) -> ClientAuth {
        self.client_auth.unwrap_or_else(|| self.discovery.client_auth())
    }

    /// Posts a form as this application.
    async fn post(&self, url: &str, pairs: &[(&str, &str)]) -> Result<Value, Error> {
        let encoded = |text: &str| Zeroizing::new(form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>());
        let basic = |secret: &str| {
            let credentials = Zeroizing::new(format!("{}:{}", *encoded(&self.client_id), *encoded(secret)));
            Zeroizing::new(STANDARD.encode(&credentials))
        };
        let mut web = self.web.clone();
        let form = match (&self.client_secret, self.client_auth()) {
            (None, _) => self.form(pairs),
            (Some(secret), ClientAuth::Post) => self.form(&[pairs, &[("client_secret", secret.as_str())]].concat()),
            (Some(secret), ClientAuth::Basic) => {
                web.authorization = Some(Zeroizing::new(format!("Basic {}", *basic(secret))));
                form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
            }
        };
        let (_, mut answer) = web.call(url, Some((FORM, form))).await?;
        // Errors reach whoever signs in, and some issuers repeat what they were sent.
        if let Some((Value::String(text), secret)) =
            answer.get_mut("error_description").zip(self.client_secret.as_ref())
        {
            for spelling in [basic(secret), encoded(secret), secret.clone()] {
                *text = text.replace(spelling.as_str(), "(hidden)");
            }
        }
        Ok(answer)
    }

    /// The authorization URL to open in the browser.
    ///
    /// # Errors
    /// `unsupported` if the issuer has no such page, and `invalid_argument` if its address is not https.
    pub fn authorization_url(&self, attempt: &Attempt, redirect_uri: &str, nonce: &str) -> Result<String, Error> {
        self.authorization_url_with(attempt, &attempt.state(), redirect_uri, nonce)
    }

    /// Like [`Self::authorization_url`], with a `state` that the caller chooses and must check.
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
        self.web.receiver(endpoint)?;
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
    pub async fn finish(&self, attempt: &Attempt, redirect_uri: &str, query: &str) -> Result<Tokens, Error> {
        let code = match parameter(query, "code") {
            _ if !Self::is_answer(attempt, query) => return Err(refused("the answer belongs to another sign-in")),
            Some(code) => code,
            None => {
                let code = parameter(query, "error").unwrap_or_default();
                return Err(IssuerError { code, description: parameter(query, "error_description") }.into());
            }
        };
        self.exchange(attempt, redirect_uri, &code).await
    }

    /// Exchanges a code for an ID token.
    ///
    /// # Errors
    /// As [`SignIn::finish`].
    pub async fn exchange(&self, attempt: &Attempt, redirect_uri: &str, code: &str) -> Result<Tokens, Error> {
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", &attempt.0),
        ];
        Ok(self.tokens(&grant).await??)
    }

    /// The claims from the issuer's UserInfo endpoint, if it has one.
    ///
    /// # Errors
    /// As [`Web::get`].
    pub async fn user_info(&self, tokens: &Tokens) -> Result<Option<Value>, Error> {
        let Some((url, token)) = self.discovery.userinfo_endpoint.as_ref().zip(tokens.access.as_ref()) else {
            return Ok(None);
        };
        let authorization = Some(Zeroizing::new(format!("Bearer {}", token.as_str())));
        Web { authorization, ..self.web.clone() }.get(url).await.map(Some)
    }

    /// Begins a sign-in on another device.
    ///
    /// # Errors
    /// `unsupported` if the issuer does not offer that; otherwise as [`Self::finish`].
    pub async fn device_code(&self) -> Result<DeviceCode, Error> {
        let url = self.endpoint(self.discovery.device_authorization_endpoint.as_ref(), "the device flow")?;
        let mut answer = self.post(url, &[("scope", &self.scope)]).await?;
        // Here some issuers look for the client only in the form, while others refuse to find it in both places.
        let is_in_header = self.client_secret.is_some() && self.client_auth() == ClientAuth::Basic;
        if is_in_header && IssuerError::of(&answer).code == "invalid_request" {
            answer = self.post(url, &[("client_id", &self.client_id), ("scope", &self.scope)]).await?;
        }
        DeviceCode::deserialize(&answer).map_err(|_| IssuerError::of(&answer).into())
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
            match self.tokens(&[("grant_type", DEVICE_GRANT), ("device_code", &code.device_code)]).await? {
                Ok(tokens) => return Ok(tokens.id),
                Err(error) if error.code == "authorization_pending" => {}
                Err(error) if error.code == "slow_down" => pause += POLL,
                Err(error) => return Err(error.into()),
            }
        }
        Err(refused("the code has expired"))
    }

    async fn tokens(&self, grant: &[(&str, &str)]) -> Result<Result<Tokens, IssuerError>, Error> {
        let answer =
            self.post(self.endpoint(self.discovery.token_endpoint.as_ref(), "a token endpoint")?, grant).await?;
        let token = |name| answer.get(name).and_then(Value::as_str).map(|token| Zeroizing::new(token.to_owned()));
        Ok(token("id_token")
            .map(|id| Tokens { id, access: token("access_token") })
            .ok_or_else(|| IssuerError::of(&answer)))
    }
}

fn parameter(query: &str, name: &str) -> Option<String> {
    form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn refused(why: &str) -> Error {
    Error::new(ErrorCode::PermissionDenied, format!("the sign-in failed: {}", excerpt(why))).with_hint(match why {
        "invalid_client" => "check the client id, and give the client secret if the issuer requires one",
        _ => "try again; if it fails again, check how the application is registered with the issuer",
    })
}
