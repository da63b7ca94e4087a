//! Evidence that this node holds against others. It is informational: only an operator removes a node.

use std::sync::Mutex;

use symbolon_protocol::blame::BlameRecord;
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::schema::private as schema;
use symbolon_protocol::state::view::BlamedView;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{decode, encode};

use crate::core::lock;
use crate::store::{Batch, Column, Store};

/// The newest blames against each node.
pub struct Blames<S> {
    store: S,
    /// Serialises numbering.
    numbering: Mutex<()>,
}

impl<S: Store> Blames<S> {
    /// Opens the blames in a store.
    pub fn new(store: S) -> Self {
        Self { store, numbering: Mutex::new(()) }
    }

    /// The last blame against a node, and its number, which counts all blames so far.
    fn last(&self, accused: NodeId) -> Result<Option<(u64, BlameRecord)>, StoreFault> {
        let prefix = schema::blames_of(accused);
        let Some((key, value)) = self.store.last(Column::Private, &prefix)? else { return Ok(None) };
        let number = key.get(prefix.len()..).and_then(|number| number.try_into().ok()).map_or(0, u64::from_be_bytes);
        Ok(Some((number, decode(&value)?)))
    }

    /// Stores a verified blame, evicting the oldest against that node if there are too many. It is durable after the
    /// next sync.
    pub fn keep(&self, record: &BlameRecord) -> Result<(), StoreFault> {
        let _numbering = lock(&self.numbering);
        let accused = record.blame.accused;
        let number = self.last(accused)?.map_or(0, |(number, _)| number).saturating_add(1);
        let mut batch = Batch::default();
        batch.put(Column::Private, schema::blame(accused, number), encode(record));
        if let Some(old) = number.checked_sub(limits::BLAMES_PER_NODE) {
            batch.remove(Column::Private, schema::blame(accused, old));
        }
        self.store.write(batch)
    }

    /// The number of blames against a node, and the one with `number`, by default the newest.
    pub fn show(&self, accused: NodeId, number: Option<u64>) -> Result<(u64, Option<(u64, BlameRecord)>), StoreFault> {
        let Some((count, last)) = self.last(accused)? else { return Ok((0, None)) };
        let Some(number) = number.filter(|number| *number != count) else { return Ok((count, Some((count, last)))) };
        let bytes = self.store.get(Column::Private, &schema::blame(accused, number))?;
        let record = bytes.map(|bytes| decode(&bytes)).transpose()?;
        Ok((count, record.map(|record| (number, record))))
    }

    /// The number of blames against a node and the kind of the last, if there are any.
    pub fn of(&self, accused: NodeId) -> Result<Option<BlamedView>, StoreFault> {
        let view = |(count, record): (u64, BlameRecord)| BlamedView {
            count,
            kind: record.blame.kind(),
            time_ms: record.time_ms,
        };
        Ok(self.last(accused)?.map(view))
    }
}
