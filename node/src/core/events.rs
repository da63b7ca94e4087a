//! What the state machine tells: entries that were applied, checkpoints that are due, made or taken in.

use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::outcome::Outcome;
use tokio::sync::mpsc;

use super::raft_state::Event;
use super::types::{NodeTypes, Surroundings, Transport};
use super::{Core, lock};
use crate::store::Store;

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Takes what the state machine tells, in order.
    pub(super) async fn follow_events(self, mut happened: mpsc::UnboundedReceiver<Event>) {
        while let Some(event) = happened.recv().await {
            match event {
                Event::Applied { index, outcome, placed, recorded, .. } => {
                    // Before anybody hears of the index.
                    placed.into_iter().for_each(|placed| self.remember_placed(placed));
                    if let (Outcome::Refused(refusal), Some(request)) = (&outcome, recorded) {
                        lock(&self.0.words).note(request, refusal);
                    }
                    self.note_applied(index, &outcome);
                    self.lease_applied(index, Some((&outcome, recorded)));
                }
                Event::Installed { index } => {
                    tracing::info!(index, "installed a snapshot in place of purged log entries");
                    lock(&self.0.keys).clear();
                    self.0.applied.send_replace(Some(index));
                    self.lease_applied(index, None);
                    if let Err(fault) = self.follow_membership() {
                        self.fail(&fault);
                    }
                    let _task = C::spawn(self.clone().survey());
                    self.0.wake.notify_one();
                }
                Event::CheckpointDue => {
                    // A refusal means that Raft stops; then somebody else says so.
                    let _ = self.0.raft.trigger().snapshot().await;
                }
                Event::CheckpointMade(head) => {
                    if let Err(fault) = self.sign_checkpoint(&head) {
                        self.fail(&fault);
                    }
                }
            }
        }
    }
}
