//! The entry points for clients and peers: admission, rate limits, and routing to the other components.

pub(crate) mod admission;
mod backups;
mod commits;
mod peers;
mod proposals;
mod rate_limit;
pub(crate) mod reads;
mod refusals;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;

use self::admission::Admission;
use self::backups::BackupQueries;
use self::commits::Committer;
use self::peers::PeerRouter;
use self::reads::Reads;
use super::audit::Audit;
use super::backup::Backup;
use super::consensus::Consensus;
use super::dealing::Dealing;
use super::health::Health;
use super::holder::Holder;
use super::types::Platform;

pub(crate) struct Api<P: Platform> {
    pub(crate) committer: Committer<P>,
    pub(crate) reads: Reads<P>,
    pub(crate) router: PeerRouter<P>,
}

impl<P: Platform> Api<P> {
    pub(super) fn new(
        consensus: &Consensus<P>,
        holder: &Holder<P>,
        (dealing, backup): (&Dealing<P>, &Backup<P>),
        audit: &Audit<P>,
        health: &Health<P>,
    ) -> Self {
        let admission = Admission::new(consensus, holder);
        Self {
            committer: Committer::new(consensus, holder, &admission),
            reads: Reads::new(consensus, (holder, dealing), audit, health, &admission, BackupQueries::new(backup)),
            router: PeerRouter::new(consensus, holder, dealing, audit, &admission),
        }
    }
}
