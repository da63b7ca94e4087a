//! `identity` and `client`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use symbolon_client::{DataGrant, Name, RemovedClient, Suspension};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::request::CredentialKind;
use symbolon_protocol::state::records::ClientRecord;

use crate::cli::common::json::Enforcement;
use crate::cli::common::parse::rfc3339;

/// `identity new` and `identity show`.
#[derive(Debug, Serialize)]
pub(crate) struct Identity {
    pub(crate) file: String,
    pub(crate) public_key: String,
}

/// `client add` and `client remove`.
#[derive(Debug, Serialize)]
pub(crate) struct ClientChanged {
    pub(crate) client: String,
    pub(crate) request_id: String,
    /// Null and empty for `add`.
    #[serde(flatten)]
    pub(crate) enforcement: Enforcement,
}

/// `client list`.
#[derive(Debug, Serialize)]
pub(crate) struct Clients {
    clients: Vec<ClientEntry>,
    suspended: Vec<Suspended>,
}

#[derive(Debug, Serialize)]
struct Suspended {
    client: String,
    by: String,
    since: String,
}

impl Clients {
    pub(crate) fn new(
        clients: &[ClientRecord],
        data: &BTreeMap<Name, BTreeSet<DataGrant>>,
        suspended: &[Suspension],
    ) -> Self {
        let suspended = suspended.iter().map(|one| Suspended {
            client: one.client.to_string(),
            by: one.by.to_string(),
            since: rfc3339(one.since_ms),
        });
        Self {
            clients: clients.iter().map(|client| ClientEntry::new(client, data.get(&client.name))).collect(),
            suspended: suspended.collect(),
        }
    }
}

/// `client list --removed`.
#[derive(Debug, Serialize)]
pub(crate) struct RemovedClients {
    pub(crate) removed: Vec<Removed>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Removed {
    pub(crate) name: String,
    pub(crate) public_key: String,
    pub(crate) removed_by: String,
    pub(crate) time: String,
}

impl RemovedClients {
    pub(crate) fn new(removed: &[RemovedClient]) -> Self {
        let removed = removed.iter().map(|one| Removed {
            name: one.name.to_string(),
            public_key: one.key.to_string(),
            removed_by: one.by.to_string(),
            time: rfc3339(one.removed_ms),
        });
        Self { removed: removed.collect() }
    }
}

/// `client resume`.
#[derive(Debug, Serialize)]
pub(crate) struct ClientsResumed {
    pub(crate) clients: Vec<String>,
    pub(crate) request_id: String,
}

/// `client changes`.
#[derive(Debug, Serialize)]
pub(crate) struct ClientChanges {
    pub(crate) client: String,
    /// Oldest first.
    pub(crate) changes: Vec<ClientChange>,
    /// Where the kept history begins, if that is after the start of the period.
    pub(crate) missing_before: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ClientChange {
    pub(crate) index: u64,
    pub(crate) time: String,
    pub(crate) action: &'static str,
    pub(crate) key: Option<String>,
    /// The key, client or member that the request itself names.
    pub(crate) named: Option<String>,
    pub(crate) detail: String,
    /// `done`, or `proposed` for what others had to approve.
    pub(crate) outcome: &'static str,
    /// The commands that undo what is still in effect, as far as that can be told.
    pub(crate) undo: Vec<String>,
}

/// A client.
#[derive(Debug, Serialize)]
pub(crate) struct ClientEntry {
    name: String,
    public_key: String,
    /// Null for the administrators of genesis.
    added: Option<String>,
    grants: Vec<GrantEntry>,
    /// The client's roles for encryption, derivation and secrets. Absent without any, so that such a client reads as in
    /// release 0.1.0.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    data_grants: Vec<DataGrantEntry>,
    /// The client's second-factor credentials.
    credentials: Vec<Credential>,
}

/// A second credential.
#[derive(Debug, Serialize)]
pub(crate) struct Credential {
    public_key: String,
    /// `file` or `security-key`.
    kind: &'static str,
}

/// `client credential list`.
#[derive(Debug, Serialize)]
pub(crate) struct Credentials {
    pub(crate) client: String,
    pub(crate) credentials: Vec<Credential>,
}

/// `client credential add` and `client credential remove`.
#[derive(Debug, Serialize)]
pub(crate) struct CredentialChanged {
    pub(crate) client: String,
    pub(crate) public_key: String,
    pub(crate) request_id: String,
    /// Null and empty for `add`.
    #[serde(flatten)]
    pub(crate) enforcement: Enforcement,
}

/// The second credentials of a client.
pub(crate) fn credentials(client: &ClientRecord) -> Vec<Credential> {
    let kind = |kind: &CredentialKind| match kind {
        CredentialKind::File => "file",
        CredentialKind::SecurityKey { .. } => "security-key",
    };
    let one = |(key, of): (&PublicKey, &CredentialKind)| Credential { public_key: key.to_string(), kind: kind(of) };
    client.credentials.iter().map(one).collect()
}

/// A role on the keys that match a pattern.
#[derive(Debug, Serialize)]
struct GrantEntry {
    role: &'static str,
    keys: String,
}

/// A role on either the keys or the secrets that match a pattern; the other is null.
#[derive(Debug, Serialize)]
struct DataGrantEntry {
    role: &'static str,
    keys: Option<String>,
    secrets: Option<String>,
}

impl ClientEntry {
    fn new(client: &ClientRecord, data: Option<&BTreeSet<DataGrant>>) -> Self {
        let data_grants = data.into_iter().flatten().map(|DataGrant { role, pattern }| DataGrantEntry {
            role: role.name(),
            keys: (!role.is_for_secrets()).then(|| pattern.clone()),
            secrets: role.is_for_secrets().then(|| pattern.clone()),
        });
        let grants = client.grants.iter().map(|grant| GrantEntry { role: grant.role.name(), keys: grant.keys.clone() });
        Self {
            name: client.name.to_string(),
            public_key: client.key.to_string(),
            added: (client.added_ms > 0).then(|| rfc3339(client.added_ms)),
            grants: grants.collect(),
            data_grants: data_grants.collect(),
            credentials: credentials(client),
        }
    }
}

/// `client subjects`.
#[derive(Debug, Serialize)]
pub(crate) struct Subjects {
    pub(crate) client: String,
    pub(crate) subjects: BTreeSet<String>,
}
