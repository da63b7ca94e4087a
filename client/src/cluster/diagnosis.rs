//! What each node says about a request, and finds when it examines itself.

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::RequestId;
use symbolon_protocol::request::Action;
use symbolon_protocol::state::view::{DoctorView, ExplainView};
use symbolon_rpc::convert::bounded;
use symbolon_rpc::v1;

use crate::base::error::Error;
use crate::transport::call::request::Prepared;
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::rpc::{Doctor, Explain};
use crate::trust::{bad, read};

/// What one node says about a request.
#[derive(Debug)]
pub struct NodeExplanation {
    /// The node, or its endpoint when it could not be reached.
    pub node: String,
    /// The node's usage records of the request, or why it did not answer.
    pub result: Result<Vec<ExplainView>, Error>,
}

impl NodeExplanation {
    /// Whether the node did not answer at all.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        is_silence(&self.result)
    }
}

/// What one node finds when it examines itself.
#[derive(Debug)]
pub struct Examination {
    /// The node, or its endpoint when it could not be reached.
    pub node: String,
    /// The node's checks, or why it did not answer.
    pub result: Result<DoctorView, Error>,
}

impl Examination {
    /// Whether the node did not answer at all.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        is_silence(&self.result)
    }
}

/// # Diagnosis
impl Client {
    /// Asks all endpoints concurrently what they did for a request and why, according to their usage logs.
    ///
    /// # Errors
    /// `invalid_argument` if the request cannot be signed; what a node answers is in the list.
    pub async fn explain(&self, request: RequestId) -> Result<Vec<NodeExplanation>, Error> {
        let prepared = self.prepare(Action::Explain { request })?;
        let links = self.links();
        let asked = links.iter().map(|link| self.explain_at(link, &prepared, request));
        Ok(futures::future::join_all(asked).await)
    }

    /// Makes each endpoint examine itself. They run in turn, so that none disturbs another's measurements, and the
    /// client's deadline applies to each.
    ///
    /// # Errors
    /// `invalid_argument` if the request cannot be signed; what a node answers is in the list.
    pub async fn doctor(&self) -> Result<Vec<Examination>, Error> {
        self.follow_at_all().await;
        let mut examined = Vec::new();
        for link in self.links().iter() {
            // Signed anew for each: a long list of silent nodes would outlive one request.
            let prepared = self.prepare(Action::Doctor)?;
            let reply = self.ask_at(link, Doctor, &prepared, self.deadline()).await;
            let result = reply.and_then(|reply| self.own_view(link, &reply.for_display()));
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
            return Err(bad(format!("{name} answers with a diagnosis that is too large or is about another node")));
        }
        Ok(view)
    }

    async fn explain_at(&self, link: &Link, prepared: &Prepared, request: RequestId) -> NodeExplanation {
        let result = self.ask_at(link, Explain, prepared, self.deadline()).await.and_then(|reply| {
            let mut records = Vec::new();
            for bytes in &reply.for_display().records {
                let record: ExplainView = read("usage record", bytes)?;
                if record.request != request {
                    return Err(bad("answers with a record of another request"));
                }
                records.push(record);
            }
            Ok(records)
        });
        let result = result.map_err(|refusal| Error::from(refusal).of_request(prepared.id));
        NodeExplanation { node: link.name(self.trust()), result }
    }
}

fn is_silence<T>(result: &Result<T, Error>) -> bool {
    result.as_ref().is_err_and(|error| matches!(error.code(), ErrorCode::Unreachable | ErrorCode::DeadlineExceeded))
}
