//! The entry points for clients and peers: admission, rate limits, and routing to the other components.

mod admission;
mod orders;
mod peers;
mod proposals;
mod rate_limit;
pub(crate) mod reads;
mod refusals;

use std::sync::Arc;

use self::admission::Admission;
use self::orders::Orders;
use self::peers::PeerRouter;
use self::proposals::Proposals;
use self::reads::Reads;
use super::audit::Audit;
use super::consensus::Consensus;
use super::dealing::Dealing;
use super::health::Health;
use super::holder::Holder;
use super::types::Platform;

/// The API components.
pub(crate) struct Api<P: Platform> {
    pub(crate) orders: Arc<Orders<P>>,
    pub(crate) reads: Arc<Reads<P>>,
    pub(crate) router: Arc<PeerRouter<P>>,
}

impl<P: Platform> Api<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        dealing: &Dealing<P>,
        audit: &Audit<P>,
        health: &Health<P>,
    ) -> Self {
        let (admission, limiter) = (Admission::new(consensus, holder), Arc::default());
        let orders = Orders::new(consensus, holder, &admission);
        let reads = Reads::new(consensus, holder, dealing, audit, health, &admission, &orders);
        let proposals = Proposals::new(consensus, &admission, &limiter);
        Self { orders, reads, router: PeerRouter::new(consensus, holder, dealing, audit, &proposals, limiter) }
    }
}
