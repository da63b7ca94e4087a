//! Warns when an issuer is added or changed of what will keep it from issuing or revoking, or verifiers from accepting that.

use symbolon_client::x509::check_crl_issuer;
use symbolon_protocol::date::rfc3339;
use symbolon_protocol::payload::{ContentRule, X509};
use x509_cert::der::{Tag, Tagged as _};
use x509_cert::name::Name;

use super::config::{ClusterPaths, Config as _, Urls};
use super::documents::Document;
use super::issuers::{Entry, Issuers};
use crate::backend::Key;
use crate::engines::lifetimes::now_s;

/// Warns of a CA's certificate that may sign no revocation lists.
pub(super) fn list_warning(certificate: &Document) -> Option<String> {
    let warning =
        "the CA's key usage lacks cRLSign, so it has no revocation list, and its certificates cannot be revoked";
    check_crl_issuer(certificate.content()).err().map(|_| warning.to_owned())
}

/// Whether the holders of a key can read a name. An `x509` payload rule refuses the older string types.
pub(super) fn is_readable(key: &Key, name: &Name) -> bool {
    let readable = [Tag::Utf8String, Tag::PrintableString, Tag::Ia5String];
    !matches!(key.view.policy.content, ContentRule::X509(_))
        || name.iter().all(|attribute| readable.contains(&attribute.value.tag()))
}

/// What the payload rule of a CA's key will refuse.
fn rule_warnings(key: &Key, certificate: &Document) -> Vec<String> {
    let name = key.name();
    let rule = match &key.view.policy.content {
        ContentRule::X509(rule) => rule,
        other if *other == ContentRule::default() => return Vec::new(),
        _ => {
            return vec![format!(
                "key `{name}` has a payload rule other than x509, which may refuse every certificate"
            )];
        }
    };
    let mut warnings = Vec::new();
    if !rule.allows(X509::CRL) {
        warnings
            .push(format!("the payload rule of key `{name}` lacks --allow-crl, so no revocation list can be signed"));
    }
    if !is_readable(key, certificate.content().subject()) {
        warnings.push(format!(
            "the CA's name has a string type that the payload rule of key `{name}` cannot read, so it refuses every certificate"
        ));
    }
    warnings
}

impl Issuers {
    /// Warns if an issuer's URLs have a variable without a value.
    pub(super) fn url_warning(&self, entry: &Entry) -> Option<String> {
        let urls = entry.record.settings.urls().or_else(|| Urls::stored(&self.labels).ok())?;
        let error = urls.extensions(&entry.id, &ClusterPaths::stored(&self.labels).ok()?).err()?;
        Some(format!("{} issues nothing yet: {}", entry.describe(), error.message))
    }

    /// For an issuer that has just got its key.
    pub(super) fn usability_warnings(&self, id: &str, key: &Key) -> Vec<String> {
        let Ok(entry) = self.find(id) else { return Vec::new() };
        let certificate = &entry.certificate;
        let mut warnings = rule_warnings(key, certificate);
        warnings.extend(list_warning(certificate));
        warnings.extend(self.url_warning(entry));
        if certificate.start_s() > now_s() {
            let start = rfc3339(certificate.start_s().saturating_mul(1000));
            warnings.push(format!("the CA's certificate is not valid before {start}"));
        }
        let mut levels_below = 0;
        for link in self.path(entry).into_iter().map(|link| &link.certificate) {
            let name = link.content().subject();
            if link.expiry_s() <= now_s() {
                warnings.push(format!("the certificate of `{name}` in the CA's chain has expired"));
            }
            if link.path_length().is_some_and(|levels| usize::from(levels) < levels_below) {
                warnings
                    .push(format!("the path length of `{name}` does not allow this CA, so verifiers will refuse it"));
            }
            levels_below += usize::from(name != link.content().issuer());
        }
        warnings
    }
}
