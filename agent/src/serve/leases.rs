//! Runs the sweepers that end the leases of database users.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use symbolon_client::Name;
use symbolon_client::mounts::Engine;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::engines::database::sweeper::Sweeper;
use crate::http::Access;

/// The pause between two looks at the mounts.
const MOUNTS_PAUSE: Duration = Duration::from_secs(2);

/// Keeps one task for each database mount, and starts them again after a reload.
pub(crate) async fn end_leases(mut access: watch::Receiver<Arc<Access>>) {
    let mut tasks = HashMap::<Name, JoinHandle<()>>::new();
    loop {
        if access.has_changed().unwrap_or(false) {
            tasks.drain().for_each(|(_, task)| task.abort());
        }
        let engines = access.borrow_and_update().engines.clone();
        if let Some(engines) = engines
            && engines.backend.is_upgraded().await == Ok(true)
            && let Ok(page) = engines.backend.client().by_majority().mounts("").await
        {
            let mounts = page.mounts.iter().filter(|mount| mount.engine == Engine::Database);
            let mounts = BTreeSet::from_iter(mounts.map(|mount| &mount.path));
            tasks
                .extract_if(|mount, task| task.is_finished() || !mounts.contains(mount))
                .for_each(|(_, task)| task.abort());
            for mount in mounts {
                tasks.entry(mount.clone()).or_insert_with(|| tokio::spawn(Sweeper::new(&engines, mount).run()));
            }
        }
        sleep(MOUNTS_PAUSE).await;
    }
}
