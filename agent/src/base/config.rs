//! The configuration file (`docs/agent.md`). It names the files that hold secrets, and holds none itself.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use symbolon_client::oidc::{ClientAuth, Web};
use symbolon_client::{Error, Name};
use symbolon_files::config::read_toml;
use symbolon_files::secret::{SecretFile, show_path};
use symbolon_protocol::payload::Pattern;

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

/// How an issuer is reached, unless its discovery document and the system's CA certificates will do.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct IssuerSettings {
    /// As login roles or auth mounts name it.
    pub(crate) url: String,
    pub(crate) keys_file: Option<PathBuf>,
    pub(crate) keys_url: Option<String>,
    pub(crate) ca_file: Option<PathBuf>,
    /// The CA certificates that an auth mount gives.
    #[serde(skip)]
    pub(crate) ca_pem: Option<String>,
    pub(crate) proxy: Option<String>,
    /// A bearer token for fetching the keys, or for the reviews of a Kubernetes auth mount.
    pub(crate) token_file: Option<SecretFile>,
    /// The application's secret for `vault login -method=oidc`, if the issuer requires one.
    pub(crate) client_secret_file: Option<SecretFile>,
    pub(crate) client_auth: Option<ClientAuth>,
    /// For an owner: the only application that it may name, and so the one that the secret belongs to.
    pub(crate) client_id: Option<String>,
    /// Patterns of the login roles that this entry is for. Without any, it is for all that no other entry names.
    #[serde(default)]
    pub(crate) roles: Vec<String>,
    /// The only path below `auth/` at which those roles take Vault's logins.
    pub(crate) mount: Option<String>,
    /// The role of a login that names none.
    pub(crate) default_role: Option<String>,
    pub(crate) scope: Option<String>,
    /// Audiences that count as that of a role.
    #[serde(default)]
    pub(crate) other_audiences: Vec<String>,
    pub(crate) token_review: Option<TokenReviewSettings>,
}

impl IssuerSettings {
    /// A client that trusts the issuer's CA.
    pub(crate) fn web(&self) -> Web {
        let trusting = Web::trusting(self.ca_file.as_deref());
        Web { authorities_pem: self.ca_pem.clone(), proxy: self.proxy.clone(), ..trusting }
    }

    fn is_for_login_roles(&self) -> bool {
        !self.roles.is_empty()
            || !self.other_audiences.is_empty()
            || self.token_review.is_some()
            || [&self.mount, &self.default_role, &self.scope].into_iter().any(Option::is_some)
    }

    /// Whether both have one `url`, but are different servers, as Kubernetes clusters with the default issuer are.
    fn is_namesake_of(&self, other: &Self) -> bool {
        let reviewers = [self, other].map(|one| one.token_review.as_ref().map(|review| &review.url));
        self.url.trim_end_matches('/') == other.url.trim_end_matches('/')
            && (self.keys_file != other.keys_file
                || self.keys_url != other.keys_url
                || matches!(reviewers, [Some(one), Some(another)] if one != another))
    }

    fn problem(&self) -> Option<&'static str> {
        let proxies = [self.proxy.as_ref(), self.token_review.as_ref().and_then(|review| review.proxy.as_ref())];
        // Nothing is sent.
        let is_proxy =
            |proxy: &String| Web { proxy: Some(proxy.clone()), ..Web::default() }.receiver("http://localhost").is_ok();
        Some(match self {
            Self { keys_file: Some(_), keys_url: Some(_), .. } => "has both `keys_file` and `keys_url`",
            _ if !proxies.into_iter().flatten().all(is_proxy) => {
                "has a `proxy` that is not http://HOST:PORT, without a name or password"
            }
            _ if self.roles.iter().any(|pattern| Pattern::new(pattern).is_err()) => "has an invalid pattern in `roles`",
            Self { scope: Some(scope), .. } if !scope.split_whitespace().any(|one| one == "openid") => {
                "has a `scope` without openid"
            }
            Self { mount: Some(mount), .. } if mount.starts_with("auth/") || mount.split('/').any(str::is_empty) => {
                "has an invalid `mount`: give the path below auth/, without a slash at either end"
            }
            Self { default_role: Some(role), .. } if Name::new(role).is_err() => {
                "has a `default_role` that is not a valid name"
            }
            _ => return None,
        })
    }

    fn public_files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let of_review = self.token_review.as_mut().and_then(|review| review.ca_file.as_mut());
        [self.keys_file.as_mut(), self.ca_file.as_mut(), of_review].into_iter().flatten()
    }

    fn secret_files(&mut self) -> [(&'static str, Option<&mut SecretFile>); 3] {
        [
            ("token_file", self.token_file.as_mut()),
            ("client_secret_file", self.client_secret_file.as_mut()),
            ("token_review.token_file", self.token_review.as_mut().map(|review| &mut review.token_file)),
        ]
    }
}

/// The Kubernetes API server that confirms each of an issuer's tokens. In managed clusters it is not the issuer's host.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TokenReviewSettings {
    pub(crate) url: String,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) proxy: Option<String>,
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
            let earlier = || self.issuers.iter().take(number - 1);
            let problem = match issuer.problem() {
                Some(problem) => problem,
                None if issuer.client_id.is_some() => "has a `client_id`, which for a login role is its audience",
                None if issuer.roles.is_empty()
                    && earlier().any(|one| one.url == issuer.url && one.roles.is_empty()) =>
                {
                    "has the `url` of an earlier one: say in `roles` which login roles it is for"
                }
                // A role that the other's patterns miss would admit this server's subjects.
                None if issuer.roles.is_empty()
                    && self.issuers.iter().any(|one| !one.roles.is_empty() && one.is_namesake_of(issuer)) =>
                {
                    "shares its `url` with another server: say in `roles` which login roles it is for"
                }
                None if issuer.default_role.is_some()
                    && earlier().any(|one| one.default_role.is_some() && one.mount == issuer.mount) =>
                {
                    "has a second `default_role`: give each a `mount` of its own"
                }
                None => return None,
            };
            Some(format!("issuer {number} {problem}"))
        });
        of_issuer.or_else(|| match self.console.as_ref()? {
            console if Name::new(&console.role).is_err() => Some("the console's `role` is not a valid name".to_owned()),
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
    /// Whether the identity is an owner, whose tokens act as Vault's root token.
    pub(crate) delegator: bool,
    /// The only servers that its auth mounts may name.
    #[serde(rename = "issuer")]
    pub(crate) issuers: Vec<IssuerSettings>,
}

impl ClientSettings {
    pub(crate) const fn has_credentials(&self) -> bool {
        self.token_file.is_some() || self.aws_credentials.is_some()
    }

    fn problem(&self) -> Option<String> {
        let of_issuer = |(issuer, number): (&IssuerSettings, usize)| {
            let problem = issuer.problem().or_else(|| {
                issuer
                    .is_for_login_roles()
                    .then_some("has a setting that only [[login.issuer]] takes; the owner sets it")
            })?;
            Some(format!("has an issuer {number} that {problem}"))
        };
        let problem = match self {
            _ if !self.has_credentials() && !self.delegator => "has no `token_file` or `aws_credentials`",
            Self { identity: None, second_factor: Some(_), .. } => "has a `second_factor` but no `identity`",
            _ if !self.issuers.is_empty() && !self.delegator => "has an issuer, but not `delegator = true`",
            _ => return self.issuers.iter().zip(1..).find_map(of_issuer),
        };
        Some(problem.to_owned())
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
        let issuers = issuers.chain(self.clients.iter_mut().flat_map(|client| &mut client.issuers));
        let of_issuers = issuers.flat_map(IssuerSettings::public_files);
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
            for (number, issuer) in (1_usize..).zip(&mut client.issuers) {
                let table = format!("issuer {number} of {table}");
                issuer.secret_files().into_iter().for_each(|(field, file)| add(&table, field, file));
            }
        }
        if let Some(LoginSettings { identity, issuers, console, .. }) = &mut self.login {
            add("[login]", "identity", identity.as_mut());
            add("the console", "client_secret_file", console.as_mut().and_then(|one| one.client_secret_file.as_mut()));
            for (number, issuer) in (1_usize..).zip(issuers) {
                let table = format!("issuer {number}");
                issuer.secret_files().into_iter().for_each(|(field, file)| add(&table, field, file));
            }
        }
        files
    }

    fn problem(&self) -> Option<String> {
        if !(1..=MAX_TIMEOUT_SECONDS).contains(&self.timeout_seconds) {
            return Some(format!("`timeout_seconds` must be from 1 to {MAX_TIMEOUT_SECONDS}"));
        }
        if let Some(problem) = self.login.as_ref().and_then(LoginSettings::problem) {
            return Some(problem);
        }
        let mut clients = self.clients.iter().zip(1_usize..);
        clients.find_map(|(client, number)| Some(format!("client {number} {}", client.problem()?)))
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
