//! Commands that the asked node answers itself, over the `Query` call.

use std::sync::Arc;

use futures::future::join_all;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use symbolon_protocol::wire::Wire;
use symbolon_rpc::{convert, v1};
use tokio::time::timeout;

use crate::client::Client;
use crate::error::Error;
use crate::link::Link;
use crate::request::Prepared;
use crate::rpc::Query;
use crate::trust::read;

impl Client {
    /// Asks any node. `what` names the answer in errors.
    pub(crate) async fn query_any<A: Wire>(&self, what: &str, request: Prepared) -> Result<A, Error> {
        self.query(Query::of, request, |reply: v1::QueryReply| read(what, &reply.answer)).await
    }

    /// Asks one member, once.
    pub(crate) async fn query_node<A: Wire>(
        &self,
        node: &Name,
        what: &str,
        request: Prepared,
        attachment: Vec<u8>,
    ) -> Result<A, Error> {
        let link = self.link_to(node).await?;
        let rpc = Query(v1::QueryCall { call: Some(request.call), attachment: attachment.into() });
        let answer = self.attempt(&link, &rpc, self.deadline()).await.and_then(|reply| read(what, &reply.answer));
        answer.map_err(|refusal| Error::from(convert::bounded(refusal)).of_request(request.id))
    }

    /// A link to one member: the endpoint at which it answers, or else its address in the membership.
    pub(crate) async fn link_to(&self, node: &Name) -> Result<Arc<Link>, Error> {
        let (links, cluster, membership) = (self.links(), self.trust().cluster(), self.trust().membership());
        let Some(member) = membership.members.values().find(|member| member.name == *node) else {
            return Err(Error::new(ErrorCode::NotFound, format!("there is no node `{node}`")));
        };
        let find = || links.iter().find(|link| link.name(self.trust()) == node.as_str()).cloned();
        if find().is_none() {
            let unknown = links.iter().filter(|link| link.node(self.trust()).is_none());
            join_all(unknown.map(|link| timeout(self.deadline() / 4, link.handshake(&cluster)))).await;
        }
        find().map_or_else(|| Link::new(member.client_address.clone(), self.trust()).map(Arc::new), Ok)
    }
}
