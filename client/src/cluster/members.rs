//! Listing and changing the members.

use std::collections::BTreeSet;
use std::time::Duration;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::{Enrolment, Member, MemberRole};
use symbolon_protocol::id::{NodeId, RequestId};
use symbolon_protocol::internal::approval::{ApprovalCommand, Replacement};
use symbolon_protocol::membership::{JoinTicket, Membership, SEAT_ONLY};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::Command;
use symbolon_protocol::request::{Action, Role, SettingsCommand};
use symbolon_protocol::state::records::ClientRecord;

use crate::base::STATE_VERSION_5;
use crate::base::error::Error;
use crate::transport::barrier::Enforcement;
use crate::transport::client::Client;

/// How a node that is replaced leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// The node leaves after its shares have moved to the new node.
    Drained,
    /// The node leaves at once, and its shares count as leaked.
    Lost,
}

/// A committed membership change.
#[derive(Debug, Clone)]
pub struct MembershipChange {
    /// The new membership version.
    pub version: u64,
    /// Index of the entry in the log.
    pub index: u64,
    /// The id of the request.
    pub request_id: RequestId,
    /// If a member left: how far its removal is enforced.
    pub enforcement: Option<Enforcement>,
}

/// # Managing members
impl Client {
    /// Lifts the bans from ECDSA signing that other nodes have placed on a member after a failed check. They then make new
    /// set-ups with it.
    ///
    /// # Errors
    /// `not_found`; `invalid_argument` below state version 3; and the [general errors](Client#the-error-table) of a
    /// change.
    pub async fn unban_member(&self, node: NodeId) -> Result<(), Error> {
        self.commit_command(symbolon_protocol::request::SigningCommand::LiftBans(node)).await.map(drop)
    }

    /// Adds a member by its enrolment line, under a node number that was never used. The node then starts with the
    /// ticket ([`Client::ticket`]).
    ///
    /// # Errors
    /// `already_exists`, `invalid_argument`, `operation_running` while the previous change is running, and the
    /// [general errors](Client#the-error-table) of a change.
    pub async fn add_member(
        &self,
        id: NodeId,
        enrolment: &Enrolment,
        role: MemberRole,
    ) -> Result<MembershipChange, Error> {
        let member = Member { role, ..enrolment.member.clone() };
        self.change_membership(Action::AddMember { id, member, store: enrolment.store }).await
    }

    /// Removes a member. With `lost`, it is removed even if its shares are needed, and is not expected to erase them.
    ///
    /// # Errors
    /// `still_needed` naming keys, `not_found`, `wrong_state` for the last voter, and as [`Client::add_member`].
    pub async fn remove_member(&self, id: NodeId, lost: bool) -> Result<MembershipChange, Error> {
        self.change_membership(Action::RemoveMember { id, lost }).await
    }

    /// Replaces a member with a new one in a single change, so that the number of voters stays the same.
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

    /// Asks for one approval of a whole replacement. Once that succeeds, this client can take its steps: [`Client::add_member`], the
    /// resharings and [`Client::remove_member`]; or for a lost node, [`Client::replace_member`] and the resharings. It does nothing
    /// below state version 5, or if no rule asks for approvals.
    ///
    /// # Errors
    /// `approval_needed` until it is approved, `not_found`, and as [`Client::add_member`].
    pub async fn plan_replacement(
        &self,
        old: NodeId,
        id: NodeId,
        enrolment: &Enrolment,
        role: MemberRole,
        departure: Departure,
    ) -> Result<(), Error> {
        if self.state_version_at_least_2().await? < STATE_VERSION_5 {
            return Ok(());
        }
        // A node that has joined may have moved since.
        let joined = self.members().members.get(&id).filter(|joined| joined.key == enrolment.member.key).cloned();
        let member = joined.unwrap_or_else(|| Member { role, ..enrolment.member.clone() });
        let replacement = Replacement { old, id, member, store: enrolment.store, lost: departure == Departure::Lost };
        self.commit_command(ApprovalCommand::PlanReplacement(replacement)).await.map(drop)
    }

    /// Changes a member's addresses.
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
    /// The [general errors](Client#the-error-table) of a change.
    pub async fn move_seats(&self, client: &ClientRecord) -> Result<(), Error> {
        let mut context = self.context().clone();
        context.insert(SEAT_ONLY.to_owned(), String::new());
        self.list_members().await?;
        while let Some(action) = next_seat_change(&self.members(), client) {
            // Below state version 3 the attribute means nothing, and the client would be removed or appointed.
            let request = self.prepare(SettingsCommand::Show)?;
            self.without_fallback().query_majority_on("state version", request, drop::<BTreeSet<String>>).await?;
            let next_version = self.members().version.saturating_add(1);
            let change = self.twin_with(context.clone()).change_membership(action).await?;
            self.ticket(change.version.max(next_version)).await?;
        }
        Ok(())
    }

    pub(super) async fn change_membership(&self, action: impl Into<Command>) -> Result<MembershipChange, Error> {
        let prepared = self.prepare(action)?;
        let request_id = prepared.id;
        let committed = self.commit(prepared, None, None).await?;
        let Outcome::MembershipChanged { version, .. } = committed.outcome else {
            let message = format!("unexpected outcome of a membership change: {:?}", committed.outcome);
            return Err(Error::new(ErrorCode::Internal, message).of_request(request_id));
        };
        Ok(MembershipChange { version, index: committed.index, request_id, enforcement: committed.enforcement })
    }

    /// The join ticket of a new node: the chain of membership changes up to at least `version`. It lacks the vouchers that
    /// the node of a strict cluster needs: `symbolon member add` writes a ticket that has them.
    ///
    /// # Errors
    /// `deadline_exceeded` when no node shows so many, and the [general errors](Client#the-error-table) of a read.
    pub async fn ticket(&self, version: u64) -> Result<JoinTicket, Error> {
        let begun = std::time::Instant::now();
        loop {
            let followed = self.trust().followed();
            if followed.version() >= version {
                return Ok(JoinTicket::of(&followed));
            }
            if begun.elapsed() >= self.deadline() {
                let message = format!("no node returned the chain of membership changes up to version {version}");
                return Err(Error::new(ErrorCode::DeadlineExceeded, message));
            }
            self.list_members().await?;
            if self.trust().membership().version < version {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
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
