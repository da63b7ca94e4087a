//! The labels of the catalog entry `MOUNT/issuer` that hold issuers and keys.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::json;
use symbolon_client::Name;
use symbolon_client::mounts::Mount;
use symbolon_files::escape::excerpt;

use super::config::Urls;
use super::critical::{self, Critical};
use crate::engines::catalog::named;
use crate::engines::error::{Result, bad};
use crate::engines::settings::{Settings, split};

/// Followed by the name of the default issuer's key, the label of its certificate and those above it. Release 0.3.0 reads no other.
pub(super) const CHAIN: &str = "vault.chain:";
/// Followed by an id, the label of an [`IssuerRecord`].
pub(super) const ISSUER: &str = "vault.issuer:";
/// Followed by an id, the label that says when that issuer was revoked. No other change writes it, and it outlasts a deletion.
pub(super) const REVOKED: &str = "vault.revoked:";
/// The label with the id of the issuer to whose key the default is moving. It stays if that call is cut off.
pub(super) const NEXT_DEFAULT: &str = "vault.next-default";
/// Followed by the key's name in the cluster, the label of a [`KeyRecord`].
pub(super) const KEY: &str = "vault.key:";

pub(super) const DEFAULT: &str = "default";
pub(super) const ISSUING: &str = "issuing-certificates";
pub(super) const CRL_SIGNING: &str = "crl-signing";
const READ_ONLY: &str = "read-only";
const USAGES: [&str; 4] = [CRL_SIGNING, ISSUING, "ocsp-signing", READ_ONLY];
const REFERENCE_BYTES: usize = 128;

pub(super) fn entry_name(mount: &Mount) -> Result<Name> {
    named(&format!("{}/", mount.path), "issuer")
}

/// Checks the name of an issuer or a key, which a path must be able to hold.
pub(super) fn check_reference(parameter: &str, name: &str) -> Result<()> {
    if name.len() > REFERENCE_BYTES || name.contains(|c: char| c == '/' || c.is_control()) {
        return bad(format!(
            "`{parameter}` must have at most {REFERENCE_BYTES} bytes, and no `/` or control character"
        ));
    }
    Ok(())
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct IssuerRecord {
    /// In PEM.
    pub(super) certificate: String,
    /// The key's name in the cluster. It counts only while the mount has that key.
    pub(super) key: Option<String>,
    /// In seconds since 1970, from the label [`REVOKED`].
    #[serde(skip)]
    pub(super) revoked_s: Option<u64>,
    /// Whether it answers a request of `cross-sign`, and so renews nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_cross_signed: bool,
    #[serde(skip_serializing_if = "IssuerSettings::is_default")]
    pub(super) settings: IssuerSettings,
}

impl IssuerRecord {
    /// The text of the label that stores this record.
    pub(super) fn encode(&self) -> String {
        critical::with_list(json!(self), &self.settings.critical()).to_string()
    }
}

impl Settings for IssuerRecord {
    fn validate(&mut self) -> Result<()> {
        self.settings.validate()
    }
}

/// What happens to a lifetime that would outlast the issuer's certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Overrun {
    /// The certificate of a CA is truncated, unless the call asks for this.
    Refuse,
    AlwaysRefuse,
    Truncate,
    Permit,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct IssuerSettings {
    pub(super) issuer_name: String,
    pub(super) usage: String,
    pub(super) leaf_not_after_behavior: String,
    /// Ids, its own first.
    pub(super) manual_chain: Vec<String>,
    issuing_certificates: Vec<String>,
    crl_distribution_points: Vec<String>,
    enable_aia_url_templating: bool,
}

impl Default for IssuerSettings {
    fn default() -> Self {
        Self {
            issuer_name: String::new(),
            usage: USAGES.join(","),
            leaf_not_after_behavior: "err".to_owned(),
            manual_chain: Vec::new(),
            issuing_certificates: Vec::new(),
            crl_distribution_points: Vec::new(),
            enable_aia_url_templating: false,
        }
    }
}

impl Settings for IssuerSettings {
    fn validate(&mut self) -> Result<()> {
        let usages = BTreeSet::from_iter(split(&self.usage).chain([READ_ONLY]));
        if let Some(unknown) = usages.iter().find(|usage| !USAGES.contains(usage)) {
            return bad(format!("unknown `usage` {:?}: there are {}", excerpt(unknown), USAGES.join(", ")));
        }
        self.usage = Vec::from_iter(usages).join(",");
        self.overrun()?;
        check_reference("issuer_name", &self.issuer_name)
    }

    fn check_new(&self) -> Result<()> {
        self.urls().as_ref().map_or(Ok(()), Urls::check_new)
    }
}

impl IssuerSettings {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Takes the restrictions of an issuer that this one renews, and its other settings where this one has none.
    pub(super) fn inherit(&mut self, earlier: Self) {
        self.usage = Vec::from_iter(split(&earlier.usage).filter(|usage| self.allows(usage))).join(",");
        if self.leaf_not_after_behavior == Self::default().leaf_not_after_behavior {
            self.leaf_not_after_behavior = earlier.leaf_not_after_behavior;
        }
        if self.urls().is_none() {
            self.issuing_certificates = earlier.issuing_certificates;
            self.crl_distribution_points = earlier.crl_distribution_points;
            self.enable_aia_url_templating = earlier.enable_aia_url_templating;
        }
    }

    /// The settings without which an agent would sign what they forbid, or issue with other URLs.
    pub(super) fn critical(&self) -> Vec<Critical> {
        let usage = (!self.allows(ISSUING) || !self.allows(CRL_SIGNING)).then_some(Critical::RestrictedUsage);
        usage.into_iter().chain(self.urls().map(|_| Critical::IssuerUrls)).collect()
    }

    pub(super) fn allows(&self, usage: &str) -> bool {
        split(&self.usage).any(|allowed| allowed == usage)
    }

    pub(super) fn overrun(&self) -> Result<Overrun> {
        match self.leaf_not_after_behavior.as_str() {
            "" | "err" => Ok(Overrun::Refuse),
            "always_enforce_err" => Ok(Overrun::AlwaysRefuse),
            "truncate" => Ok(Overrun::Truncate),
            "permit" => Ok(Overrun::Permit),
            _ => bad("`leaf_not_after_behavior` must be err, always_enforce_err, truncate or permit"),
        }
    }

    /// The issuer's own URLs, which replace all of the mount's.
    pub(super) fn urls(&self) -> Option<Urls> {
        let urls = Urls {
            issuing_certificates: self.issuing_certificates.clone(),
            crl_distribution_points: self.crl_distribution_points.clone(),
            enable_templating: self.enable_aia_url_templating,
        };
        (!urls.issuing_certificates.is_empty() || !urls.crl_distribution_points.is_empty()).then_some(urls)
    }
}

/// A key that the mount knows. That alone lets no agent sign with it.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KeyRecord {
    pub(super) key_name: String,
    /// Whether its last request was for a cross-signed certificate, which does not replace the default issuer.
    pub(super) is_cross_signing: bool,
}

impl Settings for KeyRecord {
    fn validate(&mut self) -> Result<()> {
        check_reference("key_name", &self.key_name)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn an_issuer_lists_its_critical_settings() {
        let mut record = IssuerRecord::default();
        assert!(!record.encode().contains("critical"));
        record.settings.usage = format!("{CRL_SIGNING},{READ_ONLY}");
        record.settings.crl_distribution_points.push("http://ca.test/crl".to_owned());
        let text = record.encode();
        assert!(text.contains(r#""critical":["restricted_usage","issuer_urls"]"#), "{text}");
        assert!(IssuerRecord::parse(text.as_bytes()).unwrap() == record);
    }
}
