//! Links on which only one member's replies count, so that no node can vote or report for another.

use futures::future::join_all;
use symbolon_protocol::genesis::Member;
use symbolon_protocol::id::{Name, NodeId};
use tokio::time::timeout;

use crate::client::Client;
use crate::error::Error;
use crate::link::Link;
use crate::members::no_member;

impl Client {
    /// A link to one member: the endpoint at which it answers, or else its address in the membership.
    pub(crate) async fn link_to(&self, node: &Name) -> Result<Link, Error> {
        let (id, member) = self.find_member(node).await?;
        if self.endpoint_of(id, &member).is_none_or(|link| link.failed_at().is_some()) {
            let (links, cluster) = (self.links(), self.trust().cluster());
            let unknown = links.iter().filter(|link| link.node(self.trust()).is_none());
            join_all(unknown.map(|link| timeout(self.deadline() / 4, link.handshake(&cluster)))).await;
        }
        self.known_link_to(id, &member)
    }

    /// A link to each member.
    pub(crate) async fn links_to_all(&self) -> Result<Vec<Link>, Error> {
        let (links, cluster) = (self.links(), self.trust().cluster());
        // A handshake shows which member is behind an endpoint.
        join_all(links.iter().map(|link| timeout(self.deadline(), link.handshake(&cluster)))).await;
        self.members().members.iter().map(|(id, member)| self.known_link_to(*id, member)).collect()
    }

    /// A link to a member through one of the client's endpoints, whose connections stay open between calls.
    pub(crate) fn endpoint_of(&self, id: NodeId, member: &Member) -> Option<Link> {
        let links = self.links();
        let candidates = links.iter().filter(|link| link.node(self.trust()) == Some(id));
        // A member that has moved is also known at its old address.
        candidates.min_by_key(|link| link.failed_at()).map(|link| link.pinned_to(member))
    }

    /// Looks a member up by name. An unknown name refreshes the membership first, because the node may be new.
    pub(crate) async fn find_member(&self, node: &Name) -> Result<(NodeId, Member), Error> {
        if self.member_id(node).is_err() {
            Box::pin(self.refresh_members()).await;
        }
        let id = self.member_id(node)?;
        self.members().members.get(&id).map(|member| (id, member.clone())).ok_or_else(|| no_member(node))
    }

    fn known_link_to(&self, id: NodeId, member: &Member) -> Result<Link, Error> {
        self.endpoint_of(id, member).map_or_else(|| Link::to_member(member), Ok)
    }
}
