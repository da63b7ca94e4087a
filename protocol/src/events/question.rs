//! What clients ask for, and who may see what.

use std::collections::BTreeSet;

use super::alarm::COUNT;
use super::{Event, Kind, Place, SECRET, Severity};
use crate::error::{Detail, ErrorCode, Refusal};
use crate::id::{Digest, Name};
use crate::policy::KeyFacts;
use crate::request::{AsCommand, RequestBody, SecretPath};
use crate::state::records::ClientRecord;
use crate::state::{Viewer, proposals, secrets};
use crate::table::{StoreFault, Tables};

/// Which events are wanted; nothing that is left out matters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// Names of kinds, or beginnings with a `*` behind them.
    pub kinds: Vec<String>,
    /// Only about this key.
    pub key: Option<Name>,
    /// At least so urgent. The end of something is as urgent as it was.
    pub severity: Severity,
}
crate::wire_struct!(Filter { kinds, key, severity });

impl Filter {
    /// Checks the limits, and that each kind exists: a misspelt one would be silence.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn check(&self) -> Result<(), Refusal> {
        let unknown = self.kinds.iter().find(|pattern| !super::KINDS.iter().any(|kind| kind.is_like(pattern)));
        match unknown {
            Some(pattern) => {
                let known: Vec<&str> = super::KINDS.iter().map(|kind| kind.name()).collect();
                let message = format!("there is no kind of event `{pattern}`; there are {}", known.join(", "));
                Err(Refusal::new(ErrorCode::InvalidArgument, message))
            }
            None if self.kinds.len() > super::KINDS.len() => {
                Err(Refusal::new(ErrorCode::InvalidArgument, "a filter has each kind once"))
            }
            None => Ok(()),
        }
    }

    /// Whether an event is wanted.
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
    /// In their order.
    pub events: Vec<Event>,
    /// Where to go on.
    pub next: Place,
    /// Whether there may be more already.
    pub more: bool,
}
crate::wire_struct!(EventPage { events, next, more });

/// A client that reads events, with what it may see.
pub struct Reader<'a> {
    viewer: Viewer<'a>,
    sees_all: bool,
    /// Whoever looks after the nodes hears of them.
    sees_nodes: bool,
    /// Changes that it asked for, or may approve.
    proposals: BTreeSet<Digest>,
}

impl<'a> Reader<'a> {
    /// The client of a request.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn of(
        tables: &impl Tables,
        client: &ClientRecord,
        body: &'a RequestBody<impl AsCommand>,
    ) -> Result<Self, StoreFault> {
        let viewer = Viewer::of(tables, client, body)?;
        let (sees_all, sees_nodes) = (viewer.audits()?, viewer.examines()?);
        let own = if sees_all { Vec::new() } else { proposals::list(tables, client, false)? };
        let proposals = own.iter().map(|view| view.request.digest());
        Ok(Self { viewer, sees_all, sees_nodes, proposals: proposals.collect() })
    }

    /// An event as the client may see it; none where it may not.
    ///
    /// # Errors
    /// [`StoreFault`] when the store fails.
    pub fn shown(&self, tables: &impl Tables, mut event: Event) -> Result<Option<Event>, StoreFault> {
        if self.sees_all || self.speaks_of(&event) {
            return Ok(Some(event));
        }
        // What waits for approvals is shown to whom it concerns, as everywhere: it may be about to take something away from others.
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
        let (all, mut seen) = (event.keys.len(), Vec::new());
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

    fn speaks_of(&self, event: &Event) -> bool {
        match event.details.get("proposal") {
            Some(Detail::Text(text)) => text.parse::<Digest>().is_ok_and(|digest| self.proposals.contains(&digest)),
            _ => false,
        }
    }
}
