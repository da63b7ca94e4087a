//! Searching a usage log: the filter, and a node's answers (`docs/spec/audit.md`).

use std::collections::{BTreeMap, BTreeSet};

use super::request::{Command, RequestBody};
use super::usage::UsageRecord;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::{Digest, KeyId, Name, RequestId};
use crate::base::identity::PublicKey;
use crate::base::limits;
use crate::base::wire::{Reader, Wire};
use crate::format::v1::key::Purpose;
use crate::model::actor::{Actor, Tenure};

/// The most identities, request ids or keys in one query, so that it fits a request.
pub const LISTED_IDS: usize = 48;

/// Selects usage records. A record must match every field that is neither `None` nor empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageFilter {
    /// The key. If `None`, the nodes' own signatures with the log key are left out.
    pub key: Option<KeyId>,
    /// A secret's path, or the start of paths followed by `*`.
    pub secret: Option<String>,
    /// The name of an action.
    pub action: Option<String>,
    /// A client, with the sessions that have its rights.
    pub client: Option<Name>,
    /// `ROLE:SUBJECT`, `ROLE:` for all subjects of a role, or a subject under any role.
    pub subject: Option<String>,
    /// The identities, one of which signed the request.
    pub identities: BTreeSet<PublicKey>,
    /// The request ids.
    pub requests: BTreeSet<RequestId>,
    /// The inclusive start, in milliseconds since 1970.
    pub since_ms: u64,
    /// The exclusive end, in milliseconds since 1970.
    pub until_ms: u64,
}
crate::wire_struct!(UsageFilter { key, secret, action, client, subject, identities, requests, since_ms, until_ms });

impl Default for UsageFilter {
    fn default() -> Self {
        Self {
            key: None,
            secret: None,
            action: None,
            client: None,
            subject: None,
            identities: BTreeSet::new(),
            requests: BTreeSet::new(),
            since_ms: 0,
            until_ms: u64::MAX,
        }
    }
}

impl UsageFilter {
    /// Checks that the filter fits a request.
    ///
    /// # Errors
    /// `invalid_argument`.
    pub fn check(&self) -> Result<(), Refusal> {
        let length = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        check_limit("bytes of a secret's path", length(&self.secret), limits::PATH_BYTES)?;
        check_limit("bytes of an action", length(&self.action), limits::NAME_BYTES)?;
        // The longest role is `OWNER/MOUNT/ROLE`.
        check_limit("bytes of a subject", length(&self.subject), 3 * (limits::NAME_BYTES + 1) + limits::SUBJECT_BYTES)?;
        check_limit("identities", self.identities.len(), LISTED_IDS)?;
        check_limit("request ids", self.requests.len(), LISTED_IDS)
    }

    /// Whether the filter's period overlaps an inclusive range of times.
    #[must_use]
    pub const fn overlaps(&self, from_ms: u64, until_ms: u64) -> bool {
        from_ms < self.until_ms && self.since_ms <= until_ms
    }

    /// Whether a request matches, apart from its time and its actor.
    #[must_use]
    pub fn takes_request(&self, body: &RequestBody<Command>) -> bool {
        self.key.map_or(body.purpose != Purpose::Checkpoint, |key| body.key == Some(key))
            && self.secret.as_ref().is_none_or(|wanted| names_secret(&body.action, wanted))
            && self.action.as_ref().is_none_or(|action| action == body.action.name())
            && (self.identities.is_empty() || self.identities.contains(&body.client))
            && (self.requests.is_empty() || self.requests.contains(&body.request_id))
    }

    /// Whether the filter asks for a client or a subject.
    #[must_use]
    pub const fn names_actor(&self) -> bool {
        self.client.is_some() || self.subject.is_some()
    }

    /// Whether an actor matches.
    #[must_use]
    pub fn takes_actor(&self, actor: &Actor) -> bool {
        self.client.as_ref().is_none_or(|client| actor.client() == Some(client))
            && self.subject.as_ref().is_none_or(|wanted| has_subject(actor, wanted))
    }
}

/// Whether a command is about the secret `wanted`, which is a path, or a prefix followed by `*`.
fn names_secret(command: &Command, wanted: &str) -> bool {
    command.secret().is_some_and(|path| match wanted.strip_suffix('*') {
        Some(prefix) => path.as_str().starts_with(prefix),
        None => path.as_str() == wanted,
    })
}

/// Whether an actor logged in as `wanted`, which is `SUBJECT`, `ROLE:SUBJECT`, or `ROLE:` for any subject of a role.
fn has_subject(actor: &Actor, wanted: &str) -> bool {
    let Some((role, subject)) = actor.subject().and_then(|label| label.split_once(':')) else { return false };
    wanted == subject || wanted.split_once(':').is_some_and(|parts| parts == (role, subject) || parts == (role, ""))
}

pub(super) fn check_limit(what: &str, count: usize, limit: usize) -> Result<(), Refusal> {
    if count > limit {
        return Err(Refusal::new(ErrorCode::InvalidArgument, format!("a search takes at most {limit} {what}")));
    }
    Ok(())
}

/// The matches in one range of a node's usage log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UsageMatches {
    /// The matching records, in order. They include those whose actor the node cannot determine.
    pub records: Vec<UsageRecord>,
    /// The number of the first record that was not searched.
    pub next: u64,
    /// The number of the newest record.
    pub newest: u64,
    /// The number of the last record that was removed, or 0.
    pub removed: u64,
    /// The time of the last record that was removed, in milliseconds since 1970.
    pub removed_ms: u64,
    /// The number of a record that is missing, or contradicts the hash chain or the node's anchor.
    pub broken_at: Option<u64>,
}
crate::wire_struct!(UsageMatches { records, next, newest, removed, removed_ms, broken_at });

/// The clients and key names that the replicated state has for some identities and key ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identified {
    /// The periods in which each identity belonged to a client or session. They need not cover all of its past.
    pub identities: BTreeMap<PublicKey, Vec<Tenure>>,
    /// The names of the requested keys that exist.
    pub keys: BTreeMap<KeyId, Name>,
    /// Whether this cluster has restored a backup, so that its identities and keys have a past in another.
    pub is_restored: bool,
}
crate::wire_struct!(Identified { identities, keys, is_restored });

/// The fields that place a record in its log. Reading them is much cheaper than decoding the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordPosition {
    /// The record's sequence number.
    pub sequence: u64,
    /// The node's clock at the decision, milliseconds since 1970.
    pub time_ms: u64,
    /// The hash of the previous record.
    pub previous: Digest,
}

impl RecordPosition {
    /// Reads the position from an encoded [`UsageRecord`]; `None` if the encoding is too short.
    #[must_use]
    pub fn of(encoded: &[u8]) -> Option<Self> {
        let (_format, (sequence, time_ms)): (u8, _) = Wire::take(&mut Reader::new(encoded)).ok()?;
        Some(Self { sequence, time_ms, previous: Digest::from_bytes(*encoded.last_chunk()?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_is_found_by_its_label_its_role_or_its_name() {
        let actor = Actor::Session { client: None, subject: Some("ci:repo:acme/app".to_owned()) };
        let takes =
            |text: &str| UsageFilter { subject: Some(text.to_owned()), ..Default::default() }.takes_actor(&actor);
        assert_eq!(["ci:repo:acme/app", "ci:", "repo:acme/app"].map(takes), [true; 3]);
        assert_eq!(["ci", "ci:repo", "repo:", "cd:repo:acme/app", ":", ""].map(takes), [false; 6]);
    }
}
