//! The event feed: events of the history in log order, merged with this node's findings.

use std::sync::Arc;

use symbolon_protocol::audit::Record;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::events::history::told_by;
use symbolon_protocol::events::question::{EventPage, Filter};
use symbolon_protocol::events::{Event, Place};
use symbolon_protocol::schema::private;
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::decode;

use super::findings::Findings;
use crate::core::audit::{Audit, History};
use crate::core::consensus::{Consensus, Members, Replica};
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::types::{Platform, REST};
use crate::store::{Column, Store as _};

/// The refusal detail that names the last pruned entry.
pub(crate) const KEPT_AFTER: &str = "kept_after";
/// The most entries scanned for one page.
const SCAN_LIMIT: u64 = 2_000;
/// Entries scanned between pauses: any client may read events, and that must not delay signing.
const SCAN_BATCH: usize = 32;

/// Drops an event, or redacts it for its reader.
type Select<'a> = &'a (dyn Fn(Event) -> Result<Option<Event>, StoreFault> + Send + Sync);

pub(crate) struct EventFeed<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    replica: Arc<Replica<P>>,
    history: Arc<History<P>>,
    findings: Arc<Findings<P::Store>>,
}

impl<P: Platform> EventFeed<P> {
    pub(super) fn new(consensus: &Consensus<P>, audit: &Audit<P>, findings: Arc<Findings<P::Store>>) -> Arc<Self> {
        let Consensus { cx, members, replica, .. } = consensus.clone();
        Arc::new(Self { cx, members, replica, history: Arc::clone(&audit.history), findings })
    }

    /// The events after a cursor, or the newest ones without it.
    pub(crate) async fn page(
        &self,
        after: Option<Place>,
        limit: usize,
        select: Select<'_>,
    ) -> Result<EventPage, Refusal> {
        match after {
            Some(after) => self.events_after(after, limit, select).await,
            None => self.newest_events(limit, select).await.or_stop(&self.cx),
        }
    }

    /// All events that match a filter, unredacted: webhooks are configured by the node's operator.
    pub(crate) async fn for_webhook(
        &self,
        after: Option<Place>,
        limit: usize,
        filter: &Filter,
    ) -> Result<EventPage, Refusal> {
        self.page(after, limit, &|event| Ok(filter.takes(&event).then_some(event))).await
    }

    pub(crate) fn webhook_place(&self, name: &str) -> Result<Option<Place>, Refusal> {
        self.cx.store.read(Column::Private, &private::told(name)).or_stop(&self.cx)
    }

    /// Not synced: after a crash, the last events may be delivered again.
    pub(crate) fn set_webhook_place(&self, name: &str, place: Place) -> Result<(), Refusal> {
        self.cx.store.put(Column::Private, &private::told(name), &place).or_stop(&self.cx)
    }

    async fn events_after(&self, after: Place, limit: usize, select: Select<'_>) -> Result<EventPage, Refusal> {
        let (end, last) = self.findings.published(|| self.replica.applied_index().unwrap_or(0));
        let until = end.min(after.index.saturating_add(SCAN_LIMIT));
        // Another node numbers its findings differently, so its cursor resumes by index.
        let is_local = after.node == Some(self.cx.me);
        let cursor = if is_local { after.number } else { self.findings.last_before(after.index).or_stop(&self.cx)? };
        let (mut events, until) = self.history_events(after.index, until, limit, select).await?;
        let mut next = Place { index: until.max(after.index), node: Some(self.cx.me), number: cursor };
        for event in self.findings.after(cursor, limit).or_stop(&self.cx)? {
            if event.place.number > last || event.place.index > next.index {
                break;
            }
            next.number = event.place.number;
            events.extend(select(event).or_stop(&self.cx)?);
        }
        events.sort_by_key(|event| event.place);
        let mut more = next.index < end || next.number < last;
        if events.len() > limit {
            events.truncate(limit);
            let numbers = events.iter().filter(|event| event.place.node.is_some()).map(|event| event.place.number);
            next.number = numbers.max().unwrap_or(cursor);
            next.index = events.last().map_or(after.index, |event| event.place.index);
            more = true;
        }
        Ok(EventPage { events, next, more })
    }

    async fn newest_events(&self, limit: usize, select: Select<'_>) -> Result<EventPage, StoreFault> {
        let (end, last) = self.findings.published(|| self.replica.applied_index().unwrap_or(0));
        let mut events = Vec::new();
        for index in (end.saturating_sub(SCAN_LIMIT)..=end).rev() {
            if events.len() >= limit {
                break;
            }
            if let Some(record) = self.history.records().get(index)? {
                events.extend(self.event_of(&record, select)?);
            }
            if index % SCAN_BATCH as u64 == 0 {
                P::sleep(REST).await;
            }
        }
        let findings = self.findings.after(last.saturating_sub(limit as u64), limit)?;
        for event in findings.into_iter().filter(|event| event.place.number <= last) {
            events.extend(select(event)?);
        }
        events.sort_by_key(|event| event.place);
        let events = events.split_off(events.len().saturating_sub(limit));
        Ok(EventPage { events, next: Place { index: end, node: Some(self.cx.me), number: last }, more: false })
    }

    /// The history's events in `after + 1..=until`, up to `limit`, and the last index that was scanned.
    async fn history_events(
        &self,
        after: u64,
        until: u64,
        limit: usize,
        select: Select<'_>,
    ) -> Result<(Vec<Event>, u64), Refusal> {
        let mut events = Vec::new();
        let mut at = after;
        while at < until {
            let page = self.history.records().page(at.saturating_add(1), SCAN_BATCH).or_stop(&self.cx)?;
            let before = at;
            for (index, record) in page.into_iter().take_while(|(index, _)| *index <= until) {
                if index != at.saturating_add(1) {
                    return self.refuse_gap(at.saturating_add(1), index);
                }
                at = index;
                events.extend(self.event_of(&decode(&record)?, select).or_stop(&self.cx)?);
                if events.len() >= limit {
                    return Ok((events, at));
                }
            }
            if at == before {
                return self.refuse_gap(at.saturating_add(1), until.saturating_add(1));
            }
            P::sleep(REST).await;
        }
        Ok((events, at))
    }

    /// The selected event of a record. A repeated request has none.
    fn event_of(&self, record: &Record, select: Select<'_>) -> Result<Option<Event>, StoreFault> {
        let Some(event) = told_by(&self.cx.tables(), record)? else { return Ok(None) };
        if self.history.is_repeated(record)? { Ok(None) } else { select(event) }
    }

    /// Fails because the records in `from..to` were pruned or have not been fetched yet.
    fn refuse_gap<T>(&self, from: u64, to: u64) -> Result<T, Refusal> {
        let kept_from = self.history.records().kept_from().or_stop(&self.cx)?;
        if from < kept_from {
            let last = kept_from.saturating_sub(1);
            let message = format!(
                "records before entry {kept_from} were removed because of their age, and events with them: go on after {last}"
            );
            return Err(Refusal::new(ErrorCode::NotFound, message).with(KEPT_AFTER, Detail::Number(last)));
        }
        let me = self.members.name_of(self.cx.me);
        let message = format!("{me} has no records of the entries {from} to {} yet", to.saturating_sub(1));
        Err(Refusal::new(ErrorCode::NotFresh, message))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;
