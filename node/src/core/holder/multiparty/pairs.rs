//! Keeps a DKLs23 set-up with every node that shares an ECDSA key with this one (`docs/spec/ecdsa.md`, "Pairwise
//! set-up").
//!
//! A *set-up* is the base oblivious transfers (OTs) of two nodes, which every signature extends. Whether a consistency
//! check of the OTs passes can depend on a secret bit of the set-up, and enough such bits reveal a share. So one
//! failure *burns* the set-up, which is never used again, and bans the peer until an operator lifts that ("Checks",
//! "Bans").
//!
//! Set-ups exist only in memory, so neither a restart nor a restored disk revives one. They become *stale* when the
//! pair's shares change, and are then replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::dealing::ShareId;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Digest, NodeId};
use symbolon_protocol::identity::tagged_hash;
use symbolon_protocol::internal::CollectMap as _;
use symbolon_protocol::internal::session::{PairSetup, Pairs, set_up_pair};
use symbolon_protocol::internal::{EcdsaCurve, Multiparty};
use symbolon_protocol::multiparty::{Answer, aborted};
use symbolon_protocol::peer::PeerCall;
use symbolon_protocol::schema::private;
use symbolon_protocol::suite::KeySuite;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::encode;
use tokio::sync::Notify;

use super::bans::Bans;
use super::in_use::SetupsInUse;
use super::pair::Pair;
use super::sessions::{Sessions, Terms, no_release};
use crate::core::consensus::{Consensus, Members, Peers, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::{Platform, Priority, REST};
use crate::store::{Column, Store as _};

const TICK: Duration = Duration::from_millis(500);
/// The timeout of a set-up. It is generous, because set-ups queue for threads of a low priority. An unreachable peer
/// ends one sooner.
const SETUP_TIMEOUT: Duration = Duration::from_mins(10);
/// The bytes that a peer may send in one set-up. An offer has 143 kB.
const SETUP_QUOTA: usize = 256 << 10;
/// How often the partners are derived anew from the shares, so that those of destroyed keys are dropped.
const SCAN_INTERVAL_MS: u64 = 3_600_000;
const SCAN_PAGE_ROWS: usize = 256;
/// After this many failed set-ups in a row, the node's health lists the peer as unpaired. The pauses between them add
/// up to about 15 seconds.
const FAILURES_UNTIL_REPORTED: u32 = 6;

/// A peer, on the curve of one suite.
type Partner = (KeySuite, NodeId);

/// This node's role in a pairwise set-up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// This node begins the set-up, and invites the peer.
    Initiator,
    /// This node joins at the peer's invitation.
    Responder,
}

/// This node's pairwise set-ups, and its bans of peers that failed a check.
pub(super) struct PairSetups<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
    sessions: Arc<Sessions<P>>,
    pub(super) bans: Bans<P>,
    /// The state of the set-up with each partner: running, current or stale.
    pairs: Mutex<BTreeMap<Partner, Pair<Arc<PairSetup>>>>,
    in_use: Mutex<SetupsInUse<PairSetup>>,
    /// Wakes the background task.
    wake: Notify,
}

impl<P: Platform> PairSetups<P> {
    pub(super) fn open(consensus: &Consensus<P>, sessions: Arc<Sessions<P>>) -> Result<Arc<Self>, StoreFault> {
        let Consensus { cx, members, peers, replica, .. } = consensus.clone();
        let bans = Bans::open(Arc::clone(&cx))?;
        let pairs = Mutex::default();
        let wake = Notify::new();
        Ok(Arc::new(Self { cx, members, peers, replica, sessions, bans, pairs, in_use: Mutex::default(), wake }))
    }

    /// Keeps the set-ups current until the node stops. Without ECDSA keys it only waits.
    pub(super) async fn run(self: Arc<Self>) {
        let mut next_scan_ms = 0;
        loop {
            if next_scan_ms <= self.cx.boot_ms() {
                next_scan_ms = self.cx.boot_ms() + SCAN_INTERVAL_MS;
                let _ = self.scan_shares().await.or_stop(&self.cx);
            }
            let _ = self.tick().or_stop(&self.cx);
            if lock(&self.pairs).is_empty() && lock(&self.in_use).is_empty() && self.bans.all().is_empty() {
                self.wake.notified().await;
            } else {
                let _ = P::timeout(TICK, self.wake.notified()).await;
            }
        }
    }

    /// Derives the partners from the shares that this node holds.
    async fn scan_shares(&self) -> Result<(), StoreFault> {
        let mut unneeded = BTreeSet::from_iter(lock(&self.pairs).keys().copied());
        let mut after = Vec::new();
        loop {
            let page = self.cx.store.scan(Column::Private, private::SHARES, &after, SCAN_PAGE_ROWS)?;
            let Some((last, _)) = page.last() else { break };
            after.clone_from(last);
            for (row, _) in &page {
                let ShareId { key, version, .. } = ShareId::from_record_key(row)?;
                let record = if key.suite().is_ecdsa() { self.cx.version_record(&key, version)? } else { None };
                for partner in record.iter().filter_map(|record| record.core()).flat_map(|core| self.partners(core)) {
                    unneeded.remove(&partner);
                    lock(&self.pairs).entry(partner).or_default();
                }
            }
            P::sleep(REST).await;
        }
        lock(&self.pairs).retain(|partner, _| !unneeded.contains(partner));
        Ok(())
    }

    fn partners(&self, core: &CertificateCore) -> Vec<Partner> {
        let me = self.cx.me;
        let suite = core.key.suite();
        let others = core.holders.iter().filter(|node| **node != me && core.holders.contains(&me) && suite.is_ecdsa());
        others.map(|node| (suite, *node)).collect()
    }

    /// Notes that a version has new shares, which makes the set-ups among its holders stale.
    pub(super) fn on_activated(&self, core: &CertificateCore) {
        for partner in self.partners(core) {
            lock(&self.pairs).entry(partner).or_default().outdate(self.cx.boot_ms());
            self.wake.notify_one();
        }
    }

    /// Marks all set-ups as stale after a snapshot, which may have skipped any number of activations.
    pub(super) fn on_snapshot(self: &Arc<Self>) {
        lock(&self.pairs).values_mut().for_each(|pair| pair.outdate(self.cx.boot_ms()));
        self.scan_shares_soon();
    }

    fn scan_shares_soon(self: &Arc<Self>) {
        let this = Arc::clone(self);
        P::spawn(async move {
            let _ = this.scan_shares().await.or_stop(&this.cx);
            this.wake.notify_one();
        });
    }

    /// The answer to a coordinator's probe of whether this node can sign with a key:
    /// the ids of the set-ups with its other holders, and the bans ("Signing").
    pub(super) fn report(&self, core: &CertificateCore) -> Pairs {
        self.ban_cheaters();
        let mut pairs = lock(&self.pairs);
        let mut setups = BTreeMap::new();
        for partner @ (_, peer) in self.partners(core) {
            match pairs.entry(partner).or_default().current() {
                Some(setup) => drop(setups.insert(peer, Digest::from_bytes(setup.id()))),
                None => self.wake.notify_one(),
            }
        }
        Pairs { setups, banned: self.bans.all() }
    }

    /// This node's set-ups with the other signers, out of those with these ids.
    pub(super) fn select(
        &self,
        suite: KeySuite,
        signers: &[NodeId],
        ids: &[Digest],
    ) -> Result<BTreeMap<NodeId, Arc<PairSetup>>, Refusal> {
        let pairs = lock(&self.pairs);
        let select = |peer: NodeId| {
            let mut setups = pairs.get(&(suite, peer)).into_iter().flat_map(Pair::setups);
            let setup = setups.find(|setup| ids.contains(&Digest::from_bytes(setup.id())));
            let setup = setup.ok_or_else(|| aborted(format_args!("no such set-up with node {peer}")))?;
            Ok((peer, lock(&self.in_use).track(peer, setup)))
        };
        signers.iter().copied().filter(|node| *node != self.cx.me).map(select).try_collect_map()
    }

    /// Bans the peers whose set-up a session has burnt, and stops their sessions on both curves.
    pub(super) fn ban_cheaters(&self) {
        let mut pairs = lock(&self.pairs);
        let mut in_use = lock(&self.in_use);
        for cheater in in_use.cheaters(PairSetup::is_burnt) {
            self.bans.add(cheater, self.replica.applied_index().unwrap_or(0));
            in_use.remove_peer(cheater).for_each(|setup| setup.burn());
            pairs.iter_mut().filter(|((_, peer), _)| *peer == cheater).for_each(|(_, pair)| pair.clear());
        }
    }

    /// The reachable peers with which set-ups keep failing.
    pub(super) fn failing(&self) -> BTreeSet<NodeId> {
        let pairs = lock(&self.pairs);
        let failing =
            pairs.iter().filter(|(_, pair)| pair.failures >= FAILURES_UNTIL_REPORTED).map(|((_, peer), _)| *peer);
        failing.filter(|peer| self.peers.is_reachable(*peer) && !self.bans.contains(*peer)).collect()
    }

    /// Applies bans and their lifting, drops expired set-ups, and starts those that are missing or stale.
    fn tick(self: &Arc<Self>) -> Result<(), StoreFault> {
        self.ban_cheaters();
        self.bans.follow_lifts()?;
        let mut pairs = lock(&self.pairs);
        let now_ms = self.cx.boot_ms();
        pairs.retain(|(_, peer), _| self.members.key_of(*peer).is_some());
        for (&partner, pair) in pairs.iter_mut() {
            pair.expire(now_ms);
            if pair.is_due(now_ms)
                && self.peers.is_reachable(partner.1)
                && let Some(curve) = self.curve_with(partner)?
                && pair.begin()
            {
                P::spawn(Arc::clone(self).set_up(partner, curve, Role::Initiator));
            }
        }
        Ok(())
    }

    /// The curve of a set-up, unless the state version or a ban rules it out.
    fn curve_with(&self, (suite, peer): Partner) -> Result<Option<EcdsaCurve>, StoreFault> {
        Ok(match Multiparty::in_force(suite, &self.cx.tables())? {
            Some(Multiparty::Dkls23(curve)) if !self.bans.contains(peer) => Some(curve),
            _ => None,
        })
    }

    /// Joins a set-up that a peer has begun.
    pub(super) fn accept(self: &Arc<Self>, partner: Partner) -> Result<(), Refusal> {
        let curve = self.curve_with(partner).or_stop(&self.cx)?;
        let mut pairs = lock(&self.pairs);
        // The inviter logs these refusals, so they are worded from its side.
        let Some((curve, pair)) = curve.zip(pairs.get_mut(&partner)) else {
            return Err(Refusal::new(
                ErrorCode::WrongState,
                "the peer has banned this node, or shares no such key with it",
            ));
        };
        if !pair.may_accept(self.cx.boot_ms()) {
            return Err(Refusal::new(ErrorCode::Overloaded, "the peer has had too many invitations from this node"));
        }
        if pair.begin() {
            P::spawn(Arc::clone(self).set_up(partner, curve, Role::Responder));
        }
        Ok(())
    }

    /// Runs one set-up with a peer, and records its result.
    async fn set_up(self: Arc<Self>, partner @ (suite, peer): Partner, curve: EcdsaCurve, role: Role) {
        let signers = Vec::from_iter(BTreeSet::from([self.cx.me, peer]));
        // Both nodes derive the same id, so that they meet if both begin at once.
        let id = tagged_hash("symbolon/multiparty/pair/v1", &encode(&(self.cx.cluster, (suite, signers.clone()))));
        let timeout = SETUP_TIMEOUT;
        let quota = SETUP_QUOTA;
        let terms = Terms { id, signers, priority: Priority::Low, timeout, round_timeout: timeout, quota };
        let attempt = async {
            // Invite before sending anything, because the peer would take the messages of an attempt that ended halfway
            // for those of the next one.
            if role == Role::Initiator {
                self.invite(partner).await?;
            }
            self.sessions.run(&terms, &no_release, move |seat, _| set_up_pair(seat, curve)).await.result
        };
        let setup = attempt.await.map(Arc::new);
        match &setup {
            Ok(_) => tracing::info!(%peer, %suite, "finished a pairwise set-up"),
            Err(refusal) => tracing::info!(%peer, %suite, %refusal, "a pairwise set-up failed"),
        }
        if let Some(pair) = lock(&self.pairs).get_mut(&partner) {
            pair.end(setup.ok().filter(|_| !self.bans.contains(peer)), self.cx.boot_ms());
            // The peer may refuse because their last common key is gone.
            if pair.failures == FAILURES_UNTIL_REPORTED {
                self.scan_shares_soon();
            }
        }
    }

    async fn invite(&self, (suite, peer): Partner) -> Result<(), Refusal> {
        match self.peers.call_encoded(peer, encode(&PeerCall::SetUpPair(suite)), self.cx.timing.call).await {
            Ok(Answer::Refused(refusal)) => Err(refusal),
            answer => answer.map(drop).map_err(aborted),
        }
    }
}
