//! Lists clients, and reads public keys from arguments.

use symbolon_client::RemovedClient;
use symbolon_client::format::parse_public;
use symbolon_client::{Client, DataRole, Error};
use symbolon_files::public_key::split_opening;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::strict::{Opening, opening_of};
use symbolon_protocol::request::{Grant, Role};
use symbolon_protocol::state::records::ClientRecord;

use super::files;
use super::out::Done;

/// All clients, by name.
pub(crate) async fn all(client: &Client) -> Done<Vec<ClientRecord>> {
    Ok(client.all_clients().await?)
}

/// The role of a grant. What `client add --role backup` gave is shown by that name.
pub(crate) fn role_name(grant: &Grant, runs_backups: bool) -> &'static str {
    if runs_backups && grant.role == Role::Auditor && grant.keys == "*" { "backup" } else { grant.role.name() }
}

/// A role with what it covers. `delegator` covers nothing by itself.
pub(crate) fn held(role: &str, pattern: &str) -> String {
    if role == DataRole::Delegator.name() { role.to_owned() } else { format!("{role} on {pattern}") }
}

/// Whose identity it was, and who removed that client.
pub(crate) fn removal(RemovedClient { name, by, removed_ms, .. }: &RemovedClient) -> String {
    format!("this identity was that of client `{name}`, which {by} removed at {}", super::parse::rfc3339(*removed_ms))
}

/// Reads a public key that was given as text or in a file, with any parser.
pub(crate) fn read_public_key<K>(text: &str, parse: impl FnOnce(&[u8]) -> Result<K, String>) -> Done<K> {
    const HINT: &str = "give the public key in hexadecimal, or the path of its file";
    let bytes = files::key_or_file(text).map_err(|stop| stop.with_hint(HINT))?;
    let wrong = |error: String| {
        let message = format!("`{}` is not a public key: {error}", text.chars().take(80).collect::<String>());
        Error::new(ErrorCode::InvalidArgument, message).with_hint(HINT)
    };
    Ok(parse(&bytes).map_err(wrong)?)
}

/// The public key of an identity, as a user gave it.
pub(crate) struct GivenKey {
    pub(crate) key: PublicKey,
    /// The proof that it commits to an ML-DSA key, if it came with one.
    pub(crate) opening: Option<Opening>,
}

impl GivenKey {
    /// Reads a key that was given as text or in a file, which may be a pipe.
    pub(crate) fn read(text: &str) -> Done<Self> {
        read_public_key(text, |bytes| {
            let key = PublicKey::from_bytes(&parse_public(bytes).map_err(|error| error.to_string())?);
            Ok(Self::within(key.map_err(|error| error.to_string())?, bytes))
        })
    }

    /// A key that was parsed from these bytes.
    pub(crate) fn within(key: PublicKey, bytes: &[u8]) -> Self {
        let text = symbolon_files::text::decode(bytes).unwrap_or_default();
        let opening = split_opening(&text).1.and_then(|text| opening_of(text, &key));
        Self { key, opening }
    }

    /// In a strict cluster, refuses a key that may commit to no ML-DSA key. It could never act, and so could lock its
    /// client out.
    pub(crate) fn check_committing(&self, client: &Client) -> Done {
        if self.opening.is_some() || !client.trust().strictness().is_strict() {
            return Ok(());
        }
        let message = "this cluster is strict, and the public key alone does not show that it commits to an ML-DSA key";
        let hint = "give the .pub file of an identity from `symbolon identity new --strict`";
        Err(Error::new(ErrorCode::InvalidArgument, message).with_hint(hint).into())
    }
}
