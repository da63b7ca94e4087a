//! Names the identities and keys of a search: from the tables where they remember, and otherwise from the history.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::Page;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, Name};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::search::{Actor, Identified, LISTED_IDS, Tenure, actor_at};
use symbolon_protocol::request::UsageCommand;

use super::history::{self, Registry};
use super::merge::Sighting;
use super::row::Use;
use super::source::SEARCH_VERSION;
use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::Link;

/// The most identities that are remembered between two pages.
const CACHED_IDENTITIES: usize = 50_000;

/// How the tables can be asked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tables {
    /// About any identity or key.
    Identify,
    /// Only for the list of clients.
    ListClients,
    /// For nothing more.
    Exhausted,
}

pub(super) struct Names {
    client: Client,
    /// How long a majority gets to answer.
    patience: Duration,
    links: Vec<Link>,
    since_ms: u64,
    tables: Tables,
    tenures: BTreeMap<PublicKey, Vec<Tenure>>,
    keys: BTreeMap<KeyId, Option<Name>>,
    /// Read when it is first needed, because that takes the whole history.
    registry: Option<Registry>,
}

impl Names {
    pub(super) fn new(client: &Client, patience: Duration, links: Vec<Link>, since_ms: u64) -> Self {
        let can_identify = links.iter().any(|link| link.state_version() >= SEARCH_VERSION);
        Self {
            client: client.twin(),
            patience,
            links,
            since_ms,
            tables: if can_identify { Tables::Identify } else { Tables::ListClients },
            tenures: BTreeMap::new(),
            keys: BTreeMap::new(),
            registry: None,
        }
    }

    pub(super) fn add_key(&mut self, id: KeyId, name: &Name) {
        self.keys.insert(id, Some(name.clone()));
    }

    /// Refuses a name that no client has had, so that a typing error does not read as "no uses".
    pub(super) async fn check_client(&mut self, name: &Name) -> Result<(), Error> {
        let filter = Filter { client: Some(name.to_string()), ..Filter::default() };
        match self.client.audit_log(Page { from: u64::MAX, down: false, limit: 1 }, &filter).await {
            Err(error) if error.code() == ErrorCode::NotFound => {}
            known => return known.map(drop),
        }
        if self.registry().await.has_client(name) {
            return Ok(());
        }
        Err(Error::new(ErrorCode::NotFound, format!("no client is known to have had the name `{name}`"))
            .with_hint("check the name with `symbolon client list`, or give the public key"))
    }

    /// An identity, the sessions that it opened, and theirs. Every node's history is read, so that none can hide one.
    pub(super) async fn with_descendants(&self, root: PublicKey) -> Result<BTreeSet<PublicKey>, Error> {
        let answers = join_all(self.links.iter().map(|link| history::descendants(&self.client, link, root))).await;
        let errors = answers.iter().map(|answer| answer.as_ref().err()).collect::<Option<Vec<_>>>();
        match errors.into_iter().flatten().min_by_key(|error| error.is_retryable()) {
            Some(error) => Err(error.clone()),
            None => Ok(answers.into_iter().flatten().flatten().chain([root]).collect()),
        }
    }

    /// Finds out what [`Names::name`] needs for these records. What cannot be found out stays unnamed.
    pub(super) async fn learn(&mut self, sightings: &[Sighting]) {
        let rows = || sightings.iter().map(|sighting| &sighting.row);
        if self.tables == Tables::Identify && self.identify(rows()).await.is_err() {
            self.tables = Tables::Exhausted;
        }
        if self.tables == Tables::ListClients {
            self.tables = Tables::Exhausted;
            for client in self.client.with_deadline(self.patience).all_clients().await.unwrap_or_default() {
                let tenure = Tenure { actor: Actor::Client(client.name), from_ms: client.added_ms, until_ms: u64::MAX };
                self.tenures.insert(client.key, vec![tenure]);
            }
        }
        let is_known = |row: &Use| {
            actor_at(self.tenures_of(row), row.time_ms).is_some()
                && row.key_id.is_none_or(|id| self.keys.contains_key(&id))
        };
        if !rows().all(is_known) {
            self.registry().await;
        }
    }

    /// Fills in the names of a row, and returns its actor.
    pub(super) fn name(&self, row: &mut Use) -> Option<&Actor> {
        let registry = self.registry.as_ref();
        row.key = row.key_id.and_then(|id| self.keys.get(&id).cloned().flatten().or_else(|| registry?.key_name(&id)));
        let tenures = self.tenures_of(row);
        // A holder's clock differs a little from state time, so a use can lie just outside the only tenure.
        let actor = actor_at(tenures, row.time_ms)
            .or_else(|| registry?.actor_at(&row.details.identity, row.time_ms))
            .or_else(|| tenures.first().map(|tenure| &tenure.actor))?;
        row.client = actor.client().cloned();
        row.subject = actor.subject().map(str::to_owned);
        row.token = matches!(actor, Actor::Session { .. }).then_some(row.details.identity);
        Some(actor)
    }

    fn tenures_of(&self, row: &Use) -> &[Tenure] {
        self.tenures.get(&row.details.identity).map_or(&[], Vec::as_slice)
    }

    /// Asks a majority about the identities and keys that are new.
    async fn identify(&mut self, rows: impl Iterator<Item = &Use>) -> Result<(), Error> {
        if self.tenures.len() > CACHED_IDENTITIES {
            self.tenures.clear();
        }
        let mut new_identities = BTreeSet::new();
        let mut new_keys = BTreeSet::new();
        for row in rows {
            new_identities.extend(Some(row.details.identity).filter(|identity| !self.tenures.contains_key(identity)));
            new_keys.extend(row.key_id.filter(|id| !self.keys.contains_key(id)));
        }
        let client = self.client.with_deadline(self.patience);
        while !new_identities.is_empty() || !new_keys.is_empty() {
            let identities = std::iter::from_fn(|| new_identities.pop_first()).take(LISTED_IDS).collect();
            let keys: BTreeSet<KeyId> = std::iter::from_fn(|| new_keys.pop_first()).take(LISTED_IDS).collect();
            let request = client.prepare(UsageCommand::Identify { identities, keys: keys.clone() })?;
            let mut answer: Identified = client.query_majority("list of requesters", request).await?;
            self.keys.extend(keys.into_iter().map(|id| (id, answer.keys.remove(&id))));
            self.tenures.append(&mut answer.identities);
        }
        Ok(())
    }

    /// The registry from the first node whose history can be read.
    async fn registry(&mut self) -> &Registry {
        for link in self.links.iter().filter(|link| link.is_working()) {
            if self.registry.is_none() {
                self.registry = Registry::read(&self.client, link, self.since_ms).await.ok();
            }
        }
        self.registry.get_or_insert_default()
    }
}
