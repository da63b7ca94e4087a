//! Asks nodes in such a way that one that lags, lies or hangs delays a backup only briefly.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;
use symbolon_protocol::error::Fault;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::internal::backup::Changes;
use symbolon_protocol::request::ServiceCommand;
use symbolon_protocol::wire::Wire;

use super::Service;
use crate::base::error::Error;
use crate::transport::call::unconfirmed::Unconfirmed;

/// How long one node may take to answer a small question.
const NODE_DEADLINE: Duration = Duration::from_secs(3);
/// The deadline for a node that recently missed [`NODE_DEADLINE`].
const SILENT_DEADLINE: Duration = Duration::from_millis(300);
const SILENT_FOR: Duration = Duration::from_secs(30);

impl Service<'_> {
    /// Fails unless the session is open.
    pub(super) async fn check_session(&mut self, session: Digest) -> Result<(), Error> {
        self.ask_in_turn::<Changes>("changes", probe(session)).await.map(drop)
    }

    /// What has changed after the folder's last entry.
    pub(super) async fn poll(&mut self, session: Digest) -> Result<Changes, Error> {
        let since = self.index();
        let root = self.cursor.as_ref().map(|cursor| cursor.root);
        let command = ServiceCommand::Poll { session, since, root, reported: self.reported_index.unwrap_or(since) };
        match self.ask_in_turn("changes", command.clone()).await? {
            // That voter may lag. The node that the client prefers has applied the report.
            Changes::Unreported => self.ask_preferred("changes", command).await,
            changes => Ok(changes),
        }
    }

    /// Asks the next voter, or any node if that one fails.
    pub(super) async fn ask_in_turn<A: Wire>(&mut self, what: &str, command: ServiceCommand) -> Result<A, Error> {
        let voters: Vec<NodeId> = self.client.trust().membership().voters().into_keys().collect();
        self.turn = self.turn.wrapping_add(1);
        if let Some(node) = voters.get(self.turn % voters.len().max(1))
            && let Ok(answer) = self.ask_node(*node, what, command.clone()).await
        {
            return Ok(answer);
        }
        self.ask_preferred(what, command).await
    }

    async fn ask_preferred<A: Wire>(&self, what: &str, command: ServiceCommand) -> Result<A, Error> {
        Ok(self.client.query_one(what, self.client.prepare(command)?).await?.for_check())
    }

    /// The members that do not answer this service.
    pub(super) async fn unreachable(&self, session: Digest) -> BTreeSet<NodeId> {
        let ask = |node: NodeId| async move {
            let answer = self.ask_node::<Changes>(node, "changes", probe(session)).await;
            answer.is_err_and(|error| error.code().row().fault != Fault::Caller).then_some(node)
        };
        let members: Vec<NodeId> = self.client.trust().membership().members.keys().copied().collect();
        join_all(members.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    async fn ask_node<A: Wire>(&self, node: NodeId, what: &str, command: ServiceCommand) -> Result<A, Error> {
        let is_silent = self.silent_since.borrow().get(&node).is_some_and(|since| since.elapsed() < SILENT_FOR);
        let deadline = if is_silent { SILENT_DEADLINE } else { NODE_DEADLINE }.min(self.client.deadline());
        let quick = self.client.with_deadline(deadline);
        let asked = Instant::now();
        let answer = quick.query_node(&quick.member_name(node)?, what, quick.prepare(command)?, Vec::new()).await;
        if answer.is_ok() {
            self.silent_since.borrow_mut().remove(&node);
        } else if !is_silent && asked.elapsed() > SILENT_DEADLINE {
            self.silent_since.borrow_mut().insert(node, asked);
        }
        answer.map(Unconfirmed::for_check)
    }
}

fn probe(session: Digest) -> ServiceCommand {
    ServiceCommand::Poll { session, since: 0, root: None, reported: 0 }
}
