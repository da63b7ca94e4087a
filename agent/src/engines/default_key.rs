//! The key of a mount's secrets, which is created on first use.

use symbolon_client::KeyPurpose;
use symbolon_client::secrets::SecretPath;

use super::error::{Error, Result};
use crate::backend::{Backend, Template};

/// Creates the default key for a secret's path, unless it exists.
pub(crate) async fn provide_key(backend: &Backend, path: &SecretPath) -> Result<()> {
    let Some(name) = backend.client().missing_default_key(path).await else { return Ok(()) };
    let created = backend.generator.provide(&name, Template::new(KeyPurpose::Encrypt)).await;
    created.map(drop).map_err(|error| {
        let Error { kind, message } = error.into();
        Error::new(kind, format!("{message}; secrets need `symbolon key create {name} --purpose encrypt` first"))
    })
}
