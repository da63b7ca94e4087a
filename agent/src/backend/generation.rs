//! Creating and rotating keys, with the agent's settings for what other protocols cannot say.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, Weak};
use std::time::{Duration, Instant};

use symbolon_client::deletion::DeletionRules;
use symbolon_client::{Client, CreateOptions, Error, KeyKind, KeyPurpose, KeySuite, Name, NewKey, PlanOptions, millis};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, KeyVersion};
use symbolon_protocol::internal::{COMPANION_SUFFIX, is_beyond_gap};
use symbolon_protocol::payload::ContentRule;
use symbolon_protocol::request::RosterPlan;
use symbolon_protocol::suite::RsaSize;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::cache::changing;
use super::key::Key;
use crate::base::config::NewKeys;

/// Between two looks at a key that another client is creating.
const POLL: Duration = Duration::from_millis(50);
/// After a key could not be rotated to follow another, as when the identity may not.
const BACKOFF: Duration = Duration::from_secs(60);
/// Versions that one call of [`Generator::follow`] adds at most.
const CATCH_UP: usize = 16;

/// What a protocol says about a new key. Tags never change afterwards.
#[derive(Debug, Clone)]
pub(crate) struct Template {
    pub(crate) purpose: KeyPurpose,
    pub(crate) suite: KeySuite,
    /// Set for an RSA key.
    pub(crate) rsa_size: Option<RsaSize>,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) rotate_every_ms: Option<u64>,
    pub(crate) payloads: ContentRule,
    /// The deletion rules of new keys, which apply from state version 3 on.
    pub(crate) deletion: DeletionRules,
    /// From state version 3 on, the key whose access it gets.
    pub(crate) parent: Option<KeyId>,
}

impl Template {
    pub(crate) fn new(purpose: KeyPurpose) -> Self {
        let suite = KeySuite::Ed25519;
        let payloads = ContentRule::default();
        let deletion = DeletionRules::default();
        Self {
            purpose,
            suite,
            rsa_size: None,
            tags: BTreeMap::new(),
            rotate_every_ms: None,
            payloads,
            deletion,
            parent: None,
        }
    }

    /// Makes it the template of an RSA key.
    pub(crate) fn set_rsa(&mut self, size: RsaSize) {
        self.purpose = KeyPurpose::Sign;
        self.suite = KeySuite::Rsa;
        self.rsa_size = Some(size);
    }

    /// Refuses an RSA key that another call has asked for with other settings.
    pub(crate) fn check_same(&self, key: &Key) -> Result<(), Error> {
        let name = key.name();
        let bits = key.rsa_bits(key.current);
        let policy = &key.view.policy;
        if self.rsa_size.is_some_and(|size| bits.is_none_or(|bits| bits == size.bits()))
            && key.view.tags == self.tags
            && policy.rotate_every_ms == self.rotate_every_ms
            && policy.content == self.payloads
        {
            return Ok(());
        }
        let size = bits.map(|bits| format!(" with {bits} bits")).unwrap_or_default();
        let message = format!(
            "an earlier call has asked for key `{name}` as RSA{size}, and this call has another type, size or setting: \
             repeat the earlier call, or delete that key"
        );
        Err(Error::new(ErrorCode::AlreadyExists, message))
    }

    pub(crate) fn set_min_deletion_wait(&mut self, wait: Duration) {
        self.deletion.min_wait_ms = millis(wait);
    }

    pub(crate) fn tag(&mut self, name: &str, value: impl ToString) {
        self.tags.insert(name.to_owned(), value.to_string());
    }
}

/// The arguments of the request that creates a key.
pub(super) struct Prepared {
    pub(super) client: Client,
    pub(super) new: NewKey,
    pub(super) options: CreateOptions,
    /// What the log says about backups.
    pub(super) note: &'static str,
}

pub(crate) struct Generator {
    pub(super) client: Client,
    settings: NewKeys,
    /// A lock for each key that is being created or rotated on first use, so that concurrent calls do not all try.
    turns: std::sync::Mutex<HashMap<Name, Weak<Mutex<()>>>>,
    /// When [`Generator::follow`] last failed.
    failures: std::sync::Mutex<HashMap<Name, Instant>>,
}

impl Generator {
    pub(super) fn new(client: Client, settings: NewKeys) -> Self {
        Self { client, settings, turns: Default::default(), failures: Default::default() }
    }

    pub(super) fn plan_options(&self) -> PlanOptions {
        PlanOptions { threshold: self.settings.threshold, holders: self.settings.holders, ..PlanOptions::default() }
    }

    /// Whether new keys are included in backups.
    pub(super) async fn backs_up(&self) -> Result<bool, Error> {
        Ok(self.settings.backup && self.client.backups(0).await?.custody.is_some())
    }

    pub(super) async fn prepare(&self, plan: RosterPlan, template: Template) -> Result<Prepared, Error> {
        let NewKeys { backup, allow_degraded, .. } = self.settings;
        let mut new = NewKey::for_suite(plan, template.suite);
        new.tags = template.tags;
        new.policy.rotate_every_ms = template.rotate_every_ms;
        new.policy.content = template.payloads;
        let (client, note) = if self.backs_up().await? {
            (self.client.with_backup().await?.0, "included in backups")
        } else {
            (self.client.with_deadline(self.client.deadline()), "not backed up")
        };
        let mut options = CreateOptions::default();
        options.rsa_size = template.rsa_size;
        options.allow_degraded = allow_degraded && template.rsa_size.is_none() && !template.suite.is_ml_dsa();
        if self.client.supports_deletion().await? {
            options.deletion = template.deletion;
            options.no_backup = !backup;
            options.parent = template.parent;
        }
        Ok(Prepared { client, new, options, note })
    }

    /// Creates a key of any suite but RSA, which takes [`Generator::begin`].
    pub(crate) async fn create(&self, name: &Name, template: Template) -> Result<Key, Error> {
        let kind = KeyKind::new(template.purpose, template.suite);
        let plan = self.client.plan_for(name, template.suite, &self.plan_options()).await?;
        let Prepared { client, new, options, note } = self.prepare(plan, template).await?;
        let created = changing(client.create_key_with(name, kind, new, options)).await?;
        tracing::info!(request = %created.request_id, "created key `{name}`, {note}");
        usable(created.key)
    }

    /// The key that has a name already. An unfinished one must match the template.
    pub(super) async fn find(&self, name: &Name, template: &Template) -> Result<Option<Key>, Error> {
        match Key::fetch_with_job(&self.client, name).await {
            Ok(Some(key)) if key.has_failed() => Ok(None),
            Ok(Some(key)) if key.is_unfinished() => template.check_same(&key).map(|()| Some(key)),
            // Until a child exists, a right on its parent does not cover its name.
            Err(error) if error.code() == ErrorCode::PermissionDenied && template.parent.is_some() => Ok(None),
            found => found,
        }
    }

    /// Creates a key unless it exists, or waits for whoever is creating it. For an RSA key, it fails as
    /// [`Generator::finish`] does.
    pub(crate) async fn provide(&self, name: &Name, template: Template) -> Result<Key, Error> {
        if template.rsa_size.is_some() {
            let key = Box::pin(self.join(name, template)).await?;
            return if key.is_unfinished() { self.finish(name, key.current).await } else { Ok(key) };
        }
        let started = Instant::now();
        let turn = self.turn(name).await?;
        if let Some(key) = self.find(name, &template).await? {
            return Ok(key);
        }
        match self.create(name, template).await {
            Err(error) if error.code() == ErrorCode::AlreadyExists => drop(turn),
            result => return result,
        }
        while self.client.peek_key(name).await?.view.current.is_none() {
            if started.elapsed() > self.client.deadline() {
                return Err(self.still_generating(name).await);
            }
            tokio::time::sleep(POLL).await;
        }
        let taken = || Error::new(ErrorCode::AlreadyExists, format!("key `{name}` exists, with another purpose"));
        Key::fetch(&self.client, name).await?.ok_or_else(taken)
    }

    pub(crate) async fn rotate(&self, key: &Key) -> Result<Key, Error> {
        let name = key.name();
        let plan = self.client.plan_rotation(key, &PlanOptions::default()).await?;
        let mut options = symbolon_client::RotateOptions::default();
        options.allow_degraded = self.settings.allow_degraded && !key.suite().is_ml_dsa();
        usable(changing(self.client.rotate_key_with(name, plan, options)).await?.key)
    }

    /// Rotates a key until it has reached a version.
    pub(crate) async fn follow(&self, name: &Name, version: KeyVersion) -> Result<(), Error> {
        let _turn = self.turn(name).await?;
        let Some(mut key) = Key::fetch(&self.client, name).await? else { return Ok(()) };
        // The cluster carries a companion across the gap of a restore only if its name was not shortened.
        if is_beyond_gap(key.current, version) && !name.as_str().ends_with(COMPANION_SUFFIX) {
            self.note_failure(name);
            return Ok(());
        }
        for _ in 0..CATCH_UP {
            if key.current < version {
                key = self.rotate(&key).await.inspect_err(|_| self.note_failure(name))?;
            }
        }
        Ok(())
    }

    pub(crate) fn gave_up_on(&self, name: &Name) -> bool {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).get(name).is_some_and(|at| at.elapsed() < BACKOFF)
    }

    fn note_failure(&self, name: &Name) {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        failures.retain(|_, at| at.elapsed() < BACKOFF);
        failures.insert(name.clone(), Instant::now());
    }

    async fn turn(&self, name: &Name) -> Result<OwnedMutexGuard<()>, Error> {
        let lock = {
            let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
            turns.retain(|_, lock| lock.strong_count() > 0);
            let lock = turns.get(name).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(name.clone(), Arc::downgrade(&lock));
            lock
        };
        match tokio::time::timeout(self.client.deadline(), lock.lock_owned()).await {
            Ok(turn) => Ok(turn),
            Err(_) => Err(self.still_generating(name).await),
        }
    }

    async fn still_generating(&self, name: &Name) -> Error {
        let error = Error::new(ErrorCode::OperationRunning, format!("key `{name}` is being generated"));
        self.client.explain_staged(name, error).await
    }
}

fn usable(key: symbolon_client::VerifiedKey) -> Result<Key, Error> {
    Key::new(key).ok_or_else(|| Error::new(ErrorCode::Internal, "a new key has no current version"))
}
