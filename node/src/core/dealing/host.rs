//! The host of [`symbolon_protocol::dealing`]: gives it this node's stores, and performs its effects.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::dealing::{Effect, Event, Host, ShareId};
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::{Identity, tagged_hash};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::step::Step;
use symbolon_protocol::table::Tables;
use symbolon_protocol::wire::encode;

use crate::core::consensus::Consensus;
use crate::core::consensus::peers::Peers;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::holder::Holder;
use crate::core::holder::shares::ShareStore;
use crate::core::lock;
use crate::core::types::{Platform, Priority};
use crate::store::{PrivateTables, commit};

/// How long a committed vote is not proposed again, in milliseconds.
const VOTE_MS: u64 = 10_000;
/// The pause between two signs of life during a long computation.
const SIGN_OF_LIFE_INTERVAL: Duration = Duration::from_secs(10);

/// The node's implementation of [`Host`], which attempts and the reconciler share.
pub(super) struct DealingHost<P: Platform> {
    cx: Arc<NodeContext<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    shares: Arc<ShareStore<P>>,
    /// Votes being proposed or committed, and since when, boot time in milliseconds.
    votes: Mutex<BTreeMap<Digest, u64>>,
    /// Held during an expensive computation.
    turn: tokio::sync::Mutex<()>,
    /// Held while a worker thread computes with an RSA share.
    worker: tokio::sync::Mutex<()>,
}

/// The results of a step's effects that its caller must handle.
#[derive(Default)]
pub(super) struct Performed {
    /// The share that was staged, as read back.
    pub(super) staged: Option<ShareSecret>,
    /// The reconciler's payload, whose commit it wants to await.
    pub(super) proposal: Option<Payload>,
}

impl<P: Platform> Host for DealingHost<P> {
    fn me(&self) -> NodeId {
        self.cx.me
    }
    fn identity(&self) -> &Identity {
        &self.cx.identity
    }
    fn state(&self) -> impl Tables {
        self.cx.tables()
    }
    fn private(&self) -> impl Tables {
        PrivateTables(&self.cx.store)
    }
    fn share(&self, core: &CertificateCore) -> Result<ShareSecret, Refusal> {
        self.shares.read(core)
    }
}

impl<P: Platform> DealingHost<P> {
    pub(super) fn new(consensus: &Consensus<P>, holder: &Holder<P>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            peers: Arc::clone(&consensus.peers),
            replica: Arc::clone(&consensus.replica),
            shares: Arc::clone(&holder.shares),
            votes: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            worker: tokio::sync::Mutex::default(),
        })
    }

    /// Runs one expensive computation at a time and yields after each, so that signing never queues behind many of
    /// them.
    pub(super) async fn in_turn<R: Send>(&self, compute: impl FnOnce() -> R + Send) -> R {
        let _turn = self.turn.lock().await;
        let done = compute();
        tokio::task::yield_now().await;
        done
    }

    /// Runs one RSA computation at a time on a worker thread. On the runtime's thread it would delay Raft and leases
    /// for too long.
    pub(super) async fn on_worker<R: Send + 'static>(
        self: &Arc<Self>,
        compute: impl FnOnce(&Self) -> R + Send + 'static,
    ) -> Result<R, Refusal> {
        let _turn = self.worker.lock().await;
        let this = Arc::clone(self);
        self.cx.compute(Priority::Normal, move || compute(&this)).await
    }

    /// Runs a step of the search for an RSA key, which yields to all other work and still advances on a busy host.
    /// Meanwhile it sends `signs_of_life`, so that the peers do not take this node for dead.
    pub(super) async fn in_background<R: Send + 'static>(
        self: &Arc<Self>,
        compute: impl FnOnce(&Self) -> R + Send + 'static,
        signs_of_life: &[Effect],
    ) -> Result<R, Refusal> {
        let this = Arc::clone(self);
        let mut computed = pin!(self.cx.compute(Priority::Background, move || compute(&this)));
        loop {
            if let Ok(result) = P::timeout(SIGN_OF_LIFE_INTERVAL, &mut computed).await {
                return result;
            }
            for effect in signs_of_life {
                if let Effect::Send { to, call } = effect {
                    self.peers.send(*to, call.expose().to_vec());
                }
            }
        }
    }

    /// Makes a step durable and performs its effects.
    pub(super) async fn perform(self: &Arc<Self>, step: Step<Effect>) -> Result<Performed, Refusal> {
        let (writes, sealed) = step.split();
        let receipt = commit(&self.cx.store, writes).await.or_stop(&self.cx)?;
        let mut performed = Performed::default();
        for effect in sealed.release(&receipt) {
            match effect {
                Effect::Send { to, call } => self.peers.send(to, call.expose().to_vec()),
                Effect::Stage { core, secret } => performed.staged = Some(self.shares.stage(&core, &secret).await?),
                Effect::Erase(share) => self.shares.erase(&share.key, share.version, share.epoch).await?,
                Effect::Vote(vote) => self.vote(Payload::Generate(vote)),
                Effect::Deal(vote) => self.vote(Payload::Deal(vote)),
                Effect::Propose(payload) => performed.proposal = Some(payload),
                Effect::Report(share, event) => self.log(share, &event),
            }
        }
        Ok(performed)
    }

    fn log(&self, ShareId { key, version, epoch }: ShareId, event: &Event) {
        let name = || self.cx.key_record(&key).ok().flatten().map_or(key.to_string(), |record| record.name.to_string());
        match event {
            Event::Started(protocol) => tracing::info!(key = %name(), %version, %epoch, "{protocol} started"),
            Event::Failed(task, reason) => {
                tracing::error!(key = %name(), %version, %epoch, %reason, "failed to {task}")
            }
            _ => tracing::trace!(%key, %version, %epoch, ?event, "share operation event"),
        }
    }

    /// Proposes a vote in the background. A repeat of a pending or recently committed vote is dropped, to spare a busy
    /// log.
    fn vote(self: &Arc<Self>, payload: Payload) {
        let vote = tagged_hash("symbolon/vote/v1", &encode(&payload));
        let mut votes = lock(&self.votes);
        if votes.contains_key(&vote) {
            return;
        }
        votes.insert(vote, self.cx.boot_ms());
        drop(votes);
        let this = Arc::clone(self);
        P::spawn(async move {
            match this.replica.propose(&payload, Duration::from_secs(5)).await {
                Ok((index, outcome @ Outcome::Refused(_))) => tracing::debug!(index, ?outcome, "vote rejected"),
                Ok((index, outcome)) => return tracing::debug!(index, ?outcome, "vote committed"),
                Err(refusal) => tracing::debug!(%refusal, "failed to commit vote"),
            }
            lock(&this.votes).remove(&vote);
        });
    }

    /// Allows old votes to be proposed again.
    pub(super) fn expire_votes(&self) {
        let now = self.cx.boot_ms();
        lock(&self.votes).retain(|_, at| now.saturating_sub(*at) < VOTE_MS);
    }
}
