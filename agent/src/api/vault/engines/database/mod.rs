//! Vault's database engine, for PostgreSQL. Connections and roles are secrets of the cluster, below `@MOUNT/`.

mod administration;
mod connection;
pub(crate) mod lease_routes;
mod leases;
mod pools;
mod postgres;
mod records;
mod revocation;
mod role;
pub(super) mod state;
mod statements;
mod strays;
pub(crate) mod sweeper;

use serde_json::json;
use symbolon_client::secrets::SecretPath;

use self::records::Folder;
use self::role::Role;
use super::catalog::named;
use super::mounted::Mounted;
use super::settings::Settings as _;
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, unsupported_path};
use crate::api::vault::namespace::Namespace;
use crate::api::vault::reply::{Reply, data, listing, no_content};
use crate::base::fields::extend;

pub(super) async fn dispatch(mounted: &Mounted<'_>, namespace: &Namespace<'_>, path: &[&str]) -> Result<Reply> {
    let verb = mounted.call.verb;
    let mount = &mounted.mount.path;
    match (verb, path) {
        (Verb::Read, ["creds", role]) => leases::open(mounted, namespace, &named("", role)?).await,
        (_, ["creds", _]) => Err(Error::unsupported_operation()),
        (Verb::List, [word @ ("config" | "roles")]) => {
            let folder = if *word == "config" { Folder::Connections } else { Folder::Roles };
            let (names, is_complete) = folder.names(mounted.call.backend, mount).await?;
            listing(names, !is_complete)
        }
        (_, ["roles", name]) => role(mounted, &Folder::Roles.path(mount, &named("", name)?)?).await,
        (Verb::Read, ["config", name]) => administration::show(mounted, &named("", name)?).await,
        (Verb::Write, ["config", name]) => Box::pin(administration::configure(mounted, &named("", name)?)).await,
        (Verb::Delete, ["config", name]) => administration::remove(mounted, &named("", name)?).await,
        (Verb::Write, ["reset", name]) => administration::reset(mounted, &named("", name)?).await,
        (Verb::Write, ["rotate-root", name]) => Box::pin(administration::rotate(mounted, &named("", name)?)).await,
        _ => unsupported_path(),
    }
}

async fn role(mounted: &Mounted<'_>, path: &SecretPath) -> Result<Reply> {
    match mounted.call.verb {
        Verb::Read => {
            let mut shown =
                json!(Role::parse(&mounted.record("show secret", path).await?.ok_or_else(Error::absent)?.value)?);
            extend(&mut shown, json!({"rollback_statements": []}));
            data(shown)
        }
        Verb::Write => {
            let stored = mounted.record("write secret", path).await?;
            let before = stored.as_ref().and_then(|secret| Role::parse(&secret.value).ok()).unwrap_or_default();
            let role = before.updated(&mounted.call.fields)?;
            mounted.store(path, &role, stored.map(|secret| secret.version)).await?;
            no_content()
        }
        Verb::Delete => mounted.delete(path).await,
        Verb::List | Verb::Patch => Err(Error::unsupported_operation()),
    }
}
