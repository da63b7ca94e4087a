//! Following the membership chain. Its links are signed, so any endpoint may supply them. The known version never goes
//! back.

use std::sync::Arc;
use std::time::{Duration, Instant};

use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::{Name, NodeId};
use symbolon_protocol::internal::strict::Vouchers;
use symbolon_protocol::limits;
use symbolon_protocol::membership::{Followed, Link as SignedLink, Membership};
use symbolon_protocol::request::Action;
use symbolon_protocol::state::view::{DepartedView, MembersView};
use symbolon_rpc::v1;

use crate::base::error::{Error, UNPINNED, WRONG_PIN};
use crate::transport::client::{Client, Switcher};
use crate::transport::link::Link;
use crate::transport::link::rpc::ListMembers;
use crate::trust::{read, read_vouchers};

/// Timeout for an endpoint that may no longer be a member.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// # Known members
impl Client {
    /// Verifies and follows the membership changes in a reply. Also returns how many were new.
    pub(crate) fn take_members(&self, reply: &v1::ListMembersReply) -> Result<(MembersView, usize), Refusal> {
        let view: MembersView = read("list of members", &reply.view)?;
        let taken = self.follow_links(view.links.clone(), &read_vouchers(&reply.vouchers)?)?;
        Ok((view, taken))
    }

    /// Verifies and follows links. Returns how many were new.
    pub(super) fn follow_links(&self, links: Vec<SignedLink>, vouchers: &Vouchers) -> Result<usize, Refusal> {
        let trust = self.trust();
        let version = trust.membership().version;
        let was_strict = trust.strictness().is_strict();
        let taken = trust.follow_vouched(links, vouchers);
        // The links before an invalid one are kept.
        if trust.membership().version == version {
            return taken;
        }
        self.update_links();
        if !was_strict && self.switcher == Switcher::Unknown {
            self.warn_of_pin();
        }
        taken
    }

    /// Reports the pin of a switch that this client has followed without being given one.
    pub(crate) fn warn_of_pin(&self) {
        let Some(pin) = self.trust().followed().pin() else { return };
        let message = format!(
            "the cluster has switched to strictness, and shows the pin {pin}: if that is the one that `cluster strict \
             switch` prints, set SYMBOLON_STRICT_PIN"
        );
        self.report(&Refusal::new(ErrorCode::NotFresh, message).with(UNPINNED, Detail::Text(pin.to_string())));
    }

    /// Fetches and follows all membership changes that one node knows. Returns how many were new.
    pub(crate) async fn follow_at(&self, link: &Link, budget: Duration) -> Result<usize, Refusal> {
        let mut all = 0;
        loop {
            let prepared = self.prepare(Action::ListMembers { after_version: self.trust().membership().version });
            let prepared = prepared.map_err(|error| Refusal::new(error.code(), error.message()))?;
            let reply =
                self.attempt_after(link, &ListMembers(prepared.call), budget, std::future::ready(Ok(()))).await?;
            let (_, taken) = self.take_members(&reply)?;
            all += taken;
            if taken < limits::LINKS {
                return Ok(all);
            }
        }
    }

    /// Fetches the switch to strictness, if this client lacks one that its pin or this node announces.
    pub(super) async fn follow_switch_at(&self, link: &Link, budget: Duration) -> Result<(), Refusal> {
        let trust = self.trust();
        if trust.is_strict() || !(trust.has_pin() || link.claims_strictness()) {
            return Ok(());
        }
        Box::pin(self.follow_at(link, budget)).await?;
        if trust.has_pin() && !trust.is_strict() {
            return Err(Refusal::new(ErrorCode::NotFresh, "it does not show the switch that the given pin names"));
        }
        Ok(())
    }

    /// Catches up to the highest membership version that this machine has seen, if the saved chain was lost.
    pub(crate) async fn catch_up(&self) -> Result<(), Refusal> {
        let mut cause = String::new();
        let mut contradictions = 0;
        let links = self.links();
        for link in links.iter() {
            if self.trust().behind().is_none() {
                return Ok(());
            }
            if let Err(refusal) = Box::pin(self.follow_at(link, PROBE_TIMEOUT)).await {
                contradictions += usize::from(refusal.code == ErrorCode::BadCertificate);
                cause = format!("; {}: {}", link.name(self.trust()), refusal.message);
            }
        }
        let Some(seen) = self.trust().behind() else { return Ok(()) };
        let has_open_pin = self.trust().has_pin() && !self.trust().is_strict();
        if has_open_pin && 2 * contradictions > links.len() {
            let message = format!(
                "no node shows the switch that the given pin names: compare it with an administrator's `symbolon cluster \
                 strict status`{cause}"
            );
            return Err(Refusal::new(ErrorCode::WrongCluster, message).with(WRONG_PIN, Detail::Number(1)));
        }
        let known = if has_open_pin { "the given pin names" } else { "this machine has seen" };
        let message = format!("{known} membership version {seen}, but no node supplies the changes up to it{cause}");
        Err(Refusal::new(ErrorCode::VersionUnknown, message).with("membership", Detail::Number(seen)))
    }

    /// Asks every endpoint for membership changes, because a node that has left does not know of them. Returns whether
    /// there were any.
    pub(crate) async fn follow_at_all(&self) -> bool {
        let known = self.members().version;
        let links = self.links();
        futures::future::join_all(links.iter().map(|link| self.follow_at(link, PROBE_TIMEOUT.min(self.deadline()))))
            .await;
        self.members().version != known
    }

    /// Asks for membership changes at the endpoints that are likely to reply quickly: those that are working, and those
    /// that presented an unknown identity.
    pub(super) async fn find_new_members(&self) {
        let links = self.poll_order();
        let working = links.iter().filter(|link| link.is_working());
        let asking =
            futures::future::join_all(working.map(|link| self.follow_at(link, PROBE_TIMEOUT.min(self.deadline() / 4))));
        futures::join!(asking, self.follow_at_unknown_nodes());
    }

    /// Asks the endpoints that presented an unknown identity for membership changes: they may be new members.
    pub(crate) async fn follow_at_unknown_nodes(&self) {
        let links = self.links();
        let unknown = links.iter().filter(|link| link.has_unknown_identity());
        futures::future::join_all(unknown.map(|link| self.follow_at_unknown_node(link))).await;
    }

    async fn follow_at_unknown_node(&self, link: &Link) {
        let Ok(probe) = Link::to_anybody(link.address().to_owned(), Some(self.trust())) else { return };
        let started = Instant::now();
        let _ = self.follow_at(&probe, PROBE_TIMEOUT).await;
        // Otherwise every unanswered round would wait for an endpoint that is down a second time.
        if !probe.has_connected() {
            link.forget_unknown_identity(started);
        }
    }

    /// The newest membership that this client has verified.
    #[must_use]
    pub fn members(&self) -> Arc<Membership> {
        self.trust().membership()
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

    /// Lists the members according to one node. The membership changes in its reply are verified and followed: see
    /// [`Client::members`].
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn list_members(&self) -> Result<MembersView, Error> {
        loop {
            let known = self.trust().membership().version;
            let prepared = self.prepare(Action::ListMembers { after_version: known })?;
            let check = |reply: v1::ListMembersReply| self.take_members(&reply);
            let (view, taken) = self.read_one(ListMembers, prepared, check).await?.for_display();
            // A full page means that more may follow.
            if taken < limits::LINKS {
                return Ok(view);
            }
        }
    }

    /// Like [`Client::list_members`], but a majority of the voters confirms the current and former members. Their
    /// health is still reported by one node.
    ///
    /// There may be no majority while a new voter has not started. The current and former members must then match the
    /// chain that this client has verified.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn confirmed_members(&self) -> Result<MembersView, Error> {
        let first = self.list_members().await?;
        let prepared = self.prepare(Action::ListMembers { after_version: self.members().version })?;
        let essence = |reply: &v1::ListMembersReply| {
            let (MembersView { version, members, departed, .. }, _) = self.take_members(reply)?;
            let members = Vec::from_iter(members.into_iter().map(|one| (one.id, one.member)));
            Ok((version, members, Vec::from_iter(departed.into_iter().map(|one| (one.id, one.name, one.version)))))
        };
        let asking = self.with_deadline(self.deadline().min(PROBE_TIMEOUT));
        let confirmed = asking.read_majority("list of members", ListMembers, prepared, essence).await;
        match confirmed {
            Err(error) if error.is_retryable() && agrees_with_chain(&first, &self.trust().followed()) => Ok(first),
            confirmed => Ok(read("list of members", &confirmed?.view)?),
        }
    }

    /// Learns which nodes have joined, moved or left. If no node answers within three seconds, the client keeps the
    /// membership that it knows.
    pub async fn refresh_members(&self) {
        const LIMIT: Duration = Duration::from_secs(3);
        // An attempt gets a part of the deadline, so a silent node leaves time to ask another.
        let _ = tokio::time::timeout(LIMIT, self.with_deadline(self.deadline().min(LIMIT)).list_members()).await;
    }

    /// Refreshes the membership and returns the members' names, for a request that goes to all of them.
    pub(crate) async fn current_node_names(&self) -> Vec<Name> {
        self.refresh_members().await;
        self.members().members.values().map(|member| member.name.clone()).collect()
    }

    /// Looks a member up by number. An unknown number refreshes the membership first, because the node may be new.
    pub(crate) async fn find_member_by_id(&self, id: NodeId) -> Result<Member, Error> {
        if !self.members().members.contains_key(&id) {
            Box::pin(self.refresh_members()).await;
        }
        let unknown = || Error::new(ErrorCode::InvalidArgument, format!("node {id} is not a member"));
        self.members().members.get(&id).cloned().ok_or_else(unknown)
    }
}

/// Whether a view has exactly the members and the former members of the verified chain.
fn agrees_with_chain(view: &MembersView, chain: &Followed) -> bool {
    let newest = chain.newest();

    view.members.iter().map(|one| (&one.id, &one.member)).eq(&newest.members)
        && view.departed.iter().map(|gone| &gone.id).eq(newest.departed.keys())
        && view.departed.iter().all(|gone| has_left(gone, chain))
}

/// Whether the verified chain shows that a member of this name left at the reported version.
fn has_left(DepartedView { id, name, version, .. }: &DepartedView, chain: &Followed) -> bool {
    let before = version.checked_sub(1).and_then(|before| chain.at(before)?.members.get(id));
    let after = chain.at(*version).and_then(|membership| membership.members.get(id));
    before.is_some_and(|member| member.name == *name) && after.is_none()
}

/// The error for a name that no member has.
pub(crate) fn no_member(node: &Name) -> Error {
    Error::new(ErrorCode::NotFound, format!("there is no node `{node}`"))
        .with_hint("`symbolon member list` names the nodes")
}
