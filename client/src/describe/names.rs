//! What nodes, clients and public keys are called.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};
use ssh_key::HashAlg;
use symbolon_protocol::id::{Name, NodeId};
use symbolon_protocol::suite::VerifyingKey;

use crate::format::any::{to_spki_der, to_ssh};
use crate::transport::client::Client;

/// Items of a list that one message names.
pub const NAMED: usize = 8;

/// Formats the first items of a list, and counts the rest.
pub fn first_of(items: impl ExactSizeIterator<Item = impl ToString>) -> String {
    let more = items.len().saturating_sub(NAMED);
    let shown = Vec::from_iter(items.take(NAMED).map(|item| item.to_string())).join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}

/// All of these clients, or `nobody`.
pub fn names(names: &BTreeSet<Name>) -> String {
    if names.is_empty() {
        return "nobody".to_owned();
    }
    names.iter().map(Name::as_str).collect::<Vec<_>>().join(", ")
}

/// Names of nodes.
pub fn node_names(client: &Client, nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(|node| client.node_name(*node)).collect()
}

/// The SHA-256 of the SubjectPublicKeyInfo, or else of the raw key, and the fingerprint that SSH shows.
pub fn fingerprints(key: &VerifyingKey) -> (String, Option<String>) {
    let encoded = to_spki_der(key).unwrap_or_else(|_| key.as_bytes().to_vec());
    (hex::encode(Sha256::digest(encoded)), to_ssh(key).ok().map(|key| key.fingerprint(HashAlg::Sha256).to_string()))
}
