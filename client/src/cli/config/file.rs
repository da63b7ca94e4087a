//! The configuration file. The comments on its fields are the descriptions in its JSON Schema.
//!
//! Values stay text here. They are parsed where they are used, with the parsers of the command line's options.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::{Deserialize, Serialize};
use symbolon_client::settings::Setting;
use symbolon_client::{KeyClass, KeyPurpose, Quorum};

use super::payload::Payload;

/// The only edition of the defaults. A later release that changes a default adds an edition.
pub(super) const EDITION: u32 = 1;

/// The rules of a Symbolon cluster, for `symbolon config plan` and `symbolon config apply`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "Symbolon cluster configuration")]
pub(super) struct File {
    /// The edition of the defaults for what the file does not state.
    #[schemars(extend("enum" = [EDITION]))]
    pub(super) edition: u32,
    /// The cluster's id, which `symbolon status` prints.
    pub(super) cluster: String,
    /// Whether `apply --prune` removes something only if `--plan` names the plan. It guards against a file that is cut short.
    pub(super) prune_needs_plan: Option<bool>,
    /// Tenants. Each owns the keys and secrets whose names begin with its name and a slash.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) tenants: Vec<String>,
    /// What `apply` creates unasked, and what new keys get.
    pub(super) defaults: Option<Defaults>,
    /// Cluster settings. A cluster without keys gets the recommended ones, unless they are stated here.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("propertyNames" = { "enum": Vec::from_iter(Setting::ALL.iter().map(|one| one.name())) }))]
    pub(super) settings: BTreeMap<String, bool>,
    /// The people who together can restore the backups.
    pub(super) custodians: Option<Custodians>,
    /// Clients, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) clients: BTreeMap<String, Client>,
    /// The clients in each group. Policies and approvals refer to groups.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) groups: BTreeMap<String, Vec<String>>,
    /// Cedar policies, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) policies: BTreeMap<String, Policy>,
    /// Who may log in, and what their sessions may do, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) login_roles: BTreeMap<String, LoginRole>,
    /// The rules that every key of a class must meet.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("propertyNames" = { "enum": KeyClass::ALL.map(KeyClass::name) }))]
    pub(super) classes: BTreeMap<String, Class>,
    /// Mounts of the agent's Vault API, by path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) mounts: BTreeMap<String, Mount>,
    /// Keys, by name. `apply` never deletes, rotates or re-creates one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) keys: BTreeMap<String, Key>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Defaults {
    /// Whether to create the key that signs the audit log. By default, only in a cluster without keys.
    pub(super) log_key: Option<bool>,
    /// Whether to create the key `secrets`, which protects secrets. By default, only in a cluster without keys.
    pub(super) secrets_key: Option<bool>,
    /// Whether new keys are included in backups, which takes custodians. Default: true.
    pub(super) backup: Option<bool>,
    /// The shortest time from the deletion of a new key until its shares are erased. Default: "7d".
    pub(super) min_deletion_wait: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Custodians {
    /// Custodians needed to restore; at least 2.
    pub(super) threshold: usize,
    /// How long a change of custodians, or the inclusion of an existing key, can be cancelled. Default: "1d".
    pub(super) delay: Option<String>,
    /// The custodians, by name.
    pub(super) members: BTreeMap<String, Custodian>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Custodian {
    /// The public file from `symbolon custodian new`, relative to this file. A new custodian needs it.
    pub(super) file: Option<String>,
    /// The fingerprint of that file.
    pub(super) fingerprint: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Client {
    /// The client's public key, as `symbolon connect` prints it. When it changes, the earlier one stops working at
    /// once.
    pub(super) public_key: String,
    /// The client's roles: "admin", "operator", "backup", or a role on keys or secrets, such as "signer=release/*".
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) roles: Vec<String>,
    /// The tenant that confines it.
    pub(super) tenant: Option<String>,
    /// The subjects that it logs in as. It cannot approve their requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) subjects: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Policy {
    /// The Cedar statements.
    pub(super) text: Option<String>,
    /// A file with the statements, relative to this file, in place of `text`.
    pub(super) file: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LoginRole {
    /// The credential that it takes.
    #[schemars(extend("enum" = ["jwt", "oidc", "kubernetes", "approle"]))]
    pub(super) method: String,
    /// The clients that may open sessions, usually agents. Each can act as any subject of this role.
    pub(super) brokers: Vec<String>,
    /// The token's `iss`.
    pub(super) issuer: Option<String>,
    /// The token's `aud`; for OIDC, the client id.
    pub(super) audience: Option<String>,
    /// The claim that names the subject in records. Default: "sub".
    pub(super) subject_claim: Option<String>,
    /// The roles of its sessions, such as "encrypter=orders".
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) roles: Vec<String>,
    /// The groups of its sessions in policies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) groups: Vec<String>,
    /// The tenant that confines its sessions.
    pub(super) tenant: Option<String>,
    /// How long a session lasts unless it is renewed. Default: "1h", or `max_ttl` if that is shorter.
    pub(super) ttl: Option<String>,
    /// How long a session lasts with renewals, at most "32d". Default: "24h", or `ttl` if that is longer.
    pub(super) max_ttl: Option<String>,
    /// The claims that a token must have, by name or JSON pointer, each with its allowed values; * is a wildcard.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) claims: BTreeMap<String, Vec<String>>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Class {
    /// The part of a key's holders that its threshold must reach.
    #[schemars(extend("enum" = Quorum::ALL.map(Quorum::name)))]
    pub(super) quorum: Option<String>,
    /// The laxest rules that a key of the class may have.
    pub(super) rules: Option<Rules>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Mount {
    /// The mount's engine.
    #[schemars(extend("enum" = ["kv", "transit", "pki", "ssh", "database"]))]
    pub(super) engine: String,
    /// kv: the versions that are kept of a secret, 1 to 16.
    pub(super) max_versions: Option<u32>,
    /// kv: whether a write must name the version that it replaces.
    pub(super) check_and_set: Option<bool>,
    /// kv: how long a version can be read after it was written, or "never" for no limit.
    pub(super) expire_after: Option<String>,
    /// pki and ssh: the key with which agents sign for the mount's roles.
    pub(super) key: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Key {
    /// The key's id, which `symbolon config show` writes. A key with an id is never created.
    pub(super) id: Option<String>,
    /// What it is for. Default: "sign".
    #[schemars(extend("enum" = KeyPurpose::ALL.map(KeyPurpose::name)))]
    pub(super) purpose: Option<String>,
    /// The algorithm of a signing key, such as "ed25519" (the default) or "ecdsa-p256".
    pub(super) suite: Option<String>,
    /// The size of an RSA key: 2048, 3072 (the default) or 4096.
    pub(super) bits: Option<u32>,
    /// Holders needed to use it. Default: what its class requires, or more than half; for RSA, half and at most 4.
    pub(super) threshold: Option<usize>,
    /// The number of its holders. Default: all nodes, at most seven.
    pub(super) holders: Option<usize>,
    /// Whether its versions resist a quantum computer; for the purposes "encrypt" and "derive".
    pub(super) post_quantum: Option<bool>,
    /// Holders that an attacker who breaks the curve must need, or "auto". It implies `post_quantum`. Each one above 1
    /// makes encryption and derivation need one more holder. Default: 1, and "auto" in a strict cluster.
    pub(super) quantum_threshold: Option<QuantumThreshold>,
    /// The key's class, whose rules it gets unless `rules` overrides them.
    #[schemars(extend("enum" = KeyClass::ALL.map(KeyClass::name)))]
    pub(super) class: Option<String>,
    /// Whether it is included in backups.
    pub(super) backup: Option<bool>,
    /// Whether deleting it is refused.
    pub(super) deletion_lock: Option<bool>,
    /// The shortest time from its deletion until its shares are erased.
    pub(super) min_deletion_wait: Option<String>,
    /// How long a version keeps signing after its rotation, or "never".
    pub(super) earlier_versions_sign: Option<String>,
    /// Whether those versions sign nothing but revocation lists.
    pub(super) only_crls: Option<bool>,
    /// The key's tags, which never change.
    pub(super) tags: Option<BTreeMap<String, String>>,
    /// The key's lifecycle and limits.
    pub(super) rules: Option<Rules>,
    /// What it signs. Default: any bytes.
    pub(super) payload: Option<Payload>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Rules {
    /// Interval between automatic share refreshes, or "never". Default: "30d".
    pub(super) refresh_every: Option<String>,
    /// Interval between automatic rotations, or "never".
    pub(super) rotate_every: Option<String>,
    /// Age at which a version expires, or "never".
    pub(super) max_age: Option<String>,
    /// How long a rotated version's signatures are accepted, or "never" for no limit.
    pub(super) grace: Option<String>,
    /// How far in advance to warn of an expiry or rotation. Default: "7d".
    pub(super) warn: Option<String>,
    /// How long a holder keeps using the key without a majority of the voters, "300ms" to "5m". Default: "1s".
    pub(super) max_staleness: Option<String>,
    /// Signing rounds: 1 uses precomputed nonces, 2 makes them for each request.
    #[schemars(extend("enum" = [1, 2]))]
    pub(super) rounds: Option<u8>,
    /// Signatures or encryptions per version, or "unlimited".
    pub(super) uses: Option<Limit>,
    /// Uses per minute and client, or "unlimited".
    pub(super) rate: Option<Limit>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "a number or \"unlimited\" is expected")]
pub(super) enum Limit {
    Number(i64),
    Text(String),
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "a number or \"auto\" is expected")]
pub(super) enum QuantumThreshold {
    Number(i64),
    Text(String),
}

impl std::fmt::Display for QuantumThreshold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Number(count) => count.fmt(f),
            Self::Text(text) => text.fmt(f),
        }
    }
}

pub(super) fn schema() -> schemars::Schema {
    SchemaSettings::draft07().into_generator().into_root_schema_for::<File>()
}

/// The values of a section, each as `NAME = VALUE`, for a diff.
pub(super) fn facts(section: &impl Serialize) -> Vec<String> {
    // Sections hold only text, booleans, and numbers that TOML has.
    let table = toml::Table::try_from(section).unwrap_or_default();
    let mut facts = Vec::new();
    for (name, value) in table {
        match value {
            toml::Value::Table(inner) => {
                facts.extend(inner.iter().map(|(field, value)| format!("{name}.{field} = {value}")));
            }
            value => facts.push(format!("{name} = {value}")),
        }
    }
    facts
}
