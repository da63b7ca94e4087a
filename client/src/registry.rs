//! Clients, the cluster's status, its upgrades, and what nodes say about a request.

use std::collections::BTreeSet;
use std::time::Duration;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::LeaseView;
use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::readiness::ProblemView;
use symbolon_protocol::request::{Action, ClientCommand, CredentialKind, DataGrant, Grant};
use symbolon_protocol::state::KeyUsers;
use symbolon_protocol::state::records::ClientRecord;
use symbolon_protocol::state::view::{DoctorView, ExplainView, StatusView};
use symbolon_rpc::convert::bounded;
use symbolon_rpc::v1;

use crate::base::error::Error;
use crate::policies::AccessChange;
use crate::transport::barrier::Enforcement;
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::rpc::{Doctor, Explain, ListClients, ShowStatus};
use crate::trust::{bad, page_end, read};

/// A page of clients.
#[derive(Debug, Clone)]
pub struct ClientPage {
    /// The clients, by name.
    pub clients: Vec<ClientRecord>,
    /// The name to go on after.
    pub next: Option<String>,
    /// Index of the state that they were read from.
    pub index: u64,
}

/// What one node says about a request.
#[derive(Debug)]
pub struct NodeExplanation {
    /// The node, or its endpoint when it could not be reached.
    pub node: String,
    /// What its usage log says, or why it does not answer.
    pub result: Result<Vec<ExplainView>, Error>,
}

/// What one node finds when it examines itself.
#[derive(Debug)]
pub struct Examination {
    /// The node, or its endpoint when it could not be reached.
    pub node: String,
    /// What it looked at, or why it does not answer.
    pub result: Result<DoctorView, Error>,
}

/// An upgrade of the rules by which the cluster goes.
#[derive(Debug, Clone)]
pub struct Upgrade {
    /// The state version that the cluster has.
    pub state_version: u32,
    /// Whether it had another one before this request.
    pub changed: bool,
    /// The request.
    pub request_id: RequestId,
}

impl Client {
    /// Raises the state version by one, for good, once every member has said that it knows the next one. A version that the
    /// cluster has reached changes nothing.
    ///
    /// # Errors
    /// `version_unknown` whose detail `lacking` names the members that do not know it, `wrong_state` for a version beyond
    /// the next, and what the table has for ordered requests.
    pub async fn upgrade_cluster(&self, to: u32) -> Result<Upgrade, Error> {
        let prepared = self.prepare(Action::UpgradeCluster { to })?;
        let request_id = prepared.id;
        match self.order(prepared, None, None).await?.outcome {
            Outcome::Upgraded { to } => Ok(Upgrade { state_version: to, changed: true, request_id }),
            Outcome::Noted => {
                // The cluster may be beyond `to`.
                let state_version = self.node_status().await.map_or(to, |status| status.state_version.max(to));
                Ok(Upgrade { state_version, changed: false, request_id })
            }
            other => {
                let message = format!("an upgrade was asked for, the outcome is {other:?}");
                Err(Error::new(ErrorCode::Internal, message).of_request(request_id))
            }
        }
    }

    /// The cluster as the asked node sees it. Nothing in it is proved.
    ///
    /// # Errors
    /// What the table has for reads.
    pub async fn status(&self) -> Result<StatusView, Error> {
        Ok(self.status_and_lease().await?.0)
    }

    /// The same without any key: with many of them that spares the node much work.
    ///
    /// # Errors
    /// What the table has for reads.
    pub async fn node_status(&self) -> Result<StatusView, Error> {
        Ok(self.ask_status(true).await?.0)
    }

    /// The same, and whether that node knows its state to be current. Nothing in it is proved but the equivocations
    /// ([`symbolon_protocol::fresh::Equivocation::proves`]).
    ///
    /// # Errors
    /// What the table has for reads.
    pub async fn status_and_lease(&self) -> Result<(StatusView, LeaseView), Error> {
        self.ask_status(false).await.map(|(status, lease, _)| (status, lease))
    }

    /// Nodes up to release 0.2.0 list no problems.
    pub(crate) async fn ask_status(
        &self,
        without_keys: bool,
    ) -> Result<(StatusView, LeaseView, Option<Vec<ProblemView>>), Error> {
        let mut prepared = self.prepare(Action::Status)?;
        prepared.call.without_keys = without_keys;
        let check = |reply: v1::StatusReply| {
            let status: StatusView = read("status", &reply.status)?;
            if status.cluster == self.trust().cluster() {
                let problems = (!reply.problems.is_empty()).then(|| read("list of problems", &reply.problems));
                return Ok((status, read("lease", &reply.lease)?, problems.transpose()?));
            }
            Err(bad(format!("shows the status of cluster {}", status.cluster)))
        };
        self.query(ShowStatus, prepared, check).await
    }

    /// Registers a client under a name, or adds a grant to it. Returns the request.
    ///
    /// # Errors
    /// `already_exists` when the name or the key is somebody else's, and what the table has for ordered requests.
    pub async fn add_client(&self, name: &Name, key: PublicKey, grant: Grant) -> Result<RequestId, Error> {
        self.order_client(Action::AddClient { name: name.clone(), key, grant }).await.map(|(request, _)| request)
    }

    /// Removes a client. Returns the request, and how far the client's rights are gone.
    ///
    /// # Errors
    /// `not_found`, `last_administrator`, and what the table has for ordered requests.
    pub async fn remove_client(&self, name: &Name) -> Result<(RequestId, Option<Enforcement>), Error> {
        self.order_client(Action::RemoveClient { name: name.clone() }).await
    }

    /// Gives a client a new identity. It keeps its name, roles, groups, schedules and shared secrets; its sessions end.
    /// Earlier identities work for at most `overlap`. Given the current identity, this only shortens that time. Needs
    /// state version 3. For an administrator or operator, another administrator calls this and then [`Client::move_seats`].
    ///
    /// # Errors
    /// `already_exists` for an identity that was used before, and what the table has for ordered requests.
    pub async fn set_identity(&self, name: &Name, key: PublicKey, overlap: Duration) -> Result<AccessChange, Error> {
        let overlap_ms = u64::try_from(overlap.as_millis()).unwrap_or(u64::MAX);
        self.change_access(name, ClientCommand::SetIdentity { name: name.clone(), key, overlap_ms }).await
    }

    /// Takes all of these roles from a client, or none. Needs state version 3.
    ///
    /// # Errors
    /// `not_found` if it lacks one, `unsupported` for `admin` and `operator`, and what the table has for ordered requests.
    pub async fn remove_grants(
        &self,
        name: &Name,
        grants: BTreeSet<Grant>,
        data_grants: BTreeSet<DataGrant>,
    ) -> Result<AccessChange, Error> {
        self.change_access(name, ClientCommand::RemoveGrants { name: name.clone(), grants, data_grants }).await
    }

    /// Whether every former identity of a client stops working within a time, according to a majority of the voters. Needs
    /// state version 3.
    ///
    /// # Errors
    /// `no_quorum`, and what the table has for reads.
    pub async fn overlaps_end_within(&self, name: &Name, time: Duration) -> Result<bool, Error> {
        let ask = |client: Self, node: Name| async move {
            let request = client.prepare(ClientCommand::ShowOverlap(name.clone()))?;
            Ok(Duration::from_millis(client.query_node(&node, "overlap", request, Vec::new()).await?) <= time)
        };
        self.ask_majority("the overlap", ask).await
    }

    /// The clients and login roles that may use a key, according to one node. Needs state version 3.
    ///
    /// # Errors
    /// `not_found`, and what the table has for reads.
    pub async fn key_users(&self, key: &Name) -> Result<KeyUsers, Error> {
        self.query_any("list of users", self.prepare(ClientCommand::ListUsers(key.clone()))?).await
    }

    /// Gives a client a second credential.
    ///
    /// # Errors
    /// `already_exists`, `not_found`, and what the table has for ordered requests.
    pub async fn add_credential(
        &self,
        client: &Name,
        key: PublicKey,
        kind: CredentialKind,
    ) -> Result<RequestId, Error> {
        let action = Action::AddCredential { client: client.clone(), key, kind };
        self.order_client(action).await.map(|(request, _)| request)
    }

    /// Takes a second credential from a client. Returns the request, and how far the right to sign with it is gone.
    ///
    /// # Errors
    /// `not_found`, `last_administrator`, and what the table has for ordered requests.
    pub async fn remove_credential(
        &self,
        client: &Name,
        key: PublicKey,
    ) -> Result<(RequestId, Option<Enforcement>), Error> {
        self.order_client(Action::RemoveCredential { client: client.clone(), key }).await
    }

    async fn order_client(&self, action: Action) -> Result<(RequestId, Option<Enforcement>), Error> {
        if self.context().contains_key(symbolon_protocol::membership::SEAT_ONLY) {
            return Err(Error::new(ErrorCode::InvalidArgument, "the attribute `symbolon.seat-only` is reserved"));
        }
        let prepared = self.prepare(action)?;
        let id = prepared.id;
        self.order(prepared, None, None).await.map(|ordered| (id, ordered.enforcement))
    }

    /// A page of clients.
    ///
    /// # Errors
    /// What the table has for reads.
    pub async fn list_clients(&self, after: &str, limit: u32) -> Result<ClientPage, Error> {
        let action = Action::ListClients { after: after.to_owned(), limit };
        let prepared = self.prepare(action)?;
        let check = |reply: v1::ListClientsReply| {
            let clients =
                reply.clients.iter().map(|bytes| read::<ClientRecord>("client", bytes)).collect::<Result<_, _>>()?;
            Ok(ClientPage { clients, next: page_end(after, reply.next)?, index: reply.index })
        };
        self.query(ListClients, prepared, check).await
    }

    /// What each node did for a request and why, from the usage logs of all endpoints, asked at the same time.
    ///
    /// # Errors
    /// `invalid_argument` when the question cannot be signed for; what a node answers is in the list.
    pub async fn explain(&self, request: RequestId) -> Result<Vec<NodeExplanation>, Error> {
        let prepared = self.prepare(Action::Explain { request })?;
        let rpc = Explain(prepared.call);
        let links = self.links();
        let asked = links.iter().map(|link| self.explain_at(link, &rpc, request, prepared.id));
        Ok(futures::future::join_all(asked).await)
    }

    /// What each node finds when it examines itself: all endpoints, one after the other, so that none disturbs another's
    /// measurements. Each has the deadline of a call.
    ///
    /// # Errors
    /// `invalid_argument` when the question cannot be signed for; what a node answers is in the list.
    pub async fn doctor(&self) -> Result<Vec<Examination>, Error> {
        let mut examined = Vec::new();
        for link in self.links().iter() {
            // Signed anew for each: a long list of silent nodes would outlive one request.
            let prepared = self.prepare(Action::Doctor)?;
            let rpc = Doctor(prepared.call);
            let result = self.attempt(link, &rpc, self.deadline()).await.and_then(|reply| self.own_view(link, &reply));
            let result = result.map_err(|refusal| Error::from(bounded(refusal)).of_request(prepared.id));
            examined.push(Examination { node: link.name(self.trust()), result });
        }
        // A member that has moved may still have a link to its former address.
        let answered: Vec<_> = examined.iter().filter(|one| one.result.is_ok()).map(|one| one.node.clone()).collect();
        examined.retain(|one| one.result.is_ok() || !answered.contains(&one.node));
        Ok(examined)
    }

    /// A node speaks for itself and for nobody else.
    fn own_view(&self, link: &Link, reply: &v1::DoctorReply) -> Result<DoctorView, Refusal> {
        let view: DoctorView = read("examination", &reply.view)?;
        let name = link.name(self.trust());
        if !view.is_within_limits() || self.node_name(view.node) != name {
            return Err(bad(format!("{name} answers with an examination that cannot be its own")));
        }
        Ok(view)
    }

    async fn explain_at(&self, link: &Link, rpc: &Explain, request: RequestId, id: RequestId) -> NodeExplanation {
        let result = self.attempt(link, rpc, self.deadline()).await.and_then(|reply| {
            let mut records = Vec::new();
            for bytes in &reply.records {
                let record: ExplainView = read("usage record", bytes)?;
                if record.request != request {
                    return Err(bad("answers with a record of another request"));
                }
                records.push(record);
            }
            Ok(records)
        });
        let result = result.map_err(|refusal| Error::from(refusal).of_request(id));
        NodeExplanation { node: link.name(self.trust()), result }
    }
}

impl NodeExplanation {
    /// Whether the node did not answer at all.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        is_silence(&self.result)
    }
}

impl Examination {
    /// Whether the node did not answer at all.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        is_silence(&self.result)
    }
}

fn is_silence<T>(result: &Result<T, Error>) -> bool {
    result.as_ref().is_err_and(|error| matches!(error.code(), ErrorCode::Unreachable | ErrorCode::DeadlineExceeded))
}
