//! Keeps secrets that were passed in place of a path out of messages, and those in memory out of core dumps.
//!
//! Whatever names a secret's file is a [`SecretFile`]. For other paths, such as a genesis file's, [`show_path`] recognises the usual
//! forms of keys.

mod file;
mod memory;

use std::path::Path;

pub use self::file::{Missing, SecretFile};
pub use self::memory::{protect_memory, run_protected};

/// What a message shows in place of a secret.
pub const HIDDEN: &str = "(value hidden: it looks like a secret, but the path of a file is expected)";

/// How the first line of an identity file begins, in every version.
pub const IDENTITY_MARK: &str = "symbolon-identity-v";

/// The same for a node's identity file that is sealed.
pub const SEALED_IDENTITY_MARK: &str = "symbolon-sealed-identity-v";

/// First line of an identity file.
pub const IDENTITY_HEADER: &str = "symbolon-identity-v1";

/// First line of the file of an identity that commits to an ML-DSA key, as a strict cluster needs.
pub const COMMITTING_IDENTITY_HEADER: &str = "symbolon-identity-v2";

/// First line of a node's identity file that is sealed.
pub const SEALED_IDENTITY_HEADER: &str = "symbolon-sealed-identity-v1";

/// First line of a node's identity file that is sealed, if the identity commits to an ML-DSA key.
pub const SEALED_COMMITTING_IDENTITY_HEADER: &str = "symbolon-sealed-identity-v2";

/// Shortest run of hexadecimal or base64 characters that is treated as key material.
const ENCODED_CHARS: usize = 32;

/// Whether a text holds an identity, a private key as PEM, JWK or age identity, or a webhook secret.
#[must_use]
pub fn contains_secret(text: &str) -> bool {
    let key_follows = |marker: &str| {
        text.split(marker).skip(1).any(|rest| {
            let rest = rest.trim_start().trim_start_matches("\\r").trim_start_matches("\\n");
            rest.chars().take_while(|c| is_encoded(*c)).count() >= ENCODED_CHARS && !Path::new(text).exists()
        })
    };
    // In the oldest PEM form of an encrypted key, headers come before the base64.
    ["PRIVATE KEY-----", IDENTITY_HEADER, COMMITTING_IDENTITY_HEADER, "whsec_", "AGE-SECRET-KEY-", "AGE-SECRET-KEY-PQ-"]
        .into_iter()
        .any(key_follows)
        || text.contains("Proc-Type: 4,ENCRYPTED")
        || (text.contains(r#""kty""#) && text.contains(r#""d":"#))
}

fn is_encoded(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=')
}

/// Whether a path is really the content of a secret file, a bare seed or the base64 of either.
#[must_use]
pub fn is_secret(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let word = text.trim();
    let is_bare_key = word.len() >= ENCODED_CHARS
        && word.chars().all(|c| is_encoded(c) || matches!(c, '\r' | '\n'))
        && !is_anchored(path);
    let is_aws_profile = text.to_ascii_lowercase().contains("aws_secret_access_key") && text.contains('=');
    contains_secret(&text) || is_bare_key || is_aws_profile
}

/// A path for a message, or [`HIDDEN`] if it [is a secret](is_secret).
#[must_use]
pub fn show_path(path: &Path) -> String {
    if is_secret(path) { HIDDEN.to_owned() } else { crate::escape::line(&path.to_string_lossy()) }
}

/// Whether a path, or a directory that it names, exists: evidence that it is a path and not a passphrase.
#[must_use]
pub fn is_anchored(path: &Path) -> bool {
    path.ancestors().any(|part| part.file_name().is_some() && part.exists())
}

/// Whether a secret file's mode keeps other users from it.
///
/// systemd grants a service its credentials through an access control list, whose mask shows as read permission for the
/// group. So that one bit is allowed under `$CREDENTIALS_DIRECTORY`.
#[must_use]
pub fn is_private(path: &Path, mode: u32) -> bool {
    let is_credential = || {
        let directory = Path::new(&std::env::var_os("CREDENTIALS_DIRECTORY")?).canonicalize().ok()?;
        Some(path.canonicalize().ok()?.starts_with(directory))
    };
    mode & 0o077 == 0 || (mode & 0o077 == 0o040 && is_credential() == Some(true))
}

/// Refuses a command line that holds a secret, before an argument parser can echo it.
///
/// # Errors
/// A message that does not repeat the secret.
pub fn check_arguments() -> Result<(), &'static str> {
    // Joined, because an unquoted `$(cat FILE)` arrives as several arguments.
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|one| one.to_string_lossy().into_owned()).collect();
    if contains_secret(&arguments.join(" ")) {
        return Err("an argument holds a private key or secret (not shown), but the path of a file is expected");
    }
    Ok(())
}

/// Removes from a message every secret that a `SYMBOLON_*` variable holds.
#[must_use]
pub fn redact(message: &str) -> String {
    let ours = std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"SYMBOLON_"));
    let secrets = ours.map(|(_, value)| value.to_string_lossy().into_owned()).filter(|value| contains_secret(value));
    secrets.fold(message.to_owned(), |message, secret| {
        // A message may hold the value in part, or with its line breaks escaped.
        let pieces = secret.split(|c| !is_encoded(c)).filter(|piece| piece.len() >= ENCODED_CHARS / 2);
        pieces.fold(message.replace(&secret, HIDDEN), |message, piece| message.replace(piece, "(hidden)"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_and_paths_are_shown() {
        let seed = "9d61".repeat(16);
        for secret in [
            format!("{IDENTITY_HEADER}\n{seed}\n"),
            format!("{COMMITTING_IDENTITY_HEADER}\n{seed}\n"),
            format!("/tmp/{IDENTITY_HEADER}\\n{seed}"),
            format!("-----BEGIN OPENSSH PRIVATE KEY-----\n{seed}"),
            format!("whsec_{seed}"),
            format!("AGE-SECRET-KEY-1{seed}"),
            format!(r#"{{"kty":"OKP","d":"{seed}"}}"#),
            format!("c3lt/{seed}=="),
            seed.clone(),
        ] {
            assert_eq!(show_path(Path::new(&secret)), HIDDEN, "{secret}");
        }
        for path in ["id.key", "whsec_file", IDENTITY_HEADER, &format!("/tmp/{seed}"), &format!("{seed}.sig")] {
            assert_eq!(show_path(Path::new(path)), path);
        }
    }
}
