//! `vault login -method=oidc`. The agent keeps nothing between its two calls: the `state` names the sign-in, and the PKCE
//! verifier and the nonce derive from it and from the client's own nonce.

use std::net::IpAddr;

use base64::Engine as _;
use hyper::Uri;
use serde::{Deserialize, Serialize};
use serde_json::json;
use symbolon_client::now_ms;
use symbolon_client::oidc::{Attempt, NONCE_PREFIX, random_text};

use super::error::{Error, Result, bad};
use super::reply::{Reply, data};
use super::token::log_in;
use crate::auth::login::{Broker, Login, Nonce};
use crate::base::fields::{Fields, URL_SAFE, decode};

const LIFETIME_MS: u64 = 600_000;
const REDIRECT_BYTES: usize = 256;

#[derive(Serialize, Deserialize)]
struct State {
    role: String,
    redirect_uri: String,
    expires_ms: u64,
    salt: String,
}

/// The attempt and its nonce. Another state or client nonce gives others, which the issuer's token does not have.
fn attempt(broker: &Broker, state: &str, fields: &Fields) -> Result<(Attempt, String)> {
    let attempt = Attempt(broker.minter().verifier(state, fields.text("client_nonce")?.unwrap_or_default()));
    let nonce = format!("{NONCE_PREFIX}{}", attempt.state());
    Ok((attempt, nonce))
}

pub(super) async fn begin(broker: &Broker, peer: IpAddr, fields: &Fields) -> Result<Reply> {
    let role = fields.text("role")?.filter(|role| !role.is_empty()).ok_or_else(|| Error::bad("missing role"))?;
    let redirect_uri = fields.text("redirect_uri")?.unwrap_or_default();
    let is_local =
        |uri: Uri| matches!(uri.host(), Some("localhost" | "127.0.0.1" | "[::1]")) && uri.scheme_str() == Some("http");
    if redirect_uri.len() > REDIRECT_BYTES
        || redirect_uri.contains(['@', '\\'])
        || !redirect_uri.parse().is_ok_and(is_local)
    {
        return bad("`redirect_uri` must be on localhost, such as http://localhost:8250/oidc/callback");
    }
    let issuer = broker.sign_in(peer, role).await?;
    let state = State {
        role: role.to_owned(),
        redirect_uri: redirect_uri.to_owned(),
        expires_ms: now_ms() + LIFETIME_MS,
        salt: random_text().to_string(),
    };
    let state = URL_SAFE.encode(json!(state).to_string());
    let (attempt, nonce) = attempt(broker, &state, fields)?;
    data(json!({"auth_url": issuer.authorization_url_with(&attempt, &state, redirect_uri, &nonce)?}))
}

pub(super) async fn finish(broker: &Broker, peer: IpAddr, query: &Fields) -> Result<Reply> {
    let text = query.text("state")?.unwrap_or_default();
    let state = decode(&URL_SAFE, text).and_then(|state| serde_json::from_slice::<State>(&state).ok());
    let Some(State { role, redirect_uri, .. }) = state.filter(|state| now_ms() < state.expires_ms) else {
        return bad("Vault login failed. Expired or missing OAuth state.");
    };
    let code =
        query.text("code")?.filter(|code| !code.is_empty()).ok_or_else(|| Error::bad("the issuer sent no code"))?;
    let issuer = broker.sign_in(peer, &role).await?;
    let (attempt, nonce) = attempt(broker, text, query)?;
    let id_token = broker.exchange(peer, &role, issuer.exchange(&attempt, &redirect_uri, code)).await?;
    let login = Login { peer, role: &role, credential: &id_token, nonce: Nonce::Required(&nonce), web_identity: None };
    log_in(broker, &login).await
}
