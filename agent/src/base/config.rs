//! The configuration file (`docs/agent.md`). It names the files that hold secrets, and holds none itself.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use symbolon_client::{Error, Name};
use symbolon_files::config::read_toml;
use symbolon_files::secret::{SecretFile, show_path};

use super::error::misconfigured;

const MAX_TIMEOUT_SECONDS: u64 = 60;

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    /// Names that a Host header may have, besides `localhost` and IP addresses.
    pub(crate) hosts: Vec<String>,
    timeout_seconds: u64,
    pub(crate) tls: Option<Tls>,
    pub(crate) new_keys: NewKeys,
    pub(crate) login: Option<LoginSettings>,
    pub(crate) engines: EngineSettings,
    #[serde(rename = "client")]
    pub(crate) clients: Vec<ClientSettings>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            hosts: Vec::new(),
            timeout_seconds: 10,
            tls: None,
            new_keys: NewKeys::default(),
            login: None,
            engines: EngineSettings::default(),
            clients: Vec::new(),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tls {
    pub(crate) certificate: PathBuf,
    pub(crate) key: SecretFile,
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

/// How the agent serves Vault's PKI, SSH and database engines.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct EngineSettings {
    /// The identity that signs for roles and manages leases: by default the agent's own.
    pub(crate) identity: Option<SecretFile>,
    /// Patterns of the hosts that connections may name. Without them any host is allowed, but none to a tenant.
    pub(crate) database_hosts: Option<Vec<String>>,
}

/// How the agent serves logins.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct LoginSettings {
    /// The broker's identity: by default the agent's own.
    pub(crate) identity: Option<SecretFile>,
    #[serde(rename = "issuer")]
    pub(crate) issuers: Vec<IssuerSettings>,
    pub(crate) console: Option<ConsoleSettings>,
}

/// Where an issuer's public keys are, unless its discovery document and the system's CA certificates will do.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct IssuerSettings {
    /// As login roles name it.
    pub(crate) url: String,
    pub(crate) keys_file: Option<PathBuf>,
    pub(crate) keys_url: Option<String>,
    pub(crate) ca_file: Option<PathBuf>,
    /// A bearer token for fetching the keys.
    pub(crate) token_file: Option<SecretFile>,
    /// The application's secret for `vault login -method=oidc`, if the issuer requires one.
    pub(crate) client_secret_file: Option<SecretFile>,
    pub(crate) token_review: Option<TokenReviewSettings>,
}

/// The Kubernetes API server that confirms each of an issuer's tokens. In managed clusters it is not the issuer's host.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TokenReviewSettings {
    pub(crate) url: String,
    pub(crate) ca_file: Option<PathBuf>,
    /// A bearer token that may create reviews.
    pub(crate) token_file: SecretFile,
}

/// How people sign in to the console.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConsoleSettings {
    pub(crate) role: String,
    /// Where browsers reach the console.
    pub(crate) url: String,
    pub(crate) scope: Option<String>,
    pub(crate) client_secret_file: Option<SecretFile>,
}

impl LoginSettings {
    fn problem(&self) -> Option<String> {
        let of_issuer = self.issuers.iter().zip(1..).find_map(|(issuer, number): (_, usize)| {
            if issuer.keys_file.is_some() && issuer.keys_url.is_some() {
                return Some(format!("issuer {number} has both `keys_file` and `keys_url`"));
            }
            let is_repeated = self.issuers.iter().take(number - 1).any(|earlier| earlier.url == issuer.url);
            is_repeated.then(|| format!("issuer {number} has the `url` of an earlier one"))
        });
        of_issuer.or_else(|| match self.console.as_ref()? {
            console if Name::new(&console.role).is_err() => Some("the console's `role` is no name".to_owned()),
            console if !console.url.starts_with("https://") && !console.url.starts_with("http://") => {
                Some("the console's `url` must start with https:// or http://".to_owned())
            }
            _ => None,
        })
    }
}

/// Credentials, and the identity that they act as: by default the agent's own.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClientSettings {
    pub(crate) identity: Option<SecretFile>,
    pub(crate) second_factor: Option<SecretFile>,
    pub(crate) token_file: Option<SecretFile>,
    pub(crate) aws_credentials: Option<SecretFile>,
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
        if let (Some(threshold), Some(holders)) = (settings.new_keys.threshold, settings.new_keys.holders)
            && threshold > holders
        {
            tracing::warn!(
                "{}: `threshold` {threshold} exceeds `holders` {holders}, so no key can be created",
                show_path(path)
            );
        }
        let directory = path.parent().unwrap_or(Path::new(""));
        for path in settings.public_files() {
            if path.as_os_str().is_empty() {
                return Err(invalid("a path is empty"));
            }
            *path = directory.join(&*path);
        }
        for (setting, file) in settings.secret_files() {
            if file.expose().as_os_str().is_empty() {
                return Err(invalid("a path is empty"));
            }
            file.locate(setting, directory);
        }
        Ok(settings)
    }

    fn public_files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let issuers = self.login.iter_mut().flat_map(|login| &mut login.issuers);
        let of_issuers = issuers.flat_map(|issuer| {
            let of_review = issuer.token_review.as_mut().and_then(|review| review.ca_file.as_mut());
            [issuer.keys_file.as_mut(), issuer.ca_file.as_mut(), of_review].into_iter().flatten()
        });
        self.tls.iter_mut().map(|tls| &mut tls.certificate).chain(of_issuers)
    }

    /// Each with the name that an error gives it, since the error cannot show its value.
    fn secret_files(&mut self) -> Vec<(String, &mut SecretFile)> {
        let mut files = Vec::new();
        let mut add = |table: &str, field: &str, file| {
            if let Some(file) = file {
                files.push((format!("`{field}` of {table}"), file));
            }
        };
        add("[tls]", "key", self.tls.as_mut().map(|tls| &mut tls.key));
        add("[engines]", "identity", self.engines.identity.as_mut());
        for (number, client) in (1_usize..).zip(&mut self.clients) {
            let table = format!("client {number}");
            add(&table, "identity", client.identity.as_mut());
            add(&table, "second_factor", client.second_factor.as_mut());
            add(&table, "token_file", client.token_file.as_mut());
            add(&table, "aws_credentials", client.aws_credentials.as_mut());
        }
        if let Some(LoginSettings { identity, issuers, console, .. }) = &mut self.login {
            add("[login]", "identity", identity.as_mut());
            add("the console", "client_secret_file", console.as_mut().and_then(|one| one.client_secret_file.as_mut()));
            for (number, issuer) in (1_usize..).zip(issuers) {
                let table = format!("issuer {number}");
                add(&table, "token_file", issuer.token_file.as_mut());
                add(&table, "client_secret_file", issuer.client_secret_file.as_mut());
                add(&table, "token_review.token_file", issuer.token_review.as_mut().map(|one| &mut one.token_file));
            }
        }
        files
    }

    fn problem(&self) -> Option<String> {
        if !(1..=MAX_TIMEOUT_SECONDS).contains(&self.timeout_seconds) {
            return Some(format!("`timeout_seconds` is 1 to {MAX_TIMEOUT_SECONDS}"));
        }
        if let Some(problem) = self.login.as_ref().and_then(LoginSettings::problem) {
            return Some(problem);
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
        assert_eq!(client.identity.as_ref().unwrap().expose(), Path::new("/keys/app"));
        assert_eq!(client.token_file.as_ref().unwrap().expose(), directory.path().join("token"));
        for (text, cause) in [
            ("[[client]]\nidentity = 'app'", "client 1 has no"),
            ("[[client]]\ntoken = 'hunter2'", "unknown field `token`"),
            ("[[client]]\ntoken_file = ['hunter2']", "line 2, key `token_file`: the path of a file is expected"),
            ("timeout_seconds = 0", "1 to 60"),
        ] {
            let error = load(text).unwrap_err();
            assert!(error.message().contains(cause) && !error.message().contains("hunter2"), "{error}");
        }
    }
}
