//! Whether any node can serve requests, and what is wrong with the cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use symbolon_protocol::fresh::LeaseView;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::seats::WriteMargins;
use symbolon_protocol::readiness::{Cause, DISK_FULL, Impact, ProblemView, USAGE_LOG_FULL};
use symbolon_protocol::request::Action;
use symbolon_protocol::state::log_key::LOG_KEY;
use symbolon_protocol::state::view::StatusView;
use symbolon_rpc::v1;

use super::status::{NodeReport, causes_among};
use crate::base::error::Error;
use crate::transport::call::request::Prepared;
use crate::transport::call::unconfirmed::Unconfirmed;
use crate::transport::client::Client;
use crate::transport::link::Link;
use crate::transport::link::rpc::ShowStatus;

/// How long a node may take to answer, including a new connection over a slow network.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout for a node that is known to be reachable, and whose answer only adds to another's.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// The health of the cluster, as one node sees it. Nothing in it is proved.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Health {
    /// The nodes, and the keys with the lowest margins.
    pub status: StatusView,
    /// Whether the reporting node knows its state to be current.
    pub lease: LeaseView,
    /// The health conditions that hold, root causes first.
    pub problems: Vec<ProblemView>,
    /// Whether a key cannot be used only because holders that are up refuse to use their shares.
    pub has_stopped_keys: bool,
    /// The margins for encryption of the keys with seats. Any release may change this.
    #[doc(hidden)]
    pub write_margins: WriteMargins,
}

impl Health {
    /// Why the asked node is not ready; empty if it is.
    #[must_use]
    pub fn causes(&self) -> Vec<Cause> {
        causes_among(&self.problems, &self.status)
    }
}

/// # Readiness and health
impl Client {
    /// Asks all endpoints for their status at once, and returns the first node that claims to be ready.
    /// [`Health::causes`] says why a node is not. For a handle [without fallback](Client::without_fallback), none is ready
    /// unless a majority of the voters answers.
    ///
    /// # Errors
    /// If the request cannot be signed. A node that refuses it or does not answer counts as not ready.
    pub async fn ready_node(&self) -> Result<Option<NodeId>, Error> {
        let request = self.status_probe()?;
        let links = self.links();
        let budget = TIMEOUT.min(self.deadline());
        if !self.may_fall_back() && self.with_deadline(budget).state_version_at_least_2().await.is_err() {
            return Ok(None);
        }
        let mut replies: FuturesUnordered<_> =
            links.iter().map(|link| self.ask_at(link, ShowStatus, &request, budget)).collect();
        while let Some(reply) = replies.next().await {
            let report = reply.and_then(|reply| NodeReport::read(&reply.for_display()));
            // A node of release 0.1.0 reports no causes, but it does report a lost leader.
            if let Some(ready) =
                report.ok().filter(|report| report.status.leader.is_some() && report.causes().is_empty())
            {
                return Ok(Some(ready.status.asked));
            }
        }
        Ok(None)
    }

    /// The status and the problems that one node reports. Holders that refuse to use their shares do not count as usable.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn health(&self) -> Result<Health, Error> {
        let mut answer = self.ask_status(false).await?;
        // A node that has left the cluster sees no leader.
        if answer.status.leader.is_none() && self.follow_at_all().await {
            answer = self.ask_status(false).await?;
        }
        let NodeReport { mut status, lease, problems, write_margins } = answer;
        let problems = match problems {
            Some(problems) if is_one_release(&status) => problems,
            // The asked node learns nothing from peers of an earlier release.
            Some(mut problems) => {
                let mut full = self.full_nodes(&status).await?;
                full.retain(|(node, cause)| {
                    !problems.iter().any(|known| (known.node, &known.code) == (Some(*node), &cause.code))
                });
                status.warnings.extend(warnings_of_others(&status, &full));
                problems.extend(
                    full.into_iter().map(|(node, cause)| ProblemView::new(cause, Impact::HolderStopped, Some(node))),
                );
                problems
            }
            None => {
                let full = self.full_nodes(&status).await?;
                status.warnings.extend(warnings_of_others(&status, &full));
                earlier_problems(&status, full)
            }
        };
        let stopped = problems.iter().filter(|problem| problem.impact == Impact::HolderStopped);
        let stopped = Vec::from_iter(stopped.filter_map(|problem| Some((problem.node?, problem.code.as_str()))));
        let has_stopped_keys = discount(&mut status, &stopped);
        Ok(Health { status, lease, problems, has_stopped_keys, write_margins })
    }

    /// Stops counting holders with a full usage log or disk as usable. Returns whether that leaves a key below its
    /// threshold.
    ///
    /// # Errors
    /// As [`Client::full_nodes`].
    pub async fn discount_full_nodes(&self, status: &mut StatusView) -> Result<bool, Error> {
        let full = self.full_nodes(status).await?;
        status.warnings.extend(warnings_of_others(status, &full));
        Ok(discount(status, &Vec::from_iter(full.iter().map(|(node, cause)| (*node, cause.code.as_str())))))
    }

    /// The nodes that cannot sign because their usage log or disk is full, each according to itself. It asks the
    /// endpoints that are reachable according to `status`.
    ///
    /// # Errors
    /// If the request cannot be signed. A node that refuses it or does not answer is left out.
    pub async fn full_nodes(&self, status: &StatusView) -> Result<Vec<(NodeId, Cause)>, Error> {
        let request = self.status_probe()?;
        let links = self.links();
        let budget = PEER_TIMEOUT.min(self.deadline());
        let is_skipped = |id| id == status.asked || status.nodes.iter().any(|node| node.id == id && !node.reachable);
        let is_asked = |link: &Link| !link.node(self.trust()).is_some_and(is_skipped);
        let asked = Vec::from_iter(links.iter().filter(|link| is_asked(link)));
        let replies =
            futures::future::join_all(asked.iter().map(|link| self.ask_at(link, ShowStatus, &request, budget))).await;
        let own_report = |(link, reply): (&Arc<Link>, Result<Unconfirmed<v1::StatusReply>, _>)| {
            let report = NodeReport::read(&reply.ok()?.for_display()).ok()?;
            (link.node(self.trust()) == Some(report.status.asked)).then_some(report)
        };
        let others = asked.into_iter().zip(replies).filter_map(own_report);
        let others =
            others.map(|report| (report.status.asked, report.causes())).filter(|(node, _)| *node != status.asked);
        // The caller has only the status of the first node, and so only its warnings.
        let all = others.chain([(status.asked, status.causes())]);
        Ok(all.filter_map(|(node, causes)| Some((node, causes.into_iter().find(is_full)?))).collect())
    }

    /// A request for the status without keys, which any node can be sent.
    fn status_probe(&self) -> Result<Prepared, Error> {
        let mut prepared = self.prepare(Action::Status)?;
        prepared.call.without_keys = true;
        Ok(prepared)
    }
}

fn is_full(cause: &Cause) -> bool {
    [USAGE_LOG_FULL, DISK_FULL].contains(&cause.code.as_str())
}

fn is_one_release(status: &StatusView) -> bool {
    let releases = Vec::from_iter(status.nodes.iter().filter(|node| node.reachable).map(|node| &node.release));
    releases.iter().all(|release| Some(release) == releases.first())
}

fn warnings_of_others(status: &StatusView, full: &[(NodeId, Cause)]) -> Vec<String> {
    let others = full.iter().filter(|(node, _)| *node != status.asked);
    others.map(|(_, cause)| format!("{}: {cause}", cause.code)).collect()
}

/// The problems behind the warnings of a node up to release 0.2.0.
fn earlier_problems(status: &StatusView, full: Vec<(NodeId, Cause)>) -> Vec<ProblemView> {
    let others = status.warnings.iter().filter(|warning| !warning.contains(USAGE_LOG_FULL));
    let others = others.map(|warning| match Cause::from_warning(warning) {
        Some(cause) => ProblemView::new(cause, Impact::NotReady, None),
        None => ProblemView::new(Cause::new("warning", warning.as_str(), ""), Impact::Risk, None),
    });
    full.into_iter()
        .map(|(node, cause)| ProblemView::new(cause, Impact::HolderStopped, Some(node)))
        .chain(others)
        .collect()
}

/// Takes stopped nodes, each with the code of its cause, out of the usable holders. Returns whether that stops a key.
fn discount(status: &mut StatusView, stopped: &[(NodeId, &str)]) -> bool {
    let mut is_stopped = false;
    for key in &mut status.keys {
        let could_sign = key.usable.len() >= key.threshold.get();
        // A full usage log keeps a reserve for the log key.
        let stops = |code: &str| key.name.as_str() != LOG_KEY || code != USAGE_LOG_FULL;
        key.usable.retain(|holder| !stopped.iter().any(|(node, code)| node == holder && stops(code)));
        is_stopped |= could_sign && key.usable.len() < key.threshold.get();
    }
    if !stopped.is_empty() {
        status.keys.sort_by_key(|key| key.usable.len().checked_signed_diff(key.threshold.get()));
    }
    is_stopped
}
