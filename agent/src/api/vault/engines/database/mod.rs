//! Vault's database engine, for PostgreSQL. Connections and roles are secrets of the cluster, below `@MOUNT/`.

mod connection;
pub(crate) mod leases;
mod postgres;
mod revocation;
mod statements;
mod strays;
pub(crate) mod sweeper;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::json;
use symbolon_client::Name;
use symbolon_client::mounts::Engine;
use symbolon_client::secrets::{PutOptions, Secret, SecretPath};
use symbolon_protocol::error::ErrorCode;

use super::settings::{Settings, check_lifetimes};
use super::{Engines, Mounted, named, own, unsupported_path};
use crate::api::vault::call::Verb;
use crate::api::vault::error::{Error, Result, bad};
use crate::api::vault::kv;
use crate::api::vault::namespace::Namespace;
use crate::api::vault::reply::{Reply, data, listing, no_content};
use crate::backend::{Age, Backend, Cache, changing};
use crate::base::fields::extend;

/// What the agent keeps in memory.
#[derive(Default)]
pub(super) struct State {
    secrets: Cache<SecretPath, Arc<Secret>>,
    pools: connection::Pools,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Role {
    db_name: String,
    creation_statements: Vec<String>,
    renew_statements: Vec<String>,
    revocation_statements: Vec<String>,
    default_ttl: u64,
    max_ttl: u64,
    credential_type: String,
}

impl Settings for Role {
    fn validate(&mut self) -> Result<()> {
        if self.db_name.is_empty() {
            return bad("database name is required");
        }
        if self.creation_statements.is_empty() {
            return bad("`creation_statements` are required");
        }
        if !matches!(self.credential_type.as_str(), "" | "password") {
            return bad("`credential_type` must be password");
        }
        "password".clone_into(&mut self.credential_type);
        named("", &self.db_name)?;
        check_lifetimes(self.default_ttl, self.max_ttl)
    }

    fn check_new(&self) -> Result<()> {
        statements::CREATION.check(&self.creation_statements)?;
        statements::RENEWAL.check(&self.renew_statements)?;
        statements::REVOCATION.check(&self.revocation_statements)
    }
}

/// The two kinds of records of a mount.
#[derive(Clone, Copy)]
enum Folder {
    Connections,
    Roles,
}

impl Folder {
    fn prefix(self, mount: &Name) -> String {
        let word = match self {
            Self::Connections => "config",
            Self::Roles => "roles",
        };
        format!("{}{word}/", Engine::Database.prefix(mount.as_str()))
    }

    fn path(self, mount: &Name, name: &Name) -> Result<SecretPath> {
        SecretPath::new(&format!("{}{name}", self.prefix(mount))).map_err(|error| Error::bad(error.to_string()))
    }

    /// The names that an identity may see, and whether those are all.
    async fn names(self, backend: &Backend, mount: &Name) -> Result<(Vec<String>, bool)> {
        let prefix = self.prefix(mount);
        let mut names = Vec::new();
        let note = |path: &str| {
            names.extend(path.strip_prefix(&prefix).map(str::to_owned));
            true
        };
        let is_complete = backend.scan_secrets(&prefix, note).await?;
        Ok((names, is_complete))
    }
}

impl Engines {
    /// A secret, read with the agent's own identity. Its holders confirm that it is the current version.
    async fn secret(&self, path: &SecretPath, age: Age) -> Result<Option<Arc<Secret>>> {
        let read = async {
            match self.backend.client().without_proposals().get_secret(path, None).await {
                Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
                secret => secret.map(|secret| Some(Arc::new(secret))),
            }
        };
        self.database.secrets.get(path, age, Box::pin(read)).await.map_err(own)
    }

    async fn role(&self, mount: &Name, name: &Name, age: Age) -> Result<Option<Role>> {
        self.secret(&Folder::Roles.path(mount, name)?, age).await?.map(|secret| Role::parse(&secret.value)).transpose()
    }
}

impl Mounted<'_> {
    /// A record as it is now, for a caller that may take an action on it.
    async fn record(&self, action: &'static str, path: &SecretPath) -> Result<Option<Arc<Secret>>> {
        self.call.backend.authorise(action, path.as_str()).await?;
        self.engines.secret(path, Age::Fresh).await
    }

    /// Replaces a version of a record, with the caller's rights. Returns the new version.
    async fn store(&self, path: &SecretPath, record: &impl Serialize, before: Option<u32>) -> Result<u32> {
        let value = zeroize::Zeroizing::new(
            serde_json::to_vec(record).map_err(|_| Error::new(500, "the record cannot be encoded"))?,
        );
        let backend = self.call.backend;
        let latest = match before {
            // After a rollback, the current version is not the highest.
            Some(version) => Some(backend.client().show_secret(path).await?.record)
                .filter(|now| now.current == version)
                .map_or(version, |now| now.latest),
            None => Box::pin(kv::provide_key(backend, path)).await.map(|()| 0)?,
        };
        Ok(Box::pin(backend.lifecycle.put_secret(path, &value, &PutOptions::default().with_if_latest(latest))).await?)
    }

    async fn delete(&self, path: &SecretPath) -> Result<Reply> {
        match changing(Box::pin(self.call.backend.lifecycle.delete_secret(path, None))).await {
            Err(error) if error.code() != ErrorCode::NotFound => Err(error.into()),
            _ => no_content(),
        }
    }
}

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
        (Verb::Read, ["config", name]) => connection::show(mounted, &named("", name)?).await,
        (Verb::Write, ["config", name]) => Box::pin(connection::configure(mounted, &named("", name)?)).await,
        (Verb::Delete, ["config", name]) => connection::remove(mounted, &named("", name)?).await,
        (Verb::Write, ["reset", name]) => connection::reset(mounted, &named("", name)?).await,
        (Verb::Write, ["rotate-root", name]) => Box::pin(connection::rotate(mounted, &named("", name)?)).await,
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
