//! Finds the auth mounts whose logins Vault may restrict through its identity store, which the agent lacks.
//!
//! A policy of an entity or a group adds to those of a role, and may deny. An entity may be disabled, or need MFA.

use std::collections::BTreeSet;

use serde_json::Value;

use super::api::{Called, Fields};
use super::mover::Mover;
use super::report::{Cause, Fault};
use super::settings::{has, text, texts};
use crate::cli::common::out::Done;

const MFA: &str = "identity/mfa/login-enforcement";
const GROUPS: &str = "identity/group/id";
const ENTITIES: &str = "identity/entity/id";

#[derive(Default)]
pub(super) struct Restrictions {
    /// Whether the source has not shown all of them.
    is_unknown: bool,
    /// The accessors and types of the mounts.
    mounts: BTreeSet<String>,
}

/// The mounts at which an entity or a group has an alias.
fn aliases(record: &Fields) -> impl Iterator<Item = &str> {
    let aliases = record.get("aliases").and_then(Value::as_array).into_iter().flatten().chain(record.get("alias"));
    aliases.filter_map(|alias| alias.get("mount_accessor")?.as_str())
}

impl Restrictions {
    pub(super) async fn read(mover: &Mover<'_>) -> Done<Self> {
        let mut found = Self::default();
        if mover.args.ignore_identity {
            return Ok(found);
        }
        let rules = found.records(mover, None, MFA).await?;
        let groups = found.records(mover, Some("groups"), GROUPS).await?;
        let entities = found.records(mover, Some("entities"), ENTITIES).await?;

        let of_rules = |name: &str| Vec::from_iter(rules.iter().flat_map(|rule| texts(rule, name)));
        let mut bound = BTreeSet::from_iter([of_rules("identity_group_ids"), of_rules("identity_entity_ids")].concat());
        let with_rules = groups.iter().chain(&entities).filter(|one| has(one, "policies") || has(one, "disabled"));
        bound.extend(with_rules.map(|one| text(one, "id")));
        // An entity's `group_ids` include the inherited ones. A group names only its parents, so any of them counts.
        let is_bound = |one: &&Fields| {
            has(one, "parent_group_ids")
                || texts(one, "group_ids").chain([text(one, "id")]).any(|id| bound.contains(id))
        };
        let mounts = groups.iter().chain(&entities).filter(is_bound).flat_map(aliases);
        let mounts = mounts.chain(of_rules("auth_method_accessors")).chain(of_rules("auth_method_types"));
        found.mounts = mounts.map(str::to_owned).collect();
        Ok(found)
    }

    async fn records(&mut self, mover: &Mover<'_>, label: Option<&'static str>, folder: &str) -> Done<Vec<Fields>> {
        let ids = mover.attempt("identity", folder, async || mover.source.list(folder).await).await?;
        self.is_unknown |= ids.is_none();
        let ids = ids.unwrap_or_default();
        let records = mover.each(label, &ids, async |id| {
            mover.attempt("identity", folder, async || mover.source.read(&format!("{folder}/{id}")).await).await
        });
        let records = records.await?;
        self.is_unknown |= records.contains(&None);
        Ok(records.into_iter().flatten().flatten().collect())
    }

    /// Checks that the roles of a mount alone decide its logins.
    pub(super) fn check(&self, mount: &Fields) -> Called {
        let reason = if self.mounts.contains(text(mount, "accessor")) || self.mounts.contains(text(mount, "type")) {
            "MFA, an entity or a group may restrict the logins at its mount"
        } else if self.is_unknown {
            "the source does not show whether MFA, an entity or a group restricts it"
        } else {
            return Ok(());
        };
        Err(Fault::new(Cause::Held, format!("{reason}; --ignore-identity copies it without them")))
    }
}
