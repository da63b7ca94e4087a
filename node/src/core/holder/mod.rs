//! Holding shares and using them: storage, the usage log, and signing and evaluating as a holder and as a coordinator.

mod arrivals;
pub mod blames;
mod coordination;
pub(crate) mod coordinator;
pub(crate) mod evaluation;
mod host;
mod last_uses;
pub(crate) mod multiparty;
pub(crate) mod pool;
pub(crate) mod recorder;
mod serials;
pub mod shares;
pub(crate) mod signer;
pub mod usage;
mod use_counts;

use std::sync::Arc;
use std::time::Duration;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::release::{Gate, ReplayWindow};
use symbolon_protocol::request::RequestBody;
use symbolon_protocol::sign::arithmetic::Backend;
use symbolon_protocol::sign::frost::Frost;
use symbolon_protocol::table::StoreFault;

use self::blames::Blames;
use self::coordination::Coordination;
use self::coordinator::SigningCoordinator;
use self::evaluation::Evaluations;
use self::host::NodeHost;
use self::multiparty::{MultipartyCoordinator, MultipartySigner};
use self::pool::CommitmentPool;
use self::recorder::UsageRecorder;
use self::shares::ShareStore;
use self::signer::Signer;
use self::usage::UsageLog;
use super::consensus::Consensus;
use super::types::{Platform, Vault};

/// How long this node catches up with the log before it refuses or retries a request.
pub(super) const CATCH_UP: Duration = Duration::from_millis(800);

/// Checks what a member asks the log key to sign against this node's own history.
pub(crate) trait StatementCheck: Send + Sync {
    /// Checks the statement in a request with the purpose `Checkpoint`. It is called for no other request.
    fn check(&self, body: &RequestBody) -> Result<(), Refusal>;
}

/// The holder components. Each uses only those above it in this list.
pub(crate) struct Holder<P: Platform> {
    pub(crate) frost: Arc<Frost>,
    pub(crate) blames: Arc<Blames<P::Store>>,
    pub(crate) usage: Arc<UsageRecorder<P>>,
    pub(crate) shares: Arc<ShareStore<P>>,
    pub(crate) signer: Arc<Signer<P>>,
    pub(crate) pool: Arc<CommitmentPool<P>>,
    pub(crate) coordinator: Arc<SigningCoordinator<P>>,
    pub(crate) evaluations: Arc<Evaluations<P>>,
    pub(crate) multiparty: Arc<MultipartySigner<P>>,
    pub(crate) multiparty_coordinator: Arc<MultipartyCoordinator<P>>,
}

impl<P: Platform> Holder<P> {
    pub(super) fn open(
        consensus: &Consensus<P>,
        vault: Box<dyn Vault>,
        (log, replays): (UsageLog<P::Store>, ReplayWindow),
        statements: Arc<dyn StatementCheck>,
        backend: Backend,
    ) -> Result<Self, StoreFault> {
        let cx = &consensus.cx;
        let frost = Arc::new(Frost::new(cx.me, cx.boot, backend));
        let blames = Arc::new(Blames::new(cx.store.clone()));
        let usage = UsageRecorder::new(consensus, log);
        let shares = ShareStore::new(consensus, vault, frost.clone());
        let host = NodeHost {
            cx: Arc::clone(cx),
            tables: cx.tables(),
            members: Arc::clone(&consensus.members),
            lease: Arc::clone(&consensus.lease),
            usage: Arc::clone(&usage),
            shares: Arc::clone(&shares),
            blames: Arc::clone(&blames),
            statements,
        };
        let gate = Gate::new(cx.me, consensus.replica.applied_index(), Arc::clone(&cx.revisions), replays);
        let signer = Signer::new(consensus, host, gate, &frost);
        let pool = CommitmentPool::new(consensus, signer.clone());
        let shared = Coordination::new(consensus, usage.clone(), signer.clone());
        let coordinator = SigningCoordinator::new(consensus, signer.clone(), pool.clone(), shared.clone());
        let evaluations = Evaluations::new(consensus, signer.clone(), shared.clone());
        let multiparty = MultipartySigner::open(consensus, signer.clone())?;
        let multiparty_coordinator = Arc::new(MultipartyCoordinator::new(consensus, multiparty.clone(), shared));
        Ok(Self {
            frost,
            blames,
            usage,
            shares,
            signer,
            pool,
            coordinator,
            evaluations,
            multiparty,
            multiparty_coordinator,
        })
    }
}
