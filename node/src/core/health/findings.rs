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
use crate::store::{Batch, Column, Store, paged};

/// The alarm state shares a table with webhook cursors, under a name that no webhook has.
const ALARMS: &str = "";
const PAGE: usize = 1_000;

pub(crate) struct Findings<S> {
    store: S,
    watermark: Mutex<Watermark>,
}

/// How far the order of events is final.
struct Watermark {
    /// The number of the last durable finding.
    last: u64,
    /// While findings are being written, the index that they follow. No later event is published before them.
    until: Option<u64>,
}

impl<S: Store> Findings<S> {
    pub(crate) fn open(store: S) -> Result<Self, StoreFault> {
        let last = store.last(Column::Private, schema::FINDINGS)?;
        let last = last.map_or(Ok(0), |(_, event)| decode::<Event>(&event).map(|event| event.place.number))?;
        Ok(Self { store, watermark: Mutex::new(Watermark { last, until: None }) })
    }

    /// The alarms that were raised before this boot.
    pub(super) fn alarms(&self) -> Result<Alarms, StoreFault> {
        Ok(self.store.read::<Alarms>(Column::Private, &schema::told(ALARMS))?.unwrap_or_default().restarted())
    }

    /// Reserves the place after the applied index for the next finding. Later events are held back until
    /// [`Self::commit`].
    pub(super) fn begin(&self, me: NodeId, applied: impl Fn() -> u64) -> Place {
        let mut watermark = lock(&self.watermark);
        let index = applied();
        watermark.until = Some(index);
        Place { index, node: Some(me), number: watermark.last.saturating_add(1) }
    }

    /// Makes findings and the alarm state durable, then publishes the findings.
    pub(super) async fn commit(&self, findings: &[Event], alarms: &Alarms) -> Result<(), StoreFault> {
        if !findings.is_empty() {
            let mut batch = Batch::default();
            for event in findings {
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
        let mut watermark = lock(&self.watermark);
        *watermark =
            Watermark { last: findings.last().map_or(watermark.last, |event| event.place.number), until: None };
        Ok(())
    }

    /// The last index and finding number that may be published. All future events come after both.
    pub(super) fn published(&self, applied: impl Fn() -> u64) -> (u64, u64) {
        let watermark = lock(&self.watermark);
        (watermark.until.unwrap_or_else(applied), watermark.last)
    }

    /// At most `limit` findings after a number.
    pub(super) fn after(&self, number: u64, limit: usize) -> Result<Vec<Event>, StoreFault> {
        let rows = self.store.scan(Column::Private, schema::FINDINGS, &schema::finding(number), limit)?;
        rows.into_iter().map(|(_, event)| Ok(decode(&event)?)).collect()
    }

    /// The number of the last finding made before `index` was applied.
    pub(super) fn last_before(&self, index: u64) -> Result<u64, StoreFault> {
        let mut number = 0;
        for row in paged(|after| self.store.scan(Column::Private, schema::FINDINGS, after, PAGE)) {
            let Event { place, .. } = decode(&row?.1)?;
            if place.index >= index {
                break;
            }
            number = place.number;
        }
        Ok(number)
    }
}
