//! Event queries, and which events a client may see.

use std::collections::BTreeSet;

use super::alarm::COUNT;
use super::{Event, SECRET};
use crate::base::error::Detail;
use crate::base::id::Digest;
use crate::base::table::{StoreFault, Tables};
pub use crate::command::event_filter::Filter;
use crate::command::request::{AsCommand, RequestBody};
use crate::format::v1::event_place::Place;
use crate::model::event_kind::Kind;
use crate::model::secret::SecretPath;
use crate::state::access::policy::KeyFacts;
use crate::state::access::proposals;
use crate::state::records::ClientRecord;
use crate::state::{Viewer, secrets};

impl Filter {
    /// Whether an event matches the filter.
    #[must_use]
    pub fn takes(&self, event: &Event) -> bool {
        let kind: Kind = event.kind;
        (self.kinds.is_empty() || self.kinds.iter().any(|pattern| kind.is_like(pattern)))
            && self.key.as_ref().is_none_or(|key| event.keys.contains(key))
            && kind.severity() >= self.severity
    }
}

/// Events, the oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventPage {
    /// The events, oldest first.
    pub events: Vec<Event>,
    /// Where the next page starts.
    pub next: Place,
    /// Whether more events may already follow this page.
    pub more: bool,
}
crate::wire_struct!(EventPage { events, next, more });

/// A client that reads events, with what it may see.
pub struct Reader<'a> {
    viewer: Viewer<'a>,
    sees_all: bool,
    /// Whether the client may see member and cluster events, as clients that maintain the nodes may.
    sees_nodes: bool,
    /// The proposals that the client made, or may approve.
    proposals: BTreeSet<Digest>,
}

impl<'a> Reader<'a> {
    /// Looks up what the client of a request may see.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn of(
        tables: &impl Tables,
        client: &ClientRecord,
        body: &'a RequestBody<impl AsCommand>,
    ) -> Result<Self, StoreFault> {
        let viewer = Viewer::of(tables, client, body)?;
        let sees_all = viewer.audits()?;
        let sees_nodes = viewer.examines()?;
        let own = if sees_all { Vec::new() } else { proposals::list(tables, client, false)? };
        let proposals = own.iter().map(|view| view.request.digest());
        Ok(Self { viewer, sees_all, sees_nodes, proposals: proposals.collect() })
    }

    /// The event without the keys that the client may not see, or `None` if it may not see the event.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn shown(&self, tables: &impl Tables, mut event: Event) -> Result<Option<Event>, StoreFault> {
        if self.sees_all || self.is_own_proposal(&event) {
            return Ok(Some(event));
        }
        // As elsewhere, a proposal is shown only to its requester and approvers: it may be about to withdraw another
        // client's permission.
        if matches!(event.kind, Kind::ApprovalWaiting | Kind::ApprovalDropped | Kind::ApprovalExpired) {
            return Ok(None);
        }
        // Seeing a key does not reveal the paths of the secrets under it.
        if let Some(Detail::Text(path)) = event.details.get(SECRET) {
            let record = SecretPath::new(path).ok().map(|path| secrets::record(tables, &path)).transpose()?.flatten();
            let is_seen = record.map_or(Ok(false), |record| self.viewer.sees_secrets(tables)(&record))?;
            return Ok(is_seen.then_some(event));
        }
        if self.sees_nodes && ["member.*", "cluster.*"].iter().any(|kind| event.kind.is_like(kind)) {
            return Ok(Some(event));
        }
        let all = event.keys.len();
        let mut seen = Vec::new();
        for name in std::mem::take(&mut event.keys) {
            if self.viewer.sees(KeyFacts::named(tables, &name)?)? {
                seen.push(name);
            }
        }
        if seen.len() < all {
            event.details.remove(COUNT);
        }
        event.keys = seen;
        Ok((!event.keys.is_empty()).then_some(event))
    }

    fn is_own_proposal(&self, event: &Event) -> bool {
        match event.details.get("proposal") {
            Some(Detail::Text(text)) => text.parse::<Digest>().is_ok_and(|digest| self.proposals.contains(&digest)),
            _ => false,
        }
    }
}
