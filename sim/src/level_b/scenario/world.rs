//! What every scenario starts from, and the steps that many share.

use std::collections::BTreeMap;
use std::rc::Rc;

use symbolon_protocol::certificate::KeyCertificate;
use symbolon_protocol::id::{KeyId, NodeId};
use symbolon_protocol::internal::strict::Strictness;
use symbolon_protocol::request::{Action, KeyCommand, KeyPolicy, RosterPlan, Suite, VersionSelector};
use symbolon_protocol::suite::KeySuite;

use super::keys::until_healed;
use crate::level_b::client::Client;
use crate::level_b::cluster::{Cluster, Regime, Shape, name};
use crate::level_b::environment::SharedRng;
use crate::level_b::types::derive;

/// A cluster, its administrator, and the scenario's random choices.
pub(super) struct World<K = ()> {
    pub(super) cluster: Rc<Cluster>,
    pub(super) client: Client,
    pub(super) chance: SharedRng,
    pub(super) key: K,
}

/// A world with the key that the scenario is about.
pub(super) type Keyed = World<KeyCertificate>;

impl World {
    /// Writes genesis. No node runs yet.
    pub(super) fn found(seed: u64, shape: Shape) -> Result<Self, String> {
        Self::found_with(seed, shape, Regime::Always(Strictness::Off))
    }

    /// The same for a cluster that may be strict.
    pub(super) fn found_with(seed: u64, shape: Shape, regime: Regime) -> Result<Self, String> {
        let cluster = Rc::new(Cluster::found(seed, shape, regime)?);
        let client = Client::new(seed, Rc::clone(&cluster));
        Ok(Self { cluster, client, chance: SharedRng::new(derive(seed, "scenario", &[])), key: () })
    }

    /// Boots the members in a random order.
    pub(super) async fn start(self) -> Result<Self, String> {
        self.cluster.start(&self.chance.shuffled(&self.cluster.members())).await?;
        Ok(self)
    }

    /// Creates a key that all members hold, and waits until all know it.
    pub(super) async fn create_release_key(self, threshold: usize) -> Result<Keyed, String> {
        let key = self.create_key("release", threshold, KeyPolicy::default()).await?;
        self.cluster.settle().await?;
        Ok(self.with_key(key))
    }
}

impl<K> World<K> {
    pub(super) fn with_key(self, key: KeyCertificate) -> Keyed {
        World { cluster: self.cluster, client: self.client, chance: self.chance, key }
    }
}

impl<K> World<K> {
    pub(super) fn any_member(&self) -> Result<NodeId, String> {
        self.any_except(&[])
    }

    pub(super) fn any_except(&self, these: &[NodeId]) -> Result<NodeId, String> {
        self.chance.pick(&self.cluster.others(these))
    }

    /// Creates a key that all members hold, through any of them.
    pub(super) async fn create_key(
        &self,
        name: &str,
        threshold: usize,
        policy: KeyPolicy,
    ) -> Result<KeyCertificate, String> {
        self.client.create_key(self.any_member()?, name, threshold, policy).await
    }

    /// Creates the key `release` with a suite, by a request with these attributes, and waits until all know it.
    pub(super) async fn create_with_suite(
        &self,
        suite: KeySuite,
        plan: RosterPlan,
        attributes: BTreeMap<String, String>,
    ) -> Result<KeyCertificate, String> {
        let on = self.any_member()?;
        let policy = KeyPolicy::default();
        let name = name("release")?;
        let tags = BTreeMap::new();
        let action =
            Action::CreateKey { name, suite: Suite::Ed25519, plan, tags, expires_ms: None, policy, ceremony: None };
        let command = KeyCommand::CreateWithSuite { suite, action };
        let request =
            || self.client.signed(command.clone().into(), None, VersionSelector::Active, &[], attributes.clone());
        let view = self.client.generate(on, "release", request).await?;
        let key = self.client.certified(on, &view).await?;
        self.cluster.settle().await?;
        Ok(key)
    }

    /// Refreshes a key, and waits until the whole roster has its new share.
    pub(super) async fn refresh(&self, on: NodeId, key: &KeyId) -> Result<(), String> {
        self.client.change(on, Action::RefreshKey { absent: Vec::new() }, Some(*key)).await?;
        until_healed(&self.cluster, key).await
    }
}

impl Keyed {
    /// Signs through each of these nodes in turn.
    pub(super) async fn sign_through(&self, nodes: &[NodeId], message: &[u8]) -> Result<(), String> {
        for on in nodes {
            self.client.sign(*on, &self.key, message).await?;
        }
        Ok(())
    }
}
