//! Receives this node's share of a key that a client imports.

use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::Digest;
use symbolon_protocol::internal::import::{Asked, Delivery, Offer, OneTimeKeys};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::MessageDigest;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::operation_id;
use symbolon_protocol::state::records::OperationRecord;
use symbolon_protocol::table::{StoreFault, read};
use symbolon_protocol::wire::decode;
use tokio::sync::Mutex;

use super::host::DealingHost;
use crate::core::consensus::{Consensus, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::shares::ShareStore;
use crate::core::holder::{CATCH_UP, Holder};
use crate::core::types::{Environment as _, Platform};

const VOTE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Imports<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    shares: Arc<ShareStore<P>>,
    host: Arc<DealingHost<P>>,
    /// The one-time keys to which importers encrypt shares. Locked from the check of a share until its vote is durable.
    keys: Arc<Mutex<OneTimeKeys>>,
}

impl<P: Platform> Imports<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>, host: &Arc<DealingHost<P>>) -> Arc<Self> {
        let Consensus { cx, replica, .. } = consensus.clone();
        Arc::new(Self { cx, replica, shares: Arc::clone(&holder.shares), host: Arc::clone(host), keys: Arc::default() })
    }

    pub(crate) async fn offer(&self, asked: Asked) -> Result<Offer, Refusal> {
        let mut keys = self.keys.lock().await;
        keys.offer(&*self.host, asked, &mut self.cx.env.rng()).or_stop(&self.cx)?
    }

    /// Verifies and stores a share, and returns once the log has this node's vote for it.
    /// A second delivery with the same commitments is not opened: it acknowledges the share that is stored.
    pub(crate) async fn deliver(&self, asked: Asked, digest: &Digest, attachment: &[u8]) -> Result<(), Refusal> {
        if MessageDigest::of(attachment).digest != *digest {
            return Err(Refusal::new(ErrorCode::BadSignature, "the share is not the one that the client signed for"));
        }
        let delivery: Delivery = decode(attachment)?;
        let mut keys = Arc::clone(&self.keys).lock_owned().await;
        let receive = move |host: &DealingHost<P>| (keys.receive(host, asked, &delivery), keys);
        let (received, keys) = self.host.on_worker(receive).await?;
        let received = received.or_stop(&self.cx)??;
        if let Some(share) = &received.share {
            self.shares.stage(&received.core, share).await?;
        }
        let core = received.core.clone();
        let mut rng = self.cx.env.rng();
        let step = self.host.on_worker(move |host| received.vote(host, &mut rng)).await?.or_stop(&self.cx)??;
        let vote = self.host.perform(step).await?.proposal;
        drop(keys);
        let vote = vote.ok_or_else(|| Refusal::new(ErrorCode::Internal, "a stored share has no vote"))?;
        let refusal = match self.replica.propose(&vote, VOTE_TIMEOUT).await {
            Ok((_, Outcome::Refused(refusal))) | Err(refusal) => refusal,
            Ok(_) => return Ok(()),
        };
        // The leader refuses a vote that the log already has, for example after an interrupted import.
        if refusal.code == ErrorCode::WrongState {
            self.replica.catch_up(CATCH_UP).await;
        }
        if self.has_voted(&core).or_stop(&self.cx)? { Ok(()) } else { Err(refusal) }
    }

    /// Whether the log has this node's vote for a sharing. Once the version has a certificate, all holders have voted.
    fn has_voted(&self, core: &CertificateCore) -> Result<bool, StoreFault> {
        let row = replicated::operation(&operation_id(&core.key, core.version));
        let operation = read::<OperationRecord>(&self.cx.tables(), &row)?;
        let is_ready =
            operation.is_some_and(|running| running.ready.get(&self.cx.me).is_some_and(|vote| vote.core == *core));
        Ok(is_ready || self.cx.version_record(&core.key, core.version)?.is_some_and(|record| record.core().is_some()))
    }
}
