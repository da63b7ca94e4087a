//! Logins: the calls below `auth/` that need no token.
//!
//! A login names a login role, which works at any path, or a role of an owner's mount at that path. No two have the same name.

use std::net::IpAddr;

use serde_json::json;
use symbolon_client::delegation::AuthMethod;
use symbolon_client::logins::SessionKey;
use symbolon_client::oidc::nonce_for;
use symbolon_protocol::wire::decode;
use zeroize::Zeroizing;

use super::call::Verb;
use super::error::{Error, Result, bad};
use super::reply::{Reply, data};
use super::token::Terms;
use super::{admission, sign_in};
use crate::auth::credentials::Credentials;
use crate::auth::login::{Broker, Failure, Login, NO_BROKER, Nonce};
use crate::auth::methods::{Mount, Role};
use crate::auth::sessions::Purpose;
use crate::base::audit;
use crate::base::fields::{Fields, Malformed};
use crate::base::parameters::logins;
use crate::http::Request;

const LOGIN_BYTES: usize = 48 * 1024;

enum Step<'a> {
    /// Vault's login.
    Login,
    /// `symbolon login`, which brings the session's public key.
    LoginWithKey,
    /// Where the people of a role sign in.
    Issuer(&'a str),
    /// `symbolon login` asks which kind of identity the cluster needs.
    Genesis,
    /// The two calls of `vault login -method=oidc`.
    BeginSignIn,
    FinishSignIn,
}

/// A call that needs no token.
pub(super) struct Anonymous<'a> {
    step: Step<'a>,
    /// From the header or the path; empty for the root.
    namespace: String,
    /// The path below `auth/`.
    mount: String,
    /// The token of a call whose path may also lie in a mount of secrets.
    ambiguous_token: Option<&'a str>,
}

/// Where a login arrives.
pub(super) struct Entrance<'a> {
    pub(super) peer: IpAddr,
    path: &'a str,
    mount: Option<Mount>,
    broker: Option<&'a Broker>,
}

/// The role that a login names.
pub(super) enum Found<'a> {
    Delegated(&'a Mount, Box<Role>),
    /// A login role, if it is any.
    Brokered(&'a Broker),
}

impl<'a> Anonymous<'a> {
    pub(super) fn of(verb: Verb, path: &[&'a str], header: Option<&str>, token: &'a str) -> Option<Self> {
        let has_token = !token.is_empty();
        let (tenant, below) = match path {
            ["auth", below @ ..] => (None, below),
            [tenant, "auth", below @ ..] => (Some(*tenant), below),
            _ => return None,
        };
        let (step, mount) = match (verb, below) {
            (Verb::Write, ["symbolon", "login"]) => (Step::LoginWithKey, &[][..]),
            (Verb::Read, ["symbolon", "genesis"]) => (Step::Genesis, &[][..]),
            (Verb::Read, ["symbolon", "role", role]) => (Step::Issuer(role), &[][..]),
            // It writes a role of that name.
            (Verb::Write, [_, .., "role", "login"]) if has_token => return None,
            (Verb::Write, [mount @ .., "login"]) if !mount.is_empty() => (Step::Login, mount),
            (Verb::Write, [mount @ .., "oidc", "auth_url"]) if !mount.is_empty() => (Step::BeginSignIn, mount),
            (Verb::Read, [mount @ .., "oidc", "callback"]) if !mount.is_empty() => (Step::FinishSignIn, mount),
            _ => return None,
        };
        let given = header.unwrap_or_default().split('/').filter(|one| !matches!(*one, "" | "root"));
        let namespace = Vec::from_iter(given.chain(tenant)).join("/");
        Some(Self {
            step,
            namespace,
            mount: mount.join("/"),
            ambiguous_token: (has_token && tenant.is_some()).then_some(token),
        })
    }

    /// `None` if the call is no login after all.
    pub(super) async fn handle(self, credentials: &Credentials, request: &mut Request) -> Result<Option<Reply>> {
        let tenant = Some(self.namespace.as_str()).filter(|namespace| !namespace.is_empty());
        let mount = Mount::find(credentials.delegators(), tenant, &self.mount).await?;
        if let Some(token) = self.ambiguous_token
            && (mount.is_none() || is_of_other_tenant(credentials, token, &self.namespace).await?)
        {
            return Ok(None);
        }
        let entrance = Entrance { peer: request.peer(), path: &self.mount, mount, broker: credentials.broker() };
        match (&entrance.mount, entrance.broker, credentials.delegators()) {
            (None, None, []) => return bad(NO_BROKER),
            (None, None, _) => {
                return Err(Error::new(403, "permission denied: no auth method is enabled at this path"));
            }
            _ => {}
        }
        let body = Fields::parse(&request.body(LOGIN_BYTES).await?)?;
        let admitted = match self.step {
            Step::Login if body.get("role_id").is_some() => logins::WITH_SECRET_ID.admit(body),
            Step::Login => logins::WITH_TOKEN.admit(body),
            Step::LoginWithKey => logins::WITH_KEY.admit(body),
            Step::Genesis | Step::Issuer(_) => logins::BEFORE_LOGIN.admit(request.query()),
            Step::BeginSignIn => logins::BEGIN_SIGN_IN.admit(body),
            Step::FinishSignIn => logins::FINISH_SIGN_IN.admit(request.query()),
        };
        let admitted = admitted.map_err(Malformed::from)?;
        let mut reply = self.answer(&entrance, &admitted.fields).await?;
        reply.warnings.extend(admission::warning(&admitted));
        Ok(Some(reply))
    }

    async fn answer(&self, entrance: &Entrance<'_>, fields: &Fields) -> Result<Reply> {
        let peer = entrance.peer;
        let broker = || entrance.broker.ok_or_else(|| Error::bad(NO_BROKER));
        let text = |name: &str| match fields.text(name)?.map(str::trim) {
            None | Some("") => bad(format!("missing {name}")),
            Some(text) => Ok(text),
        };
        let genesis = || {
            let trust = broker()?.minter().owner().client().trust();
            let pin = trust.followed().pin().map(|pin| pin.to_string());
            data(
                json!({"genesis": trust.genesis().to_file(), "strict": trust.strictness().is_strict(), "strict_pin": pin}),
            )
        };
        match self.step {
            Step::Genesis => genesis(),
            Step::Issuer(role) => {
                let rule = broker()?.token_rule(peer, role).await?;
                data(json!({"issuer": rule.issuer, "client_id": rule.audience}))
            }
            Step::LoginWithKey => {
                let key = hex::decode(text("session_key")?).ok().and_then(|bytes| decode::<SessionKey>(&bytes).ok());
                let key = key.filter(|key| key.check().is_ok()).ok_or_else(|| Error::bad("invalid session_key"))?;
                let nonce = nonce_for(&key.public);
                let login =
                    Login { nonce: Nonce::IfAny(&nonce), ..Login::new(peer, text("role")?, text("credential")?) };
                broker()?.open(&login, key).await?;
                audit::note(|entry| entry.issued = Some(key.public.to_string()));
                genesis()
            }
            Step::Login => {
                let is_app_role = fields.get("role_id").is_some();
                let role = if is_app_role { text("role_id")?.to_owned() } else { entrance.role_name(fields)? };
                let credential = text(if is_app_role { "secret_id" } else { "jwt" })?;
                match entrance.find(&role).await? {
                    Found::Delegated(mount, _) if is_app_role != (mount.method() == AuthMethod::AppRole) => {
                        bad(if is_app_role { "missing jwt" } else { "missing role_id" })
                    }
                    found => entrance.log_in(&found, Login::new(peer, &role, credential)).await,
                }
            }
            Step::BeginSignIn => sign_in::begin(entrance, fields).await,
            Step::FinishSignIn => sign_in::finish(entrance, fields).await,
        }
    }
}

/// The paths of such a token lie in its own tenant.
async fn is_of_other_tenant(credentials: &Credentials, token: &str, namespace: &str) -> Result<bool> {
    let Some(bearer) = credentials.by_any_token(token).await? else { return Ok(false) };
    Ok(bearer.backend.tenant().await?.is_some_and(|own| own.name().as_str() != namespace))
}

impl Entrance<'_> {
    /// The parameter `role`, or else the default one.
    pub(super) fn role_name(&self, fields: &Fields) -> Result<String> {
        let given = fields.text("role")?.map(str::trim).filter(|role| !role.is_empty()).map(str::to_owned);
        let role = given.or_else(|| self.mount.as_ref()?.default_role());
        let role = role.or_else(|| self.broker?.default_role(self.path).map(str::to_owned));
        role.ok_or_else(|| Error::bad("missing role"))
    }

    pub(super) async fn find(&self, name: &str) -> Result<Found<'_>> {
        let Some(mount) = &self.mount else {
            return self.broker.map(Found::Brokered).ok_or_else(|| Error::bad(NO_BROKER));
        };
        // The broker comes first, since it answers from its cache: the mount asks the cluster for each name that it lacks.
        let mut failing_broker = None;
        if let Some(broker) = self.broker {
            match broker.has_role(name).await {
                Some(true) => return Ok(Found::Brokered(broker)),
                Some(false) => {}
                None => failing_broker = Some(broker),
            }
        }
        if let Some(role) = mount.role(self.peer, name).await? {
            return Ok(Found::Delegated(mount, Box::new(role)));
        }
        let unknown = mount.unknown_role(self.peer);
        failing_broker.map(Found::Brokered).ok_or_else(|| unknown.into())
    }

    /// Opens a session, and replies with its token.
    pub(super) async fn log_in(&self, found: &Found<'_>, login: Login<'_>) -> Result<Reply> {
        match found {
            Found::Delegated(mount, role) => match mount.log_in(role, &login).await {
                Ok(granted) => Ok(Terms::grant_login(granted)),
                Err(failure @ Failure::Refused(_)) if mount.method() == AuthMethod::Kubernetes => {
                    Err(Error::from(failure).with_status(403))
                }
                Err(failure) => Err(failure.into()),
            },
            Found::Brokered(broker) => {
                let (token, identity) = broker.minter().mint(Purpose::Token);
                let opened = broker.open(&Login { mount: Some(self.path), ..login }, SessionKey::of(&identity)).await?;
                Ok(Terms::of_login_role(&opened.role.role, &opened.subject, opened.ttl)
                    .grant(&token, &identity.public()))
            }
        }
    }
}

impl Found<'_> {
    /// The PKCE verifier of a sign-in.
    pub(super) fn verifier(&self, state: &str, client_nonce: &str) -> Zeroizing<String> {
        match self {
            Self::Delegated(mount, _) => mount.verifier(state, client_nonce),
            Self::Brokered(broker) => broker.minter().verifier(state, client_nonce),
        }
    }
}
