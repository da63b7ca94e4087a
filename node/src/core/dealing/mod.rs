//! The lifecycle of shares: DKG, import and resharing, then activation, healing and erasure.

pub(crate) mod attempts;
mod host;
pub(crate) mod imports;
mod reconciler;
mod scheduler;

use std::sync::Arc;

use self::attempts::Attempts;
use self::host::DealingHost;
use self::imports::Imports;
use self::reconciler::Reconciler;
use self::scheduler::Scheduler;
use super::consensus::Consensus;
use super::holder::Holder;
use super::types::Platform;

/// The dealing components.
pub(crate) struct Dealing<P: Platform> {
    pub(crate) attempts: Arc<Attempts<P>>,
    pub(crate) imports: Arc<Imports<P>>,
    pub(crate) reconciler: Arc<Reconciler<P>>,
    pub(crate) scheduler: Arc<Scheduler<P>>,
}

impl<P: Platform> Dealing<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Self {
        let host = DealingHost::new(consensus, holder);
        let attempts = Attempts::new(consensus, host.clone());
        let reconciler = Reconciler::new(consensus, holder, &host);
        Self {
            attempts,
            imports: Imports::new(consensus, holder, &host),
            reconciler,
            scheduler: Scheduler::new(consensus),
        }
    }
}
