//! The event feed: events of the history in log order, merged with this node's findings.

use std::sync::Arc;

use symbolon_protocol::audit::Record;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::events::history::told_by;
use symbolon_protocol::events::question::{EventPage, Filter};
use symbolon_protocol::events::{Event, Place};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::decode;

use super::findings::Findings;
use crate::core::audit::Audit;
use crate::core::audit::history::History;
use crate::core::consensus::Consensus;
use crate::core::consensus::members::Members;
use crate::core::consensus::replica::Replica;
use crate::core::context::{NodeContext, OrStop as _};
use crate::core::types::{Platform, REST};

/// Detail of a refusal: the entry after which there are records.
pub(crate) const KEPT_AFTER: &str = "kept_after";
/// Entries that are looked at for one page.
const LOOKED_AT: u64 = 2_000;
/// Entries that are looked at before this node does something else: anybody may ask, and shares do not wait for it.
const RECORDS: usize = 32;

/// Which events are taken, and what of them.
type Sieve<'a> = dyn Fn(Event) -> Result<Option<Event>, StoreFault> + Send + Sync + 'a;

/// Pages through events, for clients and webhooks.
pub(crate) struct EventFeed<P: Platform> {
    cx: Arc<NodeContext<P>>,
    members: Arc<Members<P>>,
    replica: Arc<Replica<P>>,
    history: Arc<History<P>>,
    findings: Arc<Findings<P::Store>>,
}

impl<P: Platform> EventFeed<P> {
    pub(super) fn new(consensus: &Consensus<P>, audit: &Audit<P>, findings: &Arc<Findings<P::Store>>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(&consensus.cx),
            members: Arc::clone(&consensus.members),
            replica: Arc::clone(&consensus.replica),
            history: Arc::clone(&audit.history),
            findings: Arc::clone(findings),
        })
    }

    /// Events for whoever configured this node: all that a filter takes.
    ///
    /// # Errors
    /// As [`Core::read_events`].
    pub(crate) async fn for_webhook(
        &self,
        after: Option<Place>,
        limit: usize,
        filter: &Filter,
    ) -> Result<EventPage, Refusal> {
        self.page(after, limit, &|event| Ok(filter.takes(&event).then_some(event))).await
    }

    /// How far a webhook is; none for a new one.
    ///
    /// # Errors
    /// `storage_failed`, and the node stops.
    pub(crate) fn webhook_place(&self, name: &str) -> Result<Option<Place>, Refusal> {
        self.findings.webhook(name).or_stop(&self.cx)
    }

    /// Notes how far a webhook is.
    ///
    /// # Errors
    /// `storage_failed`, and the node stops.
    pub(crate) fn set_webhook_place(&self, name: &str, place: Place) -> Result<(), Refusal> {
        self.findings.set_webhook(name, place).or_stop(&self.cx)
    }

    pub(crate) async fn page(
        &self,
        after: Option<Place>,
        limit: usize,
        shown: &Sieve<'_>,
    ) -> Result<EventPage, Refusal> {
        match after {
            Some(after) => self.later_events(after, limit, shown).await,
            None => self.newest_events(limit, shown).await.or_stop(&self.cx),
        }
    }

    async fn later_events(&self, after: Place, limit: usize, shown: &Sieve<'_>) -> Result<EventPage, Refusal> {
        let (end, last) = self.findings.settled(|| self.replica.applied_index().unwrap_or(0));
        let until = end.min(after.index.saturating_add(LOOKED_AT));
        let found = if after.node == Some(self.cx.me) {
            Ok(after.number)
        } else {
            // Findings of another node have other numbers, but all have an index.
            self.findings.last_before(after.index)
        };
        let found = found.or_stop(&self.cx)?;
        let (mut events, until) = self.history_events(after.index, until, limit, shown).await?;
        let mut next = Place { index: until.max(after.index), node: Some(self.cx.me), number: found };
        for event in self.findings.after(found, limit).or_stop(&self.cx)? {
            if event.place.number > last || event.place.index > next.index {
                break;
            }
            next.number = event.place.number;
            events.extend(shown(event).or_stop(&self.cx)?);
        }
        events.sort_by_key(|event| event.place);
        let mut more = next.index < end || next.number < last;
        if events.len() > limit {
            events.truncate(limit);
            let numbers = events.iter().filter(|event| event.place.node.is_some()).map(|event| event.place.number);
            next.number = numbers.max().unwrap_or(found);
            next.index = events.last().map_or(after.index, |event| event.place.index);
            more = true;
        }
        Ok(EventPage { events, next, more })
    }

    /// Events of the history behind an index, and up to where it was looked: not behind the last one when they are many.
    async fn history_events(
        &self,
        after: u64,
        until: u64,
        limit: usize,
        shown: &Sieve<'_>,
    ) -> Result<(Vec<Event>, u64), Refusal> {
        let (mut events, mut at) = (Vec::new(), after);
        while at < until {
            let page = self.history.records().page(at.saturating_add(1), RECORDS).or_stop(&self.cx)?;
            let before = at;
            for (index, record) in page.into_iter().take_while(|(index, _)| *index <= until) {
                if index != at.saturating_add(1) {
                    return Err(self.missing_records(at.saturating_add(1), index));
                }
                at = index;
                let record: Record = decode(&record)?;
                events.extend(self.event_of(&record, shown).or_stop(&self.cx)?);
                if events.len() >= limit {
                    return Ok((events, at));
                }
            }
            if at == before {
                return Err(self.missing_records(at.saturating_add(1), until.saturating_add(1)));
            }
            P::sleep(REST).await;
        }
        Ok((events, at))
    }

    /// The event of a record that is shown; none for a request that was ordered before.
    fn event_of(&self, record: &Record, shown: &Sieve<'_>) -> Result<Option<Event>, StoreFault> {
        let Some(event) = told_by(&self.cx.tables(), record)? else { return Ok(None) };
        if self.history.is_repeated(record)? { Ok(None) } else { shown(event) }
    }

    /// Why there are no events of some entries.
    fn missing_records(&self, from: u64, to: u64) -> Refusal {
        let kept_from = match self.history.records().kept_from() {
            Ok(kept_from) => kept_from,
            Err(fault) => return self.cx.fail(&fault),
        };
        if from < kept_from {
            let last = kept_from.saturating_sub(1);
            let message = format!(
                "records before entry {kept_from} were removed because of their age, and events with them: go on after {last}"
            );
            return Refusal::new(ErrorCode::NotFound, message).with(KEPT_AFTER, Detail::Number(last));
        }
        let me = self.members.name_of(self.cx.me);
        let message = format!("{me} has no records of the entries {from} to {} yet", to.saturating_sub(1));
        Refusal::new(ErrorCode::NotFresh, message)
    }

    async fn newest_events(&self, limit: usize, shown: &Sieve<'_>) -> Result<EventPage, StoreFault> {
        let (end, last) = self.findings.settled(|| self.replica.applied_index().unwrap_or(0));
        let mut events = Vec::new();
        for index in (end.saturating_sub(LOOKED_AT)..=end).rev() {
            if events.len() >= limit {
                break;
            }
            if let Some(record) = self.history.records().get(index)? {
                events.extend(self.event_of(&record, shown)?);
            }
            if index % RECORDS as u64 == 0 {
                P::sleep(REST).await;
            }
        }
        let found = self.findings.after(last.saturating_sub(limit as u64), limit)?;
        for event in found.into_iter().filter(|event| event.place.number <= last) {
            events.extend(shown(event)?);
        }
        events.sort_by_key(|event| event.place);
        let events = events.split_off(events.len().saturating_sub(limit));
        Ok(EventPage { events, next: Place { index: end, node: Some(self.cx.me), number: last }, more: false })
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests;
