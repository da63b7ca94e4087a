//! Creating, rotating and refreshing keys while nodes of the roster are down.
//!
//! The threshold stays, so secrecy does too. The key has fewer holders until the absent nodes return and are healed. With only the
//! threshold left, losing one more share loses the key.

use std::collections::BTreeSet;

use symbolon_protocol::id::{KeyVersion, Name, NodeId};
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::RosterPlan;
use symbolon_protocol::state::degraded;

use crate::base::error::Error;
use crate::keys::create::generation::{Created, KeyKind, NewKey};
use crate::keys::create::roster::PlanOptions;
pub use crate::keys::shares::reshare::awaited;
use crate::keys::shares::reshare::{ShareMove, shown_version};
use crate::transport::client::Client;
use crate::trust::VerifiedKey;

/// # Managing keys while nodes are down
impl Client {
    /// As [`Client::create_key`], without the `absent` nodes of the roster; by default those that cannot be reached.
    ///
    /// # Errors
    /// As [`Client::create_key`]; `below_threshold` when too few nodes remain; `invalid_argument` for a ceremony, or at state
    /// version 1.
    pub async fn create_key_degraded(
        &self,
        name: &Name,
        key: NewKey,
        absent: Option<&[NodeId]>,
    ) -> Result<Created, Error> {
        self.create_key_degraded_for(name, KeyPurpose::Sign, key, absent).await
    }

    /// Like [`Client::create_key_degraded`], for any purpose.
    ///
    /// # Errors
    /// As [`Client::create_key_degraded`].
    pub async fn create_key_degraded_for(
        &self,
        name: &Name,
        kind: impl Into<KeyKind>,
        key: NewKey,
        absent: Option<&[NodeId]>,
    ) -> Result<Created, Error> {
        self.for_generation(&key.plan, absent).await?.create_key_for(name, kind, key).await
    }

    /// As [`Client::rotate_key`], without the `absent` nodes of the roster; by default those that cannot be reached.
    ///
    /// # Errors
    /// As [`Client::create_key_degraded`], and `wrong_state`.
    pub async fn rotate_key_degraded(
        &self,
        name: &Name,
        plan: RosterPlan,
        expires_ms: Option<u64>,
        absent: Option<&[NodeId]>,
    ) -> Result<Created, Error> {
        self.for_generation(&plan, absent).await?.rotate_key(name, plan, expires_ms).await
    }

    /// As [`Client::refresh_key`], even if only the threshold of holders takes part. That case is a resharing, and needs its
    /// permission and approvals.
    ///
    /// # Errors
    /// As [`Client::refresh_key`]; `invalid_argument` at state version 1.
    pub async fn refresh_key_degraded(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
        absent: Option<&[NodeId]>,
    ) -> Result<ShareMove, Error> {
        let (key, _) = self.target(name, version).await?;
        self.each_version(&key, version, |version| self.refresh_version_degraded(&key, version, absent)).await
    }

    async fn refresh_version_degraded(
        &self,
        key: &VerifiedKey,
        version: Option<KeyVersion>,
        absent: Option<&[NodeId]>,
    ) -> Result<ShareMove, Error> {
        let name = &key.view.name;
        let plan = self.plan_reshare(name, version, &PlanOptions::default()).await?;
        let absent = self.absent(absent, &plan.roster).await?;
        let present = plan.roster.iter().filter(|node| !absent.contains(node)).count();
        if present != plan.threshold.get() || present == plan.roster.len() {
            return self.refresh_version(key, version, Some(&absent)).await;
        }
        let mut later = awaited(shown_version(key, version)?);
        later.extend(absent.iter().filter(|node| plan.roster.contains(node)));
        self.reshare_key_degraded(name, version, plan, &later).await
    }

    /// As [`Client::reshare_key`], but the `awaited` nodes get their shares only when they return. They must be in the version's
    /// roster or awaited already, the threshold must stay, and the number of holders must not grow.
    ///
    /// # Errors
    /// As [`Client::reshare_key`]; `invalid_argument` when one of these rules is broken, or at state version 1.
    pub async fn reshare_key_degraded(
        &self,
        name: &Name,
        version: Option<KeyVersion>,
        plan: RosterPlan,
        awaited: &[NodeId],
    ) -> Result<ShareMove, Error> {
        let awaited = awaited.iter().copied().collect();
        let plan = degraded::reduced(&plan, &awaited)?;
        self.declaring(&awaited).await?.reshare_key(name, version, plan, None).await
    }

    pub(crate) async fn for_generation(&self, plan: &RosterPlan, absent: Option<&[NodeId]>) -> Result<Self, Error> {
        let absent: BTreeSet<NodeId> = self.absent(absent, &plan.roster).await?.into_iter().collect();
        if absent.is_empty() {
            return Ok(self.twin());
        }
        degraded::reduced(plan, &absent)?;
        self.declaring(&absent).await
    }

    /// A handle whose requests declare these nodes absent.
    async fn declaring(&self, absent: &BTreeSet<NodeId>) -> Result<Self, Error> {
        degraded::check_supported(self.state_version().await?)?;
        let mut context = self.context().clone();
        context.insert(degraded::ABSENT.to_owned(), degraded::attribute(absent));
        Ok(self.with_context(context))
    }
}
