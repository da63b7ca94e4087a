//! `vault login -method=oidc`. The agent keeps nothing between its two calls: the `state` names the sign-in, and the PKCE
//! verifier and the nonce derive from it and from the client's own nonce.

use base64::Engine as _;
use hyper::Uri;
use serde::{Deserialize, Serialize};
use serde_json::json;
use symbolon_client::now_ms;
use symbolon_client::oidc::{Attempt, NONCE_PREFIX, SignIn, random_text};

use super::auth::{Entrance, Found};
use super::error::{Error, Result, bad};
use super::reply::{Reply, data};
use crate::auth::login::{Failure, Login, Nonce, user_info};
use crate::auth::methods::jwt::check_tokens;
use crate::base::fields::{Fields, URL_SAFE, decode};

const LIFETIME_MS: u64 = 600_000;
pub(super) const REDIRECT_BYTES: usize = 256;

#[derive(Serialize, Deserialize)]
struct State {
    role: String,
    redirect_uri: String,
    expires_ms: u64,
    salt: String,
}

/// The attempt and its nonce. Another state or client nonce gives others, which the issuer's token does not have.
fn attempt(found: &Found<'_>, state: &str, fields: &Fields) -> Result<(Attempt, String)> {
    let attempt = Attempt(found.verifier(state, fields.text("client_nonce")?.unwrap_or_default()));
    let nonce = format!("{NONCE_PREFIX}{}", attempt.state());
    Ok((attempt, nonce))
}

fn is_local(redirect_uri: &str) -> bool {
    let is_local =
        |uri: Uri| matches!(uri.host(), Some("localhost" | "127.0.0.1" | "[::1]")) && uri.scheme_str() == Some("http");
    !redirect_uri.contains(['@', '\\']) && redirect_uri.parse().is_ok_and(is_local)
}

/// The application of a role, if that allows this redirect.
async fn application(entrance: &Entrance<'_>, found: &Found<'_>, state: &State) -> Result<SignIn> {
    let redirect_uri = &state.redirect_uri;
    match found {
        _ if redirect_uri.len() > REDIRECT_BYTES => bad(format!("`redirect_uri` has at most {REDIRECT_BYTES} bytes")),
        Found::Delegated(mount, role) => Ok(mount.sign_in(role, redirect_uri).await?),
        Found::Brokered(broker) if is_local(redirect_uri) => Ok(broker.sign_in(entrance.peer, &state.role).await?),
        Found::Brokered(_) => bad("`redirect_uri` must be on localhost, such as http://localhost:8250/oidc/callback"),
    }
}

pub(super) async fn begin(entrance: &Entrance<'_>, fields: &Fields) -> Result<Reply> {
    let state = State {
        role: entrance.role_name(fields)?,
        redirect_uri: fields.text("redirect_uri")?.unwrap_or_default().to_owned(),
        expires_ms: now_ms() + LIFETIME_MS,
        salt: random_text().to_string(),
    };
    let found = entrance.find(&state.role).await?;
    let issuer = application(entrance, &found, &state).await?;
    let text = URL_SAFE.encode(json!(state).to_string());
    let (attempt, nonce) = attempt(&found, &text, fields)?;
    data(json!({"auth_url": issuer.authorization_url_with(&attempt, &text, &state.redirect_uri, &nonce)?}))
}

pub(super) async fn finish(entrance: &Entrance<'_>, query: &Fields) -> Result<Reply> {
    let peer = entrance.peer;
    let text = query.text("state")?.unwrap_or_default();
    let state = decode(&URL_SAFE, text).and_then(|state| serde_json::from_slice::<State>(&state).ok());
    let Some(state) = state.filter(|state| now_ms() < state.expires_ms) else {
        return bad("Vault login failed. Expired or missing OAuth state.");
    };
    let code =
        query.text("code")?.filter(|code| !code.is_empty()).ok_or_else(|| Error::bad("the issuer sent no code"))?;
    let found = entrance.find(&state.role).await?;
    let issuer = application(entrance, &found, &state).await?;
    let (attempt, nonce) = attempt(&found, text, query)?;
    let exchange = issuer.exchange(&attempt, &state.redirect_uri, code);
    let tokens = match &found {
        Found::Brokered(broker) => broker.exchange(peer, &state.role, exchange).await?,
        Found::Delegated(mount, role) => {
            mount.call(peer, role, async { check_tokens(exchange.await.map_err(Failure::Unavailable)?) }).await?
        }
    };
    let user_info = user_info(&issuer, &tokens).await;
    let login = Login { nonce: Nonce::Required(&nonce), user_info, ..Login::new(peer, &state.role, &tokens.id) };
    entrance.log_in(&found, login).await
}
