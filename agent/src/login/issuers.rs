//! The public keys of the issuers of tokens, from discovery, a URL or a file. They are fetched again to follow a rotation.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey};
use serde::Deserialize;
use serde_json::Value;
use symbolon_client::Error;
use symbolon_client::oidc::{Discovery, Web};
use symbolon_files::escape::{self, excerpt};
use symbolon_files::input::{SMALL_BYTES, read_text};
use symbolon_protocol::error::ErrorCode;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::config::IssuerSettings;

/// How long a key that the issuer has withdrawn is still accepted.
const MAX_AGE: Duration = Duration::from_secs(300);
/// The same while the keys cannot be fetched.
const OUTAGE: Duration = Duration::from_secs(3600);
/// Anybody can send a token under an unknown key, so that causes no more frequent fetches.
const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_KEYS: usize = 64;

/// A key that verifies tokens.
pub(super) struct IssuerKey {
    pub(super) id: Option<String>,
    pub(super) key: DecodingKey,
}

pub(super) type Keys = Arc<Vec<IssuerKey>>;

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

impl KeySet {
    /// Skips shared secrets, keys for encryption, and kinds that the library does not know.
    fn usable(self) -> Result<Keys, Error> {
        let usable = |key: Value| {
            let jwk = Jwk::deserialize(key).ok()?;
            let signs = jwk.common.public_key_use.as_ref().is_none_or(|usage| *usage == PublicKeyUse::Signature);
            let key = DecodingKey::from_jwk(&jwk).ok().filter(|key| signs && key.family() != AlgorithmFamily::Hmac)?;
            Some(IssuerKey { id: jwk.common.key_id, key })
        };
        match self.keys.into_iter().filter_map(usable).take(MAX_KEYS).collect::<Vec<_>>() {
            keys if keys.is_empty() => {
                Err(Error::new(ErrorCode::InvalidArgument, "the set has no public key for signatures"))
            }
            keys => Ok(Arc::new(keys)),
        }
    }
}

#[derive(Default)]
struct Fetched {
    keys: Option<(Keys, Instant)>,
    tried: Option<Instant>,
}

pub(super) struct Issuer {
    settings: IssuerSettings,
    fetched: Mutex<Fetched>,
    /// Held during a fetch.
    turn: tokio::sync::Mutex<()>,
    discovery: tokio::sync::Mutex<Option<(Result<Discovery, Error>, Instant)>>,
}

impl Issuer {
    fn new(settings: IssuerSettings) -> Arc<Self> {
        let (turn, discovery) = Default::default();
        Arc::new(Self { settings, fetched: Mutex::default(), turn, discovery })
    }

    /// A client that trusts the issuer's CA.
    pub(super) fn web(&self) -> Web {
        Web::trusting(self.settings.ca_file.as_deref())
    }

    fn younger_than(&self, age: Duration) -> Option<Keys> {
        let fetched = self.fetched.lock().unwrap_or_else(PoisonError::into_inner);
        fetched.keys.as_ref().filter(|(_, at)| at.elapsed() < age).map(|(keys, _)| Arc::clone(keys))
    }

    pub(super) async fn keys(&self) -> Result<Keys, Error> {
        if let Some(keys) = self.younger_than(MAX_AGE) {
            return Ok(keys);
        }
        // An issuer that hangs holds up one login, and the others only briefly.
        let hangs = tokio::time::timeout(MIN_PAUSE, self.turn.lock()).await.is_err();
        match self.younger_than(OUTAGE).filter(|_| hangs) {
            Some(keys) => Ok(keys),
            None => self.refreshed().await,
        }
    }

    /// Its endpoints for signing in.
    pub(super) async fn discovery(&self) -> Result<Discovery, Error> {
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

    /// The keys after another fetch, if one is allowed yet.
    pub(super) async fn refreshed(&self) -> Result<Keys, Error> {
        let _turn = self.turn.lock().await;
        let fetched = || self.fetched.lock().unwrap_or_else(PoisonError::into_inner);
        if fetched().tried.is_none_or(|at| at.elapsed() >= MIN_PAUSE) {
            match self.fetch().await {
                Ok(keys) => fetched().keys = Some((keys, Instant::now())),
                Err(error) => {
                    tracing::warn!(
                        "cannot get the keys of issuer {}: {}",
                        excerpt(&self.settings.url),
                        escape::line(error.message())
                    );
                }
            }
            fetched().tried = Some(Instant::now());
        }
        let unavailable =
            || Error::new(ErrorCode::Unreachable, "the agent cannot get the issuer's keys: its log says why");
        self.younger_than(OUTAGE).ok_or_else(unavailable)
    }

    async fn fetch(&self) -> Result<Keys, Error> {
        let IssuerSettings { url, keys_file, keys_url, token_file, .. } = &self.settings;
        if keys_file.is_some() {
            return self.read_keys();
        }
        let mut web = self.web();
        if let Some(path) = token_file {
            let token =
                Zeroizing::new(read_text(path, SMALL_BYTES).map_err(|error| Error::file("read", path, &error))?);
            web.authorization = Some(Zeroizing::new(format!("Bearer {}", token.trim())));
        }
        let keys_url = match keys_url {
            Some(keys_url) => keys_url.clone(),
            None => Discovery::fetch(&web, url).await?.jwks_uri,
        };
        web.get::<KeySet>(&keys_url).await?.usable()
    }

    fn read_keys(&self) -> Result<Keys, Error> {
        let Some(path) = &self.settings.keys_file else { return Ok(Keys::default()) };
        let text = read_text(path, SMALL_BYTES).map_err(|error| Error::file("read", path, &error))?;
        let unusable = |why: &str| Error::file("use", path, &std::io::Error::other(why.to_owned()));
        let set: KeySet = serde_json::from_str(&text).map_err(|_| unusable("it is no JSON Web Key Set"))?;
        set.usable().map_err(|error| unusable(error.message()))
    }
}

/// The issuers that are configured, or that a login role has named.
pub(super) struct Issuers(Mutex<HashMap<String, Arc<Issuer>>>);

impl Issuers {
    /// Checks the files of keys.
    pub(super) fn new(settings: Vec<IssuerSettings>) -> Result<Self, Error> {
        let issuers: HashMap<_, _> = settings.into_iter().map(|one| (one.url.clone(), Issuer::new(one))).collect();
        issuers.values().try_for_each(|issuer| issuer.read_keys().map(drop))?;
        Ok(Self(Mutex::new(issuers)))
    }

    pub(super) fn named(&self, url: &str) -> Arc<Issuer> {
        let new = || Issuer::new(IssuerSettings { url: url.to_owned(), ..IssuerSettings::default() });
        Arc::clone(self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(url.to_owned()).or_insert_with(new))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn while_a_fetch_hangs_logins_use_the_last_keys_unless_those_are_too_old() {
        let issuer = Issuer::new(IssuerSettings::default());
        issuer.fetched.lock().unwrap().keys = Some((Keys::default(), Instant::now()));
        let _hanging_fetch = issuer.turn.lock().await;
        tokio::time::advance(MAX_AGE).await;
        let started = Instant::now();
        tokio::time::timeout(2 * MIN_PAUSE, issuer.keys()).await.unwrap().unwrap();
        assert!(started.elapsed() >= MIN_PAUSE, "a fetch that ends in time may withdraw a key");
        tokio::time::advance(OUTAGE).await;
        assert!(tokio::time::timeout(2 * MIN_PAUSE, issuer.keys()).await.is_err());
    }
}
