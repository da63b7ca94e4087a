//! Human-readable descriptions of log entries, and filters for searching them.

use std::collections::BTreeMap;

use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{KeyId, Name, NodeId, RequestId};
use crate::base::identity::PublicKey;
use crate::base::table::{StoreFault, Tables, read};
use crate::command::entry::Payload;
pub use crate::command::query::Filter;
use crate::command::record::Record;
use crate::command::request::CREATING_ACTIONS;
use crate::command::request::{Action, Command, RequestBody};
use crate::format::schema::replicated as schema;
use crate::format::v1::outcome::Outcome;
use crate::state::access::removals;
use crate::state::principals::{Owner, owner_of};
use crate::state::records;

/// The action names of entries that the cluster proposes on schedule.
const SCHEDULED: &str = "scheduled action";
const ROTATION: &str = "scheduled rotation";

/// A description of a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// When the entry was proposed, in milliseconds since 1970. `None` for Raft's internal entries.
    pub time_ms: Option<u64>,
    /// The kind of entry, or the action that a request asks for.
    pub action: &'static str,
    /// The client, for requests.
    pub client: Option<PublicKey>,
    /// The id of the request, if the entry is one.
    pub request: Option<RequestId>,
    /// The node that the entry comes from.
    pub node: Option<NodeId>,
    /// The key that the entry is about.
    pub key: Option<KeyId>,
    /// The name of a key or client that the request itself names.
    pub named: Option<Name>,
    /// The request's arguments other than the key, or the result of a scheduled action.
    pub detail: String,
    /// The error code, if the entry was refused.
    pub refused: Option<ErrorCode>,
    /// Whether the request is waiting for approvals.
    pub waits: bool,
}

impl Event {
    /// Describes a record.
    #[must_use]
    pub fn of(record: &Record) -> Self {
        let refused = match &record.outcome {
            Outcome::Refused(refusal) => Some(refusal.code),
            Outcome::Missed { why, .. } => Some(*why),
            _ => None,
        };
        let mut event = Self {
            time_ms: None,
            action: if record.is_unvouched() { "unvouched entry" } else { "raft" },
            client: None,
            request: None,
            node: None,
            key: key_of_outcome(&record.outcome),
            named: None,
            detail: String::new(),
            refused,
            waits: matches!(record.outcome, Outcome::Waiting { .. }),
        };
        if let Some(entry) = record.entry() {
            event.time_ms = Some(entry.time_ms);
            event.payload(&entry.payload);
            if event.is_by_schedule() {
                event.detail = describe_outcome(&record.outcome);
            }
        }
        event
    }

    fn payload(&mut self, payload: &Payload) {
        let mut node = |action, node, key: Option<&KeyId>| {
            self.action = action;
            self.node = node;
            self.key = key.copied().or(self.key);
        };
        match payload {
            Payload::Start(_) => node("start", None, None),
            Payload::Tick => node("tick", None, None),
            Payload::Generate(vote) => node("vote", Some(vote.node()), None),
            Payload::Witness(witness) => node("witness", Some(witness.node), Some(&witness.key)),
            Payload::Expire { .. } => node("expire attempt", None, None),
            Payload::Erased(erasure) => node("prove erasure", Some(erasure.node), Some(&erasure.key)),
            Payload::Deal(vote) => node("deal", Some(vote.node()), None),
            Payload::Refresh { key, .. } => node("scheduled refresh", None, Some(key)),
            Payload::Rotate { key, .. } => node(ROTATION, None, Some(key)),
            Payload::Scheduled { key, .. } => node(SCHEDULED, None, Some(key)),
            Payload::Serials(wanted) => node("get serials", Some(wanted.node), Some(&wanted.key)),
            Payload::Need(need) => node("need share", Some(need.node), Some(&need.key)),
            Payload::Supports(support) => node("support", Some(support.node), None),
            Payload::Endorse(endorsement) => node("endorse members", Some(endorsement.node), None),
            Payload::Anchor(anchor) => node("anchor usage log", Some(anchor.node), None),
            Payload::Request(request) => {
                self.action = "request";
                if let Ok(body) = request.unverified_body() {
                    self.request(body);
                }
            }
        }
    }

    fn request(&mut self, body: RequestBody<Command>) {
        self.client = Some(body.client);
        self.request = Some(body.request_id);
        self.action = body.action.name();
        self.key = body.key.or(self.key);
        // An approval is itself complete, even if the change needs more of them.
        self.waits &= body.action.proposal().is_none();
        let description = body.describe();
        self.detail = description.detail().to_owned();
        self.named = description.named;
        match body.action {
            Command::Evaluate(_) | Command::Secret(_) | Command::Lease(_) => {
                self.detail = data_detail(&body.action, &body.context).unwrap_or_default();
            }
            Command::Action(Action::Sign) => self.detail = with_attributes(&self.detail, &body.context),
            _ => {}
        }
    }

    /// The result: `done`, `waits for approval`, or the code of the refusal.
    #[must_use]
    pub fn outcome(&self) -> &'static str {
        match self.refused {
            Some(code) => code.row().name,
            None if self.waits => "waits for approval",
            None => "done",
        }
    }

    /// Whether the entry runs a scheduled action or an automatic rotation.
    #[must_use]
    pub fn is_by_schedule(&self) -> bool {
        [SCHEDULED, ROTATION].contains(&self.action)
    }

    /// Whether the entry is a client's request.
    #[must_use]
    pub fn is_request(&self) -> bool {
        self.client.is_some()
    }
}

/// Describes the outcome of a scheduled action.
fn describe_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::KeyChanged { versions, .. } => {
            let states = versions.iter().map(|(version, state)| format!("version {version} is {state}"));
            states.collect::<Vec<_>>().join(", ")
        }
        Outcome::Generating { version, .. } => format!("version {version} is being made"),
        Outcome::Redistributing { .. } => "new shares are being made".to_owned(),
        _ => String::new(),
    }
}

fn key_of_outcome(outcome: &Outcome) -> Option<KeyId> {
    match outcome {
        Outcome::Generating { key, .. }
        | Outcome::Activated { key, .. }
        | Outcome::Redistributing { key, .. }
        | Outcome::PolicyChanged { key }
        | Outcome::Allowed { key, .. }
        | Outcome::Scheduled { key, .. }
        | Outcome::Missed { key, .. }
        | Outcome::Granted { key, .. }
        | Outcome::Attested { key, .. }
        | Outcome::CeremonyClosed { key, .. }
        | Outcome::AttemptEnded { key, .. }
        | Outcome::KeyChanged { key, .. } => Some(*key),
        _ => None,
    }
}

/// The arguments and attributes of a request about encryption, derivation or secrets, with the client's own text
/// quoted. None for any other request.
#[must_use]
pub fn data_detail(command: &Command, attributes: &BTreeMap<String, String>) -> Option<String> {
    if !matches!(
        command,
        Command::Key(_)
            | Command::Evaluate(_)
            | Command::Secret(_)
            | Command::Grant(_)
            | Command::Catalog(_)
            | Command::Deletion(_)
            | Command::Signing(_)
            | Command::Import(_)
            | Command::Lease(_)
    ) {
        return None;
    }
    Some(with_attributes(&command.arguments(), attributes))
}

/// A text followed by a request's attributes, which are quoted.
#[must_use]
pub fn with_attributes(text: &str, attributes: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = attributes.iter().map(|(name, value)| format!("{name:?}={value:?}")).collect();
    let context = if pairs.is_empty() { String::new() } else { format!("context {}", pairs.join(" ")) };
    [text, &context].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}

impl Filter {
    /// Resolves the client and key names in the filter.
    ///
    /// # Errors
    /// The inner error is `not_found` for a client or key that does not exist. The outer is a [`StoreFault`].
    pub fn resolve(&self, tables: &impl Tables) -> Result<Result<Wanted, Refusal>, StoreFault> {
        let client = match &self.client {
            None => None,
            Some(text) => match client_named(tables, text)? {
                Some(client) => Some(client),
                None if text.contains(':') => None,
                None => {
                    let message = format!(
                        "there is no client named `{text}`; give the public key of one that was removed below state version 5"
                    );
                    return Ok(Err(Refusal::new(ErrorCode::NotFound, message)));
                }
            },
        };
        let key = match &self.key {
            None => None,
            Some(name) => match read::<KeyId>(tables, &schema::key_name(name))? {
                Some(id) => Some((id, name.clone())),
                None => {
                    let message = format!("there is no key named `{name}`");
                    return Ok(Err(Refusal::new(ErrorCode::NotFound, message)));
                }
            },
        };
        Ok(Ok(Wanted { filter: self.clone(), client, key }))
    }
}

fn client_named(tables: &impl Tables, text: &str) -> Result<Option<PublicKey>, StoreFault> {
    if let Ok(key) = text.parse() {
        return Ok(Some(key));
    }
    let Ok(name) = Name::new(text) else { return Ok(None) };
    match read::<records::ClientRecord>(tables, &schema::client(&name))? {
        Some(client) => Ok(Some(client.key)),
        None => Ok(removals::all(tables)?.into_iter().find(|removed| removed.name == name).map(|removed| removed.key)),
    }
}

/// A filter with its names resolved.
#[derive(Debug, Clone)]
pub struct Wanted {
    filter: Filter,
    client: Option<PublicKey>,
    key: Option<(KeyId, Name)>,
}

impl Wanted {
    /// Whether an event matches the filter.
    #[must_use]
    pub fn takes(&self, event: &Event) -> bool {
        self.takes_from_anybody(event) && self.is_of(event.client.as_ref())
    }
    /// Whether an event matches the filter, apart from its client.
    #[must_use]
    pub fn takes_from_anybody(&self, event: &Event) -> bool {
        let action = self.filter.action.as_ref();
        let key = self.key.as_ref().is_none_or(|(id, name)| {
            event.key == Some(*id) || (CREATING_ACTIONS.contains(&event.action) && event.named.as_ref() == Some(name))
        });
        // A filter that names an action also matches entries that nodes proposed.
        (self.filter.nodes || event.is_request() || event.is_by_schedule() || action.is_some())
            && key
            && self.filter.takes_action(event.action)
            && self.takes_end(event.refused.is_some())
            && event.time_ms.map_or(self.is_any_time(), |time_ms| self.is_at(time_ms))
    }
    /// Whether a client matches the filter.
    #[must_use]
    pub fn is_of(&self, client: Option<&PublicKey>) -> bool {
        self.filter.client.is_none() || (client.is_some() && self.client.as_ref() == client)
    }
    /// Whether an identity matches, or is a session of the wanted client or subject.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn is_by(&self, tables: &impl Tables, identity: Option<&PublicKey>) -> Result<bool, StoreFault> {
        let Some(session) = identity.filter(|_| !self.is_of(identity)) else { return Ok(self.is_of(identity)) };
        Ok(match owner_of(tables, session)? {
            Some(Owner::Client { key, .. }) => self.is_wanted_client(tables, &key)?,
            Some(Owner::Delegate(delegate)) => {
                self.filter.client == Some(delegate.label()) || self.is_wanted_client(tables, &delegate.key)?
            }
            Some(subject @ Owner::Subject { .. }) => self.filter.client == Some(subject.label()),
            None => self.is_wanted_client(tables, session)?,
        })
    }
    /// Whether the filter names the client with this identity. A name stands for every identity that has had it, and a
    /// public key for itself.
    fn is_wanted_client(&self, tables: &impl Tables, key: &PublicKey) -> Result<bool, StoreFault> {
        let Some(text) = &self.filter.client else { return Ok(true) };
        // Registering a removed identity again must not hide what it did under its earlier name.
        let names =
            [read(tables, &schema::client_name(key))?, removals::removed(tables, key)?.map(|removed| removed.name)];
        Ok(self.client == Some(*key) || names.iter().flatten().any(|name| name.as_str() == text))
    }

    /// Whether a refused or a successful outcome matches.
    #[must_use]
    pub const fn takes_end(&self, refused: bool) -> bool {
        refused || !self.filter.refused
    }
    /// Whether a key matches the filter.
    #[must_use]
    pub fn is_about(&self, key: Option<&KeyId>) -> bool {
        self.key.as_ref().is_none_or(|(id, _)| Some(id) == key)
    }
    /// Whether a time is within the filter's range.
    #[must_use]
    pub fn is_at(&self, time_ms: u64) -> bool {
        (self.filter.since_ms..self.filter.until_ms).contains(&time_ms)
    }
    /// Whether the filter's range begins after `time_ms`.
    #[must_use]
    pub fn is_after(&self, time_ms: u64) -> bool {
        time_ms < self.filter.since_ms
    }
    fn is_any_time(&self) -> bool {
        (self.filter.since_ms, self.filter.until_ms) == (0, u64::MAX)
    }
}
