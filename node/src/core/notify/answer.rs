//! Events in their order: those of the history by index, and behind what was applied then, what this node found.

use openraft::type_config::TypeConfigExt as _;
use symbolon_protocol::audit::Record;
use symbolon_protocol::entry::Payload;
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use symbolon_protocol::events::history::told_by;
use symbolon_protocol::events::question::{EventPage, Filter, Reader};
use symbolon_protocol::events::webhook::{Secret, sign};
use symbolon_protocol::events::{Event, Place};
use symbolon_protocol::request::{Action, SignedRequest};
use symbolon_protocol::table::StoreFault;
use symbolon_protocol::wire::{Bytes, decode};

use crate::core::Core;
use crate::core::types::{NodeTypes, REST, Surroundings, Transport};
use crate::store::Store;

/// Entries that are looked at for one page.
const LOOKED_AT: u64 = 2_000;
/// Entries that are looked at before this node does something else: anybody may ask, and shares do not wait for it.
const RECORDS: usize = 32;

/// Which events are taken, and what of them.
type Sieve<'a> = dyn Fn(Event) -> Result<Option<Event>, StoreFault> + Send + Sync + 'a;

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Events for a client, as far as it may see them.
    ///
    /// # Errors
    /// `not_fresh` when this node lacks records of what comes next, `not_found` when they were removed because of their age, and what
    /// the door says.
    pub async fn read_events(&self, request: &SignedRequest) -> Result<EventPage, Refusal> {
        let (verified, client) = self.admit_read(request).await?;
        let Action::ReadEvents { after, limit, filter } = &verified.body().action else {
            return Err(Refusal::new(ErrorCode::InvalidArgument, "the request asks for something else than the call"));
        };
        let tables = self.tables();
        let reader = Reader::of(&tables, &client, verified.body()).map_err(|e| self.fail(&e))?;
        // Asked twice: what is left of an event must still be what was wanted, or a filter would tell of keys that are hidden.
        let shown = |event: Event| match filter.takes(&event) {
            true => Ok(reader.shown(&tables, event)?.filter(|event| filter.takes(event))),
            false => Ok(None),
        };
        self.page(*after, usize::try_from(*limit).unwrap_or(1), &shown).await
    }

    /// Events for whoever configured this node: all that a filter takes.
    ///
    /// # Errors
    /// As [`Core::read_events`].
    pub async fn own_events(&self, after: Option<Place>, limit: usize, filter: &Filter) -> Result<EventPage, Refusal> {
        self.page(after, limit, &|event| Ok(filter.takes(&event).then_some(event))).await
    }

    /// How far a webhook is; none for a new one.
    ///
    /// # Errors
    /// `storage_failed`, and the node stops.
    pub fn webhook_place(&self, name: &str) -> Result<Option<Place>, Refusal> {
        self.0.findings.webhook(name).map_err(|e| self.fail(&e))
    }

    /// Notes how far a webhook is.
    ///
    /// # Errors
    /// `storage_failed`, and the node stops.
    pub fn set_webhook_place(&self, name: &str, place: Place) -> Result<(), Refusal> {
        self.0.findings.set_webhook(name, place).map_err(|e| self.fail(&e))
    }

    /// Signs an attempt, at a time in seconds, to tell of an event with a body: by the identity of this node, and with secrets.
    #[must_use]
    pub fn sign_webhook(&self, place: Place, (time_s, body): (u64, &[u8]), secrets: &[Secret]) -> String {
        sign((place, &self.0.cluster), (time_s, body), secrets, &self.0.identity)
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster_name(&self) -> String {
        self.0.genesis.name.to_string()
    }

    /// This node's name.
    #[must_use]
    pub fn own_name(&self) -> String {
        self.name_of(self.0.me)
    }

    async fn page(&self, after: Option<Place>, limit: usize, shown: &Sieve<'_>) -> Result<EventPage, Refusal> {
        match after {
            Some(after) => self.later_events(after, limit, shown).await,
            None => self.newest_events(limit, shown).await.map_err(|e| self.fail(&e)),
        }
    }

    async fn later_events(&self, after: Place, limit: usize, shown: &Sieve<'_>) -> Result<EventPage, Refusal> {
        let (end, last) = self.0.findings.settled(|| self.applied_index().unwrap_or(0));
        let until = end.min(after.index.saturating_add(LOOKED_AT));
        let found = if after.node == Some(self.0.me) {
            Ok(after.number)
        } else {
            // Findings of another node have other numbers, but all have an index.
            self.0.findings.last_before(after.index)
        };
        let found = found.map_err(|e| self.fail(&e))?;
        let (mut events, until) = self.told_in(after.index, until, limit, shown).await?;
        let mut next = Place { index: until.max(after.index), node: Some(self.0.me), number: found };
        for event in self.0.findings.after(found, limit).map_err(|e| self.fail(&e))? {
            if event.place.number > last || event.place.index > next.index {
                break;
            }
            next.number = event.place.number;
            events.extend(shown(event).map_err(|e| self.fail(&e))?);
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
    async fn told_in(
        &self,
        after: u64,
        until: u64,
        limit: usize,
        shown: &Sieve<'_>,
    ) -> Result<(Vec<Event>, u64), Refusal> {
        let (mut events, mut at) = (Vec::new(), after);
        while at < until {
            let page = self.0.audit.records.page(at.saturating_add(1), RECORDS).map_err(|e| self.fail(&e))?;
            let before = at;
            for (index, record) in page.into_iter().take_while(|(index, _)| *index <= until) {
                if index != at.saturating_add(1) {
                    return Err(self.lacks(at.saturating_add(1), index));
                }
                at = index;
                let record: Record = decode(&record)?;
                events.extend(self.told(&record, shown).map_err(|e| self.fail(&e))?);
                if events.len() >= limit {
                    return Ok((events, at));
                }
            }
            if at == before {
                return Err(self.lacks(at.saturating_add(1), until.saturating_add(1)));
            }
            C::sleep(REST).await;
        }
        Ok((events, at))
    }

    /// The event of a record that is shown; none for a request that was ordered before.
    fn told(&self, record: &Record, shown: &Sieve<'_>) -> Result<Option<Event>, StoreFault> {
        let Some(event) = told_by(&self.tables(), record)? else { return Ok(None) };
        if self.is_repeated(record)? { Ok(None) } else { shown(event) }
    }

    /// The record of an entry, if that may make an event.
    pub(crate) fn first_record(&self, index: u64) -> Result<Option<Record>, StoreFault> {
        match self.0.audit.records.get(index)? {
            Some(record) if !self.is_repeated(&record)? => Ok(Some(record)),
            _ => Ok(None),
        }
    }

    /// Whether the same request had the same outcome in an earlier entry. The id alone does not tell: somebody else may use it too.
    fn is_repeated(&self, record: &Record) -> Result<bool, StoreFault> {
        let Some(id) = record.request_id() else { return Ok(false) };
        let body = body_of(record);
        let earlier = self.0.audit.records.indices_of(&id)?.into_iter().filter(|index| *index < record.index);
        for index in earlier {
            let earlier = self.0.audit.records.get(index)?;
            if earlier.is_some_and(|earlier| earlier.outcome == record.outcome && body_of(&earlier) == body) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Why there are no events of some entries.
    fn lacks(&self, from: u64, to: u64) -> Refusal {
        let kept_from = match self.0.audit.records.kept_from() {
            Ok(kept_from) => kept_from,
            Err(fault) => return self.fail(&fault),
        };
        if from < kept_from {
            let last = kept_from.saturating_sub(1);
            let message = format!(
                "records before entry {kept_from} were removed because of their age, and events with them: go on after {last}"
            );
            return Refusal::new(ErrorCode::NotFound, message).with(KEPT_AFTER, Detail::Number(last));
        }
        let me = self.name_of(self.0.me);
        let message = format!("{me} has no records of the entries {from} to {} yet", to.saturating_sub(1));
        Refusal::new(ErrorCode::NotFresh, message)
    }

    async fn newest_events(&self, limit: usize, shown: &Sieve<'_>) -> Result<EventPage, StoreFault> {
        let (end, last) = self.0.findings.settled(|| self.applied_index().unwrap_or(0));
        let mut events = Vec::new();
        for index in (end.saturating_sub(LOOKED_AT)..=end).rev() {
            if events.len() >= limit {
                break;
            }
            if let Some(record) = self.0.audit.records.get(index)? {
                events.extend(self.told(&record, shown)?);
            }
            if index % RECORDS as u64 == 0 {
                C::sleep(REST).await;
            }
        }
        let found = self.0.findings.after(last.saturating_sub(limit as u64), limit)?;
        for event in found.into_iter().filter(|event| event.place.number <= last) {
            events.extend(shown(event)?);
        }
        events.sort_by_key(|event| event.place);
        let events = events.split_off(events.len().saturating_sub(limit));
        Ok(EventPage { events, next: Place { index: end, node: Some(self.0.me), number: last }, more: false })
    }
}

/// Detail of a refusal: the entry after which there are records.
pub(crate) const KEPT_AFTER: &str = "kept_after";

fn body_of(record: &Record) -> Option<Bytes> {
    match record.entry()?.payload {
        Payload::Request(request) => Some(request.body),
        _ => None,
    }
}
