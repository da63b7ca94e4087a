//! `identity` and `client`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use symbolon_client::{DataGrant, Name};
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
}

impl Clients {
    pub(crate) fn new(clients: &[ClientRecord], data: &BTreeMap<Name, BTreeSet<DataGrant>>) -> Self {
        Self { clients: clients.iter().map(|client| ClientEntry::new(client, data.get(&client.name))).collect() }
    }
}

/// A client.
#[derive(Debug, Serialize)]
pub(crate) struct ClientEntry {
    name: String,
    public_key: String,
    /// Null for the administrators of genesis.
    added: Option<String>,
    grants: Vec<GrantEntry>,
    /// Its roles for encryption, derivation and secrets. Absent without any, so that such a client reads as in release 0.1.0.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    data_grants: Vec<DataGrantEntry>,
    /// Its second credentials.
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
