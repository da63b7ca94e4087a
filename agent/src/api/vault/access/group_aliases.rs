//! `identity/group-alias`: the value of a claim that makes a login a member of a group. It is part of that group's record.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use symbolon_client::Name;
use symbolon_client::delegation::{ExternalGroup, GroupAlias, Record, RecordId, folded_name};
use symbolon_files::escape::excerpt;
use symbolon_protocol::date::rfc3339_ms;

use super::Administration;
use super::groups::{Group, Groups, described_listing, new_group};
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, bad, unsupported_path};
use crate::api::vault::reply::{Reply, data, no_content};
use crate::auth::delegator::folded_alias;
use crate::auth::methods::settings::parse;
use crate::base::random::random_uuid;

const STAYS: &str = "an alias stays with its group: delete it, and create one with the other `canonical_id`";

#[derive(Serialize, Deserialize)]
struct AliasSettings {
    id: String,
}

fn alias_id(group: &ExternalGroup) -> Option<String> {
    parse::<AliasSettings>(&group.alias.as_ref()?.settings).ok().map(|settings| settings.id)
}

impl Groups {
    pub(super) fn with_alias_id(&self, id: &str) -> Option<&Group> {
        self.all.iter().find(|group| alias_id(&group.record).as_deref() == Some(id))
    }

    pub(super) fn with_alias(&self, mount: &Name, name: &str) -> Option<&Group> {
        let name = Some(folded_name(name));
        self.all.iter().find(|group| folded_alias(&group.record, mount) == name)
    }

    pub(super) fn mount_of(&self, accessor: &str) -> Option<&Name> {
        self.accessors.iter().find(|(_, known)| *known == accessor).map(|(mount, _)| mount)
    }

    pub(super) fn shown_alias(&self, Group { record, created_ms, .. }: &Group) -> Option<Value> {
        let alias = record.alias.as_ref()?;
        let accessor = self.accessors.get(&alias.mount)?;
        Some(json!({
            "id": alias_id(record), "canonical_id": record.id.as_str(), "name": alias.name, "mount_accessor": accessor,
            "mount_path": format!("auth/{}/", alias.mount), "mount_type": accessor.split('_').nth(1),
            "metadata": null, "custom_metadata": null, "merged_from_canonical_ids": null, "local": false,
            "namespace_id": "root", "creation_time": rfc3339_ms(*created_ms), "last_update_time": rfc3339_ms(*created_ms),
        }))
    }
}

impl Administration<'_> {
    pub(super) async fn group_alias(&self, groups: &Groups, path: &[&str]) -> Result<Reply> {
        match (self.call.verb, path) {
            (Verb::List, ["id"]) => {
                let described = |group: &Group| alias_id(&group.record).zip(groups.shown_alias(group));
                described_listing(groups.all.iter().filter_map(described).collect())
            }
            (Verb::Write, []) => {
                self.write_alias(groups, self.call.fields.text("id")?.filter(|id| !id.is_empty())).await
            }
            (Verb::Write, ["id", id]) => self.write_alias(groups, Some(id)).await,
            (Verb::Read, ["id", id]) => {
                data(groups.with_alias_id(id).and_then(|group| groups.shown_alias(group)).ok_or_else(Error::absent)?)
            }
            (Verb::Delete, ["id", id]) => {
                let Some(group) = groups.with_alias_id(id) else { return no_content() };
                let without = |now: ExternalGroup| {
                    let is_replaced = alias_id(&now).as_deref() != Some(*id);
                    Ok(ExternalGroup { alias: now.alias.filter(|_| is_replaced), ..now })
                };
                self.change_group(group, without).await
            }
            _ => unsupported_path(),
        }
    }

    /// Changes the alias with this id. Without one, a new alias replaces that of its group.
    async fn write_alias(&self, groups: &Groups, id: Option<&str>) -> Result<Reply> {
        let given = |name| Ok::<_, Error>(self.call.fields.text(name)?.filter(|text| !text.is_empty()));
        let name = given("name")?.ok_or_else(|| Error::bad("missing alias name"))?;
        let accessor = given("mount_accessor")?.ok_or_else(|| Error::bad("missing mount_accessor"))?;
        let unknown = || format!("invalid mount accessor {:?}: `vault auth list` shows them", excerpt(accessor));
        let mount = groups.mount_of(accessor).ok_or_else(|| Error::bad(unknown()))?;
        let holder = id.map(|id| groups.with_alias_id(id).ok_or_else(|| Error::bad("invalid group alias ID")));
        let named = given("canonical_id")?.map(|id| groups.with_id(id).ok_or_else(|| Error::bad("invalid group ID")));
        let group = match (holder.transpose()?, named.transpose()?) {
            (Some(holder), Some(named)) if holder.record.id != named.record.id => return bad(STAYS),
            (holder, named) => holder.or(named),
        };
        if groups.with_alias(mount, name).is_some_and(|other| alias_id(&other.record).as_deref() != id) {
            return bad("combination of mount and group alias name is already in use");
        }
        let settings = AliasSettings { id: id.map_or_else(random_uuid, str::to_owned) };
        let alias = GroupAlias { mount: mount.clone(), name: name.to_owned(), settings: json!(settings).to_string() };
        let with_alias = |now: ExternalGroup| {
            if id.is_some() && alias_id(&now).as_deref() != id {
                return bad("the alias was deleted meanwhile");
            }
            Ok(ExternalGroup { alias: Some(alias.clone()), ..now })
        };
        let group_id = match group {
            Some(group) => self.change_group(group, with_alias).await.map(|_| group.record.id.clone())?,
            None => {
                let new = with_alias(new_group()?)?;
                self.update(&RecordId::Group(new.id.clone()), |_| Ok(Record::Group(new.clone()))).await?;
                new.id
            }
        };
        data(json!({"id": settings.id, "canonical_id": group_id.as_str()}))
    }
}
