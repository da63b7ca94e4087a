//! A read-only web console (`docs/operating/console.md`). Each page is read from the cluster with the identity of the viewer's token or session.

mod activity;
mod approvals;
mod backups;
mod cell;
mod chart;
mod clients;
mod compliance;
mod form;
mod key_access;
mod keys;
mod overview;
mod owners;
mod page;
mod policies;
mod public_key;
mod query;
mod response;
mod secrets;
mod sessions;
mod settings;
mod sign_in;
mod time;
mod uses;

use std::time::Duration;

use askama::Template as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt as _;
use symbolon_client::{Client, Error, Health};
use symbolon_files::escape;
use zeroize::Zeroizing;

use self::page::Page;
use self::query::Query;
use self::response::{Failure, secure};
use crate::auth::credentials::{Bearer, Credentials};
use crate::auth::sessions::Purpose;
use crate::http::{self, Access, Request, Response, respond};

/// Short, so that a page without a quorum still shows what it can.
const DEADLINE: Duration = Duration::from_secs(3);

pub(crate) struct Api;

/// A browser sends the cookie of a sign-in, or a token as the password of basic authentication, with any user name.
async fn authenticate(credentials: &Credentials, request: &Request) -> Result<Option<Bearer>, Error> {
    let basic = || {
        let (_, encoded) = request
            .header("authorization")?
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
        let pair = Zeroizing::new(STANDARD.decode(encoded.trim()).ok()?);
        Some(Zeroizing::new(std::str::from_utf8(&pair).ok()?.split_once(':')?.1.to_owned()))
    };
    match request.bearer_token().map(|token| Zeroizing::new(token.to_owned())).or_else(basic) {
        Some(token) => credentials.by_token(&token).await,
        None => credentials.by_session(Purpose::Console, sign_in::session_token(request).unwrap_or_default()).await,
    }
}

impl http::Api for Api {
    type Error = Failure;

    async fn handle(&self, Access { credentials, .. }: &Access, request: &mut Request) -> Result<Response, Failure> {
        if !matches!(request.method(), "GET" | "HEAD") {
            return Err(Failure::new(405, "the console is read-only"));
        }
        if let Some((content_type, text)) = asset(request.path()) {
            return Ok(secure(respond(200, content_type, text.to_owned())));
        }
        let bearer = authenticate(credentials, request).await?;
        if let Some(response) = Box::pin(sign_in::handle(credentials, request, bearer.as_ref())).await? {
            return Ok(secure(response));
        }
        let bearer = bearer.ok_or_else(|| Failure::new(401, "give a token as the password, with any user name"))?;
        let client = &bearer.backend.client().with_deadline(DEADLINE);
        let query = &Query::parse(request.uri().query().unwrap_or_default());
        if request.path() == "/export-uses" {
            return uses::export(client, query).await.map(secure);
        }
        let health = client.health().shared();
        let (page, health) = tokio::join!(page(client, request.path(), query, health.clone()), health);
        let mut page = page.ok_or_else(|| Failure::new(404, "there is no such page"))?;
        if page.verdict.is_none() && health.is_ok_and(|health| !health.causes().is_empty()) {
            page.notice =
                Some("The node that answers is not ready, so this may be out of date. The overview says why.");
        }
        if sign_in::session_token(request).is_some() {
            page.viewer = bearer.session.map(|session| escape::line(&session.owner.label()));
        }
        let html = page.render().map_err(|error| Failure::new(500, error.to_string()))?;
        Ok(secure(respond(200, "text/html; charset=utf-8", html)))
    }
}

async fn page(
    client: &Client,
    path: &str,
    query: &Query,
    health: impl Future<Output = Result<Health, Error>> + Send,
) -> Option<Page> {
    let page = match path {
        "/" => overview::page(client, health).boxed(),
        "/approvals" => approvals::list(client).boxed(),
        "/approval" => approvals::one(client, query).boxed(),
        "/keys" => keys::list(client, query, health).boxed(),
        "/key" => keys::one(client, query, health).boxed(),
        "/secrets" => secrets::list(client, query).boxed(),
        "/secret" => secrets::one(client, query).boxed(),
        "/clients" => clients::list(client, query).boxed(),
        "/client" => clients::one(client, query).boxed(),
        "/policies" => policies::list(client).boxed(),
        "/policy" => policies::one(client, query).boxed(),
        "/sessions" => sessions::page(client, query).boxed(),
        "/owners" => owners::list(client, query).boxed(),
        "/owner" => owners::one(client, query).boxed(),
        "/acl-policy" => owners::policy(client, query).boxed(),
        "/backups" => backups::page(client).boxed(),
        "/events" => activity::events(client, query).boxed(),
        "/uses" => uses::page(client, query).boxed(),
        "/audit" => activity::audit(client, query).boxed(),
        "/compliance" => compliance::page(client, query).boxed(),
        "/settings" => settings::page(client, health).boxed(),
        _ => return None,
    };
    Some(page.await)
}

fn asset(path: &str) -> Option<(&'static str, &'static str)> {
    match path {
        "/console.css" => Some(("text/css; charset=utf-8", include_str!("../../../templates/console.css"))),
        "/console.js" => Some(("text/javascript; charset=utf-8", include_str!("../../../templates/console.js"))),
        "/icon.svg" => Some(("image/svg+xml", include_str!("../../../templates/icon.svg"))),
        _ => None,
    }
}
