//! The cluster's status, as one node reports it.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::fresh::LeaseView;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::seats::WriteMargins;
use symbolon_protocol::membership::majority;
use symbolon_protocol::readiness::{Cause, Impact, ProblemView};
use symbolon_protocol::request::Action;
use symbolon_protocol::state::view::StatusView;
use symbolon_rpc::v1;

use crate::base::error::Error;
use crate::base::lock;
use crate::transport::client::Client;
use crate::transport::link::rpc::ShowStatus;
use crate::trust::{bad, read};

/// How long other voters are asked whether they reach a member that one node does not.
const SECOND_OPINION: Duration = Duration::from_secs(2);

fn reached_by(status: &StatusView) -> BTreeSet<NodeId> {
    status.nodes.iter().filter(|node| node.reachable).map(|node| node.id).collect()
}

/// One node's answer to a request for its status.
pub(crate) struct NodeReport {
    pub(crate) status: StatusView,
    pub(crate) lease: LeaseView,
    /// `None` from nodes up to release 0.2.0.
    pub(crate) problems: Option<Vec<ProblemView>>,
    pub(crate) write_margins: WriteMargins,
}

impl NodeReport {
    pub(crate) fn read(reply: &v1::StatusReply) -> Result<Self, Refusal> {
        let problems = (!reply.problems.is_empty()).then(|| read("list of problems", &reply.problems));
        let write_margins =
            (!reply.write_margins.is_empty()).then(|| read("list of write margins", &reply.write_margins));
        Ok(Self {
            status: read("status", &reply.status)?,
            lease: read("lease", &reply.lease)?,
            problems: problems.transpose()?,
            write_margins: write_margins.transpose()?.unwrap_or_default(),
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
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn status(&self) -> Result<StatusView, Error> {
        Ok(self.status_and_lease().await?.0)
    }

    /// Like [`Client::status`] without the keys, which is much cheaper for a node that has many.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn node_status(&self) -> Result<StatusView, Error> {
        Ok(self.ask_status(true).await?.status)
    }

    /// Like [`Client::status`], and also whether that node knows its state to be current. Nothing in it is proved but
    /// the equivocations ([`symbolon_protocol::fresh::Equivocation::proves`]).
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn status_and_lease(&self) -> Result<(StatusView, LeaseView), Error> {
        self.ask_status(false).await.map(|report| (report.status, report.lease))
    }

    /// Why the asked node is not ready; empty if it is.
    #[doc(hidden)] // shared with the command line
    pub async fn not_ready_causes(&self) -> Result<Vec<Cause>, Error> {
        Ok(self.ask_status(true).await?.causes())
    }

    /// The members that can take part in an operation. One is left out only if no voter that answers can reach it.
    #[doc(hidden)] // shared with the command line
    pub async fn reachable_members(&self) -> Result<BTreeSet<NodeId>, Error> {
        let status = self.node_status().await?;
        if status.membership > self.members().version {
            self.refresh_members().await;
        }
        let membership = self.members();
        let reached = reached_by(&status);
        if membership.members.keys().all(|member| reached.contains(member)) {
            return Ok(reached);
        }
        let mut call = self.prepare(Action::Status)?.call;
        call.without_keys = true;
        let voters = membership.voters();
        let reached_by_any = Mutex::new(BTreeSet::new());
        let collect = |reply: &v1::StatusReply| {
            let reached = reached_by(&NodeReport::read(reply)?.status);
            let is_cut_off = voters.keys().filter(|voter| reached.contains(voter)).count() < majority(voters.len());
            if is_cut_off {
                return Err(Refusal::new(ErrorCode::NotFresh, "it is cut off"));
            }
            lock(&reached_by_any).extend(reached);
            Ok(())
        };
        let asking = self.with_deadline(self.deadline().min(SECOND_OPINION));
        // Without a majority, the answers that did arrive are the best that there is.
        let _ = Box::pin(asking.confirm("status", ShowStatus(call), collect)).await;
        let collected = std::mem::take(&mut *lock(&reached_by_any));
        Ok(if collected.is_empty() { reached } else { collected })
    }

    /// The members that are not among [`Client::reachable_members`].
    pub(crate) async fn unreachable_members(&self) -> Result<BTreeSet<NodeId>, Error> {
        let reachable = self.reachable_members().await?;
        Ok(self.members().members.keys().filter(|member| !reachable.contains(member)).copied().collect())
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
