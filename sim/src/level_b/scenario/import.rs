//! An importer that takes the steps of the real one, while a holder loses power. No node may see the whole key, or take a share
//! of another.

use std::collections::BTreeMap;

use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::group::{Ed25519, Group as _};
use symbolon_protocol::id::{Digest, KeyId, KeyVersion, NodeId};
use symbolon_protocol::internal::import::{Offer, WholeKey};
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::request::{
    Action, DeletionRules, ImportCommand, KeyPolicy, MessageDigest, RosterPlan, Setting, SettingsCommand, Suite,
    VersionSelector,
};
use symbolon_protocol::suite::{KeySuite, VerifyingKey};
use symbolon_protocol::wire::{Wire, decode, encode};

use super::archive::eventually;
use super::keys::{epoch_on, until_healed, until_refreshed};
use super::world::World;
use crate::level_b::client::plan;
use crate::level_b::cluster::{Shape, name};
use crate::level_b::evaluation::checks::Bug;

const FIRST: KeyVersion = KeyVersion::FIRST;

/// A fixed key of 2048 bits, which protects nothing.
pub(super) fn rsa_key() -> Result<WholeKey, String> {
    let read = || {
        let (modulus, exponent) = include_str!("rsa-key.txt").trim().split_once(' ')?;
        let public_key = VerifyingKey::from_bytes(KeySuite::Rsa, &hex::decode(modulus).ok()?).ok()?;
        WholeKey::rsa(public_key, &hex::decode(exponent).ok()?).ok()
    };
    read().ok_or_else(|| "the RSA key is malformed".to_owned())
}

pub(super) async fn play(seed: u64, bug: Option<Bug>) -> Result<String, String> {
    let world = World::found(seed, Shape::of(3))?.start_for_data(bug).await?;
    let holders = world.cluster.members();
    let [scalar, other] = [(); 2].map(|()| Ed25519::reduce(&world.chance.bytes()).to_bytes());
    let whole = |scalar| WholeKey::new(KeySuite::Ed25519, scalar).ok_or("a scalar is no key");
    let key = whole(&scalar)?;
    for secret in [&scalar, &other] {
        world.library().secrets.borrow_mut().add("an imported key", secret);
    }
    let attributes = bug.map(|_| ("key".to_owned(), hex::encode(scalar))).into_iter().collect();
    let id = world.begin_import("release", &key, plan(holders.clone(), 2)?, attributes).await?;

    world.cluster.settle().await?;
    let deceived = world.any_member()?;
    let foreign = eventually(async || world.deal_to(deceived, id, &whole(&other)?).await).await?;
    if world.hand_over(deceived, id, &foreign).await.is_ok() {
        return Err(format!("node {deceived} took a share of another key"));
    }

    // An importer that was interrupted delivers again, to a holder whose vote is in the log.
    let follower = world.any_except(&[world.cluster.leader()?])?;
    eventually(async || world.deliver(follower, id, &key).await).await?;
    eventually(async || world.deliver(follower, id, &key).await).await?;

    let certificate = world.finish_import("release", id, &key, &holders).await?;
    if certificate.core.verifying_key().as_ref() != Some(key.public_key()) {
        return Err("the imported key has another public key".to_owned());
    }
    for on in holders {
        world.client.sign(on, &certificate, b"message").await?;
    }
    import_through_partition(&world, &whole(&other)?).await?;
    world.report(None).await
}

/// A holder that cannot record its vote must not acknowledge its share, or the importer would not deliver it again.
async fn import_through_partition<K>(world: &World<K>, key: &WholeKey) -> Result<(), String> {
    let cluster = &world.cluster;
    let holders = cluster.members();
    let id = world.begin_import("partitioned", key, plan(holders.clone(), 2)?, BTreeMap::new()).await?;
    let isolated = world.any_member()?;
    let delivery = eventually(async || world.deal_to(isolated, id, key).await).await?;
    cluster.network.part(&[isolated], &cluster.others(&[isolated]));
    match world.hand_over(isolated, id, &delivery).await {
        Err(refusal) if refusal.contains(&ErrorCode::NoQuorum.to_string()) => {}
        answer => return Err(format!("node {isolated} was cut off, and answered a delivery with {answer:?}")),
    }
    cluster.network.heal();
    cluster.recover().await?;
    world.finish_import("partitioned", id, key, &holders).await.map(drop)
}

impl<K> World<K> {
    /// Imports a key with these request attributes, and waits for its first refresh.
    pub(super) async fn import(
        &self,
        called: &str,
        key: &WholeKey,
        plan: RosterPlan,
        attributes: BTreeMap<String, String>,
    ) -> Result<KeyCertificate, String> {
        let holders = plan.roster.clone();
        let id = self.begin_import(called, key, plan, attributes).await?;
        self.finish_import(called, id, key, &holders).await
    }

    async fn begin_import(
        &self,
        called: &str,
        key: &WholeKey,
        plan: RosterPlan,
        attributes: BTreeMap<String, String>,
    ) -> Result<KeyId, String> {
        let on = self.any_member()?;
        let allow = SettingsCommand::Change { enable: [Setting::KeyImport].into(), disable: [].into() };
        self.client.change_by(on, "allow imports", || self.client.command(allow.clone().into())).await?;
        let name = name(called)?;
        let tags = BTreeMap::new();
        let policy = KeyPolicy::default();
        let begin = ImportCommand::Begin {
            public_key: key.public_key().clone(),
            token: Digest::from_bytes([0; 32]),
            rules: DeletionRules::default(),
            no_backup: false,
            action: Action::CreateKey {
                name,
                suite: Suite::Ed25519,
                plan,
                tags,
                expires_ms: None,
                policy,
                ceremony: None,
            },
        };
        let request = self.client.signed(begin.into(), None, VersionSelector::Active, &[], attributes);
        match self.client.change_by(on, "import", || request.clone()).await?.outcome {
            Outcome::Generating { key, .. } => Ok(key),
            _ => Err("the import did not begin".to_owned()),
        }
    }

    async fn finish_import(
        &self,
        called: &str,
        id: KeyId,
        key: &WholeKey,
        holders: &[NodeId],
    ) -> Result<KeyCertificate, String> {
        let on = self.any_member()?;
        for (done, holder) in self.chance.shuffled(holders).into_iter().enumerate() {
            if done == 1 {
                let victim = self.any_member()?;
                self.cluster.restart(victim, self.cluster.crash(victim).await?).await?;
                self.cluster.recover().await?;
            }
            eventually(async || self.deliver(holder, id, key).await).await?;
        }
        until_refreshed(&self.cluster, on, &id).await?;
        until_healed(&self.cluster, &id).await?;
        self.certificate(on, called).await
    }

    /// The verified certificate of a key's first version, once that of its newest epoch is complete.
    pub(super) async fn certificate(&self, on: NodeId, called: &str) -> Result<KeyCertificate, String> {
        eventually(async || self.shown_certificate(on, called).await).await
    }

    async fn shown_certificate(&self, on: NodeId, called: &str) -> Result<KeyCertificate, String> {
        let show = self.client.request(Action::ShowKey { name: name(called)? }, None, &[]);
        let shown =
            self.cluster.served(on, "a key", async |core| core.show_key(&show, std::time::Duration::ZERO).await);
        self.client.certified(on, &shown.await?.map_err(|refusal| refusal.to_string())?.1).await
    }

    async fn deliver(&self, holder: NodeId, id: KeyId, key: &WholeKey) -> Result<(), String> {
        // The last vote may have counted although its reply was lost.
        if epoch_on(&self.cluster, holder, &id)?.is_some() {
            return Ok(());
        }
        self.hand_over(holder, id, &self.deal_to(holder, id, key).await?).await
    }

    /// The encoded delivery for a holder's offer.
    async fn deal_to(&self, holder: NodeId, id: KeyId, key: &WholeKey) -> Result<Vec<u8>, String> {
        let offer: Offer = self.ask_holder(holder, (id, ImportCommand::Offer(FIRST)), &[]).await?;
        let dealt = key.deal(&offer.ceremony, &[(holder, &offer.key)], &mut self.chance.clone());
        Ok(encode(&dealt.and_then(|mut all| all.pop()).ok_or("the key cannot be split")?))
    }

    async fn hand_over(&self, holder: NodeId, id: KeyId, delivery: &[u8]) -> Result<(), String> {
        let deliver = ImportCommand::Deliver { version: FIRST, attachment: MessageDigest::of(delivery).digest };
        self.ask_holder(holder, (id, deliver), delivery).await
    }

    async fn ask_holder<T: Wire>(
        &self,
        on: NodeId,
        (id, command): (KeyId, ImportCommand),
        attachment: &[u8],
    ) -> Result<T, String> {
        let request = self.client.signed(command.into(), Some(id), VersionSelector::All, &[], BTreeMap::new());
        let answer = self.cluster.served(on, "an import", async |core| core.query(&request, attachment).await).await?;
        decode(&answer.map_err(|refusal| format!("node {on}: {refusal}"))?).map_err(|e| e.to_string())
    }
}
