//! Custodians, and a backup service that takes the steps of the real one and keeps its folder in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{Either, select};
use symbolon_protocol::backup::archive::Part;
use symbolon_protocol::backup::custodian::{Custodian, Custody};
use symbolon_protocol::backup::dealing::Dealing;
use symbolon_protocol::backup::snapshot::Lineage;
use symbolon_protocol::backup::{DELAY_MS, VersionId};
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, NodeId, Threshold};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::backup::{
    Chain, Dealings, Exposure, Format, Increment, IncrementManifest, Offer, Provenance, SavedState, StateFile,
};
use symbolon_protocol::request::{Action, BackupCommand, ServiceCommand, Setting};
use symbolon_protocol::state::backups::view::SnapshotPage;
use symbolon_protocol::wire::decode;

use super::archive::{DataWorld, eventually};
use crate::level_b::client::plan;
use crate::level_b::cluster::{Cluster, name};
use crate::level_b::evaluation::checks::Bug;

const CUSTODIANS: [&str; 3] = ["alice", "bob", "carol"];

/// The version of a key that waits for its backup, as one node sees it.
pub(super) fn staged(cluster: &Cluster, on: NodeId, key: &KeyId) -> Result<Option<KeyVersion>, String> {
    Ok(Exposure::of(&cluster.core(on)?.state_tables(), key, None).map_err(|e| e.to_string())?.staged)
}

/// Rotates a key under `backup-require`, and gives up on the answer once the new version is staged.
pub(super) async fn stage(world: &DataWorld, key: KeyId) -> Result<KeyVersion, String> {
    let cluster = &world.cluster;
    let on = world.any_member()?;
    let rotate = Action::RotateKey { plan: plan(cluster.members(), 2)?, expires_ms: None };
    let rotation = Box::pin(world.client.change(on, rotate, Some(key)));
    let is_staged = |cluster: &Cluster| cluster.all(|on, _| Ok(staged(cluster, on, &key)?.is_some()));
    match select(rotation, Box::pin(cluster.until("a version to be staged", is_staged))).await {
        Either::Left((answer, _)) => answer.and(Err("a rotation was answered before its backup".to_owned()))?,
        Either::Right((waited, _)) => waited?,
    }
    // Its certificate takes a few more entries.
    tokio::time::sleep(Duration::from_secs(1)).await;
    staged(cluster, on, &key)?.ok_or_else(|| "a version was promoted without a backup".to_owned())
}

pub(super) struct Service<'a> {
    world: &'a DataWorld,
    pub(super) custodians: Vec<Identity>,
    pub(super) custody: Custody,
    session: Digest,
    chain: Option<Chain>,
    /// The newest set of each version.
    pub(super) dealings: BTreeMap<VersionId, Dealings>,
}

impl<'a> Service<'a> {
    /// Appoints two of three custodians, includes every new key that protects data, and opens a session.
    pub(super) async fn start(world: &'a DataWorld) -> Result<Self, String> {
        let custodians: Vec<Identity> = CUSTODIANS.iter().map(|_| Identity::from_seed(&world.chance.bytes())).collect();
        let mut named = Vec::new();
        for (called, key) in CUSTODIANS.into_iter().zip(&custodians) {
            let custodian = Custodian::new(name(called)?, key);
            named.push((custodian.name.clone(), custodian.fingerprint()));
            world.commit(BackupCommand::Register(custodian), None).await?;
        }
        let threshold = Threshold::new(2, named.len()).ok_or("there are too few custodians")?;
        let custody = Custody { threshold, custodians: named, delay_ms: DELAY_MS };
        world.commit(BackupCommand::SetCustodians(custody.clone()), None).await?;
        let session = world.commit(ServiceCommand::Begin, None).await?;
        let service = Self { world, custodians, custody, session, chain: None, dealings: BTreeMap::new() };
        world.set(Setting::BackupDataKeys, true).await?;
        Ok(service)
    }

    /// Writes the state, has the running holders deal every version that lacks a complete set, and reports both.
    pub(super) async fn step(&mut self) -> Result<(), String> {
        let file = eventually(async || self.read_state().await).await?;
        let chain = match self.chain.take() {
            None => Chain::new(file),
            Some(mut chain) => chain.extend(file).map(|()| chain),
        };
        let chain = chain.map_err(|refusal| refusal.to_string())?;
        let mut dealings = Vec::new();
        for (key, entry) in &chain.state.keys {
            for id in entry.live_versions().map(|(number, _)| (*key, number)) {
                if self.dealings.get(&id).is_none_or(|set| !set.report().is_complete) {
                    let set = eventually(async || self.collect(id).await).await?;
                    set.verify(&self.world.client.followed(), &chain.state).map_err(|refusal| refusal.to_string())?;
                    let mut report = set.report();
                    report.is_complete |= self.world.library().has(Bug::EarlyPromotion);
                    dealings.push(report);
                    self.dealings.insert(id, set);
                }
            }
        }
        let written = ServiceCommand::Written { session: self.session, through: chain.origin.index, dealings };
        self.chain = Some(chain);
        self.world.commit(written, None).await.map(drop)
    }

    /// The state that its folder has now.
    pub(super) fn saved_state(&self) -> Result<SavedState, String> {
        let chain = self.chain.as_ref().ok_or("the folder is empty")?;
        SavedState::of_increment(chain.origin, chain.state.clone(), Provenance::Folder).map_err(|e| e.to_string())
    }

    async fn read_state(&self) -> Result<StateFile, String> {
        let Self { world, session, .. } = *self;
        let voters = world.cluster.running();
        let since = self.chain.as_ref().map(|chain| chain.origin.index);
        let source = world.chance.pick(&voters)?;
        let mut at_least = world.cluster.applied();
        for on in voters.iter().chain([&source]) {
            at_least = at_least.max(world.query(*on, BackupCommand::Hold { backup: session, at_least }, &[]).await?);
        }
        let SnapshotPage { origin, membership, bytes } =
            world.query(source, Format::Third.read(session, since, 0), &[]).await?;
        let increment: Increment = decode(&bytes.0).map_err(|e| e.to_string())?;
        let manifest = IncrementManifest { since, origin, membership, increment: increment.digest() };
        let mut signatures = BTreeMap::new();
        for on in voters {
            let attest = ServiceCommand::Attest { session, manifest: manifest.clone() };
            signatures.insert(on, world.query(on, attest, &[]).await?);
        }
        let lineage = Lineage { genesis: (*world.cluster.genesis).clone(), links: Vec::new() };
        Ok(StateFile { lineage, manifest, signatures, increment, vouchers: Default::default() })
    }

    async fn collect(&self, id: VersionId) -> Result<Dealings, String> {
        let Self { world, session, .. } = *self;
        let holders = world.cluster.running();
        let offers = ServiceCommand::Offers { session, versions: vec![id] };
        let mut offers: Vec<Offer> = world.query(world.chance.pick(&holders)?, offers, &[]).await?;
        let Some(Offer::Dealable { certificate, .. }) = offers.pop() else {
            return Err(format!("version {} of key {} is not offered", id.1, id.0));
        };
        let mut dealings = BTreeMap::new();
        for on in holders {
            let deal = BackupCommand::Deal { backup: session, versions: vec![(id, certificate.core.epoch)] };
            let mut dealt: Vec<Option<Dealing>> = world.query(on, deal, &[]).await?;
            dealings.insert(on, dealt.pop().flatten().ok_or_else(|| format!("node {on} did not deal"))?);
        }
        Ok(Dealings { session, custody: self.custody.clone(), part: Part { certificate, dealings } })
    }
}
