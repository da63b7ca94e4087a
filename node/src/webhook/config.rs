//! Webhooks in the configuration, and what is made of them at the start.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use symbolon_files::secret::SecretFile;
use symbolon_files::text;
use symbolon_protocol::events::Severity;
use symbolon_protocol::events::question::Filter;
use symbolon_protocol::events::webhook::Secret;
use symbolon_protocol::id::Name;
use zeroize::Zeroizing;

use super::post::Receiver;
use crate::seal::read_private;

/// A file with secrets or a URL, bytes.
const FILE_BYTES: usize = 4096;

/// Where events are sent.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebhookConfig {
    /// Its name in logs and metrics; how far it is is kept under it.
    pub name: String,
    /// Where to: many URLs are secrets themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// A file with the URL, in its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url_file: Option<SecretFile>,
    /// File with the secrets that the receiver knows, one on each line: `whsec_` and Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<SecretFile>,
    /// Only these kinds; all without any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<String>,
    /// Only what is at least so urgent.
    #[serde(default = "default_severity")]
    pub severity: String,
    /// Whether this node sends only while it leads: for the same webhook on all nodes.
    #[serde(default)]
    pub only_leader: bool,
    /// Certification authorities, PEM, in the place of those of the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Whether events may go in the clear beyond this machine.
    #[serde(default)]
    pub allow_http: bool,
}

fn default_severity() -> String {
    "info".to_owned()
}

impl fmt::Debug for WebhookConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WebhookConfig({}, the rest not shown)", self.name)
    }
}

/// A webhook, ready to send.
#[derive(Debug)]
pub struct Webhook {
    /// Its name.
    pub name: String,
    /// Who gets the events.
    pub receiver: Receiver,
    /// What they are signed with beside the identity of the node.
    pub secrets: Vec<Secret>,
    /// Which events.
    pub filter: Filter,
    /// Whether they are sent only while this node leads.
    pub only_leader: bool,
}

impl WebhookConfig {
    /// Reads what it names.
    ///
    /// # Errors
    /// What the operator should know; never the URL or a secret.
    pub fn open(&self) -> Result<Webhook, String> {
        let named = |what: String| format!("webhook `{}`: {what}", self.name);
        Name::new(&self.name).map_err(|error| named(format!("the name: {error} is expected")))?;
        let severity =
            self.severity.parse::<Severity>().map_err(|error| named(format!("severity: {error} is expected")))?;
        let filter = Filter { kinds: self.kinds.clone(), key: None, severity };
        filter.check().map_err(|refusal| named(refusal.message))?;
        let url = match (&self.url, &self.url_file) {
            (Some(url), None) => Zeroizing::new(url.clone()),
            (None, Some(file)) => read_secret(file).map_err(named)?,
            _ => return Err(named("either url or url_file is needed".to_owned())),
        };
        let receiver = Receiver::new(url.trim(), self.ca_file.as_deref(), self.allow_http).map_err(named)?;
        let secrets = match &self.secret_file {
            Some(file) => read_secrets(file).map_err(named)?,
            None => Vec::new(),
        };
        Ok(Webhook { name: self.name.clone(), receiver, secrets, filter, only_leader: self.only_leader })
    }
}

fn read_secret(file: &SecretFile) -> Result<Zeroizing<String>, String> {
    let path = file.existing()?;
    let bytes = read_private(path, "file of a webhook", FILE_BYTES).map_err(|error| error.to_string())?;
    let text = bytes.and_then(|bytes| text::decode(&bytes).ok().map(Zeroizing::new));
    text.ok_or_else(|| format!("{}: a text of at most {FILE_BYTES} bytes is expected", path.display()))
}

fn read_secrets(file: &SecretFile) -> Result<Vec<Secret>, String> {
    let text = read_secret(file)?;
    let secrets = text.lines().map(str::trim).filter(|line| !line.is_empty()).map(Secret::parse);
    let secrets: Vec<Secret> =
        secrets.collect::<Result<_, _>>().map_err(|error| format!("{file}: {error} is expected"))?;
    if secrets.is_empty() { Err(format!("{file}: there is no secret in it")) } else { Ok(secrets) }
}

/// Makes all webhooks of a configuration ready.
///
/// # Errors
/// As [`WebhookConfig::open`], and for two of one name.
pub fn open_all(hooks: &[WebhookConfig]) -> Result<Vec<Webhook>, String> {
    let mut names = BTreeSet::new();
    if let Some(twice) = hooks.iter().find(|hook| !names.insert(&hook.name)) {
        return Err(format!("two webhooks have the name `{}`", twice.name));
    }
    hooks.iter().map(WebhookConfig::open).collect()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn open(text: &str) -> Result<Webhook, String> {
        toml::from_str::<WebhookConfig>(text).map_err(|error| error.to_string())?.open()
    }

    #[test]
    fn what_is_wrong_is_said_without_the_url() {
        let hook = open("name = \"siem\"\nurl = \"http://127.0.0.1:8080/x?token=t0p\"\nkinds = [\"key.*\"]").unwrap();
        assert!(!hook.only_leader && hook.secrets.is_empty() && !format!("{hook:?}").contains("t0p"));
        for (text, said) in [
            ("name = \"a b\"\nurl = \"http://127.0.0.1/t0p\"", "the name"),
            ("name = \"a\"", "url_file"),
            ("name = \"a\"\nurl = \"http://127.0.0.1/t0p\"\nurl_file = \"x\"", "url_file"),
            ("name = \"a\"\nurl = \"http://10.0.0.1/t0p\"", "allow_http"),
            ("name = \"a\"\nurl = \"http://127.0.0.1:99999/t0p\"", "port"),
            ("name = \"a\"\nurl = \"http://[::1]:0/t0p\"", "port"),
            ("name = \"a\"\nurl = \"http://localhost:80a/t0p\"", "port"),
            ("name = \"a\"\nurl = \"ftp://127.0.0.1/t0p\"", "https://"),
            ("name = \"a\"\nurl = \"http://127.0.0.1/t0p\"\nkinds = [\"key.revokd\"]", "key.revoked"),
            ("name = \"a\"\nurl = \"http://127.0.0.1/t0p\"\nseverity = \"bad\"", "severity"),
            ("name = \"a\"\nurl = \"https://example.com/t0p\"\nca_file = \"/nowhere\"", "/nowhere"),
        ] {
            let error = open(text).unwrap_err();
            assert!(error.contains(said) && !error.contains("t0p"), "{error}");
        }
        assert!(open("name = \"a\"\nurl = \"http://10.0.0.1/\"\nallow_http = true").is_ok());
    }

    #[test]
    fn secrets_are_for_the_node_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        std::fs::write(&path, format!("whsec_{0}\n\nwhsec_{0}\n", "A".repeat(32))).unwrap();
        let text = format!("name = \"a\"\nurl = \"http://127.0.0.1/\"\nsecret_file = \"{}\"", path.display());
        let allow = |mode| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        allow(0o644);
        assert!(open(&text).unwrap_err().contains("chmod"));
        allow(0o600);
        assert_eq!(open(&text).unwrap().secrets.len(), 2);
        std::fs::write(&path, "hunter2").unwrap();
        let error = open(&text).unwrap_err();
        assert!(error.contains("whsec_") && !error.contains("hunter2"), "{error}");
    }
}
