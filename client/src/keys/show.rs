//! Reads keys, and verifies their certificates.

use std::collections::BTreeMap;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{KeyVersion, Name};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::Action;
use symbolon_protocol::state::view::KeyView;
use symbolon_rpc::v1;

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::rpc::{ListKeys, ShowKey};
use crate::trust::{VerifiedKey, bad, check_reply, page_end, read};

/// How long a node waits for a key's share operations to end. It is shorter than any client timeout.
const PATIENCE_MS: u32 = 500;

/// A page of keys.
#[derive(Debug, Clone)]
pub struct KeyPage {
    /// The keys, by name.
    pub keys: Vec<VerifiedKey>,
    /// The name to go on after.
    pub next: Option<String>,
    /// Index of the state that they were read from.
    pub index: u64,
}

/// # Reading keys
impl Client {
    /// One key, its certificates checked. The current version is certified; a key without one (it is being made, or was
    /// never made) has nothing to certify.
    ///
    /// # Errors
    /// `not_found`, `bad_certificate` when every node shows something false, and what else the table has for reads.
    pub async fn show_key(&self, name: &Name) -> Result<VerifiedKey, Error> {
        self.show(name, |key| key.view.current.map_or(Ok(()), |version| key.demand(version))).await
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

    /// One key as a node shows it now, even when certificates are not complete yet.
    ///
    /// # Errors
    /// As [`Client::show_key`].
    pub async fn peek_key(&self, name: &Name) -> Result<VerifiedKey, Error> {
        self.show(name, |_| Ok(())).await
    }

    /// The same, as soon as nothing happens to its shares, and after [`PATIENCE_MS`] anyway.
    pub(crate) async fn peek_settled(&self, name: &Name) -> Result<VerifiedKey, Error> {
        self.show_after(PATIENCE_MS, name, |_| Ok(())).await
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
        patience_ms: u32,
        name: &Name,
        demand: impl Fn(&VerifiedKey) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<VerifiedKey, Error> {
        let action = Action::ShowKey { name: name.clone() };
        let mut prepared = self.prepare(action)?;
        prepared.call.patience_ms = patience_ms;
        let check = |reply| {
            let key = check_reply(self.trust(), name, reply)?;
            demand(&key).map(|()| key)
        };
        self.query(ShowKey, prepared, check).await
    }

    /// A page of the keys that this client may see and that have all of these tags.
    ///
    /// # Errors
    /// What the table has for reads.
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
            let mut keys = Vec::new();
            for bytes in &reply.keys {
                let view: KeyView = read("key", bytes)?;
                keys.push(self.trust().check_key(view, reply.index, reply.time_ms)?);
            }
            let next = page_end(after, reply.next)?;
            Ok(KeyPage { keys, next, index: reply.index })
        };
        self.query(ListKeys, prepared, check).await
    }

    /// Like [`Client::show_key`], for exporting a public key. No holder takes part in encrypting to an `agree` key, so its
    /// active version is the one that a majority of the voters name.
    ///
    /// # Errors
    /// As [`Client::show_key`], and `no_quorum` if the voters do not agree.
    pub async fn show_recipient_key(&self, name: &Name) -> Result<VerifiedKey, Error> {
        let key = self.show_key(name).await?;
        if key.purpose() != KeyPurpose::Agree {
            return Ok(key);
        }
        let active = self.agreed_active_version(&key).await?;
        if active_version(&key.view) == active {
            return Ok(key);
        }
        let agrees = |key: &VerifiedKey| match active_version(&key.view) == active {
            true => key.view.current.map_or(Ok(()), |version| key.demand(version)),
            false => Err(bad(format!("shows another active version of key `{name}` than the other voters"))),
        };
        self.show(name, agrees).await
    }

    /// The version that a majority of the voters call active. One node alone could name a destroyed one.
    pub(crate) async fn agreed_active_version(&self, key: &VerifiedKey) -> Result<Option<KeyVersion>, Error> {
        let name = &key.view.name;
        let id = key.view.id;
        let ask = |client: Self, node: Name| async move {
            let link = client.link_to(&node).await?;
            let request = client.prepare(Action::ShowKey { name: name.clone() })?;
            let reply = client.attempt(&link, &ShowKey(request.call), client.deadline()).await?;
            let view: KeyView = read("key", &reply.key)?;
            Ok(active_version(&view).filter(|_| view.id == id))
        };
        self.ask_majority(&format!("the active version of key `{name}`"), ask).await
    }
}

fn active_version(key: &KeyView) -> Option<KeyVersion> {
    key.current.filter(|number| key.version(*number).is_some_and(|version| version.state == KeyState::Active))
}
