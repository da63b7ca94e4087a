//! Fetching and verifying the nodes' evidence of each other's misbehaviour.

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

/// One node's evidence against another.
#[derive(Debug)]
pub struct Accusation {
    /// The accusing node, or its endpoint if it could not be reached.
    pub node: String,
    /// The verified proofs, or why there are none.
    pub result: Result<Proofs, Error>,
}

/// # Proofs against nodes
impl Client {
    /// Asks all endpoints concurrently for their evidence against a node: the blame record with `number`, or the
    /// newest. Evidence that does not verify is reported as an error of the node that returned it.
    ///
    /// # Errors
    /// `invalid_argument` if the request cannot be signed; what a node answers is in the list.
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
        Err(bad("returned evidence that does not verify"))
    }

    /// Verifies proofs offline, under the identities of the members that this client knows.
    #[must_use]
    pub fn holds(&self, proofs: &Proofs) -> bool {
        let followed = self.trust().followed();
        proofs.hold(&self.trust().cluster(), |node| followed.member(node).map(|member| member.key))
    }
}
