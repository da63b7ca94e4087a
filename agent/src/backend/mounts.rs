//! Recorded mounts.

use std::sync::Arc;

use symbolon_client::Error;
use symbolon_client::mounts::{Mount, MountPage};
use symbolon_protocol::limits::NAME_BYTES;

use super::cache::{Age, changing};
use super::handle::Backend;

impl Backend {
    /// The mounts whose paths start with `prefix`. Below state version 3 there are none.
    pub(crate) async fn mounts(&self, prefix: &str, age: Age) -> Result<Arc<MountPage>, Error> {
        if !self.is_upgraded().await? {
            return Ok(Arc::default());
        }
        // No path is that long, so a shorter prefix finds none either.
        let prefix = prefix.get(..prefix.floor_char_boundary(NAME_BYTES)).unwrap_or_default().to_owned();
        let ask = || async { Ok(Some(Arc::new(self.client().mounts(&prefix).await?))) };
        Ok(self.mounts.get(&prefix, age, ask).await?.unwrap_or_default())
    }

    pub(crate) async fn put_mount(&self, mount: Mount, before: Option<Mount>) -> Result<(), Error> {
        changing(self.lifecycle.client.put_mount(mount, before)).await
    }

    pub(crate) async fn remove_mount(&self, mount: &Mount) -> Result<(), Error> {
        changing(self.lifecycle.client.remove_mount(&mount.path, mount.engine)).await
    }
}
