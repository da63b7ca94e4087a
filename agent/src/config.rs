//! The configuration file (`docs/agent.md`). It names the files that hold secrets, and holds none itself.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use symbolon_client::Error;
use symbolon_files::config::read_toml;
use symbolon_files::secret::show_path;

use crate::misconfigured;

const MAX_TIMEOUT_SECONDS: u64 = 60;

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    /// Names that a Host header may have, besides `localhost` and IP addresses.
    pub(crate) hosts: Vec<String>,
    timeout_seconds: u64,
    pub(crate) tls: Option<Tls>,
    pub(crate) new_keys: NewKeys,
    #[serde(rename = "client")]
    pub(crate) clients: Vec<ClientSettings>,
}

impl Default for Settings {
    fn default() -> Self {
        Self { hosts: Vec::new(), timeout_seconds: 10, tls: None, new_keys: NewKeys::default(), clients: Vec::new() }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tls {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

/// How keys are created, since no other protocol can say.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NewKeys {
    pub(crate) threshold: Option<usize>,
    pub(crate) holders: Option<usize>,
    /// Include them in backups, if the cluster has custodians.
    pub(crate) backup: bool,
    /// Create and rotate them while holders are down.
    pub(crate) allow_degraded: bool,
}

impl Default for NewKeys {
    fn default() -> Self {
        Self { threshold: None, holders: None, backup: true, allow_degraded: false }
    }
}

/// Credentials, and the identity that they act as: by default the agent's own.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClientSettings {
    pub(crate) identity: Option<PathBuf>,
    pub(crate) second_factor: Option<PathBuf>,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) aws_credentials: Option<PathBuf>,
}

impl ClientSettings {
    pub(crate) const fn has_credentials(&self) -> bool {
        self.token_file.is_some() || self.aws_credentials.is_some()
    }
}

impl Settings {
    /// Paths in the file are relative to it.
    pub(crate) fn load(path: &Path) -> Result<Self, Error> {
        let mut settings: Self = read_toml(path).map_err(|error| Error::file("read", path, &error))?;
        let invalid =
            |problem: &str| misconfigured(format!("{}: {problem}", show_path(path)), "correct the configuration file");
        settings.problem().map_or(Ok(()), |problem| Err(invalid(&problem)))?;
        let directory = path.parent().unwrap_or(Path::new(""));
        let tls = settings.tls.iter_mut().flat_map(|tls| [&mut tls.certificate, &mut tls.key]);
        let clients = settings.clients.iter_mut().flat_map(|client| {
            [&mut client.identity, &mut client.second_factor, &mut client.token_file, &mut client.aws_credentials]
        });
        for file in tls.chain(clients.flatten()) {
            if file.as_os_str().is_empty() {
                return Err(invalid("a path is empty"));
            }
            *file = directory.join(&*file);
        }
        Ok(settings)
    }

    fn problem(&self) -> Option<String> {
        if !(1..=MAX_TIMEOUT_SECONDS).contains(&self.timeout_seconds) {
            return Some(format!("`timeout_seconds` is 1 to {MAX_TIMEOUT_SECONDS}"));
        }
        self.clients.iter().zip(1..).find_map(|(client, number): (_, usize)| match client {
            _ if !client.has_credentials() => Some(format!("client {number} has no `token_file` or `aws_credentials`")),
            ClientSettings { identity: None, second_factor: Some(_), .. } => {
                Some(format!("client {number} has a `second_factor` but no `identity`"))
            }
            _ => None,
        })
    }

    /// The deadline of one request to the cluster.
    pub(crate) const fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn paths_are_relative_to_the_file_and_mistakes_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("agent.toml");
        let load = |text: &str| std::fs::write(&path, text).map(|()| Settings::load(&path)).unwrap();
        let client = &load("[[client]]\nidentity = '/keys/app'\ntoken_file = 'token'").unwrap().clients[0];
        assert_eq!(client.identity.as_deref(), Some(Path::new("/keys/app")));
        assert_eq!(client.token_file, Some(directory.path().join("token")));
        for (text, cause) in [
            ("[[client]]\nidentity = 'app'", "client 1 has no"),
            ("[[client]]\ntoken = 'hunter2'", "unknown field `token`"),
            ("timeout_seconds = 0", "1 to 60"),
        ] {
            let error = load(text).unwrap_err();
            assert!(error.message().contains(cause) && !error.message().contains("hunter2"), "{error}");
        }
    }
}
