//! Finds the secret that a path names. Routing asks this too.

use symbolon_client::mounts::Engine;
use symbolon_client::secrets::SecretPath;
use symbolon_protocol::error::ErrorCode;

use crate::api::vault::error::Result;
use crate::backend::{Backend, Failure};

pub(crate) fn secret_path(mount: &[&str], path: &[&str]) -> String {
    Engine::Kv.prefix(&mount.join("/")) + &path.join("/")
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
