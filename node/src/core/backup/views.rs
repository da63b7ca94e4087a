//! Views of the state that are held for a backup, so that voters can agree on its snapshot while the state moves on.
//!
//! Each voter holds a view before the snapshot is taken. It later applies its own records to that view, up to the
//! snapshot's entry.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::genesis::Genesis;
use symbolon_protocol::id::Digest;
use symbolon_protocol::state::apply;
use symbolon_protocol::table::{Overlay, StoreFault};

use crate::core::consensus::records::Records;
use crate::core::lock;
use crate::core::types::Platform;
use crate::store::{AnyTables, Store};

/// How long a view is held. The store keeps overwritten data meanwhile.
const LIFETIME: Duration = Duration::from_secs(300);
/// The most entries that are applied to a view.
const ENTRIES: u64 = 10_000;

/// A view of the tables, with the index of the last entry applied to it.
pub(super) struct Held {
    pub(super) tables: AnyTables,
    pub(super) index: u64,
}

impl Held {
    /// Returns the tables as of entry `to`; `None` if that entry precedes the view, is too far ahead of it, or has not
    /// been applied on this node.
    pub(super) fn advance<S: Store>(
        &self,
        (records, genesis): (&Records<S>, &Genesis),
        to: u64,
    ) -> Result<Option<Overlay<'_, AnyTables>>, StoreFault> {
        if to.checked_sub(self.index).is_none_or(|entries| entries > ENTRIES) {
            return Ok(None);
        }
        let mut tables = Overlay::new(&self.tables);
        for index in (self.index..=to).skip(1) {
            let Some(record) = records.get(index)? else { return Ok(None) };
            apply(&mut tables, genesis, index, record.content.log_entry())?;
        }
        Ok(Some(tables))
    }
}

/// The held views, at most one for each open backup.
pub(super) struct HeldViews(Mutex<BTreeMap<Digest, Arc<Held>>>);

impl HeldViews {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::default()))
    }

    pub(super) fn hold<P: Platform>(self: &Arc<Self>, backup: Digest, held: Held) {
        let held = Arc::new(held);
        let views = Arc::downgrade(self);
        let this = Arc::downgrade(&held);
        lock(&self.0).insert(backup, held);
        P::spawn(async move {
            P::sleep(LIFETIME).await;
            if let Some(views) = views.upgrade() {
                lock(&views.0).retain(|_, held| Arc::as_ptr(held) != this.as_ptr());
            }
        });
    }

    pub(super) fn get(&self, backup: &Digest) -> Result<Arc<Held>, Refusal> {
        let message = "this node holds no view of its state for the backup: it restarted, or the backup took too long";
        lock(&self.0).get(backup).cloned().ok_or_else(|| Refusal::new(ErrorCode::WrongState, message))
    }
}
