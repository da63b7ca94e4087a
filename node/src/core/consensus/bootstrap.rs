//! Founding a cluster. Raft starts only when every genesis voter has signed that its store is new.
//!
//! These statements form the start certificate. A store accepts Raft messages only under a certificate that names it,
//! so a node that lost its disk, and with it its votes, can never vote again under its old identity.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::EmptyNode;
use symbolon_protocol::entry::{Payload, Support};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::{NewStore, StartCertificate};
use symbolon_protocol::identity::Domain;
use symbolon_protocol::internal::CollectMap as _;
use symbolon_protocol::internal::strict::{Signed, Strictness, Vouchers};
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::schema::private as schema;
use symbolon_protocol::state::{SupportRecord, records, support_of};

use super::members::Members;
use super::peers::Peers;
use super::replica::Replica;
use super::{misbehaved, raft_id};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::types::Platform;
use crate::store::{Column, Store};

/// Obtains the start certificate, and initialises Raft on the founder.
pub(crate) struct Bootstrap<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    peers: Arc<Peers<P>>,
    replica: Arc<Replica<P>>,
}

impl<P: Platform> Bootstrap<P> {
    pub(super) fn new(replica: &Arc<Replica<P>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&replica.cx),
            members: Arc::clone(&replica.members),
            peers: Arc::clone(&replica.peers),
            replica: Arc::clone(replica),
        })
    }

    /// This node's statement that its store is new, signed for the newest state version that all voters support;
    /// `wrong_state` once it has a certificate.
    pub(crate) fn new_store(&self) -> Result<NewStore, Refusal> {
        if self.members.start_certificate().or_stop(&self.cx)?.is_some() {
            return Err(Refusal::new(ErrorCode::WrongState, "this store is not new"));
        }
        let store = self.members.store_id().or_stop(&self.cx)?;
        let mut version = self.cx.state_version;
        for voter in self.cx.genesis.voters().into_iter().filter(|voter| *voter != self.cx.me) {
            let silent = || Refusal::new(ErrorCode::NoQuorum, format!("node {voter} has not reported its version"));
            version = version.min(self.peers.last_report(voter).ok_or_else(silent)?.status.state_version);
        }
        let version = version.max(self.cx.vouchers.strictness().first_state_version());
        let payload = NewStore::payload_for(self.cx.me, store, version);
        let signature = self.cx.identity.sign(Domain::Start, &self.cx.cluster, &payload);
        Ok(NewStore { node: self.cx.me, store, signature })
    }

    /// Verifies a start certificate, stores it durably and admits this store. The first accepted certificate is final.
    pub(crate) async fn accept_certificate(
        &self,
        certificate: &StartCertificate,
        offered: &Vouchers,
    ) -> Result<(), Refusal> {
        certificate.check(&self.cx.genesis)?;
        let vouchers = self.accept_vouchers(certificate, offered)?;
        if let Some(known) = self.members.start_certificate().or_stop(&self.cx)? {
            let conflict = Refusal::new(ErrorCode::WrongState, "this store started under another certificate");
            return if known == *certificate { Ok(()) } else { Err(conflict) };
        }
        let store = self.members.store_id().or_stop(&self.cx)?;
        if self.members.is_voter(self.cx.me) && certificate.store_of(self.cx.me) != Some(store) {
            tracing::error!(
                node = %self.cx.me,
                "this store is empty, but the cluster has another store registered for this node: its disk was lost. \
                 It cannot participate; replace it with a node that has a new identity"
            );
            return Err(Refusal::new(ErrorCode::Quarantined, "the cluster knows another store of this node"));
        }
        if !vouchers.is_empty() {
            self.cx.store.put(Column::Private, &schema::start_vouchers(), &vouchers).or_stop(&self.cx)?;
        }
        self.cx.store.put(Column::Private, &schema::start(), certificate).or_stop(&self.cx)?;
        self.cx.store.sync().await.or_stop(&self.cx)?;
        self.members.set_admitted();
        Ok(())
    }

    /// Checks the vouchers of a certificate that has exactly the voters of genesis.
    fn accept_vouchers(&self, certificate: &StartCertificate, offered: &Vouchers) -> Result<Vouchers, Refusal> {
        // A cluster that has switched began without them.
        if !Strictness::of(&self.cx.genesis).is_strict() {
            return Ok(Vouchers::default());
        }
        let signed = |answer: &NewStore| {
            Some(Signed { signer: self.cx.genesis.members.get(&answer.node)?.key, signature: answer.signature })
        };
        self.cx.vouchers.accept(&Vec::from_iter(certificate.answers.iter().filter_map(signed)), offered)
    }

    /// In a strict cluster, the vouchers of the stored certificate.
    pub(crate) fn stored_vouchers(&self) -> Result<Vouchers, Refusal> {
        Ok(self.cx.store.read(Column::Private, &schema::start_vouchers()).or_stop(&self.cx)?.unwrap_or_default())
    }

    /// Runs until the cluster has started. The voter with the lowest id founds it.
    pub(crate) async fn run(self: Arc<Self>) {
        let is_founder = self.cx.genesis.voters().first() == Some(&self.cx.me);
        // Nodes that join later learn of the start from the log.
        while self.cx.genesis.members.contains_key(&self.cx.me) && !self.started() {
            let certified = self.members.start_certificate().ok().flatten();
            let step = match (is_founder, certified) {
                (true, None) => self.collect_attestations().await,
                (true, Some(certificate)) => self.initialise_raft(certificate).await,
                (false, None) => self.fetch_certificate().await,
                (false, Some(_)) => Ok(()),
            };
            if let Err(refusal) = step {
                tracing::debug!(%refusal, "the cluster has not started yet");
            }
            P::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Announces, once per boot, the highest state version that this program supports.
    pub(crate) async fn announce_version(&self) -> Result<(), Refusal> {
        let tables = self.cx.tables();
        let announced = support_of(&tables, self.cx.me).or_stop(&self.cx)?;
        let current = SupportRecord { boot: self.cx.boot, highest: self.cx.state_version };
        let started = records::cluster(&tables).or_stop(&self.cx)?.started;
        if !started || announced == Some(current) {
            return Ok(());
        }
        let payload = Support::payload(self.cx.me, current.boot, current.highest);
        let signature = self.cx.identity.sign(Domain::Supports, &self.cx.cluster, &payload);
        let support = Support { node: self.cx.me, boot: current.boot, highest: current.highest, signature };
        // A failed proposal is retried in a later round.
        let _ = self.replica.propose(&Payload::Supports(support), Duration::from_secs(2)).await;
        Ok(())
    }

    fn started(&self) -> bool {
        records::cluster(&self.cx.tables()).is_ok_and(|cluster| cluster.started)
    }

    async fn collect_attestations(&self) -> Result<(), Refusal> {
        let own = self.new_store()?;
        let mut vouchers = self.cx.vouchers.vouch(&own.signature)?;
        let mut answers = BTreeMap::from([(self.cx.me, own)]);
        for node in self.cx.genesis.voters().into_iter().filter(|node| *node != self.cx.me) {
            match self.peers.call_vouched(node, &WorkCall::NewStore, self.cx.timing.call).await {
                Ok((WorkAnswer::NewStore(answer), offered)) if answer.node == node => {
                    vouchers.merge(&offered);
                    answers.insert(node, answer)
                }
                Ok((WorkAnswer::Refused(refusal), _)) if refusal.code == ErrorCode::WrongState => {
                    return self.fetch_certificate().await;
                }
                Ok(_) => return Err(misbehaved(format!("node {node} sent an unexpected reply"))),
                Err(why) => return Err(Refusal::new(ErrorCode::NoQuorum, why)),
            };
        }
        self.accept_certificate(&StartCertificate { answers: answers.into_values().collect() }, &vouchers).await
    }

    /// Accepts the certificate of the first peer that has one.
    async fn fetch_certificate(&self) -> Result<(), Refusal> {
        for node in self.members.others() {
            if let Ok((WorkAnswer::Start(certificate), offered)) =
                self.peers.call_vouched(node, &WorkCall::StartCertificate, self.cx.timing.call).await
            {
                return self.accept_certificate(&certificate, &offered).await;
            }
        }
        Ok(())
    }

    /// Distributes the certificate to every voter, initialises Raft and commits the certificate.
    async fn initialise_raft(&self, certificate: StartCertificate) -> Result<(), Refusal> {
        let _vouchers = self.accept_vouchers(&certificate, &self.stored_vouchers()?)?;
        if !self.replica.raft().is_initialized().await.unwrap_or(false) {
            for node in self.cx.genesis.voters().into_iter().filter(|node| *node != self.cx.me) {
                match self.peers.call(node, &WorkCall::Start(certificate.clone()), self.cx.timing.call).await {
                    Ok(WorkAnswer::Taken) => {}
                    Ok(WorkAnswer::Refused(refusal)) => return Err(refusal),
                    Ok(_) => return Err(misbehaved(format!("node {node} sent an unexpected reply"))),
                    Err(why) => return Err(Refusal::new(ErrorCode::NoQuorum, why)),
                }
            }
            let members: BTreeMap<_, _> =
                self.cx.genesis.voters().iter().map(|id| (raft_id(*id), EmptyNode {})).collect_map();
            // An earlier attempt may have initialised it already.
            let _ = self.replica.raft().initialize(members).await;
        }
        let (_, outcome) = self.replica.propose(&Payload::Start(certificate), Duration::from_secs(5)).await?;
        tracing::info!(?outcome, "start certificate committed");
        Ok(())
    }
}
