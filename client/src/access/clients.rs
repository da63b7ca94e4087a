//! Registered clients: their identities, roles and second credentials.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::limits::PAGE_ITEMS;
use symbolon_protocol::request::{Action, ClientCommand, CredentialKind, DataGrant, Grant, RemovedClient, Suspension};
use symbolon_protocol::state::records::ClientRecord;
use symbolon_rpc::v1;

use crate::access::policies::AccessChange;
use crate::base::STATE_VERSION_5;
use crate::base::clock::millis;
use crate::base::error::Error;
use crate::transport::barrier::Enforcement;
use crate::transport::client::Client;
use crate::transport::link::rpc::ListClients;
use crate::trust::{bad, page_end, read};

/// The identities that fit one request.
const IDENTIFIED_AT_ONCE: usize = 64;

/// A page of clients.
#[derive(Debug, Clone)]
pub struct ClientPage {
    /// The clients, by name.
    pub clients: Vec<ClientRecord>,
    /// The name to pass as `after` for the next page, if there is one.
    pub next: Option<String>,
    /// The log index of the state that the page was read from.
    pub index: u64,
}

/// # Clients and credentials
impl Client {
    /// Registers a client under a name, or adds a grant to it. Returns the request id.
    ///
    /// # Errors
    /// `already_exists` when the name or the key is somebody else's, and the [general errors](Client#the-error-table)
    /// of a change.
    pub async fn add_client(&self, name: &Name, key: PublicKey, grant: Grant) -> Result<RequestId, Error> {
        self.commit_client(Action::AddClient { name: name.clone(), key, grant }).await.map(|(request, _)| request)
    }

    /// Removes a client. Returns the request id, and how far the removal is enforced.
    ///
    /// # Errors
    /// `not_found`, `last_administrator`, and the [general errors](Client#the-error-table) of a change.
    pub async fn remove_client(&self, name: &Name) -> Result<(RequestId, Option<Enforcement>), Error> {
        self.commit_client(Action::RemoveClient { name: name.clone() }).await
    }

    /// Suspends a client at once, without approvals. Its sessions and proposals end. Needs an administrator, and the setting
    /// `client-suspension`.
    ///
    /// # Errors
    /// `already_exists` if it is suspended, `wrong_state` without the setting, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn suspend_client(&self, name: &Name) -> Result<AccessChange, Error> {
        self.change_access(name, ClientCommand::Suspend(name.clone())).await
    }

    /// Ends the suspension of some clients. It needs the rights and approvals of [`Client::add_client`].
    ///
    /// # Errors
    /// `wrong_state` if none of them is suspended, and the [general errors](Client#the-error-table) of a change.
    pub async fn resume_clients(&self, names: BTreeSet<Name>) -> Result<RequestId, Error> {
        let prepared = self.prepare(ClientCommand::Resume(names))?;
        let request_id = prepared.id;
        self.commit(prepared, None, None).await.map(|_| request_id)
    }

    /// The suspended clients, by name. There are none below state version 5.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn suspended_clients(&self) -> Result<Vec<Suspension>, Error> {
        if self.state_version_at_least_2().await? < STATE_VERSION_5 {
            return Ok(Vec::new());
        }
        self.query_majority("list of suspended clients", self.prepare(ClientCommand::ListSuspended)?).await
    }

    /// The identities of the clients that were removed at state version 5 or later. Such an identity may have been
    /// registered again.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn removed_clients(&self) -> Result<Vec<RemovedClient>, Error> {
        let mut all: Vec<RemovedClient> = Vec::new();
        if self.state_version_at_least_2().await? < STATE_VERSION_5 {
            return Ok(all);
        }
        loop {
            let after = all.last().map(|removed| removed.key);
            let request = self.prepare(ClientCommand::ListRemoved(after))?;
            let page: Vec<RemovedClient> = self.query_majority("list of removed clients", request).await?;
            if page.first().is_some_and(|first| Some(first.key.as_bytes()) <= after.as_ref().map(PublicKey::as_bytes)) {
                return Err(bad("returned a page of removed clients that does not advance the list").into());
            }
            let is_last = page.len() < PAGE_ITEMS as usize;
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Finds the registered clients that have or had these identities. Finds none below state version 5.
    #[doc(hidden)]
    pub async fn identify_clients(&self, keys: &[PublicKey]) -> Result<BTreeMap<PublicKey, Name>, Error> {
        let mut names = BTreeMap::new();
        if keys.is_empty() || self.state_version_at_least_2().await? < STATE_VERSION_5 {
            return Ok(names);
        }
        for keys in keys.chunks(IDENTIFIED_AT_ONCE) {
            let request = self.prepare(ClientCommand::Identify(keys.iter().copied().collect()))?;
            names.append(&mut self.query_majority("clients of some identities", request).await?);
        }
        Ok(names)
    }

    /// A page of clients.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn list_clients(&self, after: &str, limit: u32) -> Result<ClientPage, Error> {
        let action = Action::ListClients { after: after.to_owned(), limit };
        let prepared = self.prepare(action)?;
        let essence = |reply: &v1::ListClientsReply| Ok((reply.clients.clone(), reply.next.clone()));
        let reply = self.read_majority("list of clients", ListClients, prepared, essence).await?;
        let clients = reply.clients.iter().map(|bytes| read("client", bytes)).collect::<Result<_, _>>()?;
        Ok(ClientPage { clients, next: page_end(after, reply.next)?, index: reply.index })
    }

    /// Every page of [`Client::list_clients`].
    #[doc(hidden)]
    pub async fn all_clients(&self) -> Result<Vec<ClientRecord>, Error> {
        let mut clients = Vec::new();
        let mut after = Some(String::new());
        while let Some(name) = after {
            let page = self.list_clients(&name, PAGE_ITEMS).await?;
            clients.extend(page.clients);
            after = page.next;
        }
        Ok(clients)
    }

    /// Gives a client a new identity. It keeps its name, roles, groups, schedules and shared secrets; its sessions end.
    /// Earlier identities work for at most `overlap`. Given the current identity, this only shortens that time. Needs
    /// state version 3. For an administrator or operator, another administrator calls this and then [`Client::move_seats`].
    ///
    /// # Errors
    /// `already_exists` for an identity that was used before, and the [general errors](Client#the-error-table) of a
    /// change.
    pub async fn set_identity(&self, name: &Name, key: PublicKey, overlap: Duration) -> Result<AccessChange, Error> {
        let overlap_ms = millis(overlap);
        self.change_access(name, ClientCommand::SetIdentity { name: name.clone(), key, overlap_ms }).await
    }

    /// Whether every former identity of a client stops working within a time, according to a majority of the voters. Needs
    /// state version 3.
    ///
    /// # Errors
    /// `no_quorum`, and the [general errors](Client#the-error-table) of a read.
    pub async fn overlaps_end_within(&self, name: &Name, time: Duration) -> Result<bool, Error> {
        let request = self.prepare(ClientCommand::ShowOverlap(name.clone()))?;
        let is_within = |left_ms| Duration::from_millis(left_ms) <= time;
        self.without_fallback().query_majority_on("overlap", request, is_within).await.map(is_within)
    }

    /// Removes all of these roles from a client, atomically. Needs state version 3.
    ///
    /// # Errors
    /// `not_found` if it lacks one, `unsupported` for `admin` and `operator`, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn remove_grants(
        &self,
        name: &Name,
        grants: BTreeSet<Grant>,
        data_grants: BTreeSet<DataGrant>,
    ) -> Result<AccessChange, Error> {
        self.change_access(name, ClientCommand::RemoveGrants { name: name.clone(), grants, data_grants }).await
    }

    /// Registers a second-factor credential for a client.
    ///
    /// # Errors
    /// `already_exists`, `not_found`, and the [general errors](Client#the-error-table) of a change.
    pub async fn add_credential(
        &self,
        client: &Name,
        key: PublicKey,
        kind: CredentialKind,
    ) -> Result<RequestId, Error> {
        let action = Action::AddCredential { client: client.clone(), key, kind };
        self.commit_client(action).await.map(|(request, _)| request)
    }

    /// Removes a second-factor credential from a client. Returns the request id, and how far the removal is enforced.
    ///
    /// # Errors
    /// `not_found`, `last_administrator`, and the [general errors](Client#the-error-table) of a change.
    pub async fn remove_credential(
        &self,
        client: &Name,
        key: PublicKey,
    ) -> Result<(RequestId, Option<Enforcement>), Error> {
        self.commit_client(Action::RemoveCredential { client: client.clone(), key }).await
    }

    async fn commit_client(&self, action: Action) -> Result<(RequestId, Option<Enforcement>), Error> {
        if self.context().contains_key(symbolon_protocol::membership::SEAT_ONLY) {
            return Err(Error::new(ErrorCode::InvalidArgument, "the attribute `symbolon.seat-only` is reserved"));
        }
        let prepared = self.prepare(action)?;
        let id = prepared.id;
        self.commit(prepared, None, None).await.map(|committed| (id, committed.enforcement))
    }
}
