//! The cluster's status, as one node reports it.

use symbolon_protocol::fresh::LeaseView;
use symbolon_protocol::readiness::ProblemView;
use symbolon_protocol::request::Action;
use symbolon_protocol::state::view::StatusView;
use symbolon_rpc::v1;

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::rpc::ShowStatus;
use crate::trust::{bad, read};

/// # Status
impl Client {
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
}
