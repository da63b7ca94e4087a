//! Links to particular members. A pinned link accepts only that member's replies, so that no node can answer for
//! another.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::genesis::{Member, MemberRole};
use symbolon_protocol::id::{Name, NodeId};

use crate::base::error::Error;
use crate::transport::call::discovery::{PROBE_TIMEOUT, no_member};
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::load::Rank;

impl Client {
    /// The links in the order in which a poll uses them: the endpoints from the preferred one on, then the other
    /// voters. Links that hang come last.
    pub(super) fn poll_order(&self) -> Vec<Arc<Link>> {
        let links = self.links();
        let endpoints = self.link_order().into_iter().filter_map(|index| links.get(index).cloned());
        let mut all = Vec::from_iter(endpoints.chain(self.other_voters()));
        all.sort_by_cached_key(|link| link.rank() == Rank::Hangs);
        all
    }

    /// Links to the voters that no endpoint is known to reach, at their addresses in the membership. The links stay
    /// open between calls.
    pub(super) fn other_voters(&self) -> Vec<Arc<Link>> {
        let links = self.links();
        let membership = self.members();
        let is_at = |link: &Link, id: &NodeId, member: &Member| {
            link.address() == member.client_address || (link.is_working() && link.node(self.trust()) == Some(*id))
        };
        let voters = membership.members.iter().filter(|(_, member)| member.role == MemberRole::Voter);
        let others = voters.filter(|(id, member)| !links.iter().any(|link| is_at(link, id, member)));
        others.filter_map(|(_, member)| self.spare_link(&member.client_address)).collect()
    }

    /// Begins to connect in the background.
    pub(super) fn greet_soon(&self, link: &Arc<Link>) {
        let link = Arc::clone(link);
        let cluster = self.trust().cluster();
        tokio::spawn(async move { link.identify(&cluster, PROBE_TIMEOUT).await });
    }

    /// A link to one member: the endpoint at which it answers, or else its address in the membership.
    pub(crate) async fn link_to(&self, node: &Name) -> Result<Link, Error> {
        let (id, member) = self.find_member(node).await?;
        self.find_endpoint(id, &member).await.map_or_else(|| Link::to_member(&member, self.trust()), Ok)
    }

    /// A link to each member. Waits for every endpoint, also one that hung before, because a member may be behind it.
    pub(crate) async fn links_to_all(&self) -> Result<Vec<Link>, Error> {
        let links = self.links();
        let cluster = self.trust().cluster();
        join_all(links.iter().map(|link| link.identify(&cluster, self.deadline()))).await;
        let link_to = |(id, member): (&NodeId, &Member)| {
            self.known_endpoint(*id, member).map_or_else(|| Link::to_member(member, self.trust()), Ok)
        };
        self.members().members.iter().map(link_to).collect()
    }

    /// A link to a member through one of the client's endpoints, whose connections stay open between calls.
    pub(crate) async fn find_endpoint(&self, id: NodeId, member: &Member) -> Option<Link> {
        let working = || self.known_endpoint(id, member).filter(Link::is_working);
        if let Some(link) = working() {
            return Some(link);
        }
        let links = self.links();
        let cluster = self.trust().cluster();
        let may_reach = |link: &&Arc<Link>| link.node(self.trust()).is_none_or(|node| node == id);
        let candidates = Vec::from_iter(links.iter().filter(may_reach).filter(|link| !link.hung_recently()));
        if candidates.iter().any(|link| link.node(self.trust()).is_none()) {
            // Spawned, so that they finish after the search: a connection that is dropped halfway fails its next call.
            let budget = self.deadline() / 4;
            let handshakes = candidates
                .into_iter()
                .cloned()
                .map(|link| tokio::spawn(async move { link.identify(&cluster, budget).await }));
            let mut handshakes = FuturesUnordered::from_iter(handshakes);
            while handshakes.next().await.is_some() && working().is_none() {}
        }
        self.known_endpoint(id, member)
    }

    /// The error for a member that [`Client::find_endpoint`] did not find.
    pub(crate) fn no_endpoint(&self, member: &Member) -> Error {
        let links = self.links();
        let node = &member.name;
        let error = match links.iter().find(|link| link.node(self.trust()).is_none()) {
            Some(silent) => {
                let message = format!(
                    "node `{node}` was not found at any endpoint, and {} gave no valid answer",
                    silent.address()
                );
                Error::new(ErrorCode::Unreachable, message)
            }
            None => Error::new(ErrorCode::NotFound, format!("no endpoint belongs to node `{node}`")),
        };
        error.with_hint(format!("add its address, {}, to the endpoints", member.client_address))
    }

    fn known_endpoint(&self, id: NodeId, member: &Member) -> Option<Link> {
        let links = self.links();
        let candidates = links.iter().filter(|link| link.node(self.trust()) == Some(id));
        // A member that has moved is also known at its old address.
        candidates.min_by_key(|link| (link.failed_at(), !link.is_working())).map(|link| link.pinned_to(member))
    }

    /// Looks a member up by name. An unknown name refreshes the membership first, because the node may be new.
    pub(crate) async fn find_member(&self, node: &Name) -> Result<(NodeId, Member), Error> {
        if self.member_id(node).is_err() {
            Box::pin(self.refresh_members()).await;
        }
        let id = self.member_id(node)?;
        self.members().members.get(&id).map(|member| (id, member.clone())).ok_or_else(|| no_member(node))
    }
}
