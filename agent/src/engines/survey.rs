//! Reads the figures of all mounts for `--metrics`.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::leases::LeaseId;
use symbolon_client::mounts::Engine;
use symbolon_client::{Name, now_ms};
use symbolon_protocol::limits::{CREDENTIAL_LEASES_OF_MOUNT, CREDENTIAL_LEASES_PER_REQUEST};

use super::error::{Result, own};
use super::pki::expiry;
use super::state::Engines;
use crate::base::metrics::{LeaseCounts, METRICS, MountFigures};

#[derive(Default)]
pub(crate) struct Survey {
    /// By mount, the leases that had ended in the last round.
    ended: BTreeMap<Name, BTreeSet<LeaseId>>,
}

impl Survey {
    /// After any error the figures stay as they were, so that an expiry still raises its alert.
    pub(crate) async fn round(&mut self, engines: &Engines) {
        let Ok(page) = engines.public_mounts().await else { return };
        let exists = |path: &Name| page.mounts.iter().any(|mount| mount.path == *path);
        METRICS.mounts().retain(|path, _| exists(path));
        self.ended.retain(|path, _| exists(path));
        for mount in &page.mounts {
            let figures = match mount.engine {
                Engine::Pki => expiry::figures(engines, mount).await,
                Engine::Database => self.count_leases(engines, &mount.path).await,
                _ => continue,
            };
            if let Ok(figures) = figures {
                METRICS.mounts().insert(mount.path.clone(), figures);
            }
        }
    }

    async fn count_leases(&mut self, engines: &Engines, mount: &Name) -> Result<MountFigures> {
        let mut all = 0;
        let mut ended = BTreeSet::new();
        let mut after = None;
        for _ in 0..=CREDENTIAL_LEASES_OF_MOUNT / CREDENTIAL_LEASES_PER_REQUEST as u64 {
            let page = engines.backend.client().list_leases(mount, after, false).await.map_err(own)?;
            all += page.leases.len();
            let now_ms = now_ms();
            let has_ended = page.leases.iter().filter(|lease| lease.is_revoked || lease.terms.expires_ms <= now_ms);
            ended.extend(has_ended.map(|lease| lease.id));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        let earlier = self.ended.entry(mount.clone()).or_default();
        let overdue = earlier.intersection(&ended).count();
        *earlier = ended;
        Ok(MountFigures { leases: Some(LeaseCounts { all, overdue }), ..MountFigures::default() })
    }
}
