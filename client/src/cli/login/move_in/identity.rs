//! Vault's identity store. Of all that is in it, only external groups can be copied.
//!
//! A policy of an entity or a group adds to those of a role, and may deny. An entity may be disabled, or need MFA. So the
//! logins at a mount are restricted by whatever is left behind of that.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::api::{Called, Fields};
use super::mover::Mover;
use super::policies::Texts;
use super::report::{Cause, Fault, GROUP};
use super::settings::{has, text, texts};
use crate::cli::common::out::Done;

const MFA: &str = "identity/mfa/login-enforcement";
pub(super) const GROUPS: &str = "identity/group/id";
const ENTITIES: &str = "identity/entity/id";

const INTERNAL: &str =
    "only external groups are copied: give its policies to the roles or external groups of its members";
/// What an entity may have of its own, and what takes the place of that.
const OF_ENTITY: [(&str, &str); 3] = [
    ("policies", "it has policies: give them to a role that is bound to its subject, or to an external group"),
    ("disabled", "it is disabled: shut its subject out at the identity provider, or in the roles' bounds"),
    ("metadata", "it has metadata: a role's `claim_mappings` give templates such values"),
];
const MERGED: &str = "it has several aliases: a login gets only the groups and template values of its own mount";

#[derive(Default)]
pub(super) struct Store {
    mfa_rules: Vec<Fields>,
    groups: Vec<Fields>,
    entities: Vec<Fields>,
    /// Whether the source has not shown all of it.
    pub(super) is_incomplete: bool,
}

/// The auth mounts whose roles could give more access than in the source.
pub(super) struct Restrictions {
    is_ignored: bool,
    is_unknown: bool,
    /// The mounts' accessors in the source, or their types.
    mounts: BTreeSet<String>,
}

/// The accessors of the mounts at which an entity or a group has an alias.
pub(super) fn aliases(record: &Fields) -> impl Iterator<Item = &str> {
    let aliases = record.get("aliases").and_then(Value::as_array).into_iter().flatten().chain(record.get("alias"));
    aliases.filter_map(|alias| alias.get("mount_accessor")?.as_str())
}

fn is_external(group: &Fields) -> bool {
    text(group, "type") == "external"
}

fn is_merged(entity: &Fields) -> bool {
    aliases(entity).count() > 1
}

impl Store {
    pub(super) async fn read(mover: &Mover<'_>) -> Done<Self> {
        let mut store = Self::default();
        store.mfa_rules = store.records(mover, None, MFA).await?;
        store.groups = store.records(mover, None, GROUPS).await?;
        store.entities = store.records(mover, Some("entities"), ENTITIES).await?;
        Ok(store)
    }

    async fn records(&mut self, mover: &Mover<'_>, label: Option<&'static str>, folder: &str) -> Done<Vec<Fields>> {
        let ids = mover.attempt("identity", folder, async || mover.source.list(folder).await).await?;
        self.is_incomplete |= ids.is_none();
        let ids = ids.unwrap_or_default();
        let records = mover.each(label, &ids, async |id| {
            mover.attempt("identity", folder, async || mover.source.read(&format!("{folder}/{id}")).await).await
        });
        let records = records.await?;
        self.is_incomplete |= records.contains(&None);
        Ok(records.into_iter().flatten().flatten().collect())
    }

    pub(super) fn external_groups(&self) -> impl Iterator<Item = &Fields> {
        self.groups.iter().filter(|group| is_external(group))
    }

    pub(super) fn group_alias_ids(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().filter_map(|group| group.get("alias")?.get("id")?.as_str()).filter(|id| !id.is_empty())
    }

    /// Lists what cannot be copied. An entity that only a login has made is not lost: the next login makes it again.
    pub(super) fn list_rest(&self, mover: &Mover<'_>) {
        for group in self.groups.iter().filter(|group| !is_external(group)) {
            mover.leave(GROUP, text(group, "name"), Cause::Unsupported, INTERNAL);
        }
        for entity in &self.entities {
            let own = OF_ENTITY.into_iter().filter(|(field, _)| has(entity, field)).map(|(_, advice)| advice);
            for advice in own.chain(is_merged(entity).then_some(MERGED)) {
                mover.leave("entity", text(entity, "name"), Cause::Unsupported, advice);
            }
        }
    }

    fn of_mfa_rules(&self, field: &str) -> BTreeSet<&str> {
        self.mfa_rules.iter().flat_map(|rule| texts(rule, field)).collect()
    }

    /// The restrictions that remain once every external group is copied.
    pub(super) fn restrictions(&self, mover: &Mover<'_>, policies: &Texts) -> Restrictions {
        let with_mfa = &self.of_mfa_rules("identity_group_ids") | &self.of_mfa_rules("identity_entity_ids");
        let is_ruling = |group: &&Fields| has(group, "policies") || policies.name_group(group);
        let ruling = BTreeMap::from_iter(self.groups.iter().filter(is_ruling).map(|one| (text(one, "id"), one)));
        let is_lost = |entity: &Fields, group: &Fields| {
            let is_direct = texts(entity, "direct_group_ids").any(|id| id == text(group, "id"));
            !(is_external(group) && is_direct && aliases(entity).eq(aliases(group)))
        };
        // An entity's `group_ids` include the inherited ones.
        let entities = self.entities.iter().filter(|entity| {
            has(entity, "policies")
                || has(entity, "disabled")
                || texts(entity, "group_ids").chain([text(entity, "id")]).any(|id| with_mfa.contains(id))
                || texts(entity, "group_ids").filter_map(|id| ruling.get(id)).any(|group| is_lost(entity, group))
                || (is_merged(entity) && aliases(entity).any(|accessor| policies.name_mount(accessor)))
        });
        // A group names only its parents, so any of them counts.
        let groups =
            self.groups.iter().filter(|one| has(one, "parent_group_ids") || with_mfa.contains(text(one, "id")));
        let mut mounts = &self.of_mfa_rules("auth_method_accessors") | &self.of_mfa_rules("auth_method_types");
        mounts.extend(entities.chain(groups).flat_map(aliases));
        Restrictions {
            is_ignored: mover.args.ignore_identity,
            is_unknown: self.is_incomplete,
            mounts: mounts.into_iter().map(str::to_owned).collect(),
        }
    }
}

impl Restrictions {
    pub(super) fn add(&mut self, mount: &Fields) {
        self.mounts.insert(text(mount, "accessor").to_owned());
    }

    /// Checks that only what is copied decides the logins at a mount.
    pub(super) fn check(&self, mount: &Fields) -> Called {
        let reason = if self.is_ignored {
            return Ok(());
        } else if self.mounts.contains(text(mount, "accessor")) || self.mounts.contains(text(mount, "type")) {
            "MFA, an entity or a group that is left behind may restrict the logins at its mount"
        } else if self.is_unknown {
            "the source does not show whether MFA, an entity or a group restricts it"
        } else {
            return Ok(());
        };
        Err(Fault::new(Cause::Held, format!("{reason}; --ignore-identity copies it without them")))
    }
}
