//! Counts the ECDSA signatures of each share, and has it refreshed long before [`SIGNATURES_PER_SHARE`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Epoch, KeyId, KeyVersion, Name};
use symbolon_protocol::internal::session::SIGNATURES_PER_SHARE;
use symbolon_protocol::schema::private;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{decode, encode};

use crate::core::consensus::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::{Batch, Column, Store as _};

/// A refresh is requested from this count on.
const REFRESH_AT: u64 = SIGNATURES_PER_SHARE / 2;
/// From this count on, the refresh is overdue.
const WARN_AT: u64 = SIGNATURES_PER_SHARE / 4 * 3;

struct Worn {
    name: Name,
    epoch: Epoch,
    count: u64,
}

pub(super) struct Wear<P: Platform> {
    cx: Arc<NodeContext<P>>,
    replica: Arc<Replica<P>>,
    /// The shares that are due for a refresh. The lock also serialises the counting.
    worn: Mutex<BTreeMap<(KeyId, KeyVersion), Worn>>,
}

impl<P: Platform> Wear<P> {
    pub(super) fn new(cx: Arc<NodeContext<P>>, replica: Arc<Replica<P>>) -> Self {
        Self { cx, replica, worn: Mutex::default() }
    }

    /// Counts signatures before their session. The sync of its usage record makes the count durable.
    pub(super) fn count(&self, core: &CertificateCore, signatures: usize) -> Result<(), Refusal> {
        let (mut worn, row) = (lock(&self.worn), private::share_uses(&core.key, core.version, core.epoch));
        let stored = || -> Result<Option<u64>, StoreFault> {
            Ok(self.cx.store.get(Column::Private, &row)?.map(|bytes| decode(&bytes)).transpose()?)
        };
        let count = stored().or_stop(&self.cx)?.unwrap_or(0).saturating_add(signatures.try_into().unwrap_or(u64::MAX));
        if count >= REFRESH_AT {
            worn.insert((core.key, core.version), Worn { name: core.name.clone(), epoch: core.epoch, count });
        }
        if count >= SIGNATURES_PER_SHARE {
            let message = format!("the shares of key `{0}` are worn out: run `symbolon key refresh {0}`", core.name);
            return Err(Refusal::new(ErrorCode::WrongState, message));
        }
        let mut batch = Batch::default();
        batch.put(Column::Private, row, encode(&count));
        self.cx.store.write(batch).or_stop(&self.cx)
    }

    /// Proposes the refreshes that the state would accept, and forgets shares that no longer sign.
    pub(super) async fn request_refreshes(&self) -> Result<(), Refusal> {
        let worn = Vec::from_iter(lock(&self.worn).iter().map(|(id, worn)| (*id, worn.epoch)));
        for ((key, version), epoch) in worn {
            let record = self.cx.version_record(&key, version).or_stop(&self.cx)?;
            let is_stored =
                self.cx.store.get(Column::Private, &private::share(&key, version, epoch)).or_stop(&self.cx)?;
            let refresh = Payload::Refresh { key, version };
            if is_stored.is_none() || record.and_then(|record| Some(record.core()?.epoch)) != Some(epoch) {
                lock(&self.worn).remove(&(key, version));
            } else if self.replica.dry_run(&refresh).is_ok() {
                tracing::info!(%key, %version, "requesting the refresh of a worn ECDSA share");
                let _ = self.replica.propose(&refresh, Duration::from_secs(1)).await;
            }
        }
        Ok(())
    }

    /// The keys whose refresh is overdue.
    pub(super) fn overdue(&self) -> impl Iterator<Item = Name> + use<P> {
        let worn = lock(&self.worn);
        Vec::from_iter(worn.values().filter(|worn| worn.count >= WARN_AT).map(|worn| worn.name.clone())).into_iter()
    }
}
