//! Counts the uses of keys by client and hour, so that a month can be summarised without reading the usage log.
//!
//! A crash loses the counts since the last flush. The usage log has every record regardless.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::date::{DAY_MS, HOUR_MS};
use symbolon_protocol::id::KeyId;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::request::{UsageSummary, UseCounts};
use symbolon_protocol::schema::private;
use symbolon_protocol::state::principals;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::decode;

use crate::core::context::NodeContext;
use crate::core::lock;
use crate::core::types::{Platform, REST};
use crate::store::{Batch, Column, Store as _};

const FLUSH_INTERVAL: Duration = Duration::from_secs(30);
/// Rows that are written or removed between pauses.
const PAGE: usize = 128;
const DAY_HOURS: u64 = DAY_MS / HOUR_MS;

/// One client's uses of one key on one day.
#[derive(Debug, Default, PartialEq)]
struct Row {
    /// The counts by hour since the Unix epoch.
    hours: BTreeMap<u64, UseCounts>,
    last_ms: u64,
}
symbolon_protocol::wire_struct!(Row { hours, last_ms });

/// The counts that are not stored yet, with the time of the last use, by key, hour and identity.
type Pending = BTreeMap<(KeyId, u64, PublicKey), (UseCounts, u64)>;

/// How a holder answered a request to use a key.
#[derive(Debug, Clone, Copy)]
pub(super) enum Answer {
    Granted,
    Refused,
}

pub(crate) struct UseCounter<P: Platform> {
    cx: Arc<NodeContext<P>>,
    pending: Mutex<Pending>,
    /// Held while a row is changed.
    changing: Mutex<()>,
}

impl<P: Platform> UseCounter<P> {
    pub(super) fn new(cx: Arc<NodeContext<P>>) -> Arc<Self> {
        Arc::new(Self { cx, pending: Mutex::default(), changing: Mutex::default() })
    }

    pub(super) fn count(&self, key: KeyId, client: PublicKey, now_ms: u64, answer: Answer) {
        let mut pending = lock(&self.pending);
        let (counts, last_ms) = pending.entry((key, now_ms / HOUR_MS, client)).or_default();
        match answer {
            Answer::Granted => counts.granted += 1,
            Answer::Refused => counts.refused += 1,
        }
        *last_ms = now_ms.max(*last_ms);
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let since_ms = self.cx.now_ms();
        loop {
            P::sleep(FLUSH_INTERVAL).await;
            if let Err(fault) = self.maintain(since_ms).await {
                self.cx.fail(&fault);
            }
        }
    }

    async fn maintain(&self, since_ms: u64) -> Result<(), StoreFault> {
        if self.cx.store.get(Column::Private, &private::counted_since())?.is_none() {
            self.cx.store.put(Column::Private, &private::counted_since(), &since_ms)?;
        }
        self.flush().await?;
        self.prune().await
    }

    /// Adds the pending counts to the store. They are durable with the next sync.
    pub(crate) async fn flush(&self) -> Result<(), StoreFault> {
        self.flush_where(|_| true).await
    }

    /// Stores the pending counts of the wanted keys. It takes one entry at a time, so a caller that is cancelled loses
    /// none.
    async fn flush_where(&self, is_wanted: impl Fn(&KeyId) -> bool) -> Result<(), StoreFault> {
        let entries = Vec::from_iter(lock(&self.pending).keys().filter(|(key, ..)| is_wanted(key)).copied());
        for (written, entry) in (1_usize..).zip(entries) {
            self.store(entry)?;
            if written.is_multiple_of(PAGE) {
                P::sleep(REST).await;
            }
        }
        Ok(())
    }

    fn store(&self, entry @ (key, hour, client): (KeyId, u64, PublicKey)) -> Result<(), StoreFault> {
        let _changing = lock(&self.changing);
        let Some((counts, last_ms)) = lock(&self.pending).remove(&entry) else { return Ok(()) };
        let place = private::use_counts(hour / DAY_HOURS, &key, &principals::label_of(&self.cx.tables(), &client)?);
        let mut row: Row = self.cx.store.read(Column::Private, &place)?.unwrap_or_default();
        *row.hours.entry(hour).or_default() += counts;
        row.last_ms = row.last_ms.max(last_ms);
        self.cx.store.put(Column::Private, &place, &row)
    }

    fn first_day(&self) -> u64 {
        (self.cx.now_ms() / DAY_MS).saturating_sub(UsageSummary::DAYS - 1)
    }

    async fn prune(&self) -> Result<(), StoreFault> {
        let kept = [private::USE_COUNTS, &self.first_day().to_be_bytes()].concat();
        let mut after = Vec::new();
        loop {
            let mut batch = Batch::default();
            let page = self.cx.store.scan(Column::Private, private::USE_COUNTS, &after, PAGE)?;
            for (place, _) in page.into_iter().take_while(|(place, _)| *place < kept) {
                after.clone_from(&place);
                batch.remove(Column::Private, place);
            }
            if batch.0.is_empty() {
                return Ok(());
            }
            self.cx.store.write(batch)?;
            P::sleep(REST).await;
        }
    }

    pub(crate) async fn summary(&self, key: &KeyId) -> Result<UsageSummary, StoreFault> {
        self.flush_where(|pending| pending == key).await?;
        let this_hour = self.cx.now_ms() / HOUR_MS;
        let mut summary = UsageSummary::default();
        let since_ms = self.cx.store.read(Column::Private, &private::counted_since())?;
        summary.since_ms = since_ms.unwrap_or(self.cx.counters.started_ms);
        // Newest first, so that a truncated summary omits the least recent clients.
        for day in (self.first_day()..=this_hour / DAY_HOURS).rev() {
            let prefix = private::use_counts(day, key, "");
            let rows = self.cx.store.scan(Column::Private, &prefix, b"", UsageSummary::CLIENTS + 1)?;
            for (place, row) in rows {
                let client = String::from_utf8_lossy(place.get(prefix.len()..).unwrap_or_default());
                add_row(&mut summary, &client, decode(&row)?, this_hour);
            }
            tokio::task::yield_now().await;
        }
        Ok(summary)
    }
}

fn add_row(summary: &mut UsageSummary, client: &str, Row { hours, last_ms }: Row, this_hour: u64) {
    if summary.clients.len() >= UsageSummary::CLIENTS && !summary.clients.contains_key(client) {
        summary.is_truncated = true;
        return;
    }
    let uses = summary.clients.entry(client.to_owned()).or_default();
    uses.last_ms = uses.last_ms.max(last_ms);
    for (hour, counts) in hours {
        *summary.hours.entry(hour).or_default() += counts;
        uses.month += counts;
        if this_hour.saturating_sub(hour) < DAY_HOURS {
            uses.day += counts;
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::wire::encode;

    use super::*;

    fn row(hours: &[(u64, u64)]) -> Row {
        let counts = |granted| decode(&encode(&(granted, 1_u64))).unwrap();
        Row { hours: hours.iter().map(|(hour, granted)| (*hour, counts(*granted))).collect(), last_ms: 9 }
    }

    #[test]
    fn the_last_day_is_24_hours_and_clients_are_limited() {
        let mut summary = UsageSummary::default();
        add_row(&mut summary, "ci", row(&[(76, 100), (77, 10)]), 100);
        add_row(&mut summary, "ci", row(&[(100, 1)]), 100);
        let uses = summary.clients.get("ci").unwrap();
        assert_eq!([uses.day.granted, uses.day.refused, uses.month.granted, uses.month.refused], [11, 2, 111, 3]);
        (1..UsageSummary::CLIENTS).for_each(|number| add_row(&mut summary, &number.to_string(), row(&[]), 100));
        assert!(!summary.is_truncated);
        add_row(&mut summary, "one more", row(&[]), 100);
        assert!(summary.is_truncated && summary.clients.len() == UsageSummary::CLIENTS);
    }

    #[test]
    fn the_stored_form_is_frozen() {
        let stored = hex::encode(encode(&row(&[(77, 10)])));
        assert_eq!(stored, "0100000001000000000000004d000000000000000a00000000000000010000000000000009");
    }
}
