//! One line of the audit log. It has no field for a body, a query or the text of an error, since those can hold secrets.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Serialize, Serializer};
use symbolon_client::{Name, now_ms};
use symbolon_files::escape;
use symbolon_protocol::date::rfc3339_ms;
use tokio::net::UnixStream;
use tokio::net::unix::UCred;

use crate::base::metrics::{Outcome, Service};

/// How every line begins.
pub(super) const LINE_START: &[u8] = br#"{"time":"#;

/// Where a call comes from.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(untagged)]
pub(crate) enum Peer {
    Network { address: IpAddr },
    Process { uid: u32, pid: Option<i32> },
    Unknown {},
}

impl Peer {
    pub(crate) fn of_process(credentials: Option<UCred>) -> Self {
        credentials.map_or(Self::Unknown {}, |process| Self::Process { uid: process.uid(), pid: process.pid() })
    }

    pub(crate) fn of_socket(stream: &UnixStream) -> Self {
        Self::of_process(super::is_on().then(|| stream.peer_cred().ok()).flatten())
    }
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Entry {
    time: String,
    api: &'static str,
    #[serde(flatten)]
    peer: Peer,
    /// Names the caller's credential without revealing it.
    pub(crate) accessor: Option<String>,
    /// Whom the caller's session acts for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<String>,
    pub(crate) operation: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<String>,
    /// For the APIs whose paths name no key.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    keys: BTreeSet<String>,
    /// `None` if the call has not ended.
    #[serde(serialize_with = "outcome_name")]
    pub(crate) outcome: Option<Outcome>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) status: Option<u16>,
    /// The code of an error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<&'static str>,
    /// The accessor of the token that the call has made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) issued: Option<String>,
    pub(super) request_ids: Vec<String>,
    /// Whether the caller got an error in place of the reply, because this line could not be written in time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) withheld: bool,
}

fn outcome_name<S: Serializer>(outcome: &Option<Outcome>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(outcome.map_or("abandoned", Outcome::name))
}

impl Entry {
    pub(super) fn new(service: Service, peer: Peer) -> Self {
        Self {
            time: rfc3339_ms(now_ms()),
            api: service.name(),
            peer,
            accessor: None,
            subject: None,
            operation: None,
            namespace: None,
            path: None,
            keys: BTreeSet::new(),
            outcome: None,
            status: None,
            error: None,
            issued: None,
            request_ids: Vec::new(),
            withheld: false,
        }
    }

    pub(crate) fn set_operation(&mut self, operation: &str) {
        self.operation = Some(operation.to_owned());
    }

    pub(crate) fn add_key(&mut self, key: &Name) {
        self.keys.insert(key.to_string());
    }

    /// One line of JSON that is safe to show in a terminal, without its line break.
    pub(super) fn to_json(&self) -> String {
        escape::json(&serde_json::to_string(self).unwrap_or_default())
    }
}
