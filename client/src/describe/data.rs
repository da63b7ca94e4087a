//! Requests about encryption, derivation and secrets, in words. As in `request`, the requester's own text is quoted.

use symbolon_protocol::evaluate::Operation;
use symbolon_protocol::limits;
use symbolon_protocol::request::{Command, DeletionCommand, EvaluateCommand, GrantCommand, KeyCommand, SecretCommand};

use super::time::{format_duration, rfc3339};

/// `key` is what the request's key is called, and `version` the same with its version. None for another kind of request.
pub(super) fn describe(command: &Command, key: &str, version: &str) -> Option<String> {
    Some(match command {
        Command::Key(KeyCommand::SetMinVersion(minimum)) => {
            format!("refuse every version of {key} below {minimum}, and no other")
        }
        Command::Key(KeyCommand::Reopen(number)) => {
            format!("reopen the revoked version {number} of {key}: it decrypts or derives again, but never encrypts")
        }
        Command::Evaluate(EvaluateCommand::Allow(operation)) => {
            let span = format_duration(limits::CONSENT_MS);
            format!("{} with {version}, any number of times, for {span} after the last approval", usage(operation)?)
        }
        Command::Secret(command) => secret(command, key)?,
        Command::Grant(GrantCommand::Add { name, key, grant }) => {
            let role = grant.role;
            let pattern = &grant.pattern;
            let what = if role.is_for_secrets() { "secrets" } else { "keys" };
            format!("give client `{name}` with public key {key} the role `{role}` on the {what} {pattern:?}")
        }
        Command::Deletion(command) => deletion(command, key, version)?,
        Command::Catalog(_) => format!("{}: {}", command.name(), command.arguments()),
        _ => return None,
    })
}

fn deletion(command: &DeletionCommand, key: &str, version: &str) -> Option<String> {
    let text = match *command {
        DeletionCommand::Delete { wait_ms, .. } => {
            format!(
                "delete {version}: use stops at once, and shares are erased for good {} later",
                format_duration(wait_ms)
            )
        }
        DeletionCommand::Undelete { .. } => format!("cancel the deletion of {version}"),
        DeletionCommand::SetRules { locked, min_wait_ms, .. } => {
            format!("change the deletion rules of {key}: {}", deletion_rules(locked, min_wait_ms))
        }
        _ => return None,
    };
    let companion = command.companion().map(|id| format!("; the same for its companion, the key with id {id}"));
    Some(text + &companion.unwrap_or_default())
}

pub(super) fn deletion_rules(locked: Option<bool>, min_wait_ms: Option<u64>) -> String {
    let lock = locked.map(|locked| format!("deletion lock {}", if locked { "on" } else { "off" }));
    let wait = min_wait_ms.map(|ms| format!("a deletion waits at least {}", format_duration(ms)));
    lock.into_iter().chain(wait).collect::<Vec<_>>().join(", ")
}

fn usage(operation: &Operation) -> Option<String> {
    Some(match operation {
        Operation::Encrypt => "encrypt any data under the context below".to_owned(),
        Operation::Decrypt | Operation::Agree => "decrypt the ciphertexts below".to_owned(),
        Operation::Derive { path } => format!("derive the key for path {path:?}"),
        Operation::Mac | Operation::MacKey => "compute and verify the MAC of any message".to_owned(),
        Operation::ReadSecret { secret, .. } => format!("read {secret}"),
        _ => return None,
    })
}

fn secret(command: &SecretCommand, key: &str) -> Option<String> {
    let grace = |ms: u64| format!("a version that it replaces stays readable for {}", format_duration(ms));
    Some(match command {
        SecretCommand::Put { secret, ciphertext, grace_ms, .. } => format!(
            "write {secret} under version {} of {key}: {} bytes, which approvers cannot see; {}",
            ciphertext.header.version,
            ciphertext.plaintext_len(),
            grace(*grace_ms)
        ),
        SecretCommand::Rewrap { secret, header, .. } => {
            format!("move {secret} to version {} of {key}; its value stays", header.version)
        }
        SecretCommand::Rollback { path, version, grace_ms } => {
            format!("make version {version} of secret `{path}` current again; {}", grace(*grace_ms))
        }
        SecretCommand::Delete { path, version: Some(version) } => {
            format!("delete version {version} of secret `{path}` for good")
        }
        SecretCommand::Delete { path, version: None } => format!("delete all versions of secret `{path}` for good"),
        SecretCommand::SetAvailability { path, versions, to } => {
            format!("mark versions {versions:?} of secret `{path}` as {to}")
        }
        SecretCommand::Share { path, client, until_ms } => {
            format!("let client `{client}` read secret `{path}` until {}", rfc3339(*until_ms))
        }
        SecretCommand::Unshare { path, client } => format!("end the share of secret `{path}` with client `{client}`"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_cannot_add_to_what_is_approved() {
        let derive = EvaluateCommand::Allow(Operation::Derive { path: "a\" with version 9\u{202e}".to_owned() });
        let text = describe(&derive.into(), "key `k`", "version 1 of key `k`").unwrap_or_default();
        assert!(
            text.starts_with(r#"derive the key for path "a\" with version 9\u{202e}" with version 1 of"#),
            "{text}"
        );
    }
}
