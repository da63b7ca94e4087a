//! Builds the components, starts their tasks, and passes on what the state machine reports.

use std::sync::Arc;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::state::operation_id;
use symbolon_protocol::table::StoreFault;
use tokio::sync::{Notify, mpsc, watch};

use super::api::Api;
use super::audit::Audit;
use super::audit::history::History;
use super::backup::Backup;
use super::clock::Clock;
use super::consensus::raft_state::{Event, StateMachine};
use super::consensus::records::Records;
use super::consensus::{Consensus, clock_watch};
use super::context::NodeContext;
use super::dealing::Dealing;
use super::health::Health;
use super::holder::usage::UsageLog;
use super::holder::{Holder, shares};
use super::timing::RoundTrips;
use super::types::{Environment as _, Platform};
use super::vouchers::VoucherStore;
use super::{Parts, StartError};
use crate::metrics::Counters;
use crate::store::AnyTables;

/// The layers of a node. Each uses only those above it in this list.
pub(crate) struct Components<P: Platform> {
    pub(crate) cx: Arc<NodeContext<P>>,
    pub(crate) consensus: Consensus<P>,
    pub(crate) holder: Holder<P>,
    pub(crate) dealing: Dealing<P>,
    pub(crate) backup: Backup<P>,
    pub(crate) audit: Audit<P>,
    pub(crate) health: Health<P>,
    pub(crate) api: Api<P>,
}

impl<P: Platform> Components<P> {
    pub(super) async fn start(parts: Parts<P::Transport, P::Store, P::Environment>) -> Result<Arc<Self>, StartError> {
        let config = parts.raft_config()?;
        let cx = Arc::new(NodeContext {
            me: parts.me,
            vouchers: VoucherStore::new(&parts.genesis, &parts.identity)?,
            identity: parts.identity,
            cluster: parts.genesis.cluster_id(),
            genesis: parts.genesis,
            boot: parts.boot,
            state_version: parts.state_version,
            store: parts.store.clone(),
            tables: AnyTables::of(&parts.store),
            counters: Counters::new(parts.env.now_ms()),
            clock: Arc::new(Clock::new(parts.env.clone())),
            env: parts.env,
            timing: parts.timing,
            round_trips: Arc::new(RoundTrips::new(&parts.timing)),
            revisions: Arc::default(),
            wake: Notify::new(),
            fatal: watch::Sender::new(None),
        });
        let store = parts.store;
        let rules = (parts.state_version, parts.apply);
        let (sender, events) = mpsc::unbounded_channel();
        let machine = StateMachine::open(store.clone(), cx.genesis.clone(), sender, cx.revisions.clone(), rules)?;
        let records = Records::open(store.clone(), machine.applied_index())?;
        // Before any task runs, so that no share is being staged and no erasure reported.
        shares::erase_orphaned_slots(&store, parts.vault.as_ref()).await?;
        let usage = UsageLog::open(store, parts.usage_bytes)?;
        let replays = usage.replay_window()?;

        let consensus = Consensus::start(Arc::clone(&cx), parts.transport, machine, config).await?;
        let history = History::new(&consensus, records);
        let holder = Holder::open(&consensus, parts.vault, (usage, replays), history.clone(), parts.backend)?;
        let dealing = Dealing::new(&consensus, &holder);
        let backup = Backup::new(&consensus, &holder);
        let audit = Audit::new(&consensus, &holder, history, parts.auditing);
        let health = Health::open(&consensus, &holder, &audit)?;
        let api = Api::new(&consensus, &holder, (&dealing, &backup), &audit, &health);
        let node = Arc::new(Self { cx, consensus, holder, dealing, backup, audit, health, api });

        node.consensus.reconfiguration.follow_membership()?;
        P::spawn(Arc::clone(&node).dispatch(events));
        P::spawn(Arc::clone(&node.consensus.replica).send_heartbeats());
        P::spawn(clock_watch::run(Arc::clone(&node.consensus.replica)));
        P::spawn(Arc::clone(&node.consensus.lease).run());
        P::spawn(Arc::clone(&node.dealing.reconciler).survey());
        P::spawn(Arc::clone(&node.dealing.attempts).run());
        P::spawn(Arc::clone(&node).maintain());
        P::spawn(Arc::clone(&node.consensus.bootstrap).run());
        P::spawn(Arc::clone(&node.holder.pool).sweep_nonces());
        P::spawn(Arc::clone(&node.holder.multiparty).prepare());
        P::spawn(Arc::clone(&node.audit.maintenance).run());
        P::spawn(Arc::clone(&node.audit.trimmer).run());
        P::spawn(Arc::clone(&node.health.alarms).run());
        P::spawn(Arc::clone(&node.holder.usage.counter).run());
        Ok(node)
    }

    /// Passes the state machine's events to the components, in order.
    async fn dispatch(self: Arc<Self>, mut events: mpsc::UnboundedReceiver<Event>) {
        while let Some(event) = events.recv().await {
            if let Err(fault) = self.on_event(event).await {
                self.cx.fail(&fault);
            }
        }
    }

    async fn on_event(&self, event: Event) -> Result<(), StoreFault> {
        let Consensus { replica, reconfiguration, lease, snapshots, .. } = &self.consensus;
        match event {
            Event::Applied { index, outcome, recorded, .. } => {
                // This comes first: whoever waits for the index looks for it.
                if let (Outcome::Refused(refusal), Some(request)) = (&outcome, recorded) {
                    self.api.committer.on_refused(request, refusal);
                }
                replica.set_applied(index);
                self.cx.counters.applied(&outcome);
                let handled = self.on_outcome(&outcome);
                lease.on_applied(index, Some((&outcome, recorded)));
                handled?;
            }
            Event::Installed { index } => {
                tracing::info!(index, "installed a snapshot in place of purged log entries");
                self.holder.frost.unload(None);
                replica.set_applied(index);
                lease.on_applied(index, None);
                self.holder.multiparty.on_snapshot();
                reconfiguration.follow_membership()?;
                P::spawn(Arc::clone(&self.dealing.reconciler).survey());
            }
            Event::SnapshotDue => snapshots.build_due().await,
            Event::SnapshotBuilt(head) => snapshots.sign_head(&head)?,
        }
        Ok(())
    }

    fn on_outcome(&self, outcome: &Outcome) -> Result<(), StoreFault> {
        let Dealing { attempts, reconciler, scheduler, .. } = &self.dealing;
        if matches!(outcome, Outcome::Redistributing { .. }) {
            scheduler.on_redistributing();
        }
        match outcome {
            Outcome::Noted => return self.consensus.reconfiguration.follow_switch(),
            Outcome::Started | Outcome::Upgraded { .. } | Outcome::Granted { .. } | Outcome::Refused(_) => {
                return Ok(());
            }
            Outcome::Advanced { operation } => {
                attempts.note_advanced(operation);
                return Ok(());
            }
            Outcome::Activated { key, version, .. } => {
                reconciler.on_activated(*key, *version);
                self.holder.multiparty.on_activated(key, *version)?;
                self.holder.frost.unload(Some(key));
                attempts.leave_operation(&operation_id(key, *version))?;
            }
            // A new attempt may replace one that was running for the same version.
            Outcome::AttemptEnded { key, version, .. } | Outcome::Redistributing { key, version, .. } => {
                attempts.leave_operation(&operation_id(key, *version))?;
            }
            Outcome::KeyChanged { key, .. } => self.holder.frost.unload(Some(key)),
            Outcome::MembershipChanged { .. } | Outcome::VotersMoved { .. } => {
                self.holder.frost.unload(None);
                self.consensus.reconfiguration.follow_membership()?;
            }
            Outcome::Generating { .. }
            | Outcome::PolicyChanged { .. }
            | Outcome::ClientChanged { .. }
            | Outcome::AccessChanged { .. }
            | Outcome::Attested { .. }
            | Outcome::CeremonyClosed { .. }
            | Outcome::Waiting { .. }
            | Outcome::Dropped { .. }
            | Outcome::Allowed { .. }
            | Outcome::Scheduled { .. }
            | Outcome::Missed { .. } => {}
        }
        attempts.wake();
        self.cx.wake.notify_one();
        Ok(())
    }

    /// The maintenance loop. Each round derives the outstanding work from the state, so it also resumes after a crash.
    async fn maintain(self: Arc<Self>) {
        loop {
            if self.consensus.members.is_admitted()
                && let Err(refusal) = self.maintenance_round().await
            {
                tracing::warn!(%refusal, "reconciliation incomplete");
            }
            let _ = P::timeout(self.cx.timing.reconcile, self.cx.wake.notified()).await;
        }
    }

    async fn maintenance_round(&self) -> Result<(), Refusal> {
        let Consensus { replica, bootstrap, reconfiguration, snapshots, .. } = &self.consensus;
        let Dealing { reconciler, scheduler, .. } = &self.dealing;
        self.holder.shares.finish_erasures().await?;
        reconfiguration.endorse_changes().await?;
        reconfiguration.poll_members().await?;
        reconciler.propose_witnesses().await?;
        reconciler.erase_due().await?;
        reconciler.erase_orphans().await?;
        self.backup.intake.erase_leftovers().await?;
        bootstrap.announce_version().await?;
        reconciler.ask_for_shares().await?;
        self.holder.multiparty.maintain().await?;
        scheduler.start_due().await?;
        if replica.is_leader() {
            scheduler.tick().await?;
            self.health.alarms.log_key_warnings().await?;
            reconfiguration.reconfigure_raft().await?;
        }
        snapshots.exchange_signatures().await
    }
}
