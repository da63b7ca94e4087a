//! Questions to the policies as people put them. The path of a secret or a derived key is the attribute `path`.

use std::collections::BTreeMap;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::Name;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::policy::is_about_key;
use symbolon_protocol::purpose::KeyPurpose;

use crate::access::policies::Question;
use crate::base::clock::now_ms;
use crate::base::error::Error;
use crate::data::secrets::{DEFAULT_KEY, SecretPath};
use crate::transport::client::Client;

/// An action as policies name it. People may write hyphens for its blanks.
pub fn action(text: &str) -> String {
    text.replace('-', " ")
}

/// Whether the action is on one secret.
pub fn is_about_secret(action: &str) -> bool {
    action.ends_with(" secret") && is_about_key(action).is_some()
}

/// The path that an action takes; none for one that takes none.
pub fn path<'a>(action: &str, attributes: &'a BTreeMap<String, String>) -> Result<Option<&'a str>, Error> {
    if action != "derive" && !is_about_secret(action) {
        return Ok(None);
    }
    let hint = "add --context path=PATH, or in a file of expectations context = { path = \"PATH\" }";
    let missing = || Error::new(ErrorCode::InvalidArgument, format!("`{action}` takes a path")).with_hint(hint);
    Ok(Some(attributes.get("path").ok_or_else(missing)?))
}

/// The key that protects a new secret.
pub fn default_key() -> Result<Name, Error> {
    Ok(Name::new(DEFAULT_KEY).map_err(Refusal::from)?)
}

/// Policies see the stored form of a path, so a question must give that.
fn stored(path: &str) -> Result<SecretPath, Error> {
    SecretPath::new(path).map_err(|invalid| {
        let error = Error::from(Refusal::from(invalid));
        match SecretPath::new(&crate::base::secret_names::encode_typed_path(path)) {
            Ok(stored) => error.with_hint(format!("policies see the stored form of this path: give path={stored}")),
            Err(_) => error,
        }
    })
}

/// Fills in the key and the time of a question about a secret, unless it has them.
pub async fn completed(client: &Client, mut question: Question) -> Result<Question, Error> {
    let Some(path) = path(&question.action, &question.context)?.filter(|_| is_about_secret(&question.action)) else {
        return Ok(question);
    };
    if question.key.is_none() {
        question.key = match client.show_secret(&stored(path)?).await {
            Ok(mut secret) => secret.record.key().and_then(|key| secret.keys.remove(&key)),
            Err(error) if error.code() == ErrorCode::NotFound => Some(default_key()?),
            Err(error) => return Err(error.with_hint("name the secret's key with --key")),
        };
    }
    // Shares end by the holders' clocks, which state time can trail by a minute.
    question.at_ms.get_or_insert_with(now_ms);
    Ok(question)
}

/// Whether a suspension overrides what policies decide. A suspended administrator can still help to shut a thief out.
pub async fn is_suspended(client: &Client, question: &Question) -> Result<bool, Error> {
    let stays_open = ["suspend client", "remove client", "dismiss"].contains(&question.action.as_str());
    Ok(!stays_open && client.suspended_clients().await?.iter().any(|one| one.client == question.client))
}

/// Why nobody can use the question's key like this, whatever policies say.
pub async fn obstacle(client: &Client, Question { action, key, .. }: &Question) -> Option<String> {
    let (purposes, needs_active): (&[KeyPurpose], _) = match action.as_str() {
        "sign" => (&[KeyPurpose::Sign], true),
        "encrypt" | "write secret" => (&[KeyPurpose::Encrypt], true),
        "decrypt" => (&[KeyPurpose::Encrypt, KeyPurpose::Agree], false),
        "read secret" => (&[KeyPurpose::Encrypt], false),
        "derive" | "mac" => (&[KeyPurpose::Derive], false),
        _ => return None,
    };
    let name = key.as_ref()?;
    // Not everybody who asks about a key may see it.
    let key = client.peek_key(name).await.ok()?;
    let current = key.view.current.and_then(|current| key.view.version(current));
    let why = match current.map(|version| version.state) {
        _ if !purposes.contains(&key.purpose()) => format!("has purpose `{}`", key.purpose()),
        Some(state) if state == KeyState::Suspended || (needs_active && state != KeyState::Active) => {
            format!("is {state}")
        }
        _ => return None,
    };
    Some(format!("key `{name}` {why}: it cannot {action}, regardless of permissions"))
}
