//! Moving a signing key to another suite: a successor key, a statement that both sign, and a period in which both stay active.

use std::time::Duration;

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::ml_dsa;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::KeyPolicy;
use symbolon_protocol::request::Planned;
pub use symbolon_protocol::suite::migration::{Party, Statement};
use symbolon_protocol::suite::{KeySuite, migration};

use crate::base::clock::{millis, now_ms};
use crate::base::error::Error;
use crate::keys::catalog::EntryChange;
use crate::keys::create::generation::{CreateOptions, NewKey};
use crate::keys::create::roster::PlanOptions;
use crate::transport::client::Client;
use crate::trust::VerifiedKey;

/// The successor's tag that names the old key.
pub const PREDECESSOR: &str = "predecessor";
/// The label in the old key's catalog entry that names the successor.
pub const SUCCESSOR: &str = "successor";

/// A migration statement with its signatures.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Migration {
    /// What was signed.
    pub statement: Statement,
    /// The signatures of the old key and of the successor.
    pub signatures: [Vec<u8>; 2],
}

/// # Migrating to another suite
impl Client {
    /// Creates a successor with the key's roster, threshold, policy, tags and place in backups. Both keys sign a statement, and the old
    /// one is scheduled to be suspended `overlap` after the successor's creation.
    ///
    /// This takes the rights to create the successor, and to rotate and sign with both keys. After an error, such as
    /// `approval_needed`, the same call resumes. An RSA successor has 3072 bits.
    ///
    /// # Errors
    /// `invalid_argument` if the suite is the key's own or does not fit its payload rule; `already_exists` if another key has the
    /// successor's name; otherwise as [`Client::create_key`] and [`Client::sign_approved`].
    pub async fn migrate_key(
        &self,
        name: &Name,
        (successor, suite): (&Name, KeySuite),
        overlap: Duration,
    ) -> Result<Migration, Error> {
        let old = self.show_key(name).await?;
        if old.purpose().protects_data() || old.suite() == suite {
            let message = format!(
                "only a signing key migrates, and only to another suite than its own: rotate key `{name}` instead"
            );
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        let from = party(&old)?;
        let suspension =
            old.view.schedules.iter().filter(|one| one.planned == Planned::Suspend).map(|one| one.at_ms).min();
        let earlier = self.catalog_entry(name).await?.and_then(|entry| entry.labels.get(SUCCESSOR).cloned());
        if let Some(earlier) = earlier.filter(|earlier| earlier != successor.as_str() && suspension.is_some()) {
            let error = Error::new(ErrorCode::WrongState, format!("key `{name}` is already migrating to `{earlier}`"));
            return Err(error
                .with_hint("migrate that successor instead, or cancel the suspension with `symbolon key schedule`"));
        }
        let new = self.successor(&old, successor, suite).await?;
        let overlap_ends_ms = new.view.created_ms.saturating_add(millis(overlap));
        if suspension.is_some_and(|at_ms| at_ms < overlap_ends_ms) {
            let message = format!("key `{name}` is scheduled to be suspended before the overlap would end");
            return Err(Error::new(ErrorCode::WrongState, message)
                .with_hint("cancel that with `symbolon key schedule`, or shorten the overlap"));
        }
        let statement = Statement { cluster: self.trust().cluster(), from, to: party(&new)?, overlap_ends_ms };

        let mut attributes = self.context().clone();
        attributes.insert(migration::ATTRIBUTE.to_owned(), successor.to_string());
        let client = self.with_context(attributes);
        let message = statement.to_message();
        let sign =
            async |key| Ok::<_, Error>(client.sign_any_approved(key, vec![message.clone()]).await?.signatures.concat());
        // The successor first: the old key vouches only for a key that works.
        let by_successor = sign(successor).await?;
        let by_old = sign(name).await?;

        self.change_catalog_entry(name, EntryChange::default().with_label(SUCCESSOR, successor.as_str())).await?;
        let at_ms = overlap_ends_ms.max(now_ms().saturating_add(SOON_MS));
        if suspension.is_none_or(|scheduled_ms| scheduled_ms > at_ms) {
            self.schedule_key(name, None, at_ms, Planned::Suspend).await?;
        }
        Ok(Migration { statement, signatures: [by_old, by_successor] })
    }

    /// The successor of an earlier call, or a new one.
    async fn successor(&self, old: &VerifiedKey, name: &Name, suite: KeySuite) -> Result<VerifiedKey, Error> {
        let predecessor = old.view.name.to_string();
        // Anyone who may create keys can set the tag, so a key to resume with must be no weaker than the old one.
        let holders =
            |key: &VerifiedKey| key.any_current().map(|current| (current.core.threshold, current.core.roster.clone()));
        let mut policy = old.view.policy.clone().preset_for(suite);
        if !old.suite().spec().is_refreshable && suite.spec().is_refreshable {
            let of_class = match policy.class {
                Some(class) => {
                    self.classes().await?.remove(&class).map_or_else(|| class.policy(), |rules| rules.policy)
                }
                None => KeyPolicy::for_new_key(),
            };
            policy.refresh_every_ms = of_class.refresh_every_ms;
        }
        let is_successor = |key: &VerifiedKey| {
            key.view.tags.get(PREDECESSOR) == Some(&predecessor)
                && (key.suite(), &key.view.policy, holders(key)) == (suite, &policy, holders(old))
        };
        let is_taken = || {
            let message = format!(
                "key `{name}` exists, and is not a successor of `{predecessor}` with suite {suite} and the same holders and rules"
            );
            Error::new(ErrorCode::AlreadyExists, message).with_hint("choose another name for the successor")
        };
        match self.show_key(name).await {
            Ok(key) if key.view.current.is_none() => {}
            Ok(key) if is_successor(&key) => return Ok(key),
            Ok(_) => return Err(is_taken()),
            Err(error) if error.code() == ErrorCode::NotFound => {}
            Err(error) => return Err(error),
        }
        let mut key = NewKey::new(self.plan_rotation(old, &PlanOptions::default()).await?);
        if suite.is_ml_dsa() {
            let verb = if old.suite().spec().has_fixed_shape() { "rotate" } else { "reshare" };
            let hint = format!(
                "a successor has the same holders, so first change those of `{predecessor}`: `symbolon key {verb} \
                 {predecessor} --roster NAMES --threshold COUNT`"
            );
            ml_dsa::check_shape(key.plan.threshold, key.plan.roster.len())
                .map_err(|refusal| Error::from(refusal).with_hint(hint))?;
        }
        key.tags = old.view.tags.clone();
        key.policy = policy.clone();
        key.tags.insert(PREDECESSOR.to_owned(), predecessor.clone());
        let is_backed_up =
            self.backups_of(&old.view.name).await?.keys.iter().any(|key| key.inclusion.is_effective(old.time_ms));
        let backed_up = if is_backed_up { Some(self.with_backup().await?.0) } else { None };
        let client = backed_up.as_ref().unwrap_or(self);
        if suite == KeySuite::Rsa
            && let Some(version) = Box::pin(client.resumable_rsa_key(name, &key, CreateOptions::default())).await?
        {
            let resumed = Box::pin(self.await_version(name, version)).await?;
            return if is_successor(&resumed) { Ok(resumed) } else { Err(is_taken()) };
        }
        Ok(client.create_key_for(name, suite, key).await?.key)
    }
}

/// How far ahead a suspension is scheduled if the overlap is over already, in milliseconds.
const SOON_MS: u64 = 10_000;

fn party(key: &VerifiedKey) -> Result<Party, Error> {
    key.any_active().and_then(|active| Party::of(&active.core)).ok_or_else(|| {
        let state = key.view.latest().map_or(KeyState::Pending, |version| version.state);
        Error::new(
            ErrorCode::WrongState,
            format!("key `{}` is {state}: both keys of a migration must be active", key.view.name),
        )
    })
}
