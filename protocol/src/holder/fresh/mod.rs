//! Freshness: a node may contribute to a signature only while its state is current, and a withdrawal is enforced once
//! no node can be current without knowing of it (`docs/spec/fresh.md`).
//!
//! - [`Lease`]: polls the voters, and holds the evidence that a majority is not ahead of this node. It yields
//!   [`Fresh`], without which [`crate::contribute`] permits nothing.
//! - [`Barrier`]: the wait after a permission is withdrawn. The client verifies the resulting [`Report`].
//! - [`Electorate`]: a voter set that could have granted a lease, including one from before a membership change.
//! - [`SignedPosition`], [`Equivocation`]: what voters sign, and the proof against one that signs conflicting
//!   histories.
//! - [`Withdrawals`]: requests that withdraw a permission and have not been applied yet.

mod barrier;
mod lease;
mod position;
mod report;
mod scope;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]
mod tests;
pub(crate) mod vouched;
mod withdrawn;

pub use self::barrier::{Barrier, Progress};
pub use self::lease::{Evidence, Lease, LeaseView, Notice, Tally};
pub use self::position::{Equivocation, Position, Question, SignedPosition};
pub use self::report::{Checked, Claim, Expected, Place, Placed, Report};
pub use self::scope::{Holders, holders_of_change, holders_of_rotation};
pub use self::withdrawn::{Subject, Withdrawals};
pub use crate::model::electorate::{Electorate, Enforced, Quorums};

/// Proof that the state of this node is current.
#[derive(Debug)]
pub struct Fresh(());

impl Fresh {
    /// A proof for testing code that requires one.
    #[cfg(test)]
    pub(crate) fn for_test() -> Self {
        Self(())
    }
}
