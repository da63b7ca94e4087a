//! Entities: the subjects of an auth mount, as templates and external groups see them. Nothing stores one but its sessions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use symbolon_client::delegation::Entity;
use symbolon_client::logins::{Owner, Session};
use symbolon_client::{Error, Name, STATE_VERSION_5};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::tagged_hash;

use super::Methods;
use crate::auth::delegator::Delegator;
use crate::backend::Age;

/// What replies say about a token's entity. It is empty for a token without one.
#[derive(Default)]
pub(crate) struct ShownEntity {
    pub(crate) id: String,
    /// The policies of its groups.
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

/// The aliases of groups at a mount that some values of a claim name. As in Vault, case is ignored.
pub(super) async fn aliases_among(
    delegator: &Delegator,
    mount: &Name,
    claimed: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Error> {
    if claimed.is_empty() {
        return Ok(BTreeSet::new());
    }
    let claimed = BTreeSet::from_iter(claimed.iter().map(|value| value.to_lowercase()));
    let groups = delegator.own().await?.groups().await?;
    let aliases = groups.iter().filter_map(|group| group.alias.as_ref()).filter(|alias| alias.mount == *mount);
    Ok(aliases.map(|alias| alias.name.clone()).filter(|name| claimed.contains(&name.to_lowercase())).collect())
}

/// The entity of one of an owner's sessions.
pub(crate) async fn of_session(delegator: &Delegator, session: &Session) -> Result<Option<Entity>, Error> {
    match &session.owner {
        Owner::Delegate(delegate) if delegate.login.is_some() && is_supported(delegator).await? => {
            delegator.own().await?.entity(session.identity).await
        }
        _ => Ok(None),
    }
}

impl ShownEntity {
    pub(super) async fn of(delegator: &Delegator, mount: &Name, entity: &Entity) -> Result<Self, Error> {
        let list = || async { Ok(Some(Arc::new(delegator.own().await?.accessors().await?))) };
        let accessors = delegator.methods.accessors.get(&(), Age::Recent, list).await?.unwrap_or_default();
        let gone = || Error::new(ErrorCode::WrongState, format!("auth mount `{mount}` was disabled meanwhile"));
        let accessor = accessors.get(mount).ok_or_else(gone)?;
        let hash = tagged_hash("symbolon/entity-id/v1", format!("{accessor} {}", entity.name).as_bytes());
        let id = uuid::Uuid::from_bytes(hash.as_bytes().first_chunk().copied().unwrap_or_default()).to_string();
        let mut policies = BTreeSet::new();
        if !entity.groups.is_empty() {
            for group in delegator.own().await?.groups().await? {
                if group.alias.is_some_and(|alias| alias.mount == *mount && entity.groups.contains(&alias.name)) {
                    policies.extend(group.policies);
                }
            }
        }
        Ok(Self { id, policies })
    }

    pub(crate) async fn of_session(delegator: &Delegator, session: &Session) -> Result<Self, Error> {
        let login = if let Owner::Delegate(delegate) = &session.owner { delegate.login.as_ref() } else { None };
        match login.zip(of_session(delegator, session).await?) {
            Some((login, entity)) => Self::of(delegator, &login.mount, &entity).await,
            None => Ok(Self::default()),
        }
    }
}
