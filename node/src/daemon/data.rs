//! The data directory: whether a node may start from it, and the one-time id of a new store.
//!
//! `symbolond init` writes `store-id`, and the first start removes it. A directory with neither that file nor a store
//! therefore belongs to a node that has run before, and is usually a mount point whose file system is missing.

use std::fs;
use std::path::{Path, PathBuf};

use symbolon_protocol::id::{ClusterId, NodeId};

use crate::config::Config;
use crate::core::consensus::store_identity::name_store;
use crate::setup::{ENROLMENT, STORE_ID, read_store_id};
use crate::store::rocks::{self, RocksStore};

/// A data directory that has a store, or is about to get its first.
pub(super) struct DataDirectory {
    /// Whether the node has never started.
    pub(super) is_new: bool,
    store_id: PathBuf,
    /// Where `init` wrote `store-id`, if it is still there. `data` may since have been set to another directory.
    stray_store_id: Option<PathBuf>,
}

impl DataDirectory {
    /// Inspects the data directory of a configuration file, and changes nothing.
    pub(super) fn inspect(config_path: &Path) -> Result<Self, String> {
        let config = Config::load(config_path).map_err(|e| e.to_string())?;
        let data = config.data.display();
        if !config.data.is_dir() {
            return Err(format!("data: {data} is not a directory. Is its file system mounted?"));
        }
        let exists = |path: &Path| path.try_exists().map_err(|e| format!("{}: {e}", path.display()));
        let is_new = !exists(&config.slots())? && !exists(&rocks::directory(&config.data))?;
        let store_id = config.data.join(STORE_ID);
        let has_id = exists(&store_id)?;
        let stray_store_id = Some(config_path.with_file_name(STORE_ID)).filter(|path| path.exists());
        // Release 0.1.0 never removed a stray `store-id`, so one of its making proves nothing. It wrote no enrolment file.
        let has_stray_id = stray_store_id.is_some() && config_path.with_file_name(ENROLMENT).exists();
        if is_new && !has_id && !has_stray_id {
            return Err(format!(
                "the data directory {data} has no store, key slots or {STORE_ID}. Is its file system mounted? A node that \
                 has run before cannot start without its store: if that is lost, replace the node (`symbolon member \
                 replace`). If this node has never run, move the file {STORE_ID} that `symbolond init` wrote there"
            ));
        }
        Ok(Self { is_new, store_id, stray_store_id })
    }

    /// Gives a new store its enrolled id, and removes the file. No second store may get that id: it would be admitted
    /// without the votes of the first.
    pub(super) async fn consume_store_id(
        &self,
        store: &RocksStore,
        cluster: ClusterId,
        me: NodeId,
    ) -> Result<(), String> {
        let own = read_store_id(&self.store_id)?;
        if let Some(id) = own {
            name_store(store, cluster, me, id).await?;
            fs::remove_file(&self.store_id).map_err(|e| format!("{}: {e}", self.store_id.display()))?;
        }
        let Some(path) = self.stray_store_id.as_ref().filter(|path| path.exists()) else { return Ok(()) };
        // The configuration may be read-only, so this id is used only once its file is gone.
        match read_store_id(path).and_then(|id| fs::remove_file(path).map(|()| id).map_err(|e| e.to_string())) {
            Ok(Some(id)) if own.is_none() => name_store(store, cluster, me, id).await?,
            Ok(_) => {}
            Err(error) => tracing::warn!(
                file = %path.display(), %error,
                "remove this file: while it exists, the node may start with an unmounted data directory"
            ),
        }
        Ok(())
    }
}
