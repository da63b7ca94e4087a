//! What nodes can prove against each other, and whether that holds.

use symbolon_protocol::blame::Proofs;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::Action;

use crate::base::error::Error;
use crate::transport::call::request::Prepared;
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::rpc::ShowBlame;
use crate::trust::{bad, read};

/// What one node can prove against another.
#[derive(Debug)]
pub struct Accusation {
    /// The node that says so, or its endpoint when it could not be reached.
    pub node: String,
    /// Proofs that hold, or why there are none.
    pub result: Result<Proofs, Error>,
}

/// # Proofs against nodes
impl Client {
    /// What each node can prove against another: all endpoints, asked at the same time. A blame by its number, the newest without
    /// one. What does not hold is an error of the node that shows it.
    ///
    /// # Errors
    /// `invalid_argument` when the question cannot be signed for; what a node answers is in the list.
    pub async fn show_blame(&self, accused: NodeId, number: Option<u64>) -> Result<Vec<Accusation>, Error> {
        let action = Action::ShowBlame { accused, number };
        let prepared = self.prepare(action)?;
        let links = self.links();
        let asked = links.iter().map(|link| async {
            let result = self.proofs_at(link, &prepared, accused).await;
            let result = result.map_err(|refusal| Error::from(refusal).of_request(prepared.id));
            Accusation { node: link.name(self.trust()), result }
        });
        Ok(futures::future::join_all(asked).await)
    }

    async fn proofs_at(&self, link: &Link, request: &Prepared, accused: NodeId) -> Result<Proofs, Refusal> {
        let reply = self.ask_at(link, ShowBlame, request, self.deadline()).await?.for_check();
        let proofs: Proofs = read("proof", &reply.proofs)?;
        if proofs.accused == accused && self.holds(&proofs) {
            return Ok(proofs);
        }
        Err(bad("shows proofs that prove nothing"))
    }

    /// Whether proofs hold, by the identities of the members as far as links led. Nobody is asked.
    #[must_use]
    pub fn holds(&self, proofs: &Proofs) -> bool {
        let followed = self.trust().followed();
        proofs.hold(&self.trust().cluster(), |node| followed.member(node).map(|member| member.key))
    }
}
