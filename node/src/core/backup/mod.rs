//! This node's part in backups and restores. Clients drive both, and the decisions are in `symbolon_protocol::backup`.

mod escrow;
mod intake;
mod views;

use std::sync::Arc;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::table::StoreFault;

pub(crate) use self::escrow::Escrow;
pub(crate) use self::intake::Intake;
use super::consensus::Consensus;
use super::context::{NodeContext, OrStop as _};
use super::holder::Holder;
use super::types::Platform;

/// The backup components.
pub(crate) struct Backup<P: Platform> {
    pub(crate) escrow: Arc<Escrow<P>>,
    pub(crate) intake: Arc<Intake<P>>,
}

impl<P: Platform> Backup<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Self {
        Self { escrow: Escrow::new(consensus, holder), intake: Intake::new(consensus, holder) }
    }
}

/// Runs long work on another thread, so that signing is not delayed.
async fn in_background<P: Platform, R: Send + 'static>(
    cx: &NodeContext<P>,
    work: impl FnOnce() -> Result<R, StoreFault> + Send + 'static,
) -> Result<R, Refusal> {
    let done =
        P::spawn_blocking(work).await.map_err(|_| Refusal::new(ErrorCode::Unreachable, "the node is stopping"))?;
    done.or_stop(cx)
}
