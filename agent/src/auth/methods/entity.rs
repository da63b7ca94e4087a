//! Entities: the subjects of an auth mount, as templates and external groups see them. An entity is stored only in its
//! sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use symbolon_client::delegation::{Entity, folded_name};
use symbolon_client::logins::{Owner, Session};
use symbolon_client::{Error, Name, STATE_VERSION_5};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::tagged_hash;

use super::Methods;
use crate::auth::delegator::{Delegator, folded_alias, groups_of};
use crate::backend::Age;

/// What replies say about a token's entity. It is empty for a token without one.
#[derive(Default)]
pub(crate) struct ShownEntity {
    pub(crate) id: String,
    /// The policies of the entity's groups.
    pub(crate) policies: BTreeSet<Name>,
}

/// Whether the cluster keeps entities and tokens without an end, which came with state version 5.
pub(crate) async fn is_supported(delegator: &Delegator) -> Result<bool, Error> {
    let Methods { has_entities, version_check, .. } = &delegator.methods;
    if !has_entities.load(Ordering::Relaxed) {
        let ask = || async { Ok(Some(delegator.backend().client().state_version().await? >= STATE_VERSION_5)) };
        has_entities.fetch_or(version_check.get(&(), Age::Recent, ask).await? == Some(true), Ordering::Relaxed);
    }
    Ok(has_entities.load(Ordering::Relaxed))
}

/// The ids and aliases of the groups that a login at a mount joins, given the values of its groups claim.
pub(super) async fn groups_for(
    delegator: &Delegator,
    mount: &Name,
    claimed: &BTreeSet<String>,
) -> Result<BTreeMap<Name, String>, Error> {
    let mut found = BTreeMap::new();
    if claimed.is_empty() {
        return Ok(found);
    }
    let claimed = BTreeSet::from_iter(claimed.iter().map(|value| folded_name(value)));
    for group in delegator.groups().await?.iter() {
        let alias = folded_alias(group, mount).filter(|alias| claimed.contains(alias));
        found.extend(alias.map(|alias| (group.id.clone(), alias)));
    }
    Ok(found)
}

impl ShownEntity {
    pub(super) async fn of(delegator: &Delegator, mount: &Name, entity: &Entity) -> Result<Self, Error> {
        let ask = || async { delegator.own().await?.accessor(mount).await };
        let gone = || Error::new(ErrorCode::WrongState, format!("auth mount `{mount}` was disabled meanwhile"));
        let accessor = delegator.methods.accessors.get(mount, Age::Recent, ask).await?.ok_or_else(gone)?;
        Self::at(delegator, &accessor, entity).await
    }

    pub(crate) async fn of_session(delegator: &Delegator, session: &Session) -> Result<Self, Error> {
        let Owner::Delegate(delegate) = &session.owner else { return Ok(Self::default()) };
        if !is_supported(delegator).await? {
            return Ok(Self::default());
        }
        let Some(alias) = delegator.alias(session.identity, delegate).await? else { return Ok(Self::default()) };
        Self::at(delegator, &alias.accessor, &alias.entity).await
    }

    async fn at(delegator: &Delegator, accessor: &str, entity: &Entity) -> Result<Self, Error> {
        let mut policies = BTreeSet::new();
        if !entity.groups.is_empty() {
            let groups = delegator.groups().await?;
            policies.extend(groups_of(&groups, entity).flat_map(|group| &group.policies).cloned());
        }
        Ok(Self { id: id_of(accessor, entity), policies })
    }
}

fn id_of(accessor: &str, entity: &Entity) -> String {
    let hash = tagged_hash("symbolon/entity-id/v1", format!("{accessor} {}", entity.name).as_bytes());
    uuid::Uuid::from_bytes(hash.as_bytes().first_chunk().copied().unwrap_or_default()).to_string()
}
