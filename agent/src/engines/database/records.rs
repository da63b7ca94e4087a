//! Reads and writes the secrets that hold connections and roles.

use std::sync::Arc;

use serde::Serialize;
use symbolon_client::Name;
use symbolon_client::mounts::Engine;
use symbolon_client::secrets::{PutOptions, Secret, SecretPath};
use symbolon_protocol::error::ErrorCode;

use super::role::Role;
use crate::backend::{Age, Backend, changing};
use crate::engines::default_key::provide_key;
use crate::engines::error::{Error, ErrorKind, Result, own};
use crate::engines::mounted::Mounted;
use crate::engines::settings::Settings as _;
use crate::engines::state::Engines;

/// The two kinds of records of a mount.
#[derive(Clone, Copy)]
pub(crate) enum Folder {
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

    pub(crate) fn path(self, mount: &Name, name: &Name) -> Result<SecretPath> {
        SecretPath::new(&format!("{}{name}", self.prefix(mount))).map_err(|error| Error::bad(error.to_string()))
    }

    /// The names that an identity may see.
    pub(crate) async fn names(self, backend: &Backend, mount: &Name) -> Result<Vec<String>> {
        let prefix = self.prefix(mount);
        let entries = backend.secret_folder(&prefix).await?;
        let names = entries.iter().filter_map(|entry| entry.strip_prefix(&prefix));
        Ok(names.filter(|name| !name.ends_with('/')).map(str::to_owned).collect())
    }
}

impl Engines {
    /// A secret, read with the agent's own identity. Its holders confirm that it is the current version.
    pub(super) async fn secret(&self, path: &SecretPath, age: Age) -> Result<Option<Arc<Secret>>> {
        let read = || async {
            match self.backend.client().without_proposals().get_secret(path, None).await {
                Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
                secret => secret.map(|secret| Some(Arc::new(secret))),
            }
        };
        self.database.secrets.get(path, age, read).await.map_err(own)
    }

    pub(super) async fn role(&self, mount: &Name, name: &Name, age: Age) -> Result<Option<Role>> {
        self.secret(&Folder::Roles.path(mount, name)?, age).await?.map(|secret| Role::parse(&secret.value)).transpose()
    }
}

impl Mounted<'_> {
    /// A record as it is now, for a caller that may take an action on it.
    pub(super) async fn record(&self, action: &'static str, path: &SecretPath) -> Result<Option<Arc<Secret>>> {
        self.caller.authorise(action, path.as_str()).await?;
        self.engines.secret(path, Age::Fresh).await
    }

    /// Replaces a version of a record, with the caller's rights. Returns the new version.
    pub(super) async fn store(&self, path: &SecretPath, record: &impl Serialize, before: Option<u32>) -> Result<u32> {
        let value = zeroize::Zeroizing::new(
            serde_json::to_vec(record).map_err(|_| Error::new(ErrorKind::Internal, "the record cannot be encoded"))?,
        );
        let backend = self.caller;
        let latest = match before {
            // After a rollback, the current version is not the highest.
            Some(version) => Some(backend.client().show_secret(path).await?.record)
                .filter(|now| now.current == version)
                .map_or(version, |now| now.latest),
            None => Box::pin(provide_key(backend, path)).await.map(|()| 0)?,
        };
        let options = PutOptions::default().with_if_latest(latest);
        let stored = Box::pin(backend.lifecycle.put_secret(path, &value, &options)).await;
        if before.is_none() && stored.as_ref().is_err_and(|error| error.code() == ErrorCode::AlreadyExists) {
            self.check_write(true)?;
        }
        Ok(stored?)
    }

    pub(crate) async fn delete(&self, path: &SecretPath) -> Result<()> {
        match changing(Box::pin(self.caller.lifecycle.delete_secret(path, None))).await {
            Err(error) if error.code() != ErrorCode::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}
