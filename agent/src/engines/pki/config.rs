//! The settings below `config/`, each in a label of the catalog entry `MOUNT/issuer`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use symbolon_client::mounts::Mount;
use symbolon_client::x509::{crl_location, names};
use x509_cert::der::asn1::Ia5String;
use x509_cert::der::oid::db::rfc5280::ID_AD_CA_ISSUERS;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{AccessDescription, AuthorityInfoAccessSyntax};
use x509_cert::ext::{Extension, ToExtension as _};

use super::change::check_room;
use super::critical::{self, Critical, SETTINGS_MARK};
use super::documents::unencodable;
use super::issuers::Issuers;
use super::records::entry_name;
use crate::backend::Backend;
use crate::base::fields::{Fields, extend};
use crate::engines::authority::label_text;
use crate::engines::catalog::Labels;
use crate::engines::error::{Error, ErrorKind, Result, bad};
use crate::engines::mounted::Mounted;
use crate::engines::outcome::Outcome;
use crate::engines::settings::Settings;

const ISSUER_ID: &str = "{{issuer_id}}";

pub(crate) trait Config: Settings {
    const LABEL: &str;

    fn critical(&self) -> Option<Critical> {
        None
    }

    /// What the labels say, or else the defaults.
    fn stored(labels: &Labels) -> Result<Self> {
        let parse = |stored: &String| Self::parse(stored.trim_start_matches(SETTINGS_MARK).as_bytes());
        labels.get(Self::LABEL).map_or_else(|| Ok(Self::default()), parse)
    }
}

/// Where verifiers find an issuer's certificate and revocation list.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Urls {
    pub(super) issuing_certificates: Vec<String>,
    pub(super) crl_distribution_points: Vec<String>,
    pub(super) enable_templating: bool,
}

impl Config for Urls {
    const LABEL: &str = "vault.urls";

    fn critical(&self) -> Option<Critical> {
        self.enable_templating.then_some(Critical::TemplatedUrls)
    }
}

impl Settings for Urls {
    fn validate(&mut self) -> Result<()> {
        self.extensions("id", &ClusterPaths::example()).map(drop)
    }

    fn check_new(&self) -> Result<()> {
        self.issuing_certificates.iter().chain(&self.crl_distribution_points).try_for_each(|url| {
            names::uri(&self.fill(url, "id", &ClusterPaths::example())?).map(drop).map_err(Error::bad)
        })
    }

    fn shown(&self) -> Value {
        let mut shown = json!(self);
        extend(&mut shown, json!({"delta_crl_distribution_points": [], "ocsp_servers": []}));
        shown
    }
}

impl Urls {
    fn fill(&self, url: &str, issuer_id: &str, paths: &ClusterPaths) -> Result<String> {
        let mut url = url.to_owned();
        let variables =
            [(ISSUER_ID, issuer_id), ("{{cluster_path}}", &paths.path), ("{{cluster_aia_path}}", &paths.aia_path)];
        for (variable, value) in variables.into_iter().filter(|_| self.enable_templating) {
            if value.is_empty() && url.contains(variable) {
                return bad(format!("a URL has {variable}, which `config/cluster` does not set"));
            }
            url = url.replace(variable, value);
        }
        Ok(url)
    }

    /// Whether certificates name a list that is the same for all issuers.
    pub(super) fn has_shared_list(&self) -> bool {
        self.crl_distribution_points.iter().any(|url| !url.contains(ISSUER_ID))
    }

    /// Whether certificates name an issuer by its id.
    pub(super) fn refer_to(&self, issuer_id: &str) -> bool {
        let mut urls = self.issuing_certificates.iter().chain(&self.crl_distribution_points);
        urls.any(|url| url.contains(ISSUER_ID) || url.contains(issuer_id))
    }

    pub(super) fn extensions(&self, issuer_id: &str, paths: &ClusterPaths) -> Result<Vec<Extension>> {
        let name = |url: &String| {
            let ascii = Ia5String::new(&self.fill(url, issuer_id, paths)?);
            ascii.map(GeneralName::UniformResourceIdentifier).or_else(|_| bad("a URI in ASCII is expected"))
        };
        let parse = |urls: &[String]| urls.iter().map(name).collect::<Result<Vec<_>>>();
        let describe = |access_location| AccessDescription { access_method: ID_AD_CA_ISSUERS, access_location };
        let access = AuthorityInfoAccessSyntax(parse(&self.issuing_certificates)?.into_iter().map(describe).collect());
        let access = (!access.0.is_empty()).then(|| (false, &access).to_extension(&Default::default(), &[]));
        let lists = crl_location(parse(&self.crl_distribution_points)?).transpose();
        access.into_iter().chain(lists).map(|extension| extension.map_err(unencodable)).collect()
    }
}

/// The mount's own addresses, for the templates in [`Urls`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterPaths {
    path: String,
    aia_path: String,
}

impl ClusterPaths {
    fn example() -> Self {
        Self { path: "http://ca.test".to_owned(), aia_path: "http://ca.test".to_owned() }
    }
}

impl Config for ClusterPaths {
    const LABEL: &str = "vault.cluster";
}

impl Settings for ClusterPaths {
    fn validate(&mut self) -> Result<()> {
        let mut urls = [&self.path, &self.aia_path].into_iter().filter(|url| !url.is_empty());
        urls.try_for_each(|url| names::uri(url).map(drop).map_err(Error::bad))
    }
}

/// Only `expiry` has an effect. The rest is kept for clients that compare it with what they wrote.
#[derive(Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CrlSettings {
    /// Seconds for which a list is valid.
    pub(super) expiry: u64,
    expiry_as_written: Option<String>,
    auto_rebuild: bool,
    auto_rebuild_grace_period: String,
    delta_rebuild_interval: String,
    max_crl_entries: u32,
    ocsp_disable: bool,
    ocsp_expiry: String,
}

impl Default for CrlSettings {
    fn default() -> Self {
        Self {
            expiry: 72 * 3600,
            expiry_as_written: None,
            auto_rebuild: true,
            auto_rebuild_grace_period: "12h".to_owned(),
            delta_rebuild_interval: "15m".to_owned(),
            max_crl_entries: 100_000,
            ocsp_disable: false,
            ocsp_expiry: "12h".to_owned(),
        }
    }
}

impl Config for CrlSettings {
    const LABEL: &str = "vault.crl";
}

impl Settings for CrlSettings {
    fn validate(&mut self) -> Result<()> {
        if !(2..=366 * 86_400).contains(&self.expiry) {
            return bad("`expiry` must be from 2 seconds to 366 days");
        }
        Ok(())
    }

    fn complete(&mut self, fields: &Fields) {
        if let Some(expiry) = fields.get("expiry") {
            self.expiry_as_written =
                expiry.as_str().filter(|text| text.ends_with(char::is_alphabetic)).map(str::to_owned);
        }
    }

    fn shown(&self) -> Value {
        let expiry = match &self.expiry_as_written {
            Some(text) => text.clone(),
            None if self.expiry.is_multiple_of(3600) => format!("{}h", self.expiry / 3600),
            None => format!("{}s", self.expiry),
        };
        json!({
            "expiry": expiry, "auto_rebuild": self.auto_rebuild, "auto_rebuild_grace_period": self.auto_rebuild_grace_period,
            "delta_rebuild_interval": self.delta_rebuild_interval, "max_crl_entries": self.max_crl_entries,
            "ocsp_disable": self.ocsp_disable, "ocsp_expiry": self.ocsp_expiry, "disable": false, "enable_delta": false,
            "cross_cluster_revocation": false, "unified_crl": false, "unified_crl_on_existing_paths": false,
        })
    }
}

/// What `config/issuers` and `config/keys` set, beside the default issuer itself.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Defaults {
    pub(super) default_follows_latest_issuer: bool,
    /// A key's name in the cluster. Without one, the default issuer's key is the default.
    pub(super) key: Option<String>,
}

impl Config for Defaults {
    const LABEL: &str = "vault.defaults";
}

impl Settings for Defaults {
    fn validate(&mut self) -> Result<()> {
        Ok(())
    }
}

/// The labels of the mount's entry, for a caller that may see them. Fails if they have a critical setting of a later release.
pub(super) async fn labels(mounted: &Mounted<'_>) -> Result<Labels> {
    labels_of(mounted.caller, &mounted.mount).await
}

async fn labels_of(caller: &Backend, mount: &Mount) -> Result<Labels> {
    let entry = entry_name(mount)?;
    caller.authorise("show key", entry.as_str()).await?;
    let found = caller.client().by_majority().catalog_entry(&entry).await?;
    let labels = found.map(|entry| entry.labels).unwrap_or_default();
    critical::check_known(&labels).map(|()| labels)
}

/// Refuses a mount that has a critical setting of a later release, unless the caller may not see its settings. For the calls that
/// do not need them, but remove something.
pub(crate) async fn check_understood(caller: &Backend, mount: &Mount) -> Result<()> {
    match labels_of(caller, mount).await {
        Err(error) if error.kind != ErrorKind::Denied => Err(error),
        _ => Ok(()),
    }
}

pub(crate) async fn show<C: Config>(mounted: &Mounted<'_>) -> Result<Value> {
    Ok(C::stored(&labels(mounted).await?)?.shown())
}

/// The text of the label that stores these settings.
fn encode<C: Config>(settings: &C) -> Result<String> {
    let critical = settings.critical();
    let mark = if critical.is_some() { SETTINGS_MARK } else { "" };
    Ok(format!("{mark}{}", label_text(C::LABEL, &critical::with_list(json!(settings), critical.as_slice()))?))
}

/// `labels` are those that the mount's entry has now.
pub(super) async fn store<C: Config>(mounted: &Mounted<'_>, mut labels: Labels, settings: &C) -> Result<()> {
    let text = encode(settings)?;
    let has_grown = labels.insert(C::LABEL.to_owned(), text.clone()).is_none_or(|before| before.len() < text.len());
    if has_grown && let Ok(issuers) = Issuers::parse(mounted.mount.clone(), labels, BTreeSet::new()) {
        check_room(&issuers, &issuers.labels)?;
    }
    mounted.label(&entry_name(&mounted.mount)?, [(C::LABEL.to_owned(), Some(text))]).await
}

/// Applies the call's parameters, and returns the result.
pub(crate) async fn configure<C: Config>(mounted: &Mounted<'_>) -> Result<Value> {
    let labels = labels(mounted).await?;
    let changed = C::stored(&labels).unwrap_or_default().updated(mounted.fields)?;
    store(mounted, labels, &changed).await?;
    Ok(changed.shown())
}

/// Like [`configure`], for the settings that make up the URLs in certificates, with a warning if those are incomplete.
pub(crate) async fn configure_urls<C: Config>(mounted: &Mounted<'_>) -> Result<Outcome> {
    let data = configure::<C>(mounted).await?;
    let labels = labels(mounted).await.unwrap_or_default();
    let filled = Urls::stored(&labels).and_then(|urls| urls.extensions("id", &ClusterPaths::stored(&labels)?));
    let warning = filled.err().map(|error| format!("nothing is issued with these URLs yet: {}", error.message));
    Ok(Outcome { data, warnings: Vec::from_iter(warning) })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn stored_urls(text: &str) -> Result<Urls> {
        Urls::stored(&[(Urls::LABEL.to_owned(), text.to_owned())].into())
    }

    #[test]
    fn templated_urls_are_listed_as_critical_and_marked_for_release_0_3_0() {
        let text = encode(&Urls { enable_templating: true, ..Urls::default() }).unwrap();
        let json: Value = serde_json::from_str(text.strip_prefix("critical ").unwrap()).unwrap();
        assert_eq!(json.get("critical").unwrap(), &json!(["templated_urls"]));
        let as_of_0_4_0 = r#"critical {"enable_templating": true}"#;
        assert!([&text, as_of_0_4_0].iter().all(|text| stored_urls(text).unwrap().enable_templating));
        assert!(!encode(&Urls::default()).unwrap().contains("critical"));
    }

    #[test]
    fn a_stored_url_that_is_now_refused_keeps_the_mount_working() {
        let settings = br#"{"crl_distribution_points": ["http://ca.test/{crl}"]}"#;
        assert_eq!(Urls::parse(settings).unwrap().extensions("id", &ClusterPaths::default()).unwrap().len(), 1);
        assert!(Urls::default().updated(&Fields::parse(settings).unwrap()).is_err());
    }
}
