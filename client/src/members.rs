//! Listing and changing the members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::{Enrolment, Member, MemberRole};
use symbolon_protocol::id::{Name, NodeId, RequestId};
use symbolon_protocol::limits;
use symbolon_protocol::membership::{JoinTicket, Membership, SEAT_ONLY};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{Action, Role, SettingsCommand};
use symbolon_protocol::state::records::ClientRecord;
use symbolon_protocol::state::view::MembersView;
use symbolon_rpc::v1;

use crate::barrier::Enforcement;
use crate::base::error::Error;
use crate::client::Client;
use crate::roster::PlanOptions;
use crate::rpc::ListMembers;

/// A change of the membership that was made.
#[derive(Debug, Clone)]
pub struct MembershipChange {
    /// Its version from now on.
    pub version: u64,
    /// Index of the entry in the log.
    pub index: u64,
    /// The request.
    pub request_id: RequestId,
    /// For a member that left: how far it is certain that nobody counts on it any more.
    pub enforcement: Option<Enforcement>,
}

/// The nodes that a new key version may have as holders.
pub(crate) struct Candidates {
    pub(crate) membership: Arc<Membership>,
    /// Those to prefer. Empty if the caller names the roster.
    pub(crate) reachable: BTreeSet<NodeId>,
}

/// The error for a name that no member has.
pub(crate) fn no_member(node: &Name) -> Error {
    Error::new(ErrorCode::NotFound, format!("there is no node `{node}`"))
        .with_hint("`symbolon member list` names the nodes")
}

impl Client {
    /// Lifts the bans from ECDSA signing that other nodes have placed on a member after a failed check. They then make new
    /// set-ups with it.
    ///
    /// # Errors
    /// `not_found`; `invalid_argument` below state version 3; and what the table has for ordered requests.
    pub async fn unban_member(&self, node: NodeId) -> Result<(), Error> {
        self.order_command(symbolon_protocol::request::SigningCommand::LiftBans(node)).await.map(drop)
    }

    /// The members as the asked node sees them. Who they are is proved, up to the version that the links of this client lead to;
    /// how they are is the node's word.
    ///
    /// # Errors
    /// What the table has for reads.
    pub async fn list_members(&self) -> Result<MembersView, Error> {
        loop {
            let known = self.trust().membership().version;
            let prepared = self.prepare(Action::ListMembers { after_version: known })?;
            let check = |reply: v1::ListMembersReply| self.take_members(&reply);
            let (view, taken) = self.query(ListMembers, prepared, check).await?;
            // A page that is full has another one behind it.
            if taken < limits::LINKS {
                return Ok(view);
            }
        }
    }

    /// Learns which nodes have joined, moved or left. If no node answers within three seconds, the client keeps the
    /// membership that it knows.
    pub async fn refresh_members(&self) {
        const LIMIT: Duration = Duration::from_secs(3);
        // An attempt gets a part of the deadline, so a silent node leaves time to ask another.
        let _ = tokio::time::timeout(LIMIT, self.with_deadline(self.deadline().min(LIMIT)).list_members()).await;
    }

    /// The number of a member, in the membership that this client knows.
    ///
    /// # Errors
    /// `not_found` if no member has the name.
    pub fn member_id(&self, node: &Name) -> Result<NodeId, Error> {
        let membership = self.members();
        let found = membership.members.iter().find(|(_, member)| member.name == *node);
        found.map(|(id, _)| *id).ok_or_else(|| no_member(node))
    }

    /// The names of the members after a refresh, for a question to all of them.
    pub(crate) async fn current_node_names(&self) -> Vec<Name> {
        self.refresh_members().await;
        self.members().members.values().map(|member| member.name.clone()).collect()
    }

    /// The membership in which to look up the nodes that the options name. They may be new to this client.
    pub(crate) async fn membership_for(&self, options: &PlanOptions) -> Arc<Membership> {
        if !options.roster.is_empty() {
            self.refresh_members().await;
        }
        self.members()
    }

    /// The current members, to choose a roster from. A client that was idle may have missed a change, and would then choose a node
    /// that has left, or leave out one that has joined.
    pub(crate) async fn candidates(&self, options: &PlanOptions) -> Result<Candidates, Error> {
        if !options.roster.is_empty() {
            return Ok(Candidates { membership: self.membership_for(options).await, reachable: BTreeSet::new() });
        }
        let status = self.node_status().await?;
        if status.membership > self.members().version {
            self.refresh_members().await;
        }
        let reachable = status.nodes.iter().filter(|node| node.reachable).map(|node| node.id).collect();
        Ok(Candidates { membership: self.members(), reachable })
    }

    /// Looks a member up by number. An unknown number refreshes the membership first, because the node may be new.
    pub(crate) async fn find_member_by_id(&self, id: NodeId) -> Result<Member, Error> {
        if !self.members().members.contains_key(&id) {
            Box::pin(self.refresh_members()).await;
        }
        let unknown = || Error::new(ErrorCode::InvalidArgument, format!("node {id} is no member"));
        self.members().members.get(&id).cloned().ok_or_else(unknown)
    }

    /// Adds a member by its enrolment line, under a number that nobody ever had. The node then starts with the ticket
    /// ([`Client::ticket`]).
    ///
    /// # Errors
    /// `already_exists`, `invalid_argument`, `operation_running` while the change before is not through, and what the table has
    /// for ordered requests.
    pub async fn add_member(
        &self,
        id: NodeId,
        enrolment: &Enrolment,
        role: MemberRole,
    ) -> Result<MembershipChange, Error> {
        let member = Member { role, ..enrolment.member.clone() };
        self.change_membership(Action::AddMember { id, member, store: enrolment.store }).await
    }

    /// Removes a member. With `lost` also one whose shares are needed: it will not come back to erase them.
    ///
    /// # Errors
    /// `still_needed` naming keys, `not_found`, `wrong_state` for the last voter, and as [`Client::add_member`].
    pub async fn remove_member(&self, id: NodeId, lost: bool) -> Result<MembershipChange, Error> {
        self.change_membership(Action::RemoveMember { id, lost }).await
    }

    /// Puts a new member in the place of another, in one change: the number of voters stays.
    ///
    /// # Errors
    /// As [`Client::add_member`] and [`Client::remove_member`].
    pub async fn replace_member(
        &self,
        old: NodeId,
        id: NodeId,
        enrolment: &Enrolment,
        role: MemberRole,
        lost: bool,
    ) -> Result<MembershipChange, Error> {
        let member = Member { role, ..enrolment.member.clone() };
        self.change_membership(Action::ReplaceMember { old, id, member, store: enrolment.store, lost }).await
    }

    /// Gives a member other addresses.
    ///
    /// # Errors
    /// `not_found`, `invalid_argument`, and as [`Client::add_member`].
    pub async fn move_member(&self, id: NodeId, peer: &str, client: &str) -> Result<MembershipChange, Error> {
        let action = Action::MoveMember { id, peer_address: peer.to_owned(), client_address: client.to_owned() };
        self.change_membership(action).await
    }

    /// Completes [`Client::set_identity`] for an administrator or operator: the membership then lists the new identity,
    /// which can change the membership from then on. It does nothing for other clients, and resumes if it is repeated.
    ///
    /// # Errors
    /// What the table has for ordered requests.
    pub async fn move_seats(&self, client: &ClientRecord) -> Result<(), Error> {
        let mut context = self.context().clone();
        context.insert(SEAT_ONLY.to_owned(), String::new());
        self.list_members().await?;
        while let Some(action) = next_seat_change(&self.members(), client) {
            // Below state version 3 the attribute means nothing, and the client would be removed or appointed.
            self.ask_majority("the state version", |client: Self, node: Name| async move {
                let request = client.prepare(SettingsCommand::Show)?;
                client.query_node::<BTreeSet<String>>(&node, "settings", request, Vec::new()).await.map(drop)
            })
            .await?;
            let next_version = self.members().version.saturating_add(1);
            let change = self.twin_with(context.clone()).change_membership(action).await?;
            self.ticket(change.version.max(next_version)).await?;
        }
        Ok(())
    }

    async fn change_membership(&self, action: Action) -> Result<MembershipChange, Error> {
        let prepared = self.prepare(action)?;
        let request_id = prepared.id;
        let ordered = self.order(prepared, None, None).await?;
        let Outcome::MembershipChanged { version, .. } = ordered.outcome else {
            let message = format!("the membership was to change, the outcome is {:?}", ordered.outcome);
            return Err(Error::new(ErrorCode::Internal, message).of_request(request_id));
        };
        Ok(MembershipChange { version, index: ordered.index, request_id, enforcement: ordered.enforcement })
    }

    /// The ticket with which a new node starts: the links up to a version at least.
    ///
    /// # Errors
    /// `deadline_exceeded` when no node shows so many, and what the table has for reads.
    pub async fn ticket(&self, version: u64) -> Result<JoinTicket, Error> {
        let begun = std::time::Instant::now();
        loop {
            let followed = self.trust().followed();
            if followed.version() >= version {
                return Ok(JoinTicket::of(&followed));
            }
            if begun.elapsed() >= self.deadline() {
                let message = format!("no node shows how the membership came to version {version}");
                return Err(Error::new(ErrorCode::DeadlineExceeded, message));
            }
            self.list_members().await?;
            if self.trust().membership().version < version {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }

    /// The members whom this client believes, and their version.
    #[must_use]
    pub fn members(&self) -> Arc<Membership> {
        self.trust().membership()
    }
}

fn next_seat_change(membership: &Membership, ClientRecord { name, key, grants, .. }: &ClientRecord) -> Option<Action> {
    let seat = |role| if role == Role::Admin { &membership.administrators } else { &membership.operators }.get(name);
    let mut roles = grants.iter().filter(|grant| grant.role.is_steward());
    if roles.clone().any(|grant| seat(grant.role).is_some_and(|listed| listed != key)) {
        return Some(Action::RemoveClient { name: name.clone() });
    }
    let grant = roles.find(|grant| seat(grant.role).is_none())?.clone();
    Some(Action::AddClient { name: name.clone(), key: *key, grant })
}
