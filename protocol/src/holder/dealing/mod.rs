//! A node's part in the life of its shares: creating them, replacing them, voting for them and erasing them.
//!
//! [`Attempt`] drives one attempt of either [`crate::generate`] or [`crate::redistribute`]. [`reconcile`] decides what
//! the node owes between attempts. Both read the node through [`Host`] and return [`Effect`]s, so the real node and the
//! simulator run the same code and supply only time, storage and transport.

pub(crate) mod attempt;
pub(crate) mod import;
mod message;
pub mod reconcile;
pub(crate) mod seeded;
#[cfg(test)]
mod testing;
#[cfg(test)]
crate::crypto::group::testing::for_each_group!(tests);
#[cfg(false)] // for rustfmt, which does not expand macros
mod tests;

pub use self::attempt::{Attempt, Input};
pub(crate) use self::message::ROUND_CALL;
pub use self::message::{EarlyMessages, Message};
use crate::base::error::Refusal;
use crate::base::id::{Epoch, KeyId, KeyVersion, NodeId};
use crate::base::identity::Identity;
use crate::base::table::Tables;
use crate::base::wire::{Reader, Wire, WireError};
use crate::command::entry::Payload;
use crate::format::schema::private;
use crate::format::v1::certificate::CertificateCore;
use crate::sharing::generate::message::SecretBytes;
use crate::sharing::generate::{ShareSecret, Vote};
use crate::sharing::redistribute::DealingVote;

/// Read access to a node that holds shares.
pub trait Host {
    /// The node's number.
    fn me(&self) -> NodeId;
    /// The node's signing identity.
    fn identity(&self) -> &Identity;
    /// The replicated state as applied on the node.
    fn state(&self) -> impl Tables;
    /// The node's private store.
    fn private(&self) -> impl Tables;
    /// Unseals the node's share of `core`.
    ///
    /// # Errors
    /// The share is missing, cannot be unsealed, or was stored for another core.
    fn share(&self, core: &CertificateCore) -> Result<ShareSecret, Refusal>;
}

/// Work for the host. The effects of a step are performed in order, and a storage failure cancels the rest.
#[derive(Debug)]
pub enum Effect {
    /// Send a call over the authenticated, confidential channel to a peer. It may be lost.
    Send {
        /// The peer.
        to: NodeId,
        /// An encoded [`crate::peer::WorkCall`].
        call: SecretBytes,
    },
    /// Seal and store a share durably, read it back, and pass what was read to the attempt as [`Input::Staged`].
    Stage {
        /// The certificate core to which the share belongs.
        core: CertificateCore,
        /// The share.
        secret: ShareSecret,
    },
    /// Erase a share durably.
    Erase(ShareId),
    /// Submit a READY vote or a fault report to the log, without waiting for it. The attempt repeats it if need be.
    Vote(Vote),
    /// Submit a dealing or an acknowledgement to the log, without waiting for it. The attempt repeats it if need be.
    Deal(DealingVote),
    /// Submit a decision of [`reconcile`] to the log.
    Propose(Payload),
    /// Log or count an event.
    Report(ShareId, Event),
}

/// An event in a node's work on a share, for logs and metrics. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// The node began its part in an attempt of the named protocol.
    Started(&'static str),
    /// The node restarted after staging its share, and repeats its READY vote.
    Resumed,
    /// The node lost the secrets of a key generation in a restart, and reports that as a fault.
    Restarted,
    /// An input had no effect, for this reason.
    Ignored(String),
    /// The named task failed, for the given reason.
    Failed(&'static str, String),
}

/// Identifies one of a node's shares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareId {
    /// The key.
    pub key: KeyId,
    /// The key version.
    pub version: KeyVersion,
    /// The epoch of the attempt that made the share.
    pub epoch: Epoch,
}

impl ShareId {
    /// The share that belongs to a certificate core.
    #[must_use]
    pub const fn of(core: &CertificateCore) -> Self {
        Self { key: core.key, version: core.version, epoch: core.epoch }
    }

    /// The key of the sealed share's record in the private store.
    #[must_use]
    pub fn record_key(&self) -> Vec<u8> {
        private::share(&self.key, self.version, self.epoch)
    }

    /// Parses the key of a share's record, as made by [`ShareId::record_key`].
    ///
    /// # Errors
    /// [`WireError`] if the key is damaged.
    pub fn from_record_key(record_key: &[u8]) -> Result<Self, WireError> {
        let fields = record_key.strip_prefix(private::SHARES).unwrap_or_default();
        let (key, (version, epoch)) = Wire::take(&mut Reader::new(fields))?;
        Ok(Self { key, version, epoch })
    }

    fn failed(self, task: &'static str, reason: impl ToString) -> Effect {
        Effect::Report(self, Event::Failed(task, reason.to_string()))
    }
}
