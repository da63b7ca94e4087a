//! Key rings and keys, as a request names them.

use symbolon_client::KeySuite;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::view::VersionView;

use super::call::Call;
use super::error::{Code, Error, Result, invalid};
use crate::backend::{self, Age, Key, Scope};

pub(super) const DEFAULT_RING: &str = "default";

pub(super) fn check_id(id: &str) -> Result<()> {
    let is_id = (1..=63).contains(&id.len())
        && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
    if is_id { Ok(()) } else { invalid("an id must have 1 to 63 characters from a-z A-Z 0-9 _ -") }
}

/// A key ring, which need not exist.
pub(super) struct Ring {
    pub(super) scope: Scope,
    pub(super) resource: String,
}

impl Ring {
    pub(super) fn new(call: &Call<'_>, id: &str) -> Result<Self> {
        check_id(id)?;
        Ok(Self {
            scope: Scope::new(id, DEFAULT_RING).below(&call.root),
            resource: format!("{}/keyRings/{id}", call.location),
        })
    }

    pub(super) fn holding(&self, key: Key) -> CryptoKey {
        CryptoKey { resource: format!("{}/cryptoKeys/{}", self.resource, Scope::of(&key).1), key }
    }

    pub(super) async fn key(&self, call: &Call<'_>, id: &str, age: Age) -> Result<CryptoKey> {
        let resource = format!("{}/cryptoKeys/{id}", self.resource);
        match call.backend.key_with_job(&self.scope.name(id)?, age).await? {
            Some(key) => Ok(CryptoKey { key, resource }),
            None => Err(Error::new(Code::NotFound, format!("CryptoKey {resource} not found."))),
        }
    }
}

/// A key, and what the request calls it.
pub(super) struct CryptoKey {
    pub(super) key: Key,
    pub(super) resource: String,
}

impl CryptoKey {
    /// The finished versions. An RSA key also shows those that are being generated or have failed.
    pub(super) fn versions(&self) -> impl Iterator<Item = &VersionView> {
        self.key.view.versions.iter().filter(|one| match one.state {
            KeyState::Pending => self.key.job.is_some_and(|job| job.version == one.number),
            KeyState::Failed => self.key.suite() == KeySuite::Rsa,
            _ => true,
        })
    }

    pub(super) fn version(&self, number: &str) -> Result<KeyVersion> {
        let version = number
            .parse()
            .ok()
            .and_then(backend::version)
            .filter(|version| self.versions().any(|one| one.number == *version));
        version.ok_or_else(|| {
            Error::new(Code::NotFound, format!("CryptoKeyVersion {} not found.", self.version_resource(number)))
        })
    }

    pub(super) fn version_resource(&self, number: impl std::fmt::Display) -> String {
        format!("{}/cryptoKeyVersions/{number}", self.resource)
    }

    /// After a change.
    pub(super) async fn reloaded(&self, call: &Call<'_>) -> Result<Self> {
        let key = call.backend.key_with_job(self.key.name(), Age::Fresh).await?.unwrap_or_else(|| self.key.clone());
        Ok(Self { key, resource: self.resource.clone() })
    }
}
