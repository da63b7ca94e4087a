//! Reads keys, and verifies their certificates.

use std::collections::BTreeMap;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{KeyVersion, Name};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::Action;
use symbolon_protocol::state::view::{KeyView, OperationPhase};
use symbolon_rpc::v1;

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::rpc::{ListKeys, ShowKey};
use crate::trust::{VerifiedKey, check_reply, is_incomplete, page_end, read};

/// How long a node waits for a key's share operations to end. It is shorter than any client timeout.
const SETTLE_TIMEOUT_MS: u32 = 500;

/// A page of keys.
#[derive(Debug, Clone)]
pub struct KeyPage {
    /// The keys, by name.
    pub keys: Vec<VerifiedKey>,
    /// The name to pass as `after` for the next page, if there is one.
    pub next: Option<String>,
    /// The log index of the state that the page was read from.
    pub index: u64,
}

/// # Reading keys
impl Client {
    /// Reads a key from a majority of the voters, and verifies its certificates. The current version is certified,
    /// unless the key has none because its generation is running or has failed.
    ///
    /// # Errors
    /// `not_found`, `bad_certificate` when the nodes show something false, and the
    /// [general errors](Client#the-error-table) of a read.
    pub async fn show_key(&self, name: &Name) -> Result<VerifiedKey, Error> {
        self.show(name, demand_current).await
    }

    /// One key, with the certificate of one version.
    ///
    /// # Errors
    /// `not_found` without such a key or version, otherwise as [`Client::show_key`].
    pub async fn show_version(&self, name: &Name, version: KeyVersion) -> Result<VerifiedKey, Error> {
        self.show(name, |key| match key.view.version(version).map(|found| found.state) {
            None => Err(Refusal::new(ErrorCode::NotFound, format!("key `{name}` has no version {version}"))),
            Some(KeyState::Pending | KeyState::Failed) => Ok(()),
            Some(_) => key.demand(version),
        })
        .await
    }

    /// One key as it is now, even when certificates are not complete yet.
    ///
    /// # Errors
    /// As [`Client::show_key`].
    pub async fn peek_key(&self, name: &Name) -> Result<VerifiedKey, Error> {
        self.show(name, |_| Ok(())).await
    }

    /// Like [`Client::peek_key`], but first waits up to [`SETTLE_TIMEOUT_MS`] for the key's share operations to end.
    pub(crate) async fn peek_settled(&self, name: &Name) -> Result<VerifiedKey, Error> {
        self.show_after(SETTLE_TIMEOUT_MS, name, |_| Ok(())).await
    }

    pub(crate) async fn show(
        &self,
        name: &Name,
        demand: impl Fn(&VerifiedKey) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<VerifiedKey, Error> {
        self.show_after(0, name, demand).await
    }

    async fn show_after(
        &self,
        timeout_ms: u32,
        name: &Name,
        demand: impl Fn(&VerifiedKey) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<VerifiedKey, Error> {
        let action = Action::ShowKey { name: name.clone() };
        let mut prepared = self.prepare(action)?;
        prepared.call.patience_ms = timeout_ms;
        let essence = |reply: &v1::KeyReply| {
            let key = check_reply(self.trust(), name, reply.clone())?;
            match demand(&key) {
                // Votes may still arrive.
                Err(refusal) if is_incomplete(&refusal) => Err(refusal),
                _ => Ok(replicated(key.view)),
            }
        };
        let id = prepared.id;
        let reply = self.read_majority(&format!("state of key `{name}`"), ShowKey, prepared, essence).await?;
        let key = check_reply(self.trust(), name, reply)?;
        self.trust().note_current(&key);
        demand(&key).map(|()| key).map_err(|refusal| Error::from(refusal).of_request(id))
    }

    /// A key as one node shows it, also one that is cut off. Its id and public keys are certified, and holders decide the rest.
    pub(crate) async fn show_key_for_use(&self, name: &Name) -> Result<VerifiedKey, Error> {
        let check = |reply| check_reply(self.trust(), name, reply).and_then(|key| demand_current(&key).map(|()| key));
        Ok(self.read_one(ShowKey, self.prepare(Action::ShowKey { name: name.clone() })?, check).await?.for_check())
    }

    /// A page of the keys that this client may see and that have all of these tags, according to one node.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn list_keys(&self, after: &str, limit: u32, tags: &BTreeMap<String, String>) -> Result<KeyPage, Error> {
        self.key_page(Action::ListKeys { after: after.to_owned(), limit, tags: tags.clone() }, after, false).await
    }

    /// A page of the keys that this client may sign with, according to one node. A page that is not the last can be empty.
    /// Nodes of release 0.1.0 answer with every key that the client may see.
    ///
    /// # Errors
    /// As [`Client::list_keys`].
    pub async fn list_signing_keys(&self, after: &str, limit: u32) -> Result<KeyPage, Error> {
        self.key_page(Action::ListKeys { after: after.to_owned(), limit, tags: BTreeMap::new() }, after, true).await
    }

    async fn key_page(&self, action: Action, after: &str, signing_only: bool) -> Result<KeyPage, Error> {
        let mut prepared = self.prepare(action)?;
        prepared.call.signing_only = signing_only;
        let check = |reply: v1::ListKeysReply| {
            self.trust().take_activations(&reply.activations)?;
            let mut keys = Vec::new();
            for bytes in &reply.keys {
                let view: KeyView = read("key", bytes)?;
                keys.push(self.trust().check_key(view, reply.index, reply.time_ms)?);
            }
            let next = page_end(after, reply.next)?;
            Ok(KeyPage { keys, next, index: reply.index })
        };
        if !self.confirms_lists() {
            return Ok(self.read_one(ListKeys, prepared, check).await?.for_display());
        }
        let essence = |reply: &v1::ListKeysReply| {
            let KeyPage { keys, next, .. } = check(reply.clone())?;
            Ok((Vec::from_iter(keys.into_iter().map(|key| replicated(key.view))), next))
        };
        Ok(check(self.read_majority("list of keys", ListKeys, prepared, essence).await?)?)
    }

    /// Like [`Client::show_key`], for exporting a public key. No holder takes part in encrypting to an `agree` key, so the client
    /// never [falls back](Client::without_fallback) for one.
    ///
    /// # Errors
    /// As [`Client::show_key`].
    pub async fn show_recipient_key(&self, name: &Name) -> Result<VerifiedKey, Error> {
        let key = self.show_key(name).await?;
        if key.purpose() == KeyPurpose::Agree { self.without_fallback().show_key(name).await } else { Ok(key) }
    }
}

fn demand_current(key: &VerifiedKey) -> Result<(), Refusal> {
    key.view.current.map_or(Ok(()), |version| key.demand(version))
}

/// A key without the progress of its running operations, which each participant knows for itself.
fn replicated(mut key: KeyView) -> KeyView {
    for operation in key.versions.iter_mut().filter_map(|version| version.running.as_mut()) {
        operation.phase = OperationPhase::Committing;
        operation.waiting.clear();
    }
    key
}
