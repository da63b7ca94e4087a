//! Tells the RSA key of an earlier call from another that has its name.
//!
//! The names that the agent derives are predictable, and any client that may create keys there can take one first.

use std::collections::BTreeSet;

use symbolon_client::logins::Owner;
use symbolon_client::{Error, KeySuite, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::limits::NAME_BYTES;
use symbolon_protocol::request::{KeyPolicy, RosterPlan};
use symbolon_protocol::state::view::VersionView;
use symbolon_protocol::suite::RsaSize;

use super::generation::{Generator, Template};
use super::key::Key;

/// What the creator of a key starts with, if it is the session of a login role or a delegated token.
const SESSION_PREFIX: &str = "login/";

impl Generator {
    /// Refuses a key that is not the one which this requester would have got for the template.
    pub(crate) async fn check_own(&self, key: &Key, template: &Template) -> Result<(), Error> {
        if self.is_own(key, template).await? {
            return template.check_same(key);
        }
        let message = format!("key `{}` has another creator, origin or settings: repeat this call", key.name());
        Err(Error::new(ErrorCode::AlreadyExists, message))
    }

    /// Whether this requester has generated the key, with the agent's settings. What a call itself can say is left to
    /// [`Template::check_same`].
    pub(super) async fn is_own(&self, key: &Key, template: &Template) -> Result<bool, Error> {
        let name = key.name();
        let [version] = key.view.versions.as_slice() else { return Ok(false) };
        let KeyPolicy { content, rotate_every_ms, .. } = key.view.policy.clone();
        Ok(key.suite() == KeySuite::Rsa
            && !key.is_imported(KeyVersion::FIRST)
            && version.expires_ms.is_none()
            && key.view.policy == KeyPolicy { content, rotate_every_ms, ..KeyPolicy::for_new_key() }
            && may_be_creator(&self.client.authorise("sign", name.as_str()).await?, &key.view.created_by)
            && follows(version, &self.plan_rsa(name).await?)
            && self.client.deletion_status(key).await?.rules == template.deletion
            && (!self.backs_up().await? || self.is_included(name).await?))
    }

    async fn is_included(&self, name: &Name) -> Result<bool, Error> {
        Ok(self.client.backups_of(name).await?.keys.iter().all(|key| key.inclusion.from_ms.is_some()))
    }
}

/// The sessions of one login role, or of one client, count as one requester: a repeat may come with a new token.
fn may_be_creator(requester: &Owner, creator: &Name) -> bool {
    let Some(account) = requester.role().or(requester.client_name()) else { return true };
    // The cluster shows only the identity of a session that has ended, and shortens a long label.
    let is_unknown =
        creator.as_str().parse::<PublicKey>().is_ok() || SESSION_PREFIX.len() + requester.label().len() > NAME_BYTES;
    (is_unknown && requester.subject_name().is_some())
        || requester.client_name() == Some(creator)
        || creator.as_str().starts_with(&format!("{SESSION_PREFIX}{account}/"))
}

/// Whether a version has the threshold and as many holders as the plan, which may have swapped some for spares.
fn follows(version: &VersionView, plan: &RosterPlan) -> bool {
    let awaited = version.shares.iter().flat_map(|shares| &shares.stale);
    let holders: BTreeSet<_> = version.roster.iter().chain(awaited).collect();
    // The awaited nodes are shown only with the shares.
    let fewest = if version.shares.is_some() { plan.roster.len() } else { RsaSize::generators(plan.threshold) };
    version.threshold == plan.threshold
        && (fewest..=plan.roster.len()).contains(&holders.len())
        && holders.iter().all(|node| plan.roster.contains(node) || plan.spares.contains(node))
}
