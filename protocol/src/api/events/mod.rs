//! Events: notifications for operators and their tools (`docs/spec/events.md`).
//!
//! - [`Event`], its [`Kind`], and its [`Place`], which is its id.
//! - [`history`]: events derived from log entries.
//! - [`alarm`]: *findings*, the events that report conditions which a node observes.
//! - [`question`]: queries, and which events a client may see.
//! - [`document`]: the JSON form. [`webhook`]: webhook signatures.

pub mod alarm;
pub mod document;
pub mod history;
pub mod question;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::panic, reason = "tests")]
mod tests;
pub mod webhook;

use std::collections::BTreeMap;

use crate::base::error::Detail;
use crate::base::id::Name;
pub use crate::format::v1::event_place::Place;
pub use crate::model::event_kind::{KINDS, Kind, Severity};

/// A notification of a log entry or of an alarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The event's position in the order of events.
    pub place: Place,
    /// When the event happened, or was found, milliseconds since 1970.
    pub time_ms: u64,
    /// What kind of thing happened.
    pub kind: Kind,
    /// Whether the event reports the end of an alarm. Only for findings.
    pub over: bool,
    /// The name of the alarm, shared by all findings about it. Empty for history events.
    pub alarm: String,
    /// The keys that the event is about.
    pub keys: Vec<Name>,
    /// What happened, in words, without the names of the keys.
    pub says: String,
    /// Machine-readable details.
    pub details: BTreeMap<String, Detail>,
}
crate::wire_struct!(Event { place, time_ms, kind, over, alarm, keys, says, details });

/// The most key names in one line of text.
const NAMED: usize = 5;

/// The detail that names the secret which an event is about.
const SECRET: &str = "secret";
/// The detail that gives the purpose of a key that protects data.
const PURPOSE: &str = "purpose";

impl Event {
    /// Advice for the operator. A kind's default advice is written for signing keys.
    fn advice(&self) -> &'static str {
        match (self.kind, self.details.contains_key(SECRET), self.details.contains_key(PURPOSE)) {
            _ if self.over => "nothing to do",
            (Kind::KeyChanged | Kind::PolicyChanged, true, _) => {
                "`symbolon secret history PATH` shows its versions and shares"
            }
            (Kind::KeyRotated, _, true) => {
                "earlier versions still serve existing data: `symbolon key show KEY` says when each last did"
            }
            (Kind::KeyRevoked, _, true) => {
                "what depends on it is refused until `symbolon key reopen KEY --version N` is approved"
            }
            (kind, ..) => kind.advice(),
        }
    }

    /// How urgent the event is. The end of an alarm is always [`Severity::Info`].
    #[must_use]
    pub const fn severity(&self) -> Severity {
        if self.over { Severity::Info } else { self.kind.severity() }
    }

    /// A human-readable line.
    #[must_use]
    pub fn text(&self) -> String {
        let names: Vec<&str> = self.keys.iter().take(NAMED).map(Name::as_str).collect();
        let about = match (names.as_slice(), self.keys.len().saturating_sub(NAMED)) {
            ([], _) => String::new(),
            ([name], _) => format!("key {name}: "),
            (names, 0) => format!("keys {}: ", names.join(", ")),
            (names, more) => format!("keys {} and {more} more: ", names.join(", ")),
        };
        let over = if self.over { "over: " } else { "" };
        format!("{over}{about}{}", self.says)
    }
}
