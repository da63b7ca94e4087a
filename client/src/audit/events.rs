//! Events: what happened in the cluster and what its nodes found, in order (`docs/spec/events.md`).

use std::collections::BTreeMap;
use std::time::Duration;

use symbolon_protocol::audit::question::{EventAnswer, Question};
use symbolon_protocol::events::document::{Document, Teller};
use symbolon_protocol::events::question::{EventPage, Filter};
use symbolon_protocol::events::{Event, Place};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::identity::Signature;
use symbolon_protocol::limits;
use symbolon_protocol::request::Action;

use crate::base::error::Error;
use crate::transport::client::Client;
use crate::transport::link::rpc::ReadEvents;
use crate::trust::{bad, read};

/// Between two questions for new events.
const LOOK: Duration = Duration::from_secs(1);

/// A stream of events from a position on. No event of the history is skipped or repeated, whichever node answers.
#[derive(Debug)]
pub struct EventStream<'a> {
    client: &'a Client,
    filter: Filter,
    after: Option<Place>,
    more: bool,
    /// For each node, the last of its findings that the stream has returned.
    found: BTreeMap<NodeId, u64>,
}

/// # Events
impl Client {
    /// Reads a page of events: those after a position, or the newest. They are one node's unverified claim; see
    /// [`Client::event_signature`].
    ///
    /// # Errors
    /// `not_found` when records after the place were removed because of their age, and the
    /// [general errors](Client#the-error-table) of a read.
    pub async fn events(&self, after: Option<Place>, limit: u32, filter: &Filter) -> Result<EventPage, Error> {
        let action = Action::ReadEvents { after, limit, filter: filter.clone() };
        let prepared = self.prepare(action)?;
        let checked = |reply: symbolon_rpc::v1::EventsReply| read("page of events", &reply.page);
        Ok(self.read_one(ReadEvents, prepared, checked).await?.for_display())
    }

    /// Fetches and verifies the log key's signature over the document of an event in the history.
    ///
    /// # Errors
    /// `not_found` while the log has no key or when too few holders have the record, `bad_certificate` when the cluster
    /// says something else, and the [general errors](Client#the-error-table) of a read. It takes the right to audit.
    pub async fn event_signature(&self, event: &Event) -> Result<Signature, Error> {
        let document = self.event_document(event).to_json();
        let check = |answer: EventAnswer| {
            let log = self.trust().check_log_key(&answer.certificate)?;
            let is_good = log.key.verifies_raw(document.as_bytes(), &answer.signature);
            if is_good { Ok(answer.signature) } else { Err(bad("reported an event that the cluster did not sign")) }
        };
        self.ask_audit(Question::Event { index: event.place.index }, check).await
    }

    /// The document that webhooks send for an event.
    #[must_use]
    pub fn event_document<'a>(&'a self, event: &'a Event) -> Document<'a> {
        let name = self.trust().genesis().name.as_str();
        let node = event.place.node.map(|node| self.node_name(node));
        Document::new(event, &Teller { cluster: self.trust().cluster(), name, node })
    }

    /// Follows the events after a position.
    #[must_use]
    pub fn event_stream(&self, after: Place, filter: Filter) -> EventStream<'_> {
        EventStream { client: self, filter, after: Some(after), more: true, found: BTreeMap::new() }
    }
}

impl EventStream<'_> {
    /// Returns the next events: at once if there is a backlog, otherwise after a short wait, and possibly none. After
    /// an error, the stream resumes where it was.
    ///
    /// # Errors
    /// As [`Client::events`].
    pub async fn next(&mut self) -> Result<Vec<Event>, Error> {
        if !self.more {
            tokio::time::sleep(LOOK).await;
        }
        // Until an answer says otherwise, the next question waits.
        self.more = false;
        let mut page = self.client.events(self.after, limits::PAGE_ITEMS, &self.filter).await?;
        page.events.retain(|event| self.is_new(event));
        self.after = Some(page.next);
        self.more = page.more;
        Ok(page.events)
    }

    /// The stream's position, from which a later stream can resume.
    #[must_use]
    pub const fn place(&self) -> Option<Place> {
        self.after
    }

    /// Whether there may be more events already.
    #[must_use]
    pub const fn has_more(&self) -> bool {
        self.more
    }

    /// Whoever comes back to a node after another one answered is told some of its findings again.
    fn is_new(&mut self, event: &Event) -> bool {
        let Some(node) = event.place.node else { return true };
        let last = self.found.entry(node).or_default();
        let is_new = event.place.number > *last;
        *last = event.place.number.max(*last);
        is_new
    }
}
