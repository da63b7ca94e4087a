//! Tokens and AWS access keys. Each maps to one client identity.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use ini::{Ini, ParseOption};
use sha2::{Digest as _, Sha256};
use symbolon_client::Error;
use symbolon_files::input::{SMALL_BYTES, read_text};
use symbolon_files::secret::{is_private, show_path};
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

use crate::backend::Backend;
use crate::config::ClientSettings;
use crate::misconfigured;

/// A shorter token can be guessed.
const SHORT_TOKEN: usize = 16;
const DEFAULT_ACCOUNT: &str = "000000000000";
const HINT: &str = "`symbolon-agent --init DIR` writes examples";

/// One profile of an AWS credentials file.
pub(crate) struct AccessKey {
    pub(crate) credentials: aws_credential_types::Credentials,
    pub(crate) account: String,
}

#[derive(Default)]
pub(crate) struct Credentials {
    /// By hash, so that the time of a lookup says nothing about a token.
    tokens: HashMap<[u8; 32], Arc<Backend>>,
    access_keys: HashMap<String, (AccessKey, Arc<Backend>)>,
}

impl Credentials {
    pub(crate) fn add(&mut self, client: &ClientSettings, backend: &Arc<Backend>) -> Result<(), Error> {
        let is_other = |before: Arc<Backend>| !Arc::ptr_eq(&before, backend);
        if let Some(path) = &client.token_file {
            for token in tokens(&read_secret(path)?).map_err(|problem| unusable(path, &problem))? {
                if token.len() < SHORT_TOKEN {
                    tracing::warn!("{} has a token of fewer than {SHORT_TOKEN} characters", show_path(path));
                }
                if self.tokens.insert(Sha256::digest(token).into(), Arc::clone(backend)).is_some_and(is_other) {
                    return Err(unusable(path, "another identity has one of its tokens"));
                }
            }
        }
        if let Some(path) = &client.aws_credentials {
            for key in access_keys(&read_secret(path)?).map_err(|problem| unusable(path, &problem))? {
                let (id, same) = (key.credentials.access_key_id().to_owned(), key.credentials.clone());
                let before = self.access_keys.insert(id, (key, Arc::clone(backend)));
                if before.is_some_and(|(key, backend)| key.credentials != same || is_other(backend)) {
                    return Err(unusable(path, "an access key id is given twice, with another secret or identity"));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn by_token(&self, token: &str) -> Option<&Backend> {
        self.tokens.get(&<[u8; 32]>::from(Sha256::digest(token))).map(Arc::as_ref)
    }

    pub(crate) fn by_access_key(&self, id: &str) -> Option<(&AccessKey, &Backend)> {
        self.access_keys.get(id).map(|(key, backend)| (key, backend.as_ref()))
    }

    /// The identities that have a token; at least one.
    pub(crate) fn require_token(&self, flag: &str) -> Result<Vec<Arc<Backend>>, Error> {
        let mut backends: Vec<_> = self.tokens.values().cloned().collect();
        backends.sort_by_key(Arc::as_ptr);
        backends.dedup_by_key(|backend| Arc::as_ptr(backend));
        if backends.is_empty() {
            return Err(misconfigured(format!("{flag} needs a token: give --token-file or --config"), HINT));
        }
        Ok(backends)
    }

    pub(crate) fn require_access_key(&self) -> Result<(), Error> {
        if self.access_keys.is_empty() {
            return Err(misconfigured("--aws needs an access key: give --aws-credentials or --config", HINT));
        }
        Ok(())
    }
}

/// Reads a text file, and warns if other users can too.
pub(crate) fn read_secret(path: &Path) -> Result<Zeroizing<String>, Error> {
    let text = read_text(path, SMALL_BYTES).map_err(|error| Error::file("read", path, &error))?;
    if path.metadata().is_ok_and(|file| file.is_file() && !is_private(path, file.mode())) {
        tracing::warn!("other users may read {}: chmod 600 it", show_path(path));
    }
    Ok(Zeroizing::new(text))
}

fn unusable(path: &Path, problem: &str) -> Error {
    Error::new(ErrorCode::LocalFile, format!("cannot use {}: {problem}", show_path(path))).with_hint(HINT)
}

fn tokens(text: &str) -> Result<Vec<&str>, String> {
    let mut tokens = Vec::new();
    for (line, number) in text.lines().map(str::trim).zip(1_usize..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if !line.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("line {number} is no token: that is printable ASCII without spaces"));
        }
        tokens.push(line);
    }
    if tokens.is_empty() { Err("it has no token".to_owned()) } else { Ok(tokens) }
}

/// Profiles without an access key, such as those that assume a role, are skipped.
fn access_keys(text: &str) -> Result<Vec<AccessKey>, String> {
    let options = ParseOption { enabled_quote: false, enabled_escape: false, ..ParseOption::default() };
    let text = Zeroizing::new(symbolon_files::text::tidy(text));
    // The parser's message may quote a secret.
    let file = Ini::load_from_str_opt(&text, options).map_err(|_| "it is not an AWS credentials file")?;
    let mut keys = Vec::new();
    for (_, profile) in &file {
        let get = |name: &str| {
            profile
                .iter()
                .find(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_empty())
                .map(|(_, value)| value)
        };
        let (id, secret) = match (get("aws_access_key_id"), get("aws_secret_access_key")) {
            (Some(id), Some(secret)) => (id, secret),
            (None, None) => continue,
            _ => return Err("a profile has only one of `aws_access_key_id` and `aws_secret_access_key`".to_owned()),
        };
        if [id, secret].iter().any(|value| value.contains(|c: char| c.is_whitespace() || matches!(c, '"' | '\''))) {
            return Err(
                "an access key has a quote or a space: write it bare, and comments on lines of their own".to_owned()
            );
        }
        let account = get("aws_account_id").unwrap_or(DEFAULT_ACCOUNT).to_owned();
        if account.len() != DEFAULT_ACCOUNT.len() || !account.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err("`aws_account_id` has 12 digits".to_owned());
        }
        let token = get("aws_session_token").map(str::to_owned);
        keys.push(AccessKey {
            credentials: aws_credential_types::Credentials::new(id, secret, token, None, "file"),
            account,
        });
    }
    if keys.is_empty() { Err("no profile has an `aws_access_key_id`".to_owned()) } else { Ok(keys) }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_token_file_has_one_token_on_each_line() {
        assert_eq!(tokens("# old\r\n s.one \r\n\r\ntwo").unwrap(), ["s.one", "two"]);
        assert_eq!(tokens("\n# none\n").unwrap_err(), "it has no token");
        assert!(tokens("one\nexport TOKEN=two").unwrap_err().starts_with("line 2 "));
    }

    #[test]
    fn every_profile_with_an_access_key_counts() {
        let file = "[default]\naws_access_key_id=A\naws_secret_access_key = a+/=\n; note\n[role]\nrole_arn = x\n\
            [other]\n  AWS_ACCESS_KEY_ID = B\n  aws_secret_access_key = b\n  aws_account_id = 123456789012\n";
        let keys = access_keys(file).unwrap();
        let found: Vec<_> =
            keys.iter().map(|key| (key.credentials.secret_access_key(), key.account.as_str())).collect();
        assert_eq!(found, [("a+/=", DEFAULT_ACCOUNT), ("b", "123456789012")]);
        for bad in [
            "",
            "hunter2",
            "[a]\naws_access_key_id = A\naws_secret_access_key = hunter2 # old",
            "[default]\naws_access_key_id = A\naws_secret_access_key =",
        ] {
            assert!(access_keys(bad).is_err_and(|problem| !problem.contains("hunter2")), "{bad}");
        }
    }
}
