//! Finds the secret that a path names. Routing asks this too.

use symbolon_client::mounts::Engine;
use symbolon_client::secret_names::{self, Position};
use symbolon_client::secrets::SecretPath;
use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;

use crate::api::vault::call::{Call, Verb};
use crate::api::vault::error::{Error, Result};
use crate::api::vault::reply::{Reply, no_content};
use crate::backend::{Age, Backend, Failure};

/// A secret or folder as a call names it.
pub(crate) struct Location {
    /// What the stored paths of its mount start with.
    pub(super) prefix: String,
    /// The secret's path within the mount.
    pub(super) name: String,
    pub(super) position: Position,
    /// The stored prefixes of the mounts that are recorded inside its own.
    pub(super) nested: Vec<String>,
}

impl Location {
    pub(crate) async fn of(call: &Call<'_>, mount: &[&str], path: &[&str]) -> Result<Self> {
        let prefix = Engine::Kv.prefix(&mount.join("/"));
        let name = path.join("/");
        let position = match prefix.is_empty() {
            true if call.verb == Verb::List => position_at_root(call, &format!("{name}/")).await?,
            true => position_at_root(call, &name).await?,
            false => Position::Inner,
        };
        Ok(Self { nested: nested_prefixes(call, mount).await?, prefix, name, position })
    }

    /// Whether it names the secret that a token with policies finds under this name.
    pub(crate) fn is_literal(&self) -> bool {
        self.position != Position::StartOrMount || secret_names::named_mount(&self.name).is_none()
    }

    /// The stored path, if a secret of this mount can have it.
    pub(super) fn stored(&self) -> Result<SecretPath> {
        let path = secret_names::stored_path(&self.prefix, &self.name, self.position)?;
        match self.nested.iter().find(|nested| path.as_str().starts_with(*nested)) {
            None => Ok(path),
            Some(nested) => Err(Error::bad(format!(
                "no secret of this mount can have the path {:?}: that folder is the mount {}",
                excerpt(&self.name),
                nested.trim_start_matches('@')
            ))),
        }
    }

    /// The reply to a call at a path that [`Self::stored`] has refused. No secret is there, so none is left to delete.
    pub(super) fn unstorable(&self, verb: Verb, refusal: Error) -> Result<Reply> {
        match verb {
            Verb::Read if self.name.is_empty() || self.name.ends_with('/') => Err(Error::absent()),
            Verb::Read | Verb::List => Err(refusal.with_status(404)),
            Verb::Delete if self.nested.is_empty() => no_content(),
            Verb::Delete | Verb::Write | Verb::Patch => Err(refusal),
        }
    }
}

/// The position of a name in the root's default mount. That of a folder ends with a slash.
///
/// An owner's token writes what tokens with policies read, so for it `@NAME` is a mount only if something has that name. It
/// then lists and reaches the default mount's own `@NAME` by the stored form, so that no writer there can redirect its calls.
pub(super) async fn position_at_root(call: &Call<'_>, name: &str) -> Result<Position> {
    let names_mount = match secret_names::named_mount(name) {
        Some(mount) if call.has_owner && call.permit.is_none() => match name.contains('/') {
            true => is_mount(call.backend, &mount).await?,
            false => is_visible(call.backend, &format!("@{mount}")).await?,
        },
        _ => !call.has_owner,
    };
    Ok(if names_mount { Position::StartOrMount } else { Position::Start })
}

/// Whether a first segment is that of a tenant or a mount, recorded or not.
async fn is_mount(backend: &Backend, first: &str) -> Result<bool> {
    if SecretPath::new(&format!("@{first}")).is_err() {
        return Ok(false);
    }
    let page = backend.mounts(first, Age::Recent).await?;
    let is_recorded = page.mounts.iter().any(|mount| mount.path.as_str().split('/').next() == Some(first));
    Ok(is_recorded || page.is_tenant || backend.has_secret_outside(&format!("@{first}/"), &[]).await?)
}

/// Only a tenant's default mount stores its secrets where those of a recorded mount can be.
async fn nested_prefixes(call: &Call<'_>, mount: &[&str]) -> Result<Vec<String>> {
    let &[tenant, own] = mount else { return Ok(Vec::new()) };
    if Engine::reserved(own) != Some(Engine::Kv) {
        return Ok(Vec::new());
    }
    let backend = call.permit.map_or(call.backend, |permit| &permit.delegator.majority);
    let page = backend.mounts(tenant, Age::Recent).await?;
    let inside = format!("{tenant}/{own}/");
    let nested = page.mounts.iter().filter(|mount| page.is_tenant && mount.path.as_str().starts_with(&inside));
    Ok(nested.map(|mount| Engine::Kv.prefix(mount.path.as_str())).collect())
}

/// The stored form of a path that a token without an owner gives. It need not be valid.
pub(crate) fn secret_path(mount: &[&str], path: &[&str]) -> String {
    let prefix = Engine::Kv.prefix(&mount.join("/"));
    let position = if prefix.is_empty() { Position::StartOrMount } else { Position::Inner };
    prefix + &secret_names::encode(&path.join("/"), position)
}

/// Whether a secret exists and the caller may see it.
pub(crate) async fn is_visible(backend: &Backend, path: &str) -> Result<bool> {
    let Ok(path) = SecretPath::new(path) else { return Ok(false) };
    match backend.client().show_secret(&path).await {
        Err(error) if matches!(Failure::of(&error), Failure::Denied) => Ok(false),
        result => Ok(found(result)?.is_some()),
    }
}

pub(super) fn found<T>(result: std::result::Result<T, symbolon_client::Error>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
        result => Ok(Some(result?)),
    }
}
