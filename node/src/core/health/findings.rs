//! Findings: events that this node observed itself, stored in order (`docs/spec/events.md`).

use std::sync::Mutex;

use symbolon_protocol::events::alarm::Alarms;
use symbolon_protocol::events::{Event, Place};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::limits;
use symbolon_protocol::schema::private as schema;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{decode, encode};

use crate::core::lock;
use crate::store::{Batch, Column, Store};

/// The findings of a node, in its store.
pub(crate) struct Findings<S> {
    store: S,
    told: Mutex<Told>,
}

/// How far the order of events is settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Told {
    /// Number of the last finding that is durable.
    last: u64,
    /// While findings are written: the index behind which they stand. Nothing later is told before them.
    until: Option<u64>,
}

impl<S: Store> Findings<S> {
    pub(crate) fn open(store: S) -> Result<Self, StoreFault> {
        let last = store.last(Column::Private, schema::FINDINGS)?;
        let last = last.map_or(Ok(0), |(_, event)| decode::<Event>(&event).map(|event| event.place.number))?;
        Ok(Self { store, told: Mutex::new(Told { last, until: None }) })
    }

    /// The alarms that were told before this start.
    pub(super) fn alarms(&self) -> Result<Alarms, StoreFault> {
        let bytes = self.store.get(Column::Private, &schema::told(ALARMS))?;
        Ok(bytes.map(|bytes| decode::<Alarms>(&bytes)).transpose()?.unwrap_or_default().restarted())
    }

    /// The place of the next finding, behind everything that `applied` gives. Until [`Findings::settle`] nothing later is told.
    pub(super) fn begin(&self, me: NodeId, applied: impl Fn() -> u64) -> Place {
        let mut told = lock(&self.told);
        let index = applied();
        told.until = Some(index);
        Place { index, node: Some(me), number: told.last.saturating_add(1) }
    }

    /// Makes findings durable, with the alarms that they are about, and lets them be told.
    pub(super) async fn settle(&self, found: &[Event], alarms: &Alarms) -> Result<(), StoreFault> {
        let last = found.last().map(|event| event.place.number);
        if last.is_some() {
            let mut batch = Batch::default();
            for event in found {
                let number = event.place.number;
                batch.put(Column::Private, schema::finding(number), encode(event));
                if let Some(old) = number.checked_sub(limits::FINDINGS) {
                    batch.remove(Column::Private, schema::finding(old));
                }
            }
            batch.put(Column::Private, schema::told(ALARMS), encode(alarms));
            self.store.write(batch)?;
            self.store.sync().await?;
        }
        let mut told = lock(&self.told);
        *told = Told { last: last.unwrap_or(told.last), until: None };
        Ok(())
    }

    /// Up to which index and which finding events may be told: what comes later will stand behind both.
    pub(super) fn settled(&self, applied: impl Fn() -> u64) -> (u64, u64) {
        let told = lock(&self.told);
        (told.until.unwrap_or_else(applied), told.last)
    }

    /// Findings behind a number, at most so many.
    pub(super) fn after(&self, number: u64, limit: usize) -> Result<Vec<Event>, StoreFault> {
        let rows = self.store.scan(Column::Private, schema::FINDINGS, &schema::finding(number), limit)?;
        rows.into_iter().map(|(_, event)| Ok(decode(&event)?)).collect()
    }

    /// The last finding that was made before an index was applied.
    pub(super) fn last_before(&self, index: u64) -> Result<u64, StoreFault> {
        let mut number = 0;
        loop {
            let page = self.after(number, PAGE)?;
            let (all, early) = (page.len(), page.partition_point(|event| event.place.index < index));
            let last = early.checked_sub(1).and_then(|at| page.get(at));
            number = last.map_or(number, |event| event.place.number);
            if early < all || all < PAGE {
                return Ok(number);
            }
        }
    }

    /// How far a webhook is; none for a new one.
    pub(crate) fn webhook(&self, name: &str) -> Result<Option<Place>, StoreFault> {
        let bytes = self.store.get(Column::Private, &schema::told(name))?;
        Ok(bytes.map(|bytes| decode(&bytes)).transpose()?)
    }

    /// Notes how far a webhook is. After a crash that may be forgotten, and the last events are sent again.
    pub(crate) fn set_webhook(&self, name: &str, place: Place) -> Result<(), StoreFault> {
        let mut batch = Batch::default();
        batch.put(Column::Private, schema::told(name), encode(&place));
        self.store.write(batch)
    }
}

/// The name under which the alarms are kept; no webhook has it.
const ALARMS: &str = "";
/// Findings that are read at once.
const PAGE: usize = 1_000;
