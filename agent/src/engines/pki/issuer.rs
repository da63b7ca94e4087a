//! A mount's issuer: its key, and the certificates and settings in the catalog entry `MOUNT/issuer`.

use serde::{Deserialize, Serialize};
use symbolon_client::mounts::Mount;
use symbolon_client::x509::{ClusterKey, authority_key_id, chain, check_issuer, crl_location, names};
use symbolon_client::{Name, RsaScheme};
use symbolon_protocol::id::KeyVersion;
use x509_cert::der::asn1::Ia5String;
use x509_cert::der::oid::db::rfc5280::ID_AD_CA_ISSUERS;
use x509_cert::der::referenced::OwnedToRef as _;
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{AccessDescription, AuthorityInfoAccessSyntax};
use x509_cert::ext::{Extension, ToExtension as _};
use x509_cert::{Certificate, TbsCertificate};

use crate::backend::Key;
use crate::engines::catalog::{Labels, named};
use crate::engines::error::{Error, NO_EXPORT, Result, bad};
use crate::engines::settings::Settings;

pub(crate) const URLS: &str = "vault.urls";
pub(crate) const CRL: &str = "vault.crl";
/// Followed by the name of a key, the label of its certificate and those above it. It is empty while a request is pending.
pub(super) const CHAIN: &str = "vault.chain:";
const CHAIN_LENGTH: usize = 8;

/// Where verifiers find the issuer's certificate and revocation list.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Urls {
    issuing_certificates: Vec<String>,
    crl_distribution_points: Vec<String>,
}

impl Settings for Urls {
    fn validate(&mut self) -> Result<()> {
        self.extensions().map(drop)
    }

    fn check_new(&self) -> Result<()> {
        let mut urls = self.issuing_certificates.iter().chain(&self.crl_distribution_points);
        urls.try_for_each(|url| names::uri(url).map(drop).map_err(Error::bad))
    }
}

impl Urls {
    pub(super) fn extensions(&self) -> Result<Vec<Extension>> {
        let name = |url: &String| Ia5String::new(url).map(GeneralName::UniformResourceIdentifier);
        let parse = |urls: &[String]| {
            urls.iter().map(|url| name(url).or_else(|_| bad("a URI in ASCII is expected"))).collect::<Result<Vec<_>>>()
        };
        let describe = |access_location| AccessDescription { access_method: ID_AD_CA_ISSUERS, access_location };
        let access = AuthorityInfoAccessSyntax(parse(&self.issuing_certificates)?.into_iter().map(describe).collect());
        let access = (!access.0.is_empty()).then(|| (false, &access).to_extension(&Default::default(), &[]));
        let lists = crl_location(parse(&self.crl_distribution_points)?).transpose();
        access.into_iter().chain(lists).map(|extension| extension.map_err(unencodable)).collect()
    }
}

#[derive(Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CrlSettings {
    /// Seconds for which a list is valid.
    pub(super) expiry: u64,
}

impl Default for CrlSettings {
    fn default() -> Self {
        Self { expiry: 72 * 3600 }
    }
}

impl Settings for CrlSettings {
    fn validate(&mut self) -> Result<()> {
        if !(2..=366 * 86_400).contains(&self.expiry) {
            return bad("`expiry` is 2 seconds to 366 days");
        }
        Ok(())
    }

    fn shown(&self) -> serde_json::Value {
        let expiry = if self.expiry.is_multiple_of(3600) {
            format!("{}h", self.expiry / 3600)
        } else {
            format!("{}s", self.expiry)
        };
        serde_json::json!({"expiry": expiry, "auto_rebuild": true, "disable": false})
    }
}

/// The settings in a label, or else the defaults.
pub(super) fn stored<S: Settings>(labels: &Labels, label: &str) -> Result<S> {
    labels.get(label).map_or_else(|| Ok(S::default()), |stored| S::parse(stored.as_bytes()))
}

pub(super) fn entry_name(mount: &Mount) -> Result<Name> {
    named(&format!("{}/", mount.path), "issuer")
}

pub(crate) struct Issuer {
    pub(super) key: Key,
    /// The version that its certificate is for.
    pub(super) version: KeyVersion,
    pub(super) public_key: ClusterKey,
    pub(super) certificate: TbsCertificate,
    /// Its own certificate first.
    pub(super) chain: Vec<Certificate>,
    pub(crate) chain_pem: Vec<String>,
    /// What [`Urls`] adds to certificates.
    pub(super) extensions: Vec<Extension>,
    pub(super) crl: CrlSettings,
}

impl Issuer {
    /// Finds the certificate of the key's newest version among some, and the chain above it.
    pub(super) fn new(key: Key, given: &[Certificate], labels: &Labels) -> Result<Self> {
        let certified = key.versions().rev().find_map(|version| {
            let public_key = ClusterKey(key.verifying_key(version.number)?.clone(), RsaScheme::default());
            let info = public_key.info().ok()?;
            let own = given.iter().find(|one| *one.tbs_certificate().subject_public_key_info() == info)?;
            Some((version.number, public_key, own))
        });
        let Some((version, public_key, own)) = certified else {
            return bad(format!("no certificate is for key `{}`", key.name()));
        };
        check_issuer(own.tbs_certificate(), None)
            .map_err(|problem| Error::bad(format!("the issuer's certificate: {problem}")))?;
        let chain = Vec::from_iter(chain(own, given).into_iter().cloned());
        Ok(Self {
            version,
            public_key,
            certificate: own.tbs_certificate().clone(),
            chain_pem: chain
                .iter()
                .map(|one| Ok(pem("CERTIFICATE", one.to_der().map_err(unencodable)?)))
                .collect::<Result<_>>()?,
            chain,
            extensions: stored::<Urls>(labels, URLS)?.extensions()?,
            crl: stored(labels, CRL)?,
            key,
        })
    }

    pub(crate) fn pem(&self) -> &str {
        self.chain_pem.first().map_or("", String::as_str)
    }

    pub(crate) fn der(&self) -> Result<Vec<u8>> {
        self.chain.first().map_or(Ok(Vec::new()), Certificate::to_der).map_err(unencodable)
    }

    /// The key id by which its certificates name it.
    pub(super) fn key_id(&self) -> Vec<u8> {
        let key = self.certificate.subject_public_key_info().owned_to_ref();
        authority_key_id(Some(&self.certificate), key)
            .ok()
            .and_then(|id| id.key_identifier)
            .map(|id| id.as_bytes().to_vec())
            .unwrap_or_default()
    }

    /// When its certificate expires, in seconds since 1970.
    pub(super) fn expiry_s(&self) -> u64 {
        self.certificate.validity().not_after.to_unix_duration().as_secs()
    }
}

/// The certificates in a PEM text.
pub(super) fn certificates(text: &str) -> Result<Vec<Certificate>> {
    let blocks = pem::parse_many(text).map_err(|_| Error::bad("the PEM text is damaged"))?;
    if blocks.iter().any(|block| block.tag().contains("PRIVATE KEY")) {
        return bad(format!("{NO_EXPORT}; then send its certificate, with its name as `key_ref`"));
    }
    if !(1..=CHAIN_LENGTH).contains(&blocks.len()) {
        return bad(format!("1 to {CHAIN_LENGTH} certificates in PEM are expected"));
    }
    let parse = |block: &pem::Pem| Certificate::from_der(block.contents());
    blocks.iter().map(|block| parse(block).or_else(|error| bad(format!("not an X.509 certificate: {error}")))).collect()
}

/// PEM as Vault sends it: without a final line break.
pub(crate) fn pem(label: &str, der: Vec<u8>) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    let mut text = pem::encode_config(&pem::Pem::new(label, der), config);
    text.truncate(text.trim_end().len());
    text
}

pub(super) fn unencodable(error: impl std::fmt::Display) -> Error {
    Error::bad(format!("the document cannot be encoded: {error}"))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::base::fields::Fields;

    #[test]
    fn a_stored_url_that_is_now_refused_keeps_the_mount_working() {
        let settings = br#"{"crl_distribution_points": ["http://ca.test/{crl}"]}"#;
        assert_eq!(Urls::parse(settings).unwrap().extensions().unwrap().len(), 1);
        assert!(Urls::default().updated(&Fields::parse(settings).unwrap()).is_err());
    }
}
