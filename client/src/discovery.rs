//! Following the membership chain. Its links are signed, so any endpoint may supply them. The known version never goes back.

use std::time::{Duration, Instant};

use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::limits;
use symbolon_protocol::request::Action;
use symbolon_protocol::state::view::MembersView;
use symbolon_rpc::v1;

use crate::client::Client;
use crate::link::Link;
use crate::rpc::ListMembers;
use crate::trust::read;

/// Timeout for an endpoint that may no longer be a member.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

impl Client {
    /// Verifies and follows the membership changes in a reply. Also returns how many were new.
    pub(crate) fn take_members(&self, reply: &v1::ListMembersReply) -> Result<(MembersView, usize), Refusal> {
        let view: MembersView = read("list of members", &reply.view)?;
        let taken = self.trust().follow(view.links.clone())?;
        if taken > 0 {
            self.add_links();
        }
        Ok((view, taken))
    }

    /// Fetches and follows all membership changes that one node knows. Returns how many were new.
    pub(crate) async fn follow_at(&self, link: &Link, budget: Duration) -> Result<usize, Refusal> {
        let mut all = 0;
        loop {
            let prepared = self.prepare(Action::ListMembers { after_version: self.trust().membership().version });
            let prepared = prepared.map_err(|error| Refusal::new(error.code(), error.message()))?;
            let reply = self.attempt(link, &ListMembers(prepared.call), budget).await?;
            let (_, taken) = self.take_members(&reply)?;
            all += taken;
            if taken < limits::LINKS {
                return Ok(all);
            }
        }
    }

    /// Returns to the highest version that this machine has seen, if the saved chain was lost.
    pub(crate) async fn catch_up(&self) -> Result<(), Refusal> {
        for link in self.links().iter() {
            if self.trust().behind().is_none() {
                return Ok(());
            }
            let _ = self.follow_at(link, PROBE_TIMEOUT).await;
        }
        let Some(seen) = self.trust().behind() else { return Ok(()) };
        let message = format!("this machine saw membership {seen} of the cluster, and no node shows how it came about");
        Err(Refusal::new(ErrorCode::VersionUnknown, message).with("membership", Detail::Number(seen)))
    }

    /// Asks the endpoints that presented an unknown identity for membership changes: they may be new members.
    pub(crate) async fn follow_at_unknown_nodes(&self) {
        let links = self.links();
        let unknown = links.iter().filter(|link| link.has_unknown_identity());
        futures::future::join_all(unknown.map(|link| self.follow_at_unknown_node(link))).await;
    }

    async fn follow_at_unknown_node(&self, link: &Link) {
        let Ok(probe) = Link::to_anybody(link.address().to_owned()) else { return };
        let started = Instant::now();
        let _ = self.follow_at(&probe, PROBE_TIMEOUT).await;
        // Otherwise every unanswered round would wait for an endpoint that is down a second time.
        if !probe.has_connected() {
            link.forget_unknown_identity(started);
        }
    }
}
