//! Signing in to the console with OpenID Connect. The browser keeps the secret of an attempt, and then the session's token, in cookies.

use std::time::Duration;

use hyper::header::{HeaderValue, LOCATION, SET_COOKIE};
use symbolon_client::logins::SessionKey;
use symbolon_client::oidc::{Attempt, NONCE_PREFIX, SignIn, random_text};
use zeroize::Zeroizing;

use super::response::Failure;
use crate::auth::credentials::{Bearer, Credentials};
use crate::auth::login::{self, Broker, ConsoleLogin, Login, Nonce};
use crate::auth::sessions::Purpose;
use crate::http::{Request, Response, respond};

const SESSION: &str = "symbolon-session";
const ATTEMPT: &str = "symbolon-sign-in";
const CALLBACK: &str = "/oidc/callback";
const ATTEMPT_LIFETIME: Duration = Duration::from_secs(600);
const SIGNED_OUT: &str = "You have signed out. Open the console's address to sign in again.\n";

fn cookie<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    request.header("cookie")?.split(';').find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

pub(super) fn session_token(request: &Request) -> Option<&str> {
    cookie(request, SESSION)
}

/// The response, if the request is a step of signing in or out.
pub(super) async fn handle(
    credentials: &Credentials,
    request: &Request,
    bearer: Option<&Bearer>,
) -> Result<Option<Response>, Failure> {
    let Some((broker, console)) = credentials.broker().and_then(|broker| Some((broker, broker.console.as_ref()?)))
    else {
        return Ok(None);
    };
    let flow = Flow { broker, console, request };
    Ok(Some(match (request.path(), bearer) {
        (CALLBACK, _) => flow.finish().await?,
        ("/logout", _) => flow.sign_out(credentials).await?,
        (_, None) if request.header("authorization").is_none() => flow.begin().await?,
        _ => return Ok(None),
    }))
}

struct Flow<'a> {
    broker: &'a Broker,
    console: &'a ConsoleLogin,
    request: &'a Request,
}

fn nonce(attempt: &Attempt) -> String {
    format!("{NONCE_PREFIX}{}", attempt.state())
}

impl Flow<'_> {
    fn redirect_uri(&self) -> String {
        format!("{}{CALLBACK}", self.console.settings.url.trim_end_matches('/'))
    }

    async fn issuer(&self) -> Result<SignIn, Failure> {
        Ok(self.broker.console_sign_in(self.request.peer(), self.console).await?)
    }

    fn with_cookie(&self, mut response: Response, name: &str, value: &str, lifetime: Duration) -> Response {
        let secure = if self.console.settings.url.starts_with("https://") { "; Secure" } else { "" };
        let cookie = format!("{name}={value}; Path=/; Max-Age={}; HttpOnly; SameSite=Lax{secure}", lifetime.as_secs());
        response.headers_mut().extend(HeaderValue::try_from(cookie).ok().map(|cookie| (SET_COOKIE, cookie)));
        response
    }

    async fn begin(&self) -> Result<Response, Failure> {
        // Tabs that sign in together share an attempt, since they share the cookie.
        let known = cookie(self.request, ATTEMPT).filter(|known| known.len() == random_text().len());
        let attempt = Attempt(known.map_or_else(random_text, |known| Zeroizing::new(known.to_owned())));
        let url = self.issuer().await?.authorization_url(&attempt, &self.redirect_uri(), &nonce(&attempt))?;
        Ok(self.with_cookie(redirect(&url)?, ATTEMPT, &attempt.0, ATTEMPT_LIFETIME))
    }

    async fn finish(&self) -> Result<Response, Failure> {
        let attempt = cookie(self.request, ATTEMPT);
        let query = self.request.uri().query().unwrap_or_default();
        let attempt = attempt.map(|secret| Attempt(Zeroizing::new(secret.to_owned())));
        let Some(attempt) = attempt.filter(|attempt| SignIn::is_answer(attempt, query)) else {
            let message = format!(
                "this sign-in did not begin in this browser, or took too long: open {}",
                self.console.settings.url
            );
            return Err(Failure::new(400, message));
        };
        let peer = self.request.peer();
        let role = self.console.settings.role.as_str();
        let issuer = self.issuer().await?;
        let redirect_uri = self.redirect_uri();
        let tokens = self.broker.exchange(peer, role, issuer.finish(&attempt, &redirect_uri, query)).await?;
        let (token, identity) = self.broker.minter().mint(Purpose::Console);
        let nonce = nonce(&attempt);
        let user_info = login::user_info(&issuer, &tokens).await;
        let login = Login { nonce: Nonce::Required(&nonce), user_info, ..Login::new(peer, role, &tokens.id) };
        let opened = self.broker.open(&login, SessionKey::of(&identity)).await?;
        Ok(self.with_cookie(redirect("/")?, SESSION, &token, opened.ttl))
    }

    async fn sign_out(&self, credentials: &Credentials) -> Result<Response, Failure> {
        if self.request.header("sec-fetch-site").is_some_and(|site| !matches!(site, "same-origin" | "none")) {
            return Err(Failure::new(403, "another site cannot sign you out"));
        }
        if let Some(bearer) =
            credentials.by_session(Purpose::Console, session_token(self.request).unwrap_or_default()).await?
        {
            bearer.backend.lifecycle.end_session().await?;
        }
        Ok(self.with_cookie(
            respond(200, "text/plain; charset=utf-8", SIGNED_OUT.to_owned()),
            SESSION,
            "",
            Duration::ZERO,
        ))
    }
}

fn redirect(url: &str) -> Result<Response, Failure> {
    let location = HeaderValue::try_from(url).map_err(|_| Failure::new(503, "the issuer's address is invalid"))?;
    let mut response = respond(303, "text/plain; charset=utf-8", String::new());
    response.headers_mut().insert(LOCATION, location);
    Ok(response)
}
