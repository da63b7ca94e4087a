//! Tokens and AWS access keys. A credential from a file maps to a client identity, and one that the agent issued maps
//! to a session.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use symbolon_client::Error;
use symbolon_client::delegation::Delegate;
use symbolon_client::logins::Session;
use symbolon_files::secret::show_path;
use symbolon_protocol::error::ErrorCode;

use super::aws_file::{self, AccessKey};
use super::delegator::Delegator;
use super::login::Broker;
use super::sessions::{self, Minter, Purpose, Sessions};
use super::token_file::{self, SHORT_TOKEN, Token};
use crate::backend::{Age, Backend};
use crate::base::audit;
use crate::base::config::ClientSettings;
use crate::base::error::misconfigured;
use crate::base::files::read_secret;

const HINT: &str = "`symbolon-agent --init DIR` writes examples";

#[derive(Default)]
pub(crate) struct Credentials {
    /// The tokens from files, by hash, so that the time of a lookup reveals nothing about a token.
    tokens: HashMap<[u8; 32], Arc<Minter>>,
    access_keys: HashMap<String, (AccessKey, Arc<Backend>)>,
    sessions: Sessions,
    broker: Option<Broker>,
    delegators: Vec<Arc<Delegator>>,
}

/// A caller who presented a valid token.
pub(crate) struct Bearer {
    pub(crate) backend: Arc<Backend>,
    /// Issues the caller's child tokens.
    pub(crate) minter: Arc<Minter>,
    /// The token's session; `None` for a token from a file.
    pub(crate) session: Option<Session>,
    pub(crate) purpose: Purpose,
    /// The token's policies and login, if it is a delegated session.
    pub(crate) delegate: Option<Arc<Delegate>>,
}

impl Bearer {
    /// The owner, if this token has all of an owner's rights: it is from a file, or is a child without policies.
    pub(crate) fn as_owner(&self) -> Option<&Arc<Delegator>> {
        self.minter.delegator.as_ref().filter(|_| self.delegate.is_none())
    }

    /// The owner and the delegate of a delegated token.
    pub(crate) fn delegated(&self) -> Option<(&Delegator, &Delegate)> {
        self.minter.delegator.as_deref().zip(self.delegate.as_deref())
    }

    pub(crate) fn has_owner_of(&self, other: &Self) -> bool {
        self.minter
            .delegator
            .as_ref()
            .zip(other.minter.delegator.as_ref())
            .is_some_and(|(own, other)| Arc::ptr_eq(own, other))
    }
}

impl Credentials {
    pub(crate) fn add(&mut self, client: &ClientSettings, backend: &Arc<Backend>) -> Result<(), Error> {
        let delegator = client.delegator.then(|| Delegator::new(backend, client.issuers.clone())).transpose()?;
        if let Some(delegator) = &delegator {
            let identity = backend.client().identity();
            if self.delegators.iter().any(|other| other.backend().client().identity() == identity) {
                let problem = "two clients with `delegator = true` have the same identity";
                return Err(misconfigured(problem, "put all of an owner's tokens into one file"));
            }
            self.sessions.accept(&Minter::of_orphans(delegator));
            self.delegators.push(Arc::clone(delegator));
        }
        if let Some(file) = &client.token_file {
            let path = file.existing()?;
            self.add_tokens(path, &read_secret(path)?, backend, delegator.as_ref())
                .map_err(|problem| unusable(path, &problem))?;
        }
        if let Some(file) = &client.aws_credentials {
            let path = file.existing()?;
            self.add_access_keys(&read_secret(path)?, backend).map_err(|problem| unusable(path, &problem))?;
        }
        Ok(())
    }

    fn add_tokens(
        &mut self,
        path: &Path,
        text: &str,
        backend: &Arc<Backend>,
        delegator: Option<&Arc<Delegator>>,
    ) -> Result<(), String> {
        // A public key looks like a token from `--init`, so it is recognised only by its file's name or by its value.
        let is_public = path.extension() == Some("pub".as_ref());
        let public_key = backend.client().identity().to_string();
        for Token { line: number, text: token, resembles } in token_file::parse(text)? {
            if is_public || token == public_key {
                return Err(format!("line {number} is not a token: it looks like a public key"));
            }
            if let Some(kind) = resembles {
                tracing::warn!(
                    "all of line {number} of {} is taken as one token, but it may be {kind}",
                    show_path(path)
                );
            }
            if token.len() < SHORT_TOKEN {
                tracing::warn!(
                    "{} has a token of fewer than {SHORT_TOKEN} characters on line {number}",
                    show_path(path)
                );
            }
            let hash: [u8; 32] = Sha256::digest(token).into();
            let minter = Minter::new(backend, &hash, delegator.cloned());
            if audit::is_on() {
                tracing::info!("line {number} of {} has the accessor {}", show_path(path), minter.file_accessor());
            }
            self.sessions.accept(&minter);
            if self.tokens.insert(hash, minter).is_some_and(|before| !Arc::ptr_eq(before.owner(), backend)) {
                return Err(format!("another identity has one of its tokens, that of line {number}"));
            }
        }
        Ok(())
    }

    fn add_access_keys(&mut self, text: &str, backend: &Arc<Backend>) -> Result<(), String> {
        for (number, key) in aws_file::parse(text)? {
            let id = key.credentials.access_key_id().to_owned();
            let merged = match self.access_keys.remove(&id) {
                Some((earlier, owner)) => earlier.merge(key).filter(|_| Arc::ptr_eq(&owner, backend)),
                None => Some(key),
            };
            let key = merged.ok_or_else(|| {
                format!("the access key id of line {number} is given twice, with another secret, account or identity")
            })?;
            self.access_keys.insert(id, (key, Arc::clone(backend)));
        }
        Ok(())
    }

    pub(crate) fn set_broker(&mut self, broker: Broker) {
        self.sessions.accept(broker.minter());
        self.broker = Some(broker);
    }

    pub(crate) const fn broker(&self) -> Option<&Broker> {
        self.broker.as_ref()
    }

    pub(crate) fn delegators(&self) -> &[Arc<Delegator>] {
        &self.delegators
    }

    /// Like [`Self::by_token`], and also for a delegated session, whose policies the caller must enforce.
    pub(crate) async fn by_any_token(&self, token: &str) -> Result<Option<Bearer>, Error> {
        for purpose in Purpose::DELEGATED {
            if let Some(bearer) = self.by_session(purpose, token).await? {
                return Ok(Some(Bearer { delegate: Some(bearer.backend.delegate().await?), ..bearer }));
            }
        }
        self.by_token(token).await
    }

    /// Looks a token up. Returns `None` unless the token is in a file, or belongs to a session that the cluster still
    /// knows.
    pub(crate) async fn by_token(&self, token: &str) -> Result<Option<Bearer>, Error> {
        let Some(minter) = self.file_token(token) else { return self.by_session(Purpose::Token, token).await };
        note_caller(|| minter.file_accessor(), None);
        Ok(Some(Bearer {
            backend: Arc::clone(minter.owner()),
            minter: Arc::clone(minter),
            session: None,
            purpose: Purpose::Token,
            delegate: None,
        }))
    }

    fn file_token(&self, token: &str) -> Option<&Arc<Minter>> {
        self.tokens.get(&<[u8; 32]>::from(Sha256::digest(token)))
    }

    pub(crate) fn is_foreign(&self, token: &str) -> bool {
        self.sessions.is_foreign(token)
    }

    /// Whether a text may be a token, and so must not be logged. A token as short as a word cannot be recognised.
    pub(crate) fn looks_like_token(&self, text: &str) -> bool {
        text.len() >= SHORT_TOKEN
            && (self.file_token(text).is_some() || (!text.contains('/') && sessions::contains_token(text)))
    }

    pub(crate) async fn by_session(&self, purpose: Purpose, token: &str) -> Result<Option<Bearer>, Error> {
        let Some((minter, backend)) = self.sessions.find(purpose, token) else { return Ok(None) };
        let session = Box::pin(backend.session(Age::Recent)).await;
        // Also for a session that has ended, so that the log shows who still tries its token.
        note_caller(|| backend.client().identity().to_string(), session.as_ref().ok().and_then(Option::as_ref));
        let session = session?;
        Ok(session.is_some().then_some(Bearer { backend, minter, session, purpose, delegate: None }))
    }

    pub(crate) fn by_access_key(&self, id: &str) -> Option<(&AccessKey, &Arc<Backend>)> {
        self.access_keys.get(id).map(|(key, backend)| (key, backend))
    }

    /// The identities that have a token, the broker and the owners.
    pub(crate) fn token_holders(&self) -> Vec<&Arc<Backend>> {
        let mut backends: Vec<_> =
            self.tokens.values().chain(self.broker.as_ref().map(Broker::minter)).map(|one| one.owner()).collect();
        backends.extend(self.delegators.iter().map(|delegator| delegator.backend()));
        backends.sort_by_key(|backend| Arc::as_ptr(backend));
        backends.dedup_by_key(|backend| Arc::as_ptr(backend));
        backends
    }

    pub(crate) fn require_token(&self, flag: &str) -> Result<(), Error> {
        if self.token_holders().is_empty() {
            return Err(misconfigured(format!("{flag} needs a token: give --token-file, --config or --broker"), HINT));
        }
        Ok(())
    }

    pub(crate) fn require_access_key(&self) -> Result<(), Error> {
        if self.access_keys.is_empty() && self.broker.is_none() {
            return Err(misconfigured("--aws needs an access key: give --aws-credentials, --config or --broker", HINT));
        }
        Ok(())
    }
}

/// Records the caller for the audit log. Only the first token that a call looks up is the caller's: a later one is a
/// parameter.
fn note_caller(accessor: impl FnOnce() -> String, session: Option<&Session>) {
    audit::note(|entry| {
        if entry.accessor.is_none() {
            entry.accessor = Some(accessor());
            entry.subject = session.map(|session| session.owner.label());
        }
    });
}

fn unusable(path: &Path, problem: &str) -> Error {
    Error::new(ErrorCode::LocalFile, format!("cannot use {}: {problem}", show_path(path))).with_hint(HINT)
}
