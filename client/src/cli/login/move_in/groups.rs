//! External groups. A group is created before the policies, which may name its id. It has no members until it gets its
//! alias, which follows the policies.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};
use symbolon_client::delegation::folded_name;

use super::api::{Called, Fields};
use super::auth::Mount;
use super::identity::{GROUPS, Restrictions, Store, aliases};
use super::mover::Mover;
use super::policies::Carried;
use super::report::{Cause, Fault, GROUP, Outcome};
use super::settings::{Record, only, text, texts};
use crate::cli::common::out::Done;

const ALIASES: &str = "identity/group-alias";

#[derive(Clone, Copy)]
struct Group<'a> {
    /// As the source shows it.
    fields: &'a Fields,
    /// The auth mount of the group's alias.
    mount: Option<&'a Mount>,
    /// The auth mount of the alias that the group had in the target before this run.
    former_mount: Option<&'a Mount>,
    /// Whether this run has created it.
    is_new: bool,
}

pub(super) struct Groups<'a> {
    wanted: Vec<Group<'a>>,
    /// What the target's list tells of each of its groups, by their folded names. `None` if it gives no list.
    present: Option<BTreeMap<String, Fields>>,
}

/// What is copied of a group, apart from its alias. The case and order of policies mean nothing.
fn settings(group: &Fields) -> Fields {
    let policies = BTreeSet::from_iter(texts(group, "policies").map(|name| folded_name(name.trim())));
    let mut settings = only(group, "name type metadata");
    settings.insert("policies".to_owned(), json!(policies));
    settings
}

fn alias(group: &Fields) -> Option<Fields> {
    group.get("alias")?.as_object().filter(|alias| !alias.is_empty()).cloned()
}

/// The mount at which a group of the target has its alias.
fn mount_in_target<'a>(group: &Fields, mounts: &'a [Mount]) -> Option<&'a Mount> {
    mounts.iter().find(|mount| aliases(group).any(|accessor| mount.new_accessor() == Some(accessor)))
}

async fn list_target(mover: &Mover<'_>) -> Done<Option<BTreeMap<String, Fields>>> {
    #[derive(Deserialize)]
    struct Described {
        key_info: BTreeMap<String, Fields>,
    }
    let list = async || {
        let listed = mover.target.query::<Described>(GROUPS, "?list=true").await?;
        Called::Ok(listed.map(|list| list.key_info).unwrap_or_default())
    };
    let by_name = |(id, mut group): (String, Fields)| {
        group.insert("id".to_owned(), id.into());
        (folded_name(text(&group, "name")), group)
    };
    Ok(mover.attempt(GROUP, "*", list).await?.map(|listed| listed.into_iter().map(by_name).collect()))
}

impl<'a> Groups<'a> {
    /// Creates the groups that the target lacks, without their aliases.
    pub(super) async fn create(
        mover: &Mover<'_>,
        store: &'a Store,
        mounts: &'a [Mount],
        restrictions: &mut Restrictions,
    ) -> Done<Self> {
        let mut groups = Self { wanted: Vec::new(), present: list_target(mover).await? };
        let mut candidates = Vec::new();
        for fields in store.external_groups() {
            let mount = mounts.iter().find(|mount| aliases(fields).any(|accessor| accessor == mount.accessor()));
            let present = groups.in_target(fields);
            let former_mount = present.and_then(|present| mount_in_target(present, mounts));
            let group = Group { fields, mount, former_mount, is_new: present.is_none() };
            if alias(fields).is_some() && !mount.is_some_and(|mount| mount.is_carried) {
                mover.leave(GROUP, text(fields, "name"), Cause::Held, "the mount of its alias is left behind");
                group.restrict(restrictions);
            } else if groups.present.is_some() {
                candidates.push(group);
            }
        }
        let created = mover.each(None, &candidates, async |group| {
            let is_created = mover.attempt(GROUP, group.name(), async || group.create(mover).await).await?.is_some();
            Ok((*group, is_created))
        });
        groups.wanted = keep_successful(created.await?, restrictions);
        if groups.wanted.iter().any(|group| group.is_new) {
            groups.present = list_target(mover).await?;
        }
        if !store.is_incomplete {
            groups.list_foreign(mover, store, mounts, restrictions);
        }
        Ok(groups)
    }

    /// A group that only the target has gives its members more than they had.
    fn list_foreign(&self, mover: &Mover<'_>, store: &Store, mounts: &[Mount], restrictions: &mut Restrictions) {
        let Some(present) = &self.present else {
            return mounts.iter().for_each(|mount| restrictions.add(&mount.fields));
        };
        let known = BTreeSet::from_iter(store.external_groups().map(|group| folded_name(text(group, "name"))));
        for (_, group) in present.iter().filter(|(name, _)| !known.contains(*name)) {
            if let Some(mount) = mount_in_target(group, mounts) {
                let reason = format!("only the target has it, with an alias at {}: delete it there", mount.path);
                mover.leave(GROUP, text(group, "name"), Cause::Differs, reason);
                restrictions.add(&mount.fields);
            }
        }
    }

    fn in_target(&self, group: &Fields) -> Option<&Fields> {
        self.present.as_ref()?.get(&folded_name(text(group, "name")))
    }

    /// The target's id for a group of the source.
    fn id_of(&self, group: &Fields) -> Option<&str> {
        Some(text(self.in_target(group)?, "id"))
    }

    /// Each group's id in the source, and in the target.
    pub(super) fn ids(&self) -> impl Iterator<Item = (&str, &str)> {
        self.wanted
            .iter()
            .map(|Group { fields, .. }| (text(fields, "id"), self.id_of(fields).unwrap_or(text(fields, "id"))))
    }

    /// Gives the groups their aliases. One that is left behind restricts its mount, so the groups that deny come first.
    pub(super) async fn carry(&self, mover: &Mover<'_>, policies: &Carried, restrictions: &mut Restrictions) -> Done {
        let checked = mover.each(None, &self.wanted, async |group| {
            let check = async || group.check_policies(mover, policies).await;
            Ok((*group, mover.attempt(GROUP, group.name(), check).await?.is_some()))
        });
        let ready = keep_successful(checked.await?, restrictions);
        let denies = |group: &Group<'_>| texts(group.fields, "policies").any(|name| policies.may_deny(name));
        let (denying, others): (Vec<_>, Vec<_>) = ready.into_iter().partition(denies);
        for some in [denying, others] {
            let carried = mover.each(None, &some, async |group| {
                let carry = async || {
                    group.mount.map_or(Ok(()), |mount| restrictions.check(&mount.fields))?;
                    group.carry(mover, self.id_of(group.fields)).await
                };
                Ok((*group, mover.carry(GROUP, group.name(), carry).await?))
            });
            let carried = carried.await?;
            keep_successful(carried, restrictions);
        }
        Ok(())
    }
}

/// Returns the groups whose step has succeeded. Each other restricts its mounts.
fn keep_successful<'a>(steps: Vec<(Group<'a>, bool)>, restrictions: &mut Restrictions) -> Vec<Group<'a>> {
    let (successful, failed): (Vec<_>, Vec<_>) = steps.into_iter().partition(|(_, has_succeeded)| *has_succeeded);
    for (group, _) in failed {
        group.restrict(restrictions);
    }
    successful.into_iter().map(|(group, _)| group).collect()
}

impl Group<'_> {
    fn name(&self) -> &str {
        text(self.fields, "name")
    }

    /// While it is left behind, the logins at its alias on either side may get other policies than in the source.
    fn restrict(&self, restrictions: &mut Restrictions) {
        self.mount.into_iter().chain(self.former_mount).for_each(|mount| restrictions.add(&mount.fields));
    }

    async fn create(&self, mover: &Mover<'_>) -> Called {
        if self.is_new && !mover.args.dry_run {
            let mut body = settings(self.fields);
            body.retain(|_, value| !value.is_null());
            // It warns that the policies do not exist yet.
            mover.target.write("identity/group", Value::Object(body).to_string()).await?;
        }
        Ok(())
    }

    async fn check_policies(&self, mover: &Mover<'_>, policies: &Carried) -> Called {
        for name in texts(self.fields, "policies") {
            policies.check(mover, name).await?;
            if !policies.contains(name) {
                mover.leave(GROUP, self.name(), Cause::Partial, format!("its policy `{name}` does not exist"));
            }
        }
        Ok(())
    }

    /// `id` is the target's.
    async fn carry(&self, mover: &Mover<'_>, id: Option<&str>) -> Called<Outcome> {
        let id = match id {
            Some(id) => id,
            None if mover.args.dry_run => return Ok(Outcome::Copied),
            None => return Err(Fault::new(Cause::Differs, "after the copy, the target does not list it")),
        };
        let path = format!("{GROUPS}/{id}");
        let present: Fields = mover.target.existing(&path).await?;
        let record = Record { kind: GROUP, name: self.name(), path: &path, wanted: &settings(self.fields) };
        let read = async || Called::Ok(mover.target.read(&path).await?.as_ref().map(settings));
        let outcome = record.converge(mover, Some(&settings(&present)), false, read).await?;
        let outcome = outcome.max(self.carry_alias(mover, id, alias(&present)).await?);
        Ok(if self.is_new { Outcome::Copied } else { outcome })
    }

    async fn carry_alias(&self, mover: &Mover<'_>, id: &str, present: Option<Fields>) -> Called<Outcome> {
        let path = present.as_ref().map_or(ALIASES.to_owned(), |alias| format!("{ALIASES}/id/{}", text(alias, "id")));
        let Some((own, accessor)) = alias(self.fields).zip(self.mount.and_then(Mount::new_accessor)) else {
            return if present.is_some() { self.remove_alias(mover, &path).await } else { Ok(Outcome::Unchanged) };
        };
        let mut wanted = only(&own, "name");
        wanted.extend([("mount_accessor".to_owned(), accessor.into()), ("canonical_id".to_owned(), id.into())]);
        let record = Record { kind: GROUP, name: self.name(), path: &path, wanted: &wanted };
        let read = async || Called::Ok(mover.target.read(&format!("{GROUPS}/{id}")).await?.as_ref().and_then(alias));
        record.converge(mover, present.as_ref(), false, read).await
    }

    async fn remove_alias(&self, mover: &Mover<'_>, path: &str) -> Called<Outcome> {
        mover.may_replace("an alias for it")?;
        if !mover.args.dry_run {
            mover.target.delete(path).await?;
        }
        mover.note_replaced(GROUP, self.name());
        Ok(Outcome::Copied)
    }
}
