//! The public keys of the issuers of tokens, from discovery, a URL or a file. They are fetched again to follow a rotation.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::Value;
use symbolon_client::oidc::{Discovery, SignIn, Web, origin};
use symbolon_client::{Error, Name};
use symbolon_files::escape::{self, excerpt};
use symbolon_files::input::{SMALL_BYTES, read_text};
use symbolon_files::secret::SecretFile;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::payload::Pattern;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::failure::Failure;
use super::key_set::{IssuerKey, KeySet};
use crate::base::config::IssuerSettings;
use crate::base::exposure;
use crate::base::files::read_secret;

/// How long a key that the issuer has withdrawn is still accepted.
const MAX_AGE: Duration = Duration::from_secs(300);
/// How long the cached keys are still accepted while the issuer cannot be reached.
const OUTAGE: Duration = Duration::from_secs(3600);
/// The least time between fetches, because anybody can trigger one by sending a token with an unknown key.
const MIN_PAUSE: Duration = Duration::from_secs(2);
/// Where a Kubernetes API server has its keys.
const KUBERNETES_KEYS: &str = "/openid/v1/jwks";

pub(in crate::auth) type Keys = Arc<Vec<IssuerKey>>;

#[derive(Default)]
struct Fetched {
    keys: Option<(Keys, Instant)>,
    tried: Option<Instant>,
    /// Whether the last fetch failed.
    is_down: bool,
    /// What was last logged about keys that are not used.
    unused: Vec<String>,
}

pub(in crate::auth) struct Issuer {
    pub(in crate::auth) settings: IssuerSettings,
    /// The keys that an auth mount lists itself.
    listed: Option<Keys>,
    fetched: Mutex<Fetched>,
    /// Held during a fetch, so that only one runs at a time.
    turn: tokio::sync::Mutex<()>,
    discovery: tokio::sync::Mutex<Option<(Result<Discovery, Error>, Instant)>>,
}

impl Issuer {
    pub(in crate::auth) fn new(settings: IssuerSettings) -> Arc<Self> {
        Self::with(settings, None)
    }

    /// An issuer that is known only by its keys.
    pub(in crate::auth) fn of_keys(keys: Vec<IssuerKey>) -> Arc<Self> {
        Self::with(IssuerSettings::default(), Some(Arc::new(keys)))
    }

    fn with(settings: IssuerSettings, listed: Option<Keys>) -> Arc<Self> {
        let (turn, discovery) = Default::default();
        Arc::new(Self { settings, listed, fetched: Mutex::default(), turn, discovery })
    }

    /// Checks the key and secret files that the settings name.
    pub(in crate::auth) fn check(settings: &IssuerSettings) -> Result<(), Error> {
        settings.token_review.iter().try_for_each(|review| bearer(&review.token_file).map(drop))?;
        client_secret(settings)?;
        Self::new(settings.clone()).read_keys().map(drop)
    }

    fn web(&self) -> Web {
        self.settings.web()
    }

    /// The OIDC application with this client id at this issuer.
    pub(in crate::auth) async fn sign_in(
        &self,
        client_id: &str,
        secret: Option<&str>,
        scope: &str,
    ) -> Result<SignIn, Error> {
        let mut sign_in = SignIn::new(self.web(), self.discovery().await?, (client_id, secret), scope);
        sign_in.client_auth = self.settings.client_auth;
        Ok(sign_in)
    }

    fn fetched(&self) -> std::sync::MutexGuard<'_, Fetched> {
        self.fetched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn younger_than(&self, age: Duration) -> Option<Keys> {
        self.fetched().keys.as_ref().filter(|(_, at)| at.elapsed() < age).map(|(keys, _)| Arc::clone(keys))
    }

    pub(in crate::auth) async fn keys(&self) -> Result<Keys, Failure> {
        if let Some(keys) = self.younger_than(MAX_AGE) {
            return Ok(keys);
        }
        // An issuer that hangs holds up one login, and the others only briefly.
        let hangs = tokio::time::timeout(MIN_PAUSE, self.turn.lock()).await.is_err();
        match self.younger_than(OUTAGE).filter(|_| hangs) {
            Some(keys) => Ok(keys),
            None => self.refreshed().await.or_else(|outage| self.younger_than(OUTAGE).ok_or(outage)),
        }
    }

    /// The issuer's discovery document, with its endpoints for signing in.
    async fn discovery(&self) -> Result<Discovery, Error> {
        let mut known = self.discovery.lock().await;
        let is_recent = |(found, at): &(Result<Discovery, Error>, Instant)| {
            at.elapsed() < if found.is_ok() { MAX_AGE } else { MIN_PAUSE }
        };
        let latest = match known.take().filter(is_recent) {
            Some(latest) => latest,
            None => (Discovery::fetch(&self.web(), &self.settings.url).await, Instant::now()),
        };
        known.insert(latest).0.clone()
    }

    /// Fetches the keys again, unless the last fetch was too recent, and returns them. Fails while the issuer is down.
    pub(super) async fn refreshed(&self) -> Result<Keys, Failure> {
        let _turn = self.turn.lock().await;
        if self.fetched().tried.is_none_or(|at| at.elapsed() >= MIN_PAUSE) {
            let keys = self.fetch().await.inspect_err(|error| {
                let issuer = excerpt(&self.settings.url);
                tracing::warn!("cannot get the keys of issuer {issuer}: {}", escape::line(error.message()));
            });
            let mut fetched = self.fetched();
            fetched.tried = Some(Instant::now());
            fetched.is_down = keys.is_err();
            if let Ok(keys) = keys {
                fetched.keys = Some((keys, Instant::now()));
            }
        }
        let is_down = self.fetched().is_down;
        self.younger_than(OUTAGE).filter(|_| !is_down).ok_or_else(|| {
            let message = "the agent cannot get the issuer's keys: its log says why";
            Failure::IssuerDown(Error::new(ErrorCode::Unreachable, message))
        })
    }

    async fn fetch(&self) -> Result<Keys, Error> {
        let IssuerSettings { url, keys_file, keys_url, token_file, .. } = &self.settings;
        if let Some(keys) = &self.listed {
            return Ok(Arc::clone(keys));
        }
        if keys_file.is_some() {
            return self.read_keys();
        }
        exposure::note_issuer(keys_url.as_ref().unwrap_or(url));
        let mut web = self.web();
        web.authorization = token_file.as_ref().map(bearer).transpose()?;
        let document = match keys_url {
            Some(keys_url) => web.get(keys_url).await?,
            None => self.fetch_discovered(&web, &Discovery::fetch(&web, url).await?.jwks_uri).await?,
        };
        self.usable(&document).map_err(|problem| Error::new(ErrorCode::InvalidArgument, problem))
    }

    /// Fetches the keys from a discovered URL. The bearer token is sent only to the issuer's own origin, because
    /// whoever gets it can use it.
    async fn fetch_discovered(&self, web: &Web, jwks_uri: &str) -> Result<Value, Error> {
        exposure::note_issuer(jwks_uri);
        let url = &self.settings.url;
        if web.authorization.is_none() || origin(jwks_uri) == origin(url) {
            return web.get(jwks_uri).await;
        }
        // By default an API server names its keys under its IP address. It has them under the issuer's URL too. Another
        // path of that host may belong to another issuer.
        if jwks_uri.ends_with(KUBERNETES_KEYS)
            && let Ok(document) = web.get(&format!("{}{KUBERNETES_KEYS}", url.trim_end_matches('/'))).await
        {
            return Ok(document);
        }
        self.web().get(jwks_uri).await.map_err(|error| {
            let remedy = "`token_file` is sent to another host or port than the issuer's only if `keys_url` names it";
            Error::new(error.code(), format!("{}; {remedy}", error.message()))
        })
    }

    fn read_keys(&self) -> Result<Keys, Error> {
        let Some(path) = &self.settings.keys_file else { return Ok(Keys::default()) };
        let text = read_text(path, SMALL_BYTES).map_err(|error| Error::file("read", path, &error))?;
        let document = serde_json::from_str(&text).map_err(|error| match text.contains("-----BEGIN") {
            true => "it is PEM: convert it to a JSON Web Key Set".to_owned(),
            false => format!("it is not JSON: {error}"),
        });
        let keys = document.and_then(|document| self.usable(&document));
        keys.map_err(|problem| Error::file("use", path, &std::io::Error::other(problem)))
    }

    /// The keys of a set that can verify tokens. Each unusable key is logged when it first appears.
    fn usable(&self, document: &Value) -> Result<Keys, String> {
        let KeySet { keys, unused } = KeySet::read(document)?;
        let logged = std::mem::replace(&mut self.fetched().unused, unused.clone());
        for problem in unused.iter().filter(|problem| !logged.contains(problem)) {
            tracing::warn!("issuer {}: {problem}", excerpt(&self.settings.url));
        }
        Ok(Arc::new(keys))
    }
}

/// An `Authorization` header. The file is read each time, because Kubernetes replaces it.
pub(in crate::auth) fn bearer(file: &SecretFile) -> Result<Zeroizing<String>, Error> {
    let path = file.existing()?;
    let token = Zeroizing::new(read_text(path, SMALL_BYTES).map_err(|error| Error::file("read", path, &error))?);
    Ok(Zeroizing::new(format!("Bearer {}", token.trim())))
}

/// Reads the OIDC client secret of an issuer's entry, if it has one.
pub(in crate::auth) fn client_secret(settings: &IssuerSettings) -> Result<Option<Zeroizing<String>>, Error> {
    let read = |file: &SecretFile| read_secret(file.existing()?).map(|text| Zeroizing::new(text.trim().to_owned()));
    settings.client_secret_file.as_ref().map(read).transpose()
}

/// The position of an issuer's entry, and its URL as a role spells it.
type IssuerId = (Option<usize>, String);

/// The issuers that are configured, or that a login role has named.
pub(super) struct Issuers {
    entries: Vec<IssuerSettings>,
    known: Mutex<HashMap<IssuerId, Arc<Issuer>>>,
}

/// Whether a pattern in the `roles` of a `[[login.issuer]]` covers a login role.
fn names_role(entry: &IssuerSettings, role: &Name) -> bool {
    entry.roles.iter().any(|pattern| Pattern::new(pattern).is_ok_and(|pattern| pattern.covers(role.as_str())))
}

impl Issuers {
    pub(super) fn new(entries: Vec<IssuerSettings>) -> Result<Self, Error> {
        entries.iter().try_for_each(Issuer::check)?;
        Ok(Self { entries, known: Mutex::default() })
    }

    /// The entries for a role's issuer, each with its position. Their URLs may differ by a final slash.
    fn entries(&self, url: &str) -> Vec<(usize, &IssuerSettings)> {
        let matching = |is_same: &dyn Fn(&str) -> bool| {
            Vec::from_iter(self.entries.iter().enumerate().filter(|(_, entry)| is_same(&entry.url)))
        };
        let mut found = matching(&|own| own == url);
        found.extend(matching(&|own| own != url && own.trim_end_matches('/') == url.trim_end_matches('/')));
        found
    }

    /// Whether an issuer has no entry although others have their tokens reviewed. Its entry's `url` may then be misspelt.
    pub(super) fn may_miss_review(&self, url: &str) -> bool {
        self.entries(url).is_empty() && self.entries.iter().any(|entry| entry.token_review.is_some())
    }

    /// The URLs of the entries that none of these issuers uses.
    pub(super) fn unused_entries<'a>(&self, issuers: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &String> {
        let used = BTreeSet::from_iter(issuers.filter_map(|url| Some(&self.entries(url).first()?.1.url)));
        self.entries.iter().map(|entry| &entry.url).filter(move |url| !used.contains(url))
    }

    /// The role to use when a login at `mount` names none.
    pub(super) fn default_role(&self, mount: &str) -> Option<&str> {
        let at = |mount: Option<&str>| {
            let mut entries = self.entries.iter().filter(move |entry| entry.mount.as_deref() == mount);
            entries.find_map(|entry| entry.default_role.as_deref())
        };
        at(Some(mount)).or_else(|| at(None))
    }

    /// The issuer of a login role. Several Kubernetes clusters may share a URL, and the keys of one must not admit anybody
    /// to the roles of another.
    pub(super) fn of_role(&self, role: &Name, url: &str) -> Result<Arc<Issuer>, Failure> {
        let entries = self.entries(url);
        let naming = Vec::from_iter(entries.iter().filter(|(_, entry)| names_role(entry, role)));
        let entry = match (naming.as_slice(), entries.iter().find(|(_, entry)| entry.roles.is_empty())) {
            (&[entry], _) | (&[], Some(entry)) => Some(*entry),
            ([], None) if entries.is_empty() => None,
            _ => {
                let message = "the `roles` of exactly one [[login.issuer]] with this role's issuer must name it";
                return Err(Failure::IssuerDown(Error::new(ErrorCode::Unreachable, message)));
            }
        };
        let (position, settings) = entry.unzip();
        let new = || Issuer::new(IssuerSettings { url: url.to_owned(), ..settings.cloned().unwrap_or_default() });
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(Arc::clone(known.entry((position, url.to_owned())).or_insert_with(new)))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn while_a_fetch_hangs_logins_use_the_last_keys_unless_those_are_too_old() {
        let issuer = Issuer::new(IssuerSettings::default());
        issuer.fetched().keys = Some((Keys::default(), Instant::now()));
        let _hanging_fetch = issuer.turn.lock().await;
        tokio::time::advance(MAX_AGE).await;
        let started = Instant::now();
        assert!(tokio::time::timeout(2 * MIN_PAUSE, issuer.keys()).await.unwrap().is_ok());
        assert!(started.elapsed() >= MIN_PAUSE, "a fetch that ends in time may withdraw a key");
        tokio::time::advance(OUTAGE).await;
        assert!(tokio::time::timeout(2 * MIN_PAUSE, issuer.keys()).await.is_err());
    }
}
