//! Founding a cluster. Raft starts only when every genesis voter has signed that its store is new.
//!
//! These statements form the start certificate. A store accepts Raft messages only under a certificate that names it, so a
//! node that lost its disk, and with it its votes, can never vote again under its old identity.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::EmptyNode;
use symbolon_protocol::entry::{Payload, Support};
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::{NewStore, StartCertificate};
use symbolon_protocol::identity::Domain;
use symbolon_protocol::peer::{WorkAnswer, WorkCall};
use symbolon_protocol::schema::private as schema;
use symbolon_protocol::state::{SupportRecord, records, support_of};
use symbolon_protocol::wire::encode;

use super::members::Members;
use super::peers::Peers;
use super::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::types::Platform;
use crate::store::{Batch, Column, Store};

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

    /// This node's word that its store is new.
    ///
    /// # Errors
    /// `wrong_state` when the store already has a certificate.
    pub(crate) fn new_store(&self) -> Result<NewStore, Refusal> {
        let known = self.members.start_certificate().or_stop(&self.cx)?;
        if known.is_some() {
            return Err(Refusal::new(ErrorCode::WrongState, "this store is not new"));
        }
        let store = self.members.store_id().or_stop(&self.cx)?;
        let signature = self.cx.identity.sign(Domain::Start, &self.cx.cluster, &NewStore::payload(self.cx.me, store));
        Ok(NewStore { node: self.cx.me, store, signature })
    }

    /// Takes a start certificate, durable before it counts. The first one that names this store is for ever.
    ///
    /// # Errors
    /// When it is not signed by the voters of genesis, or names another store of this node.
    pub(crate) async fn accept_certificate(&self, certificate: &StartCertificate) -> Result<(), Refusal> {
        certificate.check(&self.cx.genesis)?;
        if let Some(known) = self.members.start_certificate().or_stop(&self.cx)? {
            let same = known == *certificate;
            let other = Refusal::new(ErrorCode::WrongState, "this store started under another certificate");
            return if same { Ok(()) } else { Err(other) };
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
        let mut batch = Batch::default();
        batch.put(Column::Private, schema::start(), encode(certificate));
        self.cx.store.write(batch).or_stop(&self.cx)?;
        self.cx.store.sync().await.or_stop(&self.cx)?;
        self.members.set_admitted();
        Ok(())
    }

    /// Founds the cluster, once, or finds out that it was founded. The voter with the lowest number does it.
    pub(crate) async fn run(self: Arc<Self>) {
        let voters = self.cx.genesis.voters();
        let founder = voters.first() == Some(&self.cx.me);
        // Who joins later learns of the start from the log.
        while self.cx.genesis.members.contains_key(&self.cx.me) && !self.started() {
            let certified = self.members.start_certificate().ok().flatten();
            let step = match (founder, certified) {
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

    fn started(&self) -> bool {
        records::cluster(&self.cx.tables()).is_ok_and(|cluster| cluster.started)
    }

    async fn collect_attestations(&self) -> Result<(), Refusal> {
        let mut answers = BTreeMap::from([(self.cx.me, self.new_store()?)]);
        for node in self.cx.genesis.voters() {
            if node == self.cx.me {
                continue;
            }
            match self.peers.call(node, &WorkCall::NewStore, self.cx.timing.call).await {
                Ok(WorkAnswer::NewStore(answer)) if answer.node == node => {
                    answers.insert(node, answer);
                }
                Ok(WorkAnswer::Refused(refusal)) if refusal.code == ErrorCode::WrongState => {
                    return self.fetch_certificate().await;
                }
                Ok(_) => return Err(Refusal::new(ErrorCode::PeerMisbehaved, format!("node {node} answered nonsense"))),
                Err(why) => return Err(Refusal::new(ErrorCode::NoQuorum, why)),
            }
        }
        let certificate = StartCertificate { answers: answers.into_values().collect() };
        self.accept_certificate(&certificate).await
    }

    /// Somebody else knows how the cluster started.
    async fn fetch_certificate(&self) -> Result<(), Refusal> {
        for node in self.members.others() {
            if let Ok(WorkAnswer::Start(certificate)) =
                self.peers.call(node, &WorkCall::StartCertificate, self.cx.timing.call).await
            {
                return self.accept_certificate(&certificate).await;
            }
        }
        Ok(())
    }

    /// Gives the certificate to every voter, then begins Raft, then orders the certificate as the first entry.
    async fn initialise_raft(&self, certificate: StartCertificate) -> Result<(), Refusal> {
        let begun = self.replica.raft().is_initialized().await.unwrap_or(false);
        if !begun {
            for node in self.cx.genesis.voters().into_iter().filter(|node| *node != self.cx.me) {
                match self.peers.call(node, &WorkCall::Start(certificate.clone()), self.cx.timing.call).await {
                    Ok(WorkAnswer::Taken) => {}
                    Ok(WorkAnswer::Refused(refusal)) => return Err(refusal),
                    Ok(_) => return Err(Refusal::new(ErrorCode::PeerMisbehaved, "nonsense")),
                    Err(why) => return Err(Refusal::new(ErrorCode::NoQuorum, why)),
                }
            }
            let members: BTreeMap<u64, EmptyNode> =
                self.cx.genesis.voters().iter().map(|id| (u64::from(id.get()), EmptyNode {})).collect();
            // Already begun by an earlier try is fine.
            let _ = self.replica.raft().initialize(members).await;
        }
        let (_, outcome) = self.replica.propose(&Payload::Start(certificate), Duration::from_secs(5)).await?;
        tracing::info!(?outcome, "start certificate committed");
        Ok(())
    }

    /// Tells the cluster which rules this program knows, once in a boot.
    pub(crate) async fn announce_version(&self) -> Result<(), Refusal> {
        let tables = self.cx.tables();
        let said = support_of(&tables, self.cx.me).or_stop(&self.cx)?;
        let current = SupportRecord { boot: self.cx.boot, highest: self.cx.state_version };
        let started = records::cluster(&tables).or_stop(&self.cx)?.started;
        if !started || said == Some(current) {
            return Ok(());
        }
        let payload = Support::payload(self.cx.me, current.boot, current.highest);
        let signature = self.cx.identity.sign(Domain::Supports, &self.cx.cluster, &payload);
        let support = Support { node: self.cx.me, boot: current.boot, highest: current.highest, signature };
        // Not ordered now means ordered in a later round.
        let _ = self.replica.propose(&Payload::Supports(support), Duration::from_secs(2)).await;
        Ok(())
    }
}
