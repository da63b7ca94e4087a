//! Requests of all kinds, one after the other, each through a node that the seed chooses.

use symbolon_protocol::id::NodeId;
use symbolon_protocol::request::{Action, KeyPolicy};

use super::keys::until_reshared;
use super::world::Keyed;
use crate::level_b::cluster::name;

/// The longest staleness of the key, milliseconds: something between these.
const STALENESS_MS: (u64, u64) = (1_000, 5_000);

/// Somebody who asks for all kinds of things.
pub(super) struct Mixed<'a> {
    world: &'a Keyed,
    suspended: bool,
    /// Clients that were registered and not removed.
    guests: Vec<String>,
    /// Requests so far.
    asked: u64,
}

impl<'a> Mixed<'a> {
    pub(super) fn new(world: &'a Keyed) -> Self {
        Self { world, suspended: false, guests: Vec::new(), asked: 0 }
    }

    /// Makes so many requests. Those that need everybody are made while all members run.
    pub(super) async fn ask(&mut self, requests: u32) -> Result<(), String> {
        for _ in 0..requests {
            let running = self.world.cluster.running();
            let all_run = running.len() == self.world.cluster.members().len();
            let on = self.world.chance.pick(&running)?;
            self.asked += 1;
            match self.world.chance.between(0, 19) {
                0..=4 => self.register(on).await?,
                5..=7 => self.remove(on).await?,
                8..=10 => self.suspend_or_resume(on).await?,
                11..=12 => self.set_policy(on).await?,
                13 if all_run => self.refresh(on).await?,
                14 if all_run => self.create(on).await?,
                15..=17 => self.sign(on).await?,
                _ => drop(self.world.client.show_key(on, &self.world.key).await?),
            }
        }
        Ok(())
    }

    async fn register(&mut self, on: NodeId) -> Result<(), String> {
        let guest = format!("guest-{}", self.asked);
        self.world.client.register(on, &guest).await?;
        self.guests.push(guest);
        Ok(())
    }

    async fn remove(&mut self, on: NodeId) -> Result<(), String> {
        if self.guests.is_empty() {
            return self.register(on).await;
        }
        let guest = self.guests.swap_remove(self.world.chance.below(self.guests.len()));
        let action = Action::RemoveClient { name: name(&guest)? };
        self.world.client.withdraw(on, action, None).await.map(drop)
    }

    async fn suspend_or_resume(&mut self, on: NodeId) -> Result<(), String> {
        let key = Some(self.world.key.core.key);
        if self.suspended {
            self.world.client.change(on, Action::ResumeKey, key).await?;
            // A holder that has not heard of it refuses for good.
            self.world.cluster.settle().await?;
        } else {
            self.world.client.withdraw(on, Action::SuspendKey, key).await?;
        }
        self.suspended = !self.suspended;
        Ok(())
    }

    async fn set_policy(&self, on: NodeId) -> Result<(), String> {
        let drawn = self.world.chance.between(STALENESS_MS.0, STALENESS_MS.1);
        let policy = KeyPolicy { max_staleness_ms: u32::try_from(drawn).unwrap_or(1_000), ..KeyPolicy::default() };
        self.world.client.change(on, Action::SetKeyPolicy { policy }, Some(self.world.key.core.key)).await.map(drop)
    }

    async fn refresh(&self, on: NodeId) -> Result<(), String> {
        let key = self.world.key.core.key;
        self.world.client.change(on, Action::RefreshKey { absent: Vec::new() }, Some(key)).await?;
        until_reshared(&self.world.cluster, on, &key).await
    }

    async fn create(&self, on: NodeId) -> Result<(), String> {
        let key = format!("key-{}", self.asked);
        let threshold = self.world.key.core.threshold.get();
        self.world.client.create_key(on, &key, threshold, KeyPolicy::default()).await.map(drop)
    }

    async fn sign(&mut self, on: NodeId) -> Result<(), String> {
        if self.suspended {
            return self.suspend_or_resume(on).await;
        }
        let message = format!("message {}", self.asked);
        self.world.client.sign(on, &self.world.key, message.as_bytes()).await.map(drop)
    }
}
