//! `identity/group`: external groups, whose members are those who log in with a claim.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use symbolon_client::Name;
use symbolon_client::delegation::{
    Collection, ExternalGroup, GroupSettings, Record, RecordId, Stored, folded_name, shown_name,
};
use symbolon_protocol::date::rfc3339_ms;
use symbolon_protocol::limits::{POLICIES_OF_TOKEN, SUBJECT_BYTES};

use super::{Administration, policy_names};
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, bad, unsupported_path};
use crate::api::vault::reply::{Reply, data, listing, no_content};
use crate::api::vault::token::missing_policies;
use crate::auth::acl::ROOT;
use crate::auth::methods::entity;
use crate::auth::methods::settings::parse;
use crate::base::fields::extend;
use crate::base::random::random_uuid;
use crate::engines::settings::{list, map};

const ONLY_EXTERNAL: &str = "only groups with `type=external` are supported, since there is no identity store: give \
                             the group an alias for a value of the role's `groups_claim`, or give the role its policies";

/// A stored group.
pub(super) struct Group {
    pub(super) record: ExternalGroup,
    pub(super) settings: GroupSettings,
    pub(super) created_ms: u64,
}

/// All groups of an owner, and the accessors of its auth mounts.
pub(super) struct Groups {
    pub(super) all: Vec<Group>,
    pub(super) accessors: BTreeMap<Name, String>,
}

impl Groups {
    pub(super) fn with_id(&self, id: &str) -> Option<&Group> {
        self.all.iter().find(|group| group.record.id.as_str() == id)
    }

    fn named(&self, name: &str) -> Option<&Group> {
        let name = folded_name(name);
        self.all.iter().find(|group| group.record.folded_name == name)
    }

    fn shown(&self, group: &Group) -> Result<Reply> {
        let Group { record, settings, created_ms } = group;
        data(json!({
            "id": record.id.as_str(), "name": settings.name, "type": "external", "namespace_id": "root",
            "policies": Vec::from_iter(record.policies.iter().map(shown_name)),
            "metadata": Some(&settings.metadata).filter(|metadata| !metadata.is_empty()),
            "alias": self.shown_alias(group).unwrap_or_else(|| json!({})),
            "member_entity_ids": null, "member_group_ids": null, "parent_group_ids": null, "modify_index": 1,
            "creation_time": rfc3339_ms(*created_ms), "last_update_time": rfc3339_ms(*created_ms),
        }))
    }

    fn by_id(&self) -> Result<Reply> {
        let described = |group: &Group| {
            let mut info = json!({"name": group.settings.name, "num_member_entities": 0, "num_parent_groups": 0});
            extend(&mut info, json!(self.shown_alias(group).map(|alias| json!({"alias": alias}))));
            (group.record.id.to_string(), info)
        };
        described_listing(self.all.iter().map(described).collect())
    }
}

/// The reply to a LIST that also describes each key.
pub(super) fn described_listing(described: Map<String, Value>) -> Result<Reply> {
    if described.is_empty() {
        return Err(Error::absent());
    }
    data(json!({"keys": Vec::from_iter(described.keys()), "key_info": described}))
}

/// A group that has only its id, and the name that Vault gives one without any.
pub(super) fn new_group() -> Result<ExternalGroup> {
    let id = Name::new(&random_uuid()).or_else(|_| bad("cannot generate an id"))?;
    let settings = GroupSettings { name: format!("group_{:.8}", id.as_str()), ..GroupSettings::default() };
    let folded_name = settings.name.clone();
    Ok(ExternalGroup { id, folded_name, policies: [].into(), alias: None, settings: json!(settings).to_string() })
}

impl Administration<'_> {
    /// `path` is what follows `identity/`.
    pub(super) async fn identity(&self, path: &[&str]) -> Result<Reply> {
        if self.call.verb == Verb::Patch {
            return Err(Error::unsupported_operation());
        }
        if self.call.verb == Verb::List && !entity::is_supported(self.delegator).await? {
            return Err(Error::absent());
        }
        self.require_version_5("an external group").await?;
        let groups = &self.groups().await?;
        let given = |name| Ok::<_, Error>(self.call.fields.text(name)?.filter(|text| !text.is_empty()));
        let existing = |id| groups.with_id(id).ok_or_else(|| Error::bad("invalid group ID"));
        // A name may have slashes.
        let last = &path.get(2..).unwrap_or_default().join("/");
        match (self.call.verb, path) {
            (_, ["group-alias", rest @ ..]) => self.group_alias(groups, rest).await,
            (Verb::Write, ["lookup", "group"]) => {
                self.look_up(groups)?.map_or_else(no_content, |one| groups.shown(one))
            }
            (Verb::List, ["group", "id"]) => groups.by_id(),
            (Verb::List, ["group", "name"]) => listing(groups.all.iter().map(|one| one.settings.name.clone()), false),
            (Verb::Write, ["group"]) => {
                let name = given("name")?;
                let group = match given("id")? {
                    Some(id) => Some(existing(id)?),
                    None => name.and_then(|name| groups.named(name)),
                };
                self.write_group(group, name).await
            }
            (Verb::Write, ["group", "id", id]) => self.write_group(Some(existing(id)?), given("name")?).await,
            (Verb::Write, ["group", "name", _, ..]) => self.write_group(groups.named(last), Some(last)).await,
            (verb @ (Verb::Read | Verb::Delete), ["group", by @ ("id" | "name"), _, ..]) => {
                match (verb, if *by == "id" { groups.with_id(last) } else { groups.named(last) }) {
                    (Verb::Read, group) => groups.shown(group.ok_or_else(Error::absent)?),
                    (_, Some(group)) => self.remove(RecordId::Group(group.record.id.clone())).await,
                    (_, None) => no_content(),
                }
            }
            _ => unsupported_path(),
        }
    }

    async fn groups(&self) -> Result<Groups> {
        let (stored, accessors) = tokio::try_join!(self.records.list(&Collection::Groups), self.records.accessors())?;
        let mut all = Vec::new();
        for Stored { record, created_ms, .. } in stored {
            if let Record::Group(record) = record {
                all.push(Group { settings: parse(&record.settings)?, record, created_ms });
            }
        }
        Ok(Groups { all, accessors })
    }

    fn look_up<'g>(&self, groups: &'g Groups) -> Result<Option<&'g Group>> {
        let given = |name| Ok::<_, Error>(self.call.fields.text(name)?.filter(|text| !text.is_empty()));
        match [given("id")?, given("name")?, given("alias_id")?, given("alias_name")?, given("alias_mount_accessor")?] {
            [Some(id), None, None, None, None] => Ok(groups.with_id(id)),
            [None, Some(name), None, None, None] => Ok(groups.named(name)),
            [None, None, Some(id), None, None] => Ok(groups.with_alias_id(id)),
            [None, None, None, Some(name), Some(accessor)] => {
                Ok(groups.mount_of(accessor).and_then(|mount| groups.with_alias(mount, name)))
            }
            _ => bad("give one of `id`, `name`, `alias_id`, or `alias_name` with `alias_mount_accessor`"),
        }
    }

    /// Changes the parameters that the call gives. Without a `group` it creates one.
    async fn write_group(&self, group: Option<&Group>, name: Option<&str>) -> Result<Reply> {
        let fields = &self.call.fields;
        if !matches!((fields.text("type")?.unwrap_or_default(), group), ("external", _) | ("", Some(_))) {
            return bad(ONLY_EXTERNAL);
        }
        if name.is_some_and(|name| name.len() > SUBJECT_BYTES || name.contains(char::is_control)) {
            return bad(format!("a group's name has at most {SUBJECT_BYTES} bytes, and no control characters"));
        }
        let policies = fields.get("policies").map(|_| policy_names(&list(fields, "policies")?)).transpose()?;
        if policies.iter().flatten().any(|policy| policy.as_str() == ROOT) {
            return bad("policies cannot contain root");
        }
        let metadata = fields.get("metadata").map(|_| map(fields, "metadata")).transpose()?;
        if policies.as_ref().is_some_and(|policies| policies.len() > POLICIES_OF_TOKEN) {
            return bad(format!("a group has at most {POLICIES_OF_TOKEN} policies"));
        }
        let warnings = missing_policies(self.delegator, policies.clone().unwrap_or_default()).await?;
        let change = |mut record: ExternalGroup| {
            let before: GroupSettings = parse(&record.settings)?;
            let name = name.map_or(before.name, str::to_owned);
            record.folded_name = folded_name(&name);
            let settings = GroupSettings { name, metadata: metadata.clone().unwrap_or(before.metadata) };
            record.settings = json!(settings).to_string();
            record.policies = policies.clone().unwrap_or(record.policies);
            Ok(record)
        };
        let Some(group) = group else {
            let new = change(new_group()?)?;
            self.update(&RecordId::Group(new.id.clone()), |_| Ok(Record::Group(new.clone()))).await?;
            let name = parse::<GroupSettings>(&new.settings)?.name;
            return Ok(Reply { warnings, ..Reply::new(json!({"id": new.id.as_str(), "name": name})) });
        };
        let reply = self.change_group(group, change).await?;
        let written = json!({"id": group.record.id.as_str()});
        Ok(if warnings.is_empty() { reply } else { Reply { warnings, ..Reply::new(written) } })
    }

    pub(super) async fn change_group(
        &self,
        group: &Group,
        change: impl Fn(ExternalGroup) -> Result<ExternalGroup> + Sync,
    ) -> Result<Reply> {
        let changed = |before: Option<&Record>| match before {
            Some(Record::Group(before)) => change(before.clone()).map(Record::Group),
            _ => bad("the group was deleted meanwhile"),
        };
        self.update(&RecordId::Group(group.record.id.clone()), changed).await
    }
}
