//! Revoking leases, by id or by prefix. Success means that their users no longer work, also those whose leases are lost.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::Name;
use symbolon_client::leases::{LeaseCommand, LeaseId, LeaseTerms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::CREDENTIAL_LEASES_PER_REQUEST;

use super::leases::{below, shown_id};
use super::postgres::UserState;
use super::strays::{Scope, Search, Stray};
use crate::engines::error::{Error, ErrorKind, Result, own};
use crate::engines::mounted::Mounted;

/// How many lease ids an error lists.
const LISTED_STRAYS: usize = 10;

async fn may_use(mounted: &Mounted<'_>, role: &Name) -> bool {
    mounted.caller.authorise("read secret", &LeaseTerms::path(&mounted.mount.path, role)).await.is_ok()
}

/// Revokes a lease by its id. Its owner needs no further right, and anybody else the right to manage leases.
pub(crate) async fn by_id(mounted: &Mounted<'_>, role: &Name, id: LeaseId) -> Result<()> {
    let caller = mounted.caller.client();
    let mount = &mounted.mount.path;
    let agent = mounted.engines.backend.client().without_proposals();
    let Some(lease) = agent.leases(mount, [id].into()).await.map_err(own)?.pop() else {
        return unknown_by_id(mounted, role, id).await;
    };
    // A stranger must not make the agent send requests that are refused.
    let may_own = [lease.session, Some(lease.owner)].contains(&Some(caller.identity()))
        || may_use(mounted, &lease.terms.role).await;
    let command = |holder| LeaseCommand::Revoke { mount: mount.clone(), ids: [id].into(), holder };
    let as_owner = if may_own { Some(agent.change_leases(command(Some(caller.identity()))).await) } else { None };
    match as_owner.filter(|revoked| !revoked.as_ref().is_err_and(|error| error.code() == ErrorCode::PermissionDenied)) {
        Some(revoked) => revoked?,
        None => caller.change_leases(command(None)).await?,
    }
    finish(mounted, [id].into()).await
}

/// Usually the lease has ended, and its user is gone. Otherwise nobody is known as its owner.
async fn unknown_by_id(mounted: &Mounted<'_>, role: &Name, id: LeaseId) -> Result<()> {
    let mount = &mounted.mount.path;
    // A stranger must not make the agent query the databases.
    if !may_use(mounted, role).await {
        mounted.caller.client().leases(mount, [id].into()).await?;
    }
    let Search { strays, failure } = mounted.engines.find_strays(mount, &Scope::Lease(role.clone(), id)).await?;
    match failure {
        Some(error) if strays.is_empty() => Err(unsearched(&error)),
        _ => drop_strays(mounted, &strays).await,
    }
}

fn unsearched(error: &Error) -> Error {
    Error::new(error.kind, format!("cannot look for users whose leases are lost: {}", error.message))
}

/// Revokes leases with the caller's rights.
async fn revoke(mounted: &Mounted<'_>, batches: &[BTreeSet<LeaseId>]) -> Result<()> {
    for ids in batches.iter().cloned() {
        let command = LeaseCommand::Revoke { mount: mounted.mount.path.clone(), ids, holder: None };
        mounted.caller.client().change_leases(command).await?;
    }
    Ok(())
}

fn batches(ids: impl Iterator<Item = LeaseId>) -> Vec<BTreeSet<LeaseId>> {
    Vec::from_iter(ids).chunks(CREDENTIAL_LEASES_PER_REQUEST).map(|batch| batch.iter().copied().collect()).collect()
}

async fn drop_strays(mounted: &Mounted<'_>, strays: &[Stray]) -> Result<()> {
    // The cluster has nothing to revoke. But it decides whether the caller may, and records who did.
    revoke(mounted, &batches(strays.iter().map(|stray| stray.user.lease()))).await?;
    mounted.engines.drop_strays(&mounted.mount.path, strays).await
}

/// Closes leases that were just revoked. It succeeds only if a majority of the voters know them no longer.
async fn finish(mounted: &Mounted<'_>, ids: BTreeSet<LeaseId>) -> Result<()> {
    let pending = |error: Error| {
        Error::new(
            error.kind.as_server_error(),
            format!("the lease is revoked, and agents keep trying to drop its user: {}", error.message),
        )
    };
    let engines = mounted.engines;
    let mount = &mounted.mount.path;
    if let Some((_, error)) = engines.close_leases(mount, ids.clone()).await.map_err(pending)?.pop() {
        return Err(pending(error));
    }
    match engines.backend.client().leases(mount, ids).await.map_err(|error| pending(own(error)))?.is_empty() {
        true => Ok(()),
        false => Err(pending(Error::new(ErrorKind::Unavailable, "the voters have not caught up"))),
    }
}

/// With `force`, leases are closed even if their users cannot be dropped, and no database needs to answer.
pub(crate) async fn by_prefix(mounted: &Mounted<'_>, namespace: &str, prefix: &[&str], force: bool) -> Result<()> {
    let mount = &mounted.mount.path;
    let includes_unknown = mounted.fields.flag("include_unknown")? == Some(true);
    let batches = batches(below(mounted, prefix).await?.iter().map(|lease| lease.id));
    revoke(mounted, &batches).await?;
    let mut failure = None;
    for ids in batches {
        match finish(mounted, ids.clone()).await {
            Err(_) if force => {
                mounted.caller.client().change_leases(LeaseCommand::Close(mount.clone(), ids)).await?;
            }
            finished => failure = failure.or(finished.err()),
        }
    }
    let Some(scope) = scope_of(prefix) else { return Ok(()) };
    let search = match mounted.engines.find_strays(mount, &scope).await {
        Ok(search) => search,
        Err(error) => Search { failure: Some(error), ..Search::default() },
    };
    let takes_all = includes_unknown || matches!(scope, Scope::Lease(..));
    let (due, kept): (Vec<_>, Vec<_>) =
        search.strays.into_iter().partition(|stray| takes_all || stray.user_state == UserState::Expired);
    let dropped = drop_strays(mounted, &due).await;
    failure.map_or(Ok(()), Err)?;
    check_none_works(namespace, mount, &kept)?;
    if includes_unknown || !force {
        dropped?;
        search.failure.map_or(Ok(()), |error| Err(unsearched(&error)))?;
    }
    Ok(())
}

/// `None` if no lease's id starts with these segments.
fn scope_of(prefix: &[&str]) -> Option<Scope> {
    match prefix {
        [] | ["creds"] => Some(Scope::Mount),
        ["creds", role] => Some(Scope::Role(Name::new(role).ok()?)),
        ["creds", role, id] => Some(Scope::Lease(Name::new(role).ok()?, id.parse().ok()?)),
        _ => None,
    }
}

fn check_none_works(namespace: &str, mount: &Name, strays: &[Stray]) -> Result<()> {
    let active = strays.iter().filter(|stray| stray.user_state == UserState::Active);
    let roles = BTreeMap::from_iter(active.map(|stray| (stray.user.lease(), &stray.role)));
    if roles.is_empty() {
        return Ok(());
    }
    let ids = Vec::from_iter(roles.iter().take(LISTED_STRAYS).map(|(id, role)| shown_id(namespace, mount, role, id)));
    let message = format!(
        "the known leases are revoked, but users without a lease can still log in ({} in all): {}. They are left from \
         before a restore, or belong to another cluster with a mount of this name. Revoke each by its id, or all with \
         `vault write sys/leases/revoke-prefix/PREFIX include_unknown=true`",
        roles.len(),
        ids.join(", ")
    );
    Err(Error::new(ErrorKind::Conflict, message))
}
