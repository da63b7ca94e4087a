//! Finds the names of the identities and keys in a search: in the replicated state if it still has them, and otherwise
//! in the history.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::Page;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, Name};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::search::{Actor, Identified, LISTED_IDS, Tenure, actor_at};
use symbolon_protocol::request::UsageCommand;

use super::coverage::Doubt;
use super::history::Registry;
use super::merge::Sighting;
use super::row::Use;
use crate::base::STATE_VERSION_5;
use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::Link;

/// The most identities that are remembered between two pages.
const CACHED_IDENTITIES: usize = 50_000;

/// How the tables can be asked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tables {
    /// The cluster can name any identity or key.
    Identify,
    /// The cluster can only list its clients.
    ListClients,
    /// The cluster can name nothing more.
    Exhausted,
}

pub(super) struct Names {
    client: Client,
    /// How long a majority gets to answer.
    timeout: Duration,
    links: Vec<Link>,
    since_ms: u64,
    token: Option<PublicKey>,
    tables: Tables,
    tenures: BTreeMap<PublicKey, Vec<Tenure>>,
    keys: BTreeMap<KeyId, Option<Name>>,
    /// The names from the history. They are read only when first needed, because that reads the whole history.
    registry: Option<Registry>,
}

impl Names {
    pub(super) fn new(
        client: &Client,
        timeout: Duration,
        links: Vec<Link>,
        since_ms: u64,
        token: Option<PublicKey>,
    ) -> Self {
        let can_identify = links.iter().any(|link| link.state_version() >= STATE_VERSION_5);
        Self {
            client: client.twin(),
            timeout,
            links,
            since_ms,
            token,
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
            // Nodes take such a name for a public key, and so never refuse it.
            Ok(_) if name.as_str().parse::<PublicKey>().is_ok() => {}
            known => return known.map(drop),
        }
        if self.registry().await.has_client(name) {
            return Ok(());
        }
        Err(Error::new(ErrorCode::NotFound, format!("no client is known to have had the name `{name}`"))
            .with_hint("check the name with `symbolon client list`, or give a public key with --token"))
    }

    /// The token, the sessions that it opened, and theirs. Refuses one that the cluster surely never had.
    pub(super) async fn family(&mut self, token: PublicKey) -> Result<BTreeSet<PublicKey>, Error> {
        let is_in_tables = match self.ask_tables([token].into(), BTreeSet::new(), self.timeout).await {
            Ok(known) => known.identities.values().any(|tenures| !tenures.is_empty()),
            Err(error) if error.code() == ErrorCode::PermissionDenied => return Err(error),
            // It may be a restored client, which the history does not name.
            Err(_) => true,
        };
        let registry = self.registry().await;
        if is_in_tables || registry.has_token || !registry.start.is_some_and(|start| start.covers(0)) {
            return Ok(registry.family.clone());
        }
        let hint = "a token from an agent's file is known only to that agent: give --request the ids in its audit log";
        Err(Error::new(ErrorCode::NotFound, "no token or client has had this accessor").with_hint(hint))
    }

    /// The doubt about a period that may begin before a restore. As the first question, it has the time to outlast an election.
    pub(super) async fn doubt_about_restore(&self) -> Option<Doubt> {
        match self.ask_tables(BTreeSet::new(), BTreeSet::new(), self.client.deadline()).await {
            Ok(known) if known.is_restored => {
                let restored_ms = self.client.history_start().await.map_or(u64::MAX, |start| start.time_ms);
                (self.since_ms < restored_ms).then_some(Doubt::BeforeRestore)
            }
            Ok(_) => None,
            Err(error) => (error.code() != ErrorCode::Unsupported).then_some(Doubt::UnconfirmedHistory),
        }
    }

    /// Why the history may have misled the search.
    pub(super) fn doubt(&self) -> Option<Doubt> {
        let registry = self.registry.as_ref()?;
        match registry.start {
            None => Some(Doubt::UnconfirmedHistory),
            Some(_) => (self.token.is_some() && !registry.has_whole_family()).then_some(Doubt::ShortHistory),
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
            for client in self.client.with_deadline(self.timeout).all_clients().await.unwrap_or_default() {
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
        while !new_identities.is_empty() || !new_keys.is_empty() {
            let identities = std::iter::from_fn(|| new_identities.pop_first()).take(LISTED_IDS).collect();
            let keys: BTreeSet<KeyId> = std::iter::from_fn(|| new_keys.pop_first()).take(LISTED_IDS).collect();
            let mut answer = self.ask_tables(identities, keys.clone(), self.timeout).await?;
            self.keys.extend(keys.into_iter().map(|id| (id, answer.keys.remove(&id))));
            self.tenures.append(&mut answer.identities);
        }
        Ok(())
    }

    async fn ask_tables(
        &self,
        identities: BTreeSet<PublicKey>,
        keys: BTreeSet<KeyId>,
        timeout: Duration,
    ) -> Result<Identified, Error> {
        if self.tables != Tables::Identify {
            return Err(Error::new(ErrorCode::Unsupported, "the cluster cannot look up the names of identities"));
        }
        let client = self.client.with_deadline(timeout);
        client.query_majority("list of requesters", client.prepare(UsageCommand::Identify { identities, keys })?).await
    }

    async fn registry(&mut self) -> &Registry {
        let registry = match self.registry.take() {
            Some(registry) => registry,
            None => {
                Registry::read(&self.client.with_deadline(self.timeout), &self.links, self.since_ms, self.token).await
            }
        };
        self.registry.insert(registry)
    }
}
