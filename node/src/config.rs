//! Node configuration in TOML. Every key is documented here and in `docs/reference/configuration.md`.
//! An unknown key is rejected with an error that names it.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use symbolon_files::config::{address, read_toml};
use symbolon_files::escape::excerpt;
use symbolon_files::secret::{SecretFile, contains_secret, show_path};
use symbolon_protocol::id::Name;
use symbolon_protocol::limits;
use symbolon_protocol::sign::arithmetic::Backend;

use crate::core::audit::Auditing;
use crate::core::types::Timing;
pub use crate::seal::SealMethod;
use crate::seal::{PassphraseSource, Pkcs11, Seal, SealKey, Tpm};
use crate::webhook::config::WebhookConfig;

/// The limit of `worker_threads`.
const MAX_WORKER_THREADS: usize = 256;

/// Form of the logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// Lines for people.
    Text,
    /// One JSON object per line.
    Json,
}

/// What computes signature shares and signatures; nodes that differ in it sign together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SigningBackend {
    /// Directly on curve25519-dalek.
    #[default]
    Fast,
    /// The crate frost-core, which takes several times as long.
    FrostCore,
}

impl From<SigningBackend> for Backend {
    fn from(backend: SigningBackend) -> Self {
        match backend {
            SigningBackend::Fast => Self::Fast,
            SigningBackend::FrostCore => Self::FrostCore,
        }
    }
}

/// How signatures are made.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SigningConfig {
    /// What computes.
    pub backend: SigningBackend,
}

/// The listener for Prometheus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MetricsConfig {
    /// Where metrics are served, `address:port`, in the clear and to everybody who reaches it; nowhere without it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen: Option<String>,
    /// Keys that have a series of their own, those with the smallest margin first.
    pub key_series: usize,
}

impl Default for MetricsConfig {
    fn default() -> Self {
        Self { listen: None, key_series: 100 }
    }
}

/// How the audit log is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditConfig {
    /// How often the history is signed and the usage log anchored in it, seconds.
    pub every_seconds: u64,
    /// How long records are kept, days; for ever without it. Their hashes stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention_days: Option<u64>,
    /// The size to which the usage log is trimmed, MiB. The oldest records go, whether or not they are archived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage_log_keep_mib: Option<u64>,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self { every_seconds: 60, retention_days: None, usage_log_keep_mib: None }
    }
}

impl From<&AuditConfig> for Auditing {
    fn from(config: &AuditConfig) -> Self {
        let days = |days: u64| Duration::from_secs(days.saturating_mul(24 * 3600));
        Self {
            every: Duration::from_secs(config.every_seconds),
            retention: config.retention_days.map(days),
            usage_keep_bytes: config.usage_log_keep_mib.map(|mib| mib.saturating_mul(1 << 20)),
        }
    }
}

/// The file. Paths are relative to the directory that it lies in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The founding document, the same on all nodes.
    pub genesis: PathBuf,
    /// This node's identity.
    pub identity: SecretFile,
    /// Directory of the store and the key slots.
    pub data: PathBuf,
    /// Where peers are listened to, `address:port`; the address that is advertised stands in genesis.
    pub peer_bind: String,
    /// Where clients are listened to, `address:port`; the address that is advertised stands in genesis.
    pub client_bind: String,
    /// How shares are sealed.
    #[serde(default = "default_seal")]
    pub seal: SealMethod,
    /// File with the seal key (method `key-file`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal_key: Option<SecretFile>,
    /// File with the passphrase (method `passphrase`); without it the passphrase is asked for at the terminal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passphrase_file: Option<SecretFile>,
    /// Join ticket of a node that was not a member from the beginning; without it the one that an earlier start kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ticket: Option<PathBuf>,
    /// Unix socket on which `symbolond health` asks.
    #[serde(default = "default_health_socket")]
    pub health_socket: PathBuf,
    /// Connections of clients at the same time.
    #[serde(default = "default_max_connections")]
    pub max_connections: usize,
    /// Connections of one client address at the same time.
    #[serde(default = "default_max_per_address")]
    pub max_connections_per_address: usize,
    /// Requests of clients that are worked on at the same time; more are told to try later.
    #[serde(default = "default_max_requests")]
    pub max_requests: usize,
    /// Threads that serve connections, sign and evaluate; by default one fewer than there are cores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker_threads: Option<usize>,
    /// Size at which the usage log stops this node from signing, MiB.
    #[serde(default = "default_usage_mib")]
    pub usage_log_max_mib: u64,
    /// The longest expected round trip between two nodes, milliseconds. Raft's timeouts follow from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_round_trip_ms: Option<u64>,
    /// Minutes between two scrubs of the store and the key slots; 0 leaves only those that commands ask for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scrub_minutes: Option<u32>,
    /// Form of the logs.
    #[serde(default = "default_log_format")]
    pub log_format: LogFormat,
    /// What is logged, as a `tracing` filter such as `info` or `symbolon_node=debug`.
    #[serde(default = "default_log_filter")]
    pub log_filter: String,
    /// The token (method `pkcs11`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pkcs11: Option<Pkcs11>,
    /// The TPM (method `tpm`), if it is not the default one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tpm: Option<Tpm>,
    /// How signatures are made: a table of its own, and therefore behind what is none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub signing: SigningConfig,
    /// The listener for Prometheus: a table of its own too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub metrics: MetricsConfig,
    /// How the audit log is kept: a table of its own too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub audit: AuditConfig,
    /// Where to dial peers, `host:port` by node name, in place of the addresses in the membership.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub peer_addresses: BTreeMap<String, String>,
    /// Where events are sent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub webhook: Vec<WebhookConfig>,
}

fn is_default<T: Default + PartialEq>(table: &T) -> bool {
    *table == T::default()
}

fn default_seal() -> SealMethod {
    SealMethod::KeyFile
}
fn default_health_socket() -> PathBuf {
    PathBuf::from("health.sock")
}
const fn default_max_connections() -> usize {
    4096
}
const fn default_max_per_address() -> usize {
    1024
}
const fn default_max_requests() -> usize {
    1024
}
const fn default_usage_mib() -> u64 {
    16 * 1024
}
const fn default_log_format() -> LogFormat {
    LogFormat::Text
}
fn default_log_filter() -> String {
    "info".to_owned()
}

/// Why a configuration is not used.
#[derive(Debug)]
pub struct ConfigError(pub String);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ConfigError {}

impl Config {
    /// Reads and checks a file; paths in it become absolute.
    ///
    /// # Errors
    /// [`ConfigError`] that names file and key.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let fail = |what: String| ConfigError(format!("{}: {what}", show_path(path)));
        let mut config: Self = read_toml(path).map_err(|e| fail(e.to_string()))?;
        if config.public_files().any(|path| contains_secret(&path.to_string_lossy())) {
            return Err(fail(
                "a value is a private key or secret (not shown), but the path of a file is expected".to_owned(),
            ));
        }
        let listeners = config.listeners();
        for (at, (key, bind)) in listeners.iter().enumerate() {
            if bind.parse::<std::net::SocketAddr>().is_err() {
                return Err(fail(format!("{key} = \"{bind}\" is not an address:port such as 0.0.0.0:7400")));
            }
            if let Some((other, _)) = listeners.iter().skip(at + 1).find(|(_, address)| address == bind) {
                return Err(fail(format!("{key} and {other} must differ")));
            }
        }
        for (key, number) in [
            ("max_connections", config.max_connections as u64),
            ("max_connections_per_address", config.max_connections_per_address as u64),
            ("max_requests", config.max_requests as u64),
            ("usage_log_max_mib", config.usage_log_max_mib),
        ] {
            if number == 0 {
                return Err(fail(format!("{key} = 0 is invalid: it must be at least 1")));
            }
        }
        if let Some(threads) = config.worker_threads.filter(|threads| !(1..=MAX_WORKER_THREADS).contains(threads)) {
            return Err(fail(format!(
                "worker_threads = {threads} is invalid: it must be from 1 to {MAX_WORKER_THREADS}"
            )));
        }
        if let Some(ms) = config.max_round_trip_ms.filter(|ms| !Timing::ROUND_TRIP_MS.contains(ms)) {
            let (least, most) = Timing::ROUND_TRIP_MS.into_inner();
            return Err(fail(format!("max_round_trip_ms = {ms} is invalid: it must be from {least} to {most}")));
        }
        if config.audit.every_seconds == 0 || config.audit.retention_days == Some(0) {
            return Err(fail("audit.every_seconds and audit.retention_days must be at least 1".to_owned()));
        }
        // Records must be anchored before they go, and the log grows meanwhile.
        let most = config.usage_log_max_mib.saturating_mul(3) / 4;
        if config.audit.usage_log_keep_mib.is_some_and(|keep| !(1..=most).contains(&keep)) {
            let what = "audit.usage_log_keep_mib must be at least 1, and at most three quarters of usage_log_max_mib";
            return Err(fail(what.to_owned()));
        }
        config.check_peer_addresses().map_err(fail)?;
        config.seal().map_err(fail)?;
        let absolute = std::path::absolute(path).map_err(|e| fail(e.to_string()))?;
        let base = absolute.parent().unwrap_or(Path::new("/"));
        config.public_files().for_each(|path| *path = base.join(&path));
        config.secret_files().for_each(|(setting, file)| file.locate(setting, base));
        Ok(config)
    }

    /// The sealing method with its settings.
    fn seal(&self) -> Result<Seal, String> {
        let method = self.seal.name();
        for (setting, is_set, of) in [
            ("seal_key", self.seal_key.is_some(), SealMethod::KeyFile),
            ("[pkcs11]", self.pkcs11.is_some(), SealMethod::Pkcs11),
            ("[tpm]", self.tpm.is_some(), SealMethod::Tpm),
        ] {
            if is_set && self.seal != of {
                return Err(format!(
                    "seal = \"{method}\" takes no {setting}; `symbolond seal migrate` changes the method"
                ));
            }
        }
        let needs = |what: &str| format!("seal = \"{method}\" needs {what}");
        match self.seal {
            SealMethod::KeyFile => {
                self.seal_key.as_ref().map(|_| Seal::KeyFile).ok_or_else(|| needs("seal_key = \"FILE\""))
            }
            SealMethod::Passphrase => Ok(Seal::Passphrase(
                self.passphrase_file.clone().map_or(PassphraseSource::Terminal, PassphraseSource::File),
            )),
            SealMethod::Pkcs11 => self.pkcs11.clone().map(Seal::Pkcs11).ok_or_else(|| needs("a [pkcs11] table")),
            SealMethod::Tpm => Ok(Seal::Tpm(self.tpm.clone().unwrap_or_default())),
        }
    }

    /// Configures a seal whose file is in the data directory.
    pub(crate) fn set_seal(&mut self, seal: &Seal) {
        self.seal = seal.method();
        self.seal_key = None;
        self.passphrase_file = None;
        self.pkcs11 = None;
        self.tpm = None;
        match seal.clone() {
            Seal::KeyFile => {
                let file = self.data.join(self.seal.file_name());
                self.seal_key = Some(SecretFile::new("seal_key", file.strip_prefix(".").unwrap_or(&file)));
            }
            Seal::Passphrase(PassphraseSource::File(file)) => self.passphrase_file = Some(file),
            Seal::Passphrase(PassphraseSource::Terminal) => {}
            Seal::Pkcs11(token) => self.pkcs11 = Some(token),
            Seal::Tpm(tpm) => self.tpm = Some(tpm),
        }
    }

    /// The TPM that seals this node, if one does.
    pub(crate) fn tpm(&self) -> Option<Tpm> {
        (self.seal == SealMethod::Tpm).then(|| self.tpm.clone().unwrap_or_default())
    }

    /// The file of the sealing method. No message may repeat it before the seal was opened.
    pub(crate) fn seal_file(&self) -> PathBuf {
        self.seal_key.as_ref().map_or_else(|| self.data.join(self.seal.file_name()), |file| file.expose().to_owned())
    }

    /// Recovers the seal key, which may take a device or a prompt.
    pub(crate) fn open_seal(&self) -> Result<SealKey, String> {
        if let Some(Err(missing)) = self.seal_key.as_ref().map(SecretFile::existing) {
            return Err(format!("{missing}; a node that has stored anything needs the same file again"));
        }
        // Before a device is opened, or anything else about the seal is reported.
        let pin_file = self.pkcs11.as_ref().and_then(|token| token.pin_file.as_ref());
        let passphrase_file = self.passphrase_file.as_ref().filter(|_| self.seal == SealMethod::Passphrase);
        pin_file.or(passphrase_file).map(SecretFile::existing).transpose()?;
        self.seal()?.open(&self.seal_file())
    }

    /// The key-slot file.
    pub(crate) fn slots(&self) -> PathBuf {
        self.data.join("slots")
    }

    fn check_peer_addresses(&mut self) -> Result<(), String> {
        if self.peer_addresses.len() > limits::MEMBERS {
            return Err(format!("peer_addresses has more than {} entries", limits::MEMBERS));
        }
        let mut names = BTreeMap::new();
        for (name, to) in &mut self.peer_addresses {
            let wrong = |why: String| format!("peer_addresses.{}: {why}", excerpt(name));
            Name::new(name).map_err(|e| wrong(e.to_string()))?;
            if contains_secret(to) {
                return Err(wrong("a private key or secret (not shown), but host:port is expected".to_owned()));
            }
            *to = address(to).map_err(wrong)?;
            if let Some(other) = names.insert(to.clone(), name) {
                return Err(wrong(format!("{other} has the same address, {to}")));
            }
        }
        Ok(())
    }

    fn public_files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.genesis, &mut self.data, &mut self.health_socket]
            .into_iter()
            .chain(&mut self.ticket)
            .chain(self.pkcs11.iter_mut().map(|token| &mut token.module))
            .chain(self.webhook.iter_mut().filter_map(|hook| hook.ca_file.as_mut()))
    }

    /// Each with the name of its field.
    fn secret_files(&mut self) -> impl Iterator<Item = (&'static str, &mut SecretFile)> {
        let own = [
            ("identity", Some(&mut self.identity)),
            ("seal_key", self.seal_key.as_mut()),
            ("passphrase_file", self.passphrase_file.as_mut()),
            ("pin_file", self.pkcs11.as_mut().and_then(|token| token.pin_file.as_mut())),
        ];
        let of_webhooks = self
            .webhook
            .iter_mut()
            .flat_map(|hook| [("url_file", hook.url_file.as_mut()), ("secret_file", hook.secret_file.as_mut())]);
        own.into_iter().chain(of_webhooks).filter_map(|(setting, file)| Some((setting, file?)))
    }

    /// The number of worker threads. The default leaves a core to the control thread and the disk's threads.
    #[must_use]
    pub fn worker_threads(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        self.worker_threads.unwrap_or_else(|| (cores() - 1).clamp(1, MAX_WORKER_THREADS))
    }

    /// The timeouts for the configured round trip.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.max_round_trip_ms.map(Duration::from_millis).map_or_else(Timing::default, Timing::for_round_trip)
    }

    /// The time between two routine scrubs, if there are any.
    #[must_use]
    pub fn scrub_interval(&self) -> Option<Duration> {
        let minutes = self.scrub_minutes.unwrap_or(60);
        (minutes > 0).then(|| Duration::from_mins(minutes.into()))
    }

    /// Settings that are valid but probably not meant.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        const LEVELS: &str = "the levels are error, warn, info, debug and trace";
        let is_module =
            |word: &str| word.contains(['=', ':', '[']) || ["symbolon", "openraft"].iter().any(|c| word.starts_with(c));
        let words = self.log_filter.split(',').map(str::trim);
        let unknown =
            words.filter(|word| word.parse::<tracing::level_filters::LevelFilter>().is_err() && !is_module(word));
        unknown
            .map(|word| {
                format!("log_filter: `{}` is not a level, so it selects a module of that name; {LEVELS}", excerpt(word))
            })
            .collect()
    }

    /// Keys and addresses of everything that listens.
    #[must_use]
    pub fn listeners(&self) -> Vec<(&'static str, &str)> {
        let mut list = vec![("peer_bind", self.peer_bind.as_str()), ("client_bind", self.client_bind.as_str())];
        list.extend(self.metrics.listen.as_deref().map(|listen| ("metrics.listen", listen)));
        list
    }

    /// The file, for `dev` and for people who start from something.
    #[must_use]
    pub fn to_toml(&self) -> String {
        toml::to_string(self).unwrap_or_default()
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
