//! A PKI role: the names, keys and usages that it allows.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use symbolon_client::x509::names::{self, check_name, describe, is_printable};
use symbolon_client::{KeySuite, RsaScheme};
use symbolon_files::escape::excerpt;
use symbolon_protocol::payload::ContentRule;
use x509_cert::der::flagset::FlagSet;
use x509_cert::der::oid::db::{rfc4519, rfc5280};
use x509_cert::der::{Any, Encode as _, Tag, Tagged as _};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{ExtendedKeyUsage, KeyUsage, KeyUsages};
use x509_cert::ext::{Extension, ToExtension as _};
use x509_cert::name::Name;

use super::documents::unencodable;
use super::issuers::Issuers;
use super::leaf_key::KeyType;
use super::records::{DEFAULT, check_reference};
use super::store;
use crate::backend::{Age, Key};
use crate::base::fields::extend;
use crate::engines::error::{Error, Result, bad};
use crate::engines::mounted::Mounted;
use crate::engines::outcome::Outcome;
use crate::engines::settings::{Settings, check_lifetimes, matches};

#[derive(Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "Vault's parameters")]
pub(crate) struct Role {
    pub(super) ttl: u64,
    pub(super) max_ttl: u64,
    pub(super) not_before_duration: u64,
    allowed_domains: Vec<String>,
    allow_bare_domains: bool,
    allow_subdomains: bool,
    allow_glob_domains: bool,
    allow_wildcard_certificates: bool,
    allow_localhost: bool,
    allow_any_name: bool,
    enforce_hostnames: bool,
    allow_ip_sans: bool,
    allowed_uri_sans: Vec<String>,
    pub(super) require_cn: bool,
    cn_validations: Vec<String>,
    pub(super) use_csr_common_name: bool,
    pub(super) use_csr_sans: bool,
    key_type: String,
    key_bits: u32,
    pub(super) signature_bits: u32,
    pub(super) key_usage: Vec<String>,
    ext_key_usage: Vec<String>,
    server_flag: bool,
    client_flag: bool,
    code_signing_flag: bool,
    email_protection_flag: bool,
    ou: Vec<String>,
    organization: Vec<String>,
    street_address: Vec<String>,
    postal_code: Vec<String>,
    locality: Vec<String>,
    province: Vec<String>,
    country: Vec<String>,
    pub(super) issuer_ref: String,
    pub(super) no_store: bool,
    /// This field and the next have no effect. They are kept for clients that compare them with what they wrote.
    basic_constraints_valid_for_non_ca: bool,
    serial_number_source: String,
}

impl Default for Role {
    fn default() -> Self {
        Self {
            ttl: 0,
            max_ttl: 0,
            not_before_duration: 30,
            allowed_domains: Vec::new(),
            allow_bare_domains: false,
            allow_subdomains: false,
            allow_glob_domains: false,
            allow_wildcard_certificates: true,
            allow_localhost: true,
            allow_any_name: false,
            enforce_hostnames: true,
            allow_ip_sans: true,
            allowed_uri_sans: Vec::new(),
            require_cn: true,
            cn_validations: ["email", "hostname"].map(str::to_owned).into(),
            use_csr_common_name: true,
            use_csr_sans: true,
            key_type: "rsa".to_owned(),
            key_bits: 0,
            signature_bits: 0,
            key_usage: ["DigitalSignature", "KeyAgreement", "KeyEncipherment"].map(str::to_owned).into(),
            ext_key_usage: Vec::new(),
            server_flag: true,
            client_flag: true,
            code_signing_flag: false,
            email_protection_flag: false,
            ou: Vec::new(),
            organization: Vec::new(),
            street_address: Vec::new(),
            postal_code: Vec::new(),
            locality: Vec::new(),
            province: Vec::new(),
            country: Vec::new(),
            issuer_ref: DEFAULT.to_owned(),
            no_store: false,
            basic_constraints_valid_for_non_ca: false,
            serial_number_source: "json-csr".to_owned(),
        }
    }
}

impl Settings for Role {
    fn validate(&mut self) -> Result<()> {
        self.key_bits = self.key_type()?.map_or(0, KeyType::bits);
        if self.issuer_ref.is_empty() {
            DEFAULT.clone_into(&mut self.issuer_ref);
        }
        check_reference("issuer_ref", &self.issuer_ref)?;
        if self.cn_validations.is_empty() {
            self.cn_validations = Self::default().cn_validations;
        }
        if self.cn_validations != ["disabled"]
            && !self.cn_validations.iter().all(|kind| kind == "email" || kind == "hostname")
        {
            return bad("`cn_validations` must be disabled, or a list of email and hostname");
        }
        self.scheme()?;
        self.usages()?;
        self.subject("")?;
        check_lifetimes(self.ttl, self.max_ttl)
    }

    fn shown(&self) -> Value {
        let mut shown = json!(self);
        let refused = json!({
            "allow_token_displayname": false, "allowed_domains_template": false, "allowed_other_sans": [], "allowed_serial_numbers": [],
            "allowed_uri_sans_template": false, "allowed_user_ids": [], "ext_key_usage_oids": [], "generate_lease": false, "not_after": "",
            "policy_identifiers": [], "use_pss": false,
        });
        extend(&mut shown, refused);
        shown
    }
}

impl Role {
    /// Stores it under a name. Below state version 4 it says `no_store`, as that is what happens.
    pub(crate) async fn write(mut self, mounted: &Mounted<'_>, name: &str) -> Result<Outcome> {
        let Mounted { engines, mount, fields, .. } = mounted;
        let mut warnings = Vec::new();
        if !self.no_store && !store::is_available(engines, mount).await? {
            self.no_store = true;
            warnings.extend(fields.get("no_store").map(|_| format!("`no_store` is true: {}", store::NEEDS_UPGRADE)));
        }
        mounted.write_role(name, &self).await?;
        warnings.extend(self.own_warnings());
        if let Ok(issuers) = Issuers::of(engines, mount, Age::Fresh).await {
            match issuers.find(&self.issuer_ref) {
                Ok(entry) if entry.key.is_none() => {
                    warnings.push(format!("the mount has no key for {}, so the role issues nothing", entry.describe()));
                }
                Ok(entry) => {
                    let issuer = issuers.signer(engines, entry).await;
                    warnings.extend(issuer.ok().and_then(|issuer| self.rule_warning(&issuer.key)));
                }
                Err(_) if self.issuer_ref == DEFAULT => {}
                Err(_) => warnings
                    .push(format!("the mount has no issuer {:?} yet, so the role issues nothing", self.issuer_ref)),
            }
        }
        Ok(Outcome { data: self.shown(), warnings })
    }

    /// Warns of settings that cannot have their effect.
    fn own_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let is_used = |domain: &String| {
            let is_glob = self.allow_glob_domains && domain.contains('*');
            is_glob || self.allow_bare_domains || self.allow_subdomains || self.allow_any_name
        };
        if let Some(domain) = self.allowed_domains.iter().find(|domain| !is_used(domain)) {
            warnings.push(format!(
                "{:?} in `allowed_domains` allows no name without `allow_bare_domains` or `allow_subdomains`",
                excerpt(domain)
            ));
        }
        if let (Ok(Some(kind)), Ok(mut usages)) = (self.key_type(), self.usages()) {
            warnings.extend(kind.fit(&mut usages).ok().flatten());
        }
        warnings
    }

    /// Warns if the payload rule of the issuer's key refuses an attribute that every certificate gets.
    fn rule_warning(&self, key: &Key) -> Option<String> {
        let ContentRule::X509(rule) = &key.view.policy.content else { return None };
        let mut attributes = self.attributes().map(|(kind, value)| format!("{kind}={value}"));
        let refused = attributes.find(|one| !rule.subjects.iter().any(|pattern| pattern.covers(one)))?;
        let name = key.name();
        Some(format!(
            "the payload rule of key `{name}` does not allow {:?}, so the role issues nothing",
            excerpt(&refused)
        ))
    }

    /// None for any type.
    pub(super) fn key_type(&self) -> Result<Option<KeyType>> {
        (self.key_type != "any").then(|| KeyType::parse(&self.key_type, self.key_bits.into())).transpose()
    }

    /// How an RSA key signs. Other keys have only one hash.
    pub(super) fn scheme(&self) -> Result<RsaScheme> {
        match self.signature_bits {
            0 | 256 => Ok(RsaScheme::Pkcs1Sha256),
            384 => Ok(RsaScheme::Pkcs1Sha384),
            512 => Ok(RsaScheme::Pkcs1Sha512),
            _ => bad("`signature_bits` is 256, 384 or 512"),
        }
    }

    /// Warns if a CA's key cannot use the longer hash that is asked for.
    pub(super) fn hash_warning(&self, key: &Key) -> Option<String> {
        let suite = key.suite();
        (self.signature_bits > 256 && suite != KeySuite::Rsa)
            .then(|| format!("`signature_bits` was not used: it applies to RSA, and the CA's key is {suite}"))
    }

    /// The attributes of every subject, with the names that payload rules give them.
    fn attributes(&self) -> impl Iterator<Item = (&str, &str)> {
        let lists = [
            ("OU", &self.ou),
            ("O", &self.organization),
            ("2.5.4.17", &self.postal_code),
            ("2.5.4.9", &self.street_address),
            ("L", &self.locality),
            ("ST", &self.province),
            ("C", &self.country),
        ];
        lists.into_iter().flat_map(|(kind, values)| values.iter().map(move |value| (kind, value.as_str())))
    }

    /// The role's attributes, and a common name unless that is empty. As in Vault, each is a PrintableString if it can be.
    pub(super) fn subject(&self, common_name: &str) -> Result<Name> {
        self.subject_like(common_name, None)
    }

    /// Like [`Self::subject`], but in UTF8String if a CA's earlier name or its request has only that, as all names of
    /// release 0.4.0 do.
    pub(super) fn subject_like(&self, common_name: &str, model: Option<&Name>) -> Result<Name> {
        let is_utf8 = model.is_some_and(is_in_utf8);
        // Values are written as DER in hexadecimal, so that none adds an attribute.
        let part = |(kind, value): (&str, &str)| {
            let tag =
                if is_printable(value) && (kind == "C" || !is_utf8) { Tag::PrintableString } else { Tag::Utf8String };
            let der = Any::new(tag, value.as_bytes()).and_then(|value| value.to_der()).map_err(unencodable)?;
            Ok(format!("{kind}=#{}", hex::encode(der)))
        };
        let common_name = Some(("CN", common_name)).filter(|(_, name)| !name.is_empty());
        let text = common_name.into_iter().chain(self.attributes()).map(part).collect::<Result<Vec<_>>>()?.join(",");
        let name = if text.is_empty() { Name::default() } else { text.parse().map_err(unencodable)? };
        check_name(&name).map_err(Error::bad)?;
        Ok(name)
    }

    /// The extensions for key usage and extended key usage. None of them gives the powers of a CA.
    pub(super) fn usages(&self) -> Result<Vec<Extension>> {
        let flags = [
            (self.server_flag, "ServerAuth"),
            (self.client_flag, "ClientAuth"),
            (self.code_signing_flag, "CodeSigning"),
            (self.email_protection_flag, "EmailProtection"),
        ];
        let flagged = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name);
        usages(&self.key_usage, flagged.chain(self.ext_key_usage.iter().map(String::as_str)))
    }

    pub(super) fn check_common_name(&self, name: &str) -> Result<()> {
        let is_checked_as = |kind: &str| self.cn_validations.iter().any(|one| one == kind);
        let is_allowed = match name.split_once('@') {
            _ if self.cn_validations == ["disabled"] => true,
            Some((_, domain)) => is_checked_as("email") && !domain.contains(['@', '*']) && self.allows_host(domain),
            None => is_checked_as("hostname") && self.allows_host(name),
        };
        if is_allowed { Ok(()) } else { bad(format!("common name {} not allowed by this role", excerpt(name))) }
    }

    pub(super) fn check_alternative_name(&self, name: &GeneralName) -> Result<()> {
        let is_allowed = match name {
            GeneralName::DnsName(host) => self.allows_host(host.as_str()),
            GeneralName::IpAddress(_) => self.allow_ip_sans,
            GeneralName::UniformResourceIdentifier(uri) => {
                self.allowed_uri_sans.iter().any(|pattern| matches(pattern, uri.as_str()))
            }
            _ => false,
        };
        if is_allowed && names::is_well_formed(name) {
            return Ok(());
        }
        bad(format!("subject alternate name {} not allowed by this role", excerpt(&describe(name))))
    }

    fn allows_host(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        let base = name.strip_prefix("*.").filter(|_| self.allow_wildcard_certificates).unwrap_or(&name);
        let is_host = (host_name(&name).is_some() && !name.contains('_'))
            || (self.allow_ip_sans && name.parse::<IpAddr>().is_ok());
        if base.contains('*') || base.split('.').any(str::is_empty) || (self.enforce_hostnames && !is_host) {
            return false;
        }
        let is_below = |domain: &str| self.allow_subdomains && name.ends_with(&format!(".{domain}"));
        let covers = |domain: String| {
            (self.allow_bare_domains && name == domain)
                || is_below(&domain)
                || (self.allow_glob_domains && domain.contains('*') && matches(&domain, &name))
        };
        self.allow_any_name
            || (self.allow_localhost
                && ["localhost", "localdomain"].into_iter().any(|local| name == local || is_below(local)))
            || self.allowed_domains.iter().map(|domain| domain.to_ascii_lowercase()).any(covers)
    }
}

/// A country is always a PrintableString.
fn is_in_utf8(name: &Name) -> bool {
    let mut texts = name.iter().filter(|attribute| attribute.oid != rfc4519::COUNTRY_NAME).peekable();
    texts.peek().is_some() && texts.all(|attribute| attribute.value.tag() == Tag::Utf8String)
}

/// A text as an alternative name, if it is exactly a DNS name.
pub(super) fn host_name(text: &str) -> Option<GeneralName> {
    names::dns_name(text).ok().filter(|_| text == text.trim().trim_end_matches('.'))
}

/// The extensions for usages with the names of Go's x509 package.
pub(super) fn usages<'a>(basic: &[String], extended: impl Iterator<Item = &'a str>) -> Result<Vec<Extension>> {
    let mut flags = FlagSet::default();
    let mut purposes = Vec::new();
    for name in basic {
        flags |= match name.to_ascii_lowercase().as_str() {
            "digitalsignature" => KeyUsages::DigitalSignature,
            "contentcommitment" => KeyUsages::NonRepudiation,
            "keyencipherment" => KeyUsages::KeyEncipherment,
            "dataencipherment" => KeyUsages::DataEncipherment,
            "keyagreement" => KeyUsages::KeyAgreement,
            _ => return bad(format!("the key usage {:?} is not supported", excerpt(name))),
        };
    }
    for name in extended {
        let purpose = match name.to_ascii_lowercase().as_str() {
            "serverauth" => rfc5280::ID_KP_SERVER_AUTH,
            "clientauth" => rfc5280::ID_KP_CLIENT_AUTH,
            "codesigning" => rfc5280::ID_KP_CODE_SIGNING,
            "emailprotection" => rfc5280::ID_KP_EMAIL_PROTECTION,
            "timestamping" => rfc5280::ID_KP_TIME_STAMPING,
            _ => return bad(format!("the extended key usage {:?} is not supported", excerpt(name))),
        };
        purposes.extend(Some(purpose).filter(|purpose| !purposes.contains(purpose)));
    }
    let nobody = Name::default();
    let basic = (!flags.is_empty()).then(|| (true, &KeyUsage(flags)).to_extension(&nobody, &[]));
    let extended = (!purposes.is_empty()).then(|| (false, &ExtendedKeyUsage(purposes)).to_extension(&nobody, &[]));
    basic.into_iter().chain(extended).map(|extension| extension.map_err(unencodable)).collect()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::base::fields::Fields;

    fn role(settings: &str) -> Role {
        let body = format!(r#"{{"allowed_domains": "example.org,*-db.test", "allow_localhost": false{settings}}}"#);
        Role::default().updated(&Fields::parse(body.as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn each_flag_allows_its_own_names() {
        let names =
            ["example.org", "A.b.Example.org", "*.example.org", "a-db.test", "ann@example.org", "a b.example.org"];
        let strangers = [
            "badexample.org",
            "example.org.test",
            "a@b@example.org",
            "localhost",
            "www.example.org.",
            "a.example.org\0",
        ];
        for (settings, allowed) in [
            ("", &[][..]),
            (r#", "allow_bare_domains": true"#, &[0, 4]),
            (r#", "allow_subdomains": true"#, &[1, 2]),
            (r#", "allow_subdomains": true, "allow_wildcard_certificates": false"#, &[1]),
            (r#", "allow_subdomains": true, "enforce_hostnames": false"#, &[1, 2, 5]),
            (r#", "allow_glob_domains": true"#, &[3]),
        ] {
            let role = role(settings);
            let all = names.iter().chain(&strangers).enumerate();
            let found = all.filter(|(_, name)| role.check_common_name(name).is_ok()).map(|(position, _)| position);
            assert_eq!(Vec::from_iter(found), allowed, "{settings}");
        }
    }

    #[test]
    fn a_common_name_adds_no_attribute() {
        let subject =
            role(r#", "organization": ["Example, Inc."], "country": "DE""#).subject("a,O=system:masters+OU=b").unwrap();
        assert_eq!(subject.to_string(), r"CN=a\,O=system:masters\+OU=b,O=Example\, Inc.,C=DE");
    }
}
