//! The cluster's status, as one node reports it.

use symbolon_protocol::error::Refusal;
use symbolon_protocol::fresh::LeaseView;
use symbolon_protocol::readiness::{Cause, Impact, ProblemView};
use symbolon_protocol::request::Action;
use symbolon_protocol::state::view::StatusView;
use symbolon_rpc::v1;

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::rpc::ShowStatus;
use crate::trust::{bad, read};

/// One node's answer to a request for its status.
pub(crate) struct NodeReport {
    pub(crate) status: StatusView,
    pub(crate) lease: LeaseView,
    /// `None` from nodes up to release 0.2.0.
    pub(crate) problems: Option<Vec<ProblemView>>,
}

impl NodeReport {
    pub(crate) fn read(reply: &v1::StatusReply) -> Result<Self, Refusal> {
        let problems = (!reply.problems.is_empty()).then(|| read("list of problems", &reply.problems));
        Ok(Self {
            status: read("status", &reply.status)?,
            lease: read("lease", &reply.lease)?,
            problems: problems.transpose()?,
        })
    }

    /// Why the node is not ready. Only a node that lists no problems has its warnings parsed.
    pub(crate) fn causes(&self) -> Vec<Cause> {
        self.problems.as_ref().map_or_else(|| self.status.causes(), |problems| causes_among(problems, &self.status))
    }
}

/// The problems that keep the node which reported `status` from serving requests.
pub(super) fn causes_among(problems: &[ProblemView], status: &StatusView) -> Vec<Cause> {
    problems
        .iter()
        .filter(|problem| problem.impact >= Impact::NotReady && problem.node.is_none_or(|node| node == status.asked))
        .map(|problem| Cause::new(&problem.code, problem.detail.as_str(), problem.advice.as_str()))
        .collect()
}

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
        Ok(self.ask_status(true).await?.status)
    }

    /// The same, and whether that node knows its state to be current. Nothing in it is proved but the equivocations
    /// ([`symbolon_protocol::fresh::Equivocation::proves`]).
    ///
    /// # Errors
    /// What the table has for reads.
    pub async fn status_and_lease(&self) -> Result<(StatusView, LeaseView), Error> {
        self.ask_status(false).await.map(|report| (report.status, report.lease))
    }

    /// Why the asked node is not ready; empty if it is.
    #[doc(hidden)] // shared with the command line
    pub async fn not_ready_causes(&self) -> Result<Vec<Cause>, Error> {
        Ok(self.ask_status(true).await?.causes())
    }

    pub(crate) async fn ask_status(&self, without_keys: bool) -> Result<NodeReport, Error> {
        let mut prepared = self.prepare(Action::Status)?;
        prepared.call.without_keys = without_keys;
        let check = |reply: v1::StatusReply| {
            let report = NodeReport::read(&reply)?;
            if report.status.cluster == self.trust().cluster() {
                return Ok(report);
            }
            Err(bad(format!("shows the status of cluster {}", report.status.cluster)))
        };
        Ok(self.read_one(ShowStatus, prepared, check).await?.for_display())
    }
}
