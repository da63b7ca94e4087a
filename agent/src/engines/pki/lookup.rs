//! Reads a mount's issuer from the cluster.

use std::sync::Arc;

use symbolon_client::mounts::Mount;

use super::issuer::{CHAIN, Issuer, certificates, entry_name};
use crate::backend::Age;
use crate::engines::catalog::Labels;
use crate::engines::error::{Error, Result};
use crate::engines::state::Engines;

pub(super) async fn labels(engines: &Engines, mount: &Mount, age: Age) -> Result<Arc<Labels>> {
    Ok(engines.entry(&entry_name(mount)?, age).await?.unwrap_or_default())
}

impl Issuer {
    pub(crate) async fn of(engines: &Engines, mount: &Mount, age: Age) -> Result<Arc<Self>> {
        let load = async { Ok(Some(Self::load(engines, mount).await.map(Arc::new))) };
        engines.pki.issuers.get(&mount.path, age, Box::pin(load)).await?.ok_or_else(Error::absent)?
    }

    async fn load(engines: &Engines, mount: &Mount) -> Result<Self> {
        let missing = || Error::bad("no default issuer currently configured");
        let key = engines.key_of(mount, Age::Recent).await?.ok_or_else(missing)?;
        let labels = labels(engines, mount, Age::Fresh).await?;
        let entry = entry_name(mount)?;
        let chain = labels.get(&format!("{CHAIN}{}", key.name())).filter(|chain| !chain.is_empty());
        let hidden = || {
            Error::bad(format!("the mount has no CA certificate; or the agent's own identity has no role on `{entry}`"))
        };
        Self::new(key, &certificates(chain.ok_or_else(hidden)?)?, &labels)
    }
}
