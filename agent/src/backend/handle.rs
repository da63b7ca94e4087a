//! One identity's handle to the cluster, with its caches and its batches.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::base::exposure;
use symbolon_client::batch::BatchSigner;
use symbolon_client::batch::batcher::Batcher;
use symbolon_client::connection::Connection;
use symbolon_client::encryption::{Ciphertext, EncryptOptions, EncryptionContext};
use symbolon_client::logins::Owner;
use symbolon_client::mounts::MountPage;
use symbolon_client::{Client, Error, Name, UNCONFIRMED, UNPINNED};
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::identity::{Identity, tagged_hash};
use symbolon_protocol::limits;
use zeroize::Zeroizing;

use super::authorisation::Authorisations;
use super::batch::{Decrypt, Encrypt};
use super::cache::{Age, Cache};
use super::generation::Generator;
use super::key::{Input, Key, SigningAlgorithm, may_have_job};
use super::known::Known;
use super::lifecycle::Lifecycle;
use super::moves::Moves;
use crate::base::config::{NewKeys, Settings};
use crate::base::fields::Bytes;

/// A change may wait for a key generation, or for a lost node's lease to end.
const CHANGE_TIMEOUT_FACTOR: f32 = 2.5;

fn with_change_timeout(client: &Client) -> Client {
    client.with_deadline(client.deadline().mul_f32(CHANGE_TIMEOUT_FACTOR))
}

/// Watches for the switch to strictness, which changes the identities of tokens and the logins that are safe. An idle
/// agent would otherwise learn of it only after its next login.
async fn follow_switch(backend: Weak<Backend>) {
    const INTERVAL: Duration = Duration::from_secs(1);
    while let Some(backend) = backend.upgrade().filter(|backend| backend.client.awaits_switch()) {
        backend.client.refresh_members().await;
        drop(backend);
        tokio::time::sleep(INTERVAL).await;
    }
    if backend.upgrade().is_some_and(|backend| backend.client.trust().strictness().is_strict()) {
        exposure::note_strict();
    }
}

fn token_secret(identity: &Identity) -> Zeroizing<[u8; 32]> {
    Zeroizing::new(*tagged_hash("symbolon/agent-tokens/v1", identity.expose_seed()).as_bytes())
}

/// The access of one client or session to the cluster.
pub(crate) struct Backend {
    client: Client,
    new_keys: NewKeys,
    /// Derived from the identity's private key, so that agents with one identity accept each other's tokens.
    token_secret: Zeroizing<[u8; 32]>,
    pub(super) known: Known,
    authorisations: Authorisations,
    /// By the prefix of their paths.
    pub(super) mounts: Cache<String, Arc<MountPage>>,
    keys: Cache<Name, Key>,
    aliases: Cache<Name, Name>,
    /// Whether the name of a key is an alias too.
    is_alias: Cache<Name, bool>,
    encryptions: Arc<Batcher<Encrypt>>,
    decryptions: Arc<Batcher<Decrypt>>,
    signatures: BatchSigner,
    pub(crate) generator: Generator,
    pub(crate) lifecycle: Lifecycle,
}

impl Backend {
    pub(crate) async fn connect(connection: &Connection, settings: &Settings) -> Result<Arc<Self>, Error> {
        let mut config = connection.load()?;
        config.deadline = settings.timeout();
        config.report = Some(Arc::new(|refusal| match refusal.details.get(symbolon_protocol::multiparty::PROGRESS) {
            Some(progress) => tracing::info!("preparing for ECDSA: {}", escape::line(&progress.to_string())),
            None if [UNCONFIRMED, UNPINNED].iter().any(|mark| refusal.details.contains_key(*mark)) => {
                tracing::warn!("{}", escape::line(&refusal.message));
            }
            None => tracing::warn!("trying another node: {}", escape::line(&refusal.message)),
        }));
        let token_secret = token_secret(&config.identity);
        let backend = Self::new(connection.connect(config).await?, settings.new_keys, token_secret, Known::default());
        tokio::spawn(follow_switch(Arc::downgrade(&backend)));
        Ok(backend)
    }

    /// The access of a session, over the same connections.
    pub(crate) fn for_session(&self, identity: Identity) -> Arc<Self> {
        let token_secret = token_secret(&identity);
        Self::new(self.client.with_identity(identity), self.new_keys, token_secret, Known::of_session())
    }

    /// A copy of this backend whose requests have attributes, which usage records and the audit log show. None of its
    /// requests waits for approvals.
    pub(crate) fn with_attributes(&self, attributes: BTreeMap<String, String>) -> Arc<Self> {
        let client = self.client.with_context(attributes).without_proposals();
        Self::new(client, self.new_keys, self.token_secret.clone(), Known::default())
    }

    /// A copy of this backend whose reads a majority of the voters confirms.
    pub(crate) fn by_majority(&self) -> Arc<Self> {
        Self::new(self.client.by_majority(), self.new_keys, self.token_secret.clone(), Known::default())
    }

    /// A client that waits as long as a change may take.
    pub(crate) fn patient_client(&self) -> Client {
        with_change_timeout(&self.client)
    }

    fn new(client: Client, new_keys: NewKeys, token_secret: Zeroizing<[u8; 32]>, known: Known) -> Arc<Self> {
        Arc::new(Self {
            new_keys,
            token_secret,
            known,
            authorisations: Authorisations::default(),
            mounts: Cache::default(),
            keys: Cache::default(),
            aliases: Cache::default(),
            is_alias: Cache::default(),
            encryptions: Batcher::new(&client),
            decryptions: Batcher::new(&client),
            signatures: BatchSigner::new(&client),
            generator: Generator::new(with_change_timeout(&client), new_keys),
            lifecycle: Lifecycle::new(with_change_timeout(&client)),
            client,
        })
    }

    pub(crate) fn token_secret(&self) -> &[u8; 32] {
        &self.token_secret
    }

    pub(crate) const fn client(&self) -> &Client {
        &self.client
    }

    /// Whom this identity acts for, if it may take an action.
    pub(crate) async fn authorise(&self, action: &'static str, target: &str) -> Result<Owner, Error> {
        self.authorisations.ask(&self.client, action, target).await
    }

    /// For one call that rewraps ciphertexts.
    pub(crate) fn moves(&self) -> Moves<'_> {
        Moves::new(&self.client)
    }

    /// None also for a key that was never generated, or that no listener can use.
    pub(crate) async fn key(&self, name: &Name, age: Age) -> Result<Option<Key>, Error> {
        let fetch = |age| self.keys.get(name, age, || Key::fetch(&self.client, name));
        match fetch(age).await? {
            // It may just have been resumed.
            Some(key) if age == Age::Recent && !key.is_enabled() && !key.is_deleted() => fetch(Age::Fresh).await,
            found => Ok(found),
        }
    }

    /// Like [`Backend::key`], but also for an [unfinished](Key::is_unfinished) key. A fresh answer has the key's job.
    pub(crate) async fn key_with_job(&self, name: &Name, age: Age) -> Result<Option<Key>, Error> {
        match self.key(name, age).await? {
            Some(key) if age == Age::Recent || !may_have_job(&key) => Ok(Some(key)),
            _ => Box::pin(Key::fetch_with_job(&self.client, name)).await,
        }
    }

    pub(crate) async fn alias(&self, name: &Name, age: Age) -> Result<Option<Name>, Error> {
        self.aliases.get(name, age, || self.client.resolve_alias(name)).await
    }

    /// The key that a name points to, for a name that is rarely an alias. A negative answer is cached too, and is
    /// available even if only one node is reached.
    pub(crate) async fn successor(&self, name: &Name, age: Age) -> Result<Option<Name>, Error> {
        let ask =
            || async { Ok(Some(self.client.catalog_entry(name).await?.is_some_and(|entry| entry.target.is_some()))) };
        if self.is_alias.get(name, age, ask).await? == Some(true) { self.alias(name, age).await } else { Ok(None) }
    }

    /// Up to `limit` wanted keys whose names start with `prefix`, after a name, and whether there are more. A key whose
    /// first version is being generated is among them.
    pub(crate) async fn list(
        &self,
        (prefix, after): (&str, &str),
        limit: usize,
        is_wanted: impl Fn(&Key) -> bool + Sync,
    ) -> Result<(Vec<Key>, bool), Error> {
        // A key's name may be the prefix itself, but no listener has a name for that one.
        let mut keys = Vec::new();
        let mut next = Some(after.max(prefix).to_owned());
        let no_tags = Default::default();
        while let Some(after) =
            next.filter(|after| keys.len() <= limit && (after.as_str() <= prefix || after.starts_with(prefix)))
        {
            let size = u32::try_from(limit + 1).unwrap_or(u32::MAX).clamp(32, limits::PAGE_ITEMS / 2);
            let page = self.client.list_keys(&after, size, &no_tags).await?;
            for key in page.keys.into_iter().filter(|key| key.view.name.as_str().starts_with(prefix)) {
                let key = match key.view.current {
                    None if may_have_job(&key) => Box::pin(Key::fetch_with_job(&self.client, &key.view.name)).await?,
                    _ => Key::new(key),
                };
                keys.extend(key.filter(|key| !key.has_failed() && is_wanted(key)));
            }
            next = page.next;
        }
        let has_more = keys.len() > limit;
        keys.truncate(limit);
        Ok((keys, has_more))
    }

    pub(crate) async fn encrypt(
        &self,
        key: &Key,
        plaintext: Bytes,
        context: EncryptionContext,
    ) -> Result<Ciphertext, Error> {
        self.encryptions.submit(key.name(), (plaintext, EncryptOptions::default().with_context(context))).await
    }

    /// Only under this key, whichever the ciphertext names.
    pub(crate) async fn decrypt(
        &self,
        key: &Key,
        ciphertext: Ciphertext,
        context: EncryptionContext,
    ) -> Result<Bytes, Error> {
        if ciphertext.header.key != key.view.id {
            return Err(Error::new(
                ErrorCode::VerificationFailed,
                format!("the ciphertext is not under key `{}`", key.name()),
            ));
        }
        self.decryptions.submit(key.name(), (ciphertext, context)).await.map_err(|error| match error.code() {
            // The version that it names does not exist.
            ErrorCode::NotFound => Error::new(ErrorCode::VerificationFailed, error.message()),
            _ => error,
        })
    }

    /// With the version that is named, or else the active one. An ECDSA signature is r and s.
    pub(crate) async fn sign(
        &self,
        key: &Key,
        version: Option<KeyVersion>,
        input: Input<'_>,
    ) -> Result<(KeyVersion, Vec<u8>), Error> {
        // The active version is asked for without its number, which shares requests and works at every state version.
        if version.is_none_or(|version| version >= key.current) {
            let (used, signature) = match input.message() {
                Some(message) if key.algorithm == SigningAlgorithm::Ed25519 => {
                    let signed = self.signatures.sign(key.name(), message.to_vec()).await?;
                    (signed.version, signed.signatures.concat())
                }
                _ => Box::pin(input.sign(&self.client, key)).await?,
            };
            if version.is_none_or(|version| version == used) {
                return Ok((used, signature));
            }
        }
        let version = version.unwrap_or(key.current);
        Box::pin(input.sign(&self.client.with_signing_version(version), key)).await.map_err(|error| {
            match error.code() {
                // Below state version 3.
                ErrorCode::Unsupported => Error::new(
                    ErrorCode::WrongState,
                    format!("version {version} of key `{}` does not sign: only the latest does", key.name()),
                ),
                _ => error,
            }
        })
    }

    /// Signs a message, and encodes an ECDSA signature in DER.
    pub(crate) async fn sign_der(
        &self,
        key: &Key,
        version: Option<KeyVersion>,
        input: Input<'_>,
    ) -> Result<(KeyVersion, Vec<u8>), Error> {
        let (version, signature) = self.sign(key, version, input).await?;
        Ok((version, key.suite().signature_to_der(&signature)))
    }
}
