//! What the release path needs from this node: clocks, tables, the lease, sealed shares and the usage log.

use std::sync::Arc;

use symbolon_protocol::blame::{Blame, BlameRecord};
use symbolon_protocol::certificate::{CertificateCore, Ready};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::fresh::Evidence;
use symbolon_protocol::generate::ShareSecret;
use symbolon_protocol::id::{NodeId, RequestId};
use symbolon_protocol::identity::{Identity, PublicKey};
use symbolon_protocol::readiness::CAUSE;
use symbolon_protocol::release::{Body, Host};
use symbolon_protocol::request::Purpose;
use symbolon_protocol::schema::replicated;
use symbolon_protocol::state::records::{self, VersionRecord};
use symbolon_protocol::table::{StoreFault, Tables, read};
use symbolon_protocol::usage::{Decision, UsageRecord};
use zeroize::Zeroizing;

use super::StatementCheck;
use super::blames::Blames;
use super::recorder::UsageRecorder;
use super::shares::ShareStore;
use crate::core::conditions::Problem;
use crate::core::consensus::diagnosis::own_clock_jump;
use crate::core::consensus::lease::LeaseKeeper;
use crate::core::consensus::members::Members;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::types::Platform;
use crate::store::AnyTables;

/// The most usage records with one request id that are read for a replay check.
const RECORDS_PER_ID: usize = 1024;

/// The node's implementation of [`Host`].
pub(super) struct NodeHost<P: Platform> {
    pub(super) cx: Arc<NodeContext<P>>,
    pub(super) tables: AnyTables,
    pub(super) members: Arc<Members<P>>,
    pub(super) lease: Arc<LeaseKeeper<P>>,
    pub(super) usage: Arc<UsageRecorder<P>>,
    pub(super) shares: Arc<ShareStore<P>>,
    pub(super) blames: Arc<Blames<P::Store>>,
    pub(super) statements: Arc<dyn StatementCheck>,
}

impl<P: Platform> NodeHost<P> {
    /// Stores a blame that has been verified against `core`.
    pub(super) fn keep_blame(&self, core: &CertificateCore, blame: Blame) {
        tracing::error!(peer = %blame.accused, kind = %blame.kind(), "obtained proof of a protocol violation");
        let ready = self.cx.revisions.read(|| self.ready_of(core, blame.accused));
        if let Err(fault) = self.blames.keep(&BlameRecord { time_ms: self.now_ms(), core: core.clone(), blame, ready })
        {
            self.fail(&fault);
        }
    }

    /// Unseals a share, and has it healed if that fails.
    fn unseal(&self, core: &CertificateCore) -> Result<ShareSecret, Refusal> {
        self.shares.read(core).inspect_err(|refusal| {
            tracing::error!(key = %core.name, %refusal, "this node cannot use its share");
            self.shares.note_need(core.key, core.version);
            self.cx.wake.notify_one();
        })
    }

    /// The vote in which a holder endorsed `core`.
    fn ready_of(&self, core: &CertificateCore, holder: NodeId) -> Option<Ready> {
        let version: VersionRecord = read(&self.tables, &replicated::version(&core.key, core.version)).ok()??;
        let certificate = records::certificate(&self.tables, &core.key, &version).ok()??;
        if certificate.core == *core { certificate.ready.get(&holder).cloned() } else { None }
    }
}

impl<P: Platform> Host for NodeHost<P> {
    fn is_strict(&self) -> bool {
        self.cx.vouchers.is_strict()
    }

    fn now_ms(&self) -> u64 {
        self.cx.now_ms()
    }
    fn boot_ms(&self) -> u64 {
        self.cx.boot_ms()
    }
    fn tables(&self) -> &dyn Tables {
        &self.tables
    }
    fn evidence(&self) -> Option<Evidence> {
        self.lease.evidence()
    }
    fn not_fresh(&self, staleness_ms: u64) -> Refusal {
        self.lease.not_fresh(staleness_ms)
    }
    fn veto(&self, body: Body<'_>) -> Result<(), Refusal> {
        // If the jump is real, the machine was paused: its lease is older than it looks, and keys may have expired.
        if let Some(cause) = own_clock_jump(&self.cx).as_ref().map(Problem::to_cause) {
            return Err(Refusal::new(ErrorCode::NotFresh, cause.to_string()).with(CAUSE, Detail::Text(cause.code)));
        }
        match body {
            Body::Sign(body) => self.lease.check_withdrawn(body),
            Body::Evaluate(body) => self.lease.check_withdrawn(body),
        }
    }
    fn check_statement(&self, body: Body<'_>) -> Result<(), Refusal> {
        match body {
            Body::Sign(body) if body.purpose == Purpose::Checkpoint => {
                self.cx.revisions.read(|| self.statements.check(body))
            }
            Body::Sign(_) | Body::Evaluate(_) => Ok(()),
        }
    }
    fn records_of(&self, request: &RequestId) -> Result<Vec<UsageRecord>, Refusal> {
        let records = self.usage.log().records_of(request, RECORDS_PER_ID).or_stop(&self.cx)?;
        if records.len() < RECORDS_PER_ID {
            return Ok(records);
        }
        Err(Refusal::new(ErrorCode::RequestReplayed, "this request id was used too often"))
    }
    fn identity(&self) -> &Identity {
        &self.cx.identity
    }
    fn member_key(&self, node: NodeId) -> Option<PublicKey> {
        self.members.key_of(node)
    }
    fn share(&self, core: &CertificateCore) -> Result<Zeroizing<[u8; 32]>, Refusal> {
        Ok(Zeroizing::new(*self.unseal(core)?.expose()))
    }
    fn prf_keys(&self, core: &CertificateCore) -> Result<Zeroizing<Vec<[u8; 32]>>, Refusal> {
        let missing = || Refusal::new(ErrorCode::StorageFailed, format!("a share of `{}` lacks a PRF key", core.name));
        self.unseal(core)?.prf_keys(core, self.cx.me).map(|keys| Zeroizing::new(keys.to_vec())).ok_or_else(missing)
    }
    fn append(&self, body: Body<'_>, decision: &Decision<'_>) -> Result<(), Refusal> {
        match body {
            Body::Sign(body) => self.usage.append(body, decision),
            Body::Evaluate(body) => self.usage.append(body, decision),
        }
    }
    fn alarm(&self, coordinator: NodeId, refusal: &Refusal, core: &CertificateCore, blames: Vec<Blame>) {
        tracing::error!(peer = %coordinator, %refusal, "peer attempted nonce reuse");
        blames.into_iter().for_each(|blame| self.keep_blame(core, blame));
    }
    fn fail(&self, fault: &StoreFault) -> Refusal {
        self.cx.fail(fault)
    }
}
