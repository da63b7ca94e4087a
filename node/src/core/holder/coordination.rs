//! What the coordinators of all schemes share: authorising on current state, choosing holders, hedging and retrying.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::contribute::Standing;
use symbolon_protocol::error::{Detail, ErrorCode, Fault, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::release::{self, Caller, UseRequest};
use symbolon_protocol::request::{AsCommand, SignedRequest, VerifiedRequest};
use symbolon_protocol::wire::Bytes;

use super::CATCH_UP;
use super::recorder::UsageRecorder;
use super::serials::{Claim, SerialPool};
use super::signer::Signer;
use crate::core::consensus::{Consensus, Members, Peers, Replica};
use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::Platform;

const _: () = assert!(HEDGE_MAX.as_millis() < ROUND.as_millis());
/// The timeout of one round.
pub(super) const ROUND: Duration = Duration::from_millis(1_500);
/// The shortest delay before a hedged session asks other holders.
const HEDGE_MIN: Duration = Duration::from_millis(limits::SIGN_PATIENCE_MS);
/// The longest delay before a hedged session asks other holders. Within the bounds, the delay is a multiple of the
/// typical response time: when all are slow, hedging only adds load.
const HEDGE_MAX: Duration = Duration::from_millis(1_200);
const HEDGE_FACTOR: u32 = 4;
/// Retries of a request whose shares change under it.
const RETRIES: u32 = 3;
/// The backoff step between retries, for holders that apply the change later than this node.
const BACKOFF: Duration = Duration::from_millis(100);
/// How long a busy node keeps to the same holders, in milliseconds.
const AFFINITY_MS: u64 = 64;

/// The pause before another attempt after holders refused, if one can help.
pub(super) fn backoff(refusal: &Refusal, retries: u32) -> Option<Duration> {
    match refusal.code {
        _ if retries >= RETRIES => None,
        // A holder that restarted does not know which serials were used.
        ErrorCode::SerialsRefused => Some(Duration::ZERO),
        // The holders disagree about the epoch, an approval, or a session that was just opened.
        ErrorCode::EpochChanged | ErrorCode::ApprovalNeeded | ErrorCode::UnknownClient => Some(BACKOFF * retries),
        _ => None,
    }
}

/// Whether a refusal with this code may be due only to entries that this node has yet to apply.
const fn may_be_outdated(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UnknownClient
            | ErrorCode::PermissionDenied
            | ErrorCode::NotFound
            | ErrorCode::WrongState
            | ErrorCode::SecondFactorNeeded
            | ErrorCode::ApprovalNeeded
            | ErrorCode::PayloadRefused
            // The request may need a state version that this node has yet to apply.
            | ErrorCode::InvalidArgument
            | ErrorCode::Unsupported
    )
}

/// The state and steps that the coordinators of all schemes share.
pub(super) struct Coordination<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    usage: Arc<UsageRecorder<P>>,
    signer: Arc<Signer<P>>,
    pub(super) serials: Arc<SerialPool<P>>,
    /// The average response time of each holder.
    latencies: Mutex<BTreeMap<NodeId, Duration>>,
}

impl<P: Platform> Coordination<P> {
    pub(super) fn new(consensus: &Consensus<P>, usage: Arc<UsageRecorder<P>>, signer: Arc<Signer<P>>) -> Arc<Self> {
        let Consensus { cx, members, peers, replica, .. } = consensus.clone();
        let serials = SerialPool::new(consensus);
        Arc::new(Self { cx, members, peers, replica, usage, signer, serials, latencies: Mutex::default() })
    }

    /// Decides on a request by this node's state, catching up before it refuses.
    pub(super) async fn authorise<T>(
        &self,
        request: &VerifiedRequest<impl AsCommand + Sync>,
        decide: impl Fn() -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        match decide() {
            Err(refusal) if may_be_outdated(refusal.code) => {
                let current = match self.cx.client(request)? {
                    Some(_) => self.replica.catch_up(CATCH_UP).await,
                    None => self.replica.catch_up_for_unknown_client(CATCH_UP).await,
                };
                decide().map_err(|refusal| if current { refusal } else { self.replica.stale_refusal(&refusal) })
            }
            decided => decided,
        }
    }

    /// Authorises a request for signatures.
    pub(super) async fn authorise_signing(
        &self,
        request: &VerifiedRequest,
        messages: &[Bytes],
    ) -> Result<Arc<Standing>, Refusal> {
        self.authorise(request, || self.decide_signing(request, messages)).await
    }

    /// Decides on a signing request from the local state as it is, and returns its authorisation context.
    fn decide_signing(&self, request: &VerifiedRequest, messages: &[Bytes]) -> Result<Arc<Standing>, Refusal> {
        let Signer { gate, host, .. } = &*self.signer;
        let auth_context = gate.standing(host, request)?;
        auth_context.allows_messages(gate.clocks(host)?, request, messages)?;
        Ok(auth_context)
    }

    /// Gives an authorised request for signatures its serials, if its key has a use limit.
    pub(super) async fn assign_serials(
        &self,
        request: &VerifiedRequest,
        auth_context: &Standing,
        claim: &mut Claim,
    ) -> Result<(), Refusal> {
        let wanted = (auth_context.payer().unwrap_or(request.body().client), request.body().messages.len());
        self.serials.assign(claim, (auth_context.core(), auth_context.limits()), wanted).await
    }

    /// Refuses a request before any holder sees it. If the caller is at fault, the refusal is recorded in this node's
    /// usage log, since no holder will record it.
    pub(super) fn refuse_early(
        &self,
        caller: &Caller<impl UseRequest>,
        request: &SignedRequest,
        refusal: Refusal,
    ) -> Refusal {
        if refusal.code.row().fault == Fault::Caller
            && let Err(failure) = release::log_refusal(&self.signer.host, caller, request, &refusal)
        {
            return failure;
        }
        self.replica.explain(refusal)
    }

    /// Prepares another attempt after holders refused, if that can help.
    ///
    /// # Errors
    /// The final refusal for the client, if another attempt cannot help.
    pub(super) async fn prepare_retry(
        &self,
        refusal: Refusal,
        (core, claim): (&CertificateCore, &mut Claim),
        retries: u32,
    ) -> Result<(), Refusal> {
        let Some(backoff) = backoff(&refusal, retries) else { return Err(self.final_refusal(refusal)) };
        if refusal.code == ErrorCode::SerialsRefused {
            self.serials.discard(core, claim);
        }
        tracing::info!(key = %core.name, %refusal, "retrying with updated state");
        self.replica.catch_up(CATCH_UP).await;
        P::sleep(backoff).await;
        Ok(())
    }

    /// The reply to a client whose request the holders have refused.
    pub(super) fn final_refusal(&self, refusal: Refusal) -> Refusal {
        self.replica.explain(self.with_names(refusal))
    }

    /// How long to wait before more holders are asked.
    pub(super) fn hedge_delay(&self) -> Duration {
        (self.median_latency() * HEDGE_FACTOR).clamp(HEDGE_MIN, HEDGE_MAX).max(self.cx.round_trips.longest() * 3 / 2)
    }

    /// The other reachable holders, rotated at random to spread the load. A busy node rotates by time instead, so that
    /// its calls share packets; as each node counts from its own position, they pick different holders. Those far
    /// behind come last.
    pub(super) fn other_holders(&self, core: &CertificateCore, random_byte: u8) -> Vec<NodeId> {
        let (before, after) =
            core.holders.split_at(core.holders.iter().position(|node| *node == self.cx.me).unwrap_or(0));
        let others =
            after.iter().chain(before).copied().filter(|node| *node != self.cx.me && self.peers.is_reachable(*node));
        let mut others: Vec<NodeId> = others.collect();
        let [moment, ..] = (self.cx.now_ms() / AFFINITY_MS).to_le_bytes();
        let place = usize::from(if self.usage.is_busy() { moment } else { random_byte }) % others.len().max(1);
        others.rotate_left(place);
        others.sort_by_key(|node| self.peers.applied_by(*node).is_some_and(|at| self.replica.is_far_behind(at)));
        others
    }

    /// Updates a holder's moving average.
    pub(super) fn record_latency(&self, node: NodeId, took: Duration) {
        let mut latencies = lock(&self.latencies);
        let usual = latencies.entry(node).or_insert(took);
        *usual = *usual * 7 / 8 + took / 8;
    }

    /// The median response time, which one deliberately slow holder cannot raise.
    fn median_latency(&self) -> Duration {
        let mut all: Vec<Duration> = lock(&self.latencies).values().copied().collect();
        all.sort_unstable();
        all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    /// Rewrites a holder's refusal, given as `NODE: CODE`, with the node's name.
    fn describe_refusal(&self, entry: &str) -> String {
        let parts = entry.split_once(": ").and_then(|(node, code)| Some((NodeId::new(node.parse().ok()?)?, code)));
        let Some((node, code)) = parts else { return entry.to_owned() };
        let is_storage = ErrorCode::from_name(code) == Some(ErrorCode::StorageFailed);
        format!(
            "{}: {code}{}",
            self.members.name_of(node),
            if is_storage { " (its disk or usage log is full or failing)" } else { "" }
        )
    }

    /// Replaces node numbers with names.
    fn with_names(&self, mut refusal: Refusal) -> Refusal {
        if refusal.code == ErrorCode::BelowThreshold && refusal.details.contains_key("needed") {
            for list in ["unreachable", "excluded"] {
                if let Some(Detail::List(ids)) = refusal.details.get_mut(list) {
                    for id in ids {
                        if let Some(node) = id.parse().ok().and_then(NodeId::new) {
                            *id = self.members.name_of(node);
                        }
                    }
                }
            }
            let number = |name: &str| match refusal.details.get(name) {
                Some(Detail::Number(n)) => *n,
                _ => 0,
            };
            let down = match refusal.details.get("unreachable") {
                Some(Detail::List(names)) if !names.is_empty() => format!("; unreachable: {}", names.join(", ")),
                _ => String::new(),
            };
            let needed = number("needed");
            let left = number("reachable");
            refusal.message = match refusal.details.get("refused") {
                Some(Detail::List(refused)) if !refused.is_empty() => {
                    let refused = Vec::from_iter(refused.iter().map(|entry| self.describe_refusal(entry))).join(", ");
                    format!("{needed} holders are needed and {left} can take part{down}; refused by {refused}")
                }
                _ => format!("{needed} holders are needed and {left} can be reached{down}"),
            };
        }
        refusal
    }
}
