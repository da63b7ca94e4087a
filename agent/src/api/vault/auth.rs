//! Logins: the calls below `auth/` that need no token.

use std::net::IpAddr;

use serde_json::json;
use symbolon_client::logins::SessionKey;
use symbolon_client::oidc::nonce_for;
use symbolon_protocol::wire::decode;

use super::call::Verb;
use super::error::{Error, Result, bad};
use super::reply::{Reply, data};
use super::token::log_in;
use super::{admission, sign_in};
use crate::auth::credentials::Credentials;
use crate::auth::login::{Broker, Login, NO_BROKER, Nonce};
use crate::base::fields::{Fields, Malformed};
use crate::base::parameters::logins;
use crate::http::Request;

const LOGIN_BYTES: usize = 48 * 1024;

/// A call that needs no token.
pub(super) enum Anonymous<'a> {
    /// Vault's login, at any mount: the role decides what it takes.
    Login,
    /// `symbolon login`, which brings the session's public key.
    LoginWithKey,
    /// Where the people of a role sign in.
    Issuer(&'a str),
    /// The two calls of `vault login -method=oidc`.
    BeginSignIn,
    FinishSignIn,
}

impl<'a> Anonymous<'a> {
    pub(super) fn of(verb: Verb, path: &[&'a str]) -> Option<Self> {
        match (verb, path) {
            (Verb::Write, ["auth", "symbolon", "login"]) => Some(Self::LoginWithKey),
            (Verb::Read, ["auth", "symbolon", "role", role]) => Some(Self::Issuer(role)),
            (Verb::Write, ["auth", _, .., "login"]) => Some(Self::Login),
            (Verb::Write, ["auth", _, .., "oidc", "auth_url"]) => Some(Self::BeginSignIn),
            (Verb::Read, ["auth", _, .., "oidc", "callback"]) => Some(Self::FinishSignIn),
            _ => None,
        }
    }

    pub(super) async fn handle(self, credentials: &Credentials, request: &mut Request) -> Result<Reply> {
        let broker = credentials.broker().ok_or_else(|| Error::bad(NO_BROKER))?;
        let body = Fields::parse(&request.body(LOGIN_BYTES).await?)?;
        let admitted = match self {
            Self::Login if body.get("role_id").is_some() => logins::WITH_SECRET_ID.admit(body),
            Self::Login => logins::WITH_TOKEN.admit(body),
            Self::LoginWithKey => logins::WITH_KEY.admit(body),
            Self::Issuer(_) => logins::ISSUER.admit(request.query()),
            Self::BeginSignIn => logins::BEGIN_SIGN_IN.admit(body),
            Self::FinishSignIn => logins::FINISH_SIGN_IN.admit(request.query()),
        };
        let admitted = admitted.map_err(Malformed::from)?;
        let mut reply = self.answer(broker, request.peer(), &admitted.fields).await?;
        reply.warnings.extend(admission::warning(&admitted));
        Ok(reply)
    }

    async fn answer(self, broker: &Broker, peer: IpAddr, fields: &Fields) -> Result<Reply> {
        let text = |name: &str| match fields.text(name)?.map(str::trim) {
            None | Some("") => bad(format!("missing {name}")),
            Some(text) => Ok(text),
        };
        match self {
            Self::Issuer(role) => {
                let rule = broker.token_rule(peer, role).await?;
                data(json!({"issuer": rule.issuer, "client_id": rule.audience}))
            }
            Self::LoginWithKey => {
                let key = hex::decode(text("session_key")?).ok().and_then(|bytes| decode::<SessionKey>(&bytes).ok());
                let key = key.filter(|key| key.check().is_ok()).ok_or_else(|| Error::bad("invalid session_key"))?;
                let nonce = nonce_for(&key.public);
                let login = Login {
                    peer,
                    role: text("role")?,
                    credential: text("credential")?,
                    nonce: Nonce::IfAny(&nonce),
                    web_identity: None,
                };
                broker.open(&login, key).await?;
                data(json!({"genesis": broker.minter().owner().client().trust().genesis().to_file()}))
            }
            Self::Login => {
                let is_app_role = fields.get("role_id").is_some();
                let role = text(if is_app_role { "role_id" } else { "role" })?;
                let credential = text(if is_app_role { "secret_id" } else { "jwt" })?;
                log_in(broker, &Login { peer, role, credential, nonce: Nonce::None, web_identity: None }).await
            }
            Self::BeginSignIn => sign_in::begin(broker, peer, fields).await,
            Self::FinishSignIn => sign_in::finish(broker, peer, fields).await,
        }
    }
}
