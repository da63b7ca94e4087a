//! The signed part of X.509 certificates, revocation lists (RFC 5280) and certificate requests (RFC 2986), in DER.

mod names;

use std::collections::BTreeSet;
use std::net::IpAddr;

use x509_cert::TbsCertificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::Version;
use x509_cert::crl::TbsCertList;
use x509_cert::der::asn1::{Any, Ia5StringRef, ObjectIdentifier, PrintableStringRef, Utf8StringRef};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{self, Decode, Encode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAltName};
use x509_cert::request::CertReqInfo;
use x509_cert::spki::AlgorithmIdentifierOwned;

pub use self::names::IpNetwork;
use self::names::{admit_alternative_name, allow_any_case, is_dns_name};
use super::pattern::allow;
use super::{Checked, Patterns, Signer, Typed, Violation, require_max_validity};
use crate::model::suite::{KeySuite, RsaScheme};

/// Extended key usages that let the subject sign OCSP responses for the CA (RFC 6960): `id-kp-OCSPSigning` and
/// `anyExtendedKeyUsage`.
const OCSP_USAGES: [ObjectIdentifier; 2] =
    [ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.9"), ObjectIdentifier::new_unwrap("2.5.29.37.0")];

/// The short names of name attributes. Other attributes are written as their OIDs.
const ATTRIBUTES: [(ObjectIdentifier, &str); 9] = [
    (ObjectIdentifier::new_unwrap("2.5.4.3"), "CN"),
    (ObjectIdentifier::new_unwrap("2.5.4.10"), "O"),
    (ObjectIdentifier::new_unwrap("2.5.4.11"), "OU"),
    (ObjectIdentifier::new_unwrap("2.5.4.6"), "C"),
    (ObjectIdentifier::new_unwrap("2.5.4.8"), "ST"),
    (ObjectIdentifier::new_unwrap("2.5.4.7"), "L"),
    (ObjectIdentifier::new_unwrap("0.9.2342.19200300.100.1.25"), "DC"),
    (ObjectIdentifier::new_unwrap("0.9.2342.19200300.100.1.1"), "UID"),
    (ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.1"), "emailAddress"),
];

/// Constraints of X.509 certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct X509 {
    /// Allowed attributes of the subject, each as `CN=www.example.org`. May also hold [`X509::CRL`] and [`X509::CSR`].
    pub subjects: Patterns,
    /// Allowed DNS names. May also hold other alternative names, prefixed by [`X509::IP`] or [`X509::URI`].
    pub dns_names: Patterns,
    /// Whether CA certificates are allowed. Such a CA can issue certificates without any of these constraints.
    pub authority: bool,
    /// Longest validity, milliseconds.
    pub max_validity_ms: u64,
}
crate::wire_struct!(X509 { subjects, dns_names, authority, max_validity_ms });

/// Parses a value, and checks that its encoding is canonical DER.
fn read<T: for<'a> Decode<'a, Error = der::Error> + Encode>(bytes: &[u8], what: &str) -> Checked<T> {
    let value = T::from_der(bytes).map_err(|error| Violation::from(format!("{what} cannot be read: {error}")))?;
    match value.to_der() {
        Ok(again) if again == bytes => Ok(value),
        _ => Err(Violation::from(format!("{what} is not in DER"))),
    }
}

/// Formats an attribute as rules match it, such as `CN=www.example.org`.
fn attribute(attribute: &AttributeTypeAndValue) -> Checked<String> {
    let oid = attribute.oid;
    let value = &attribute.value;
    let utf8 = Utf8StringRef::try_from(value).map(|text| text.as_str().to_owned());
    let printable = || PrintableStringRef::try_from(value).map(|text| text.as_str().to_owned());
    let ascii = || Ia5StringRef::try_from(value).map(|text| text.as_str().to_owned());
    let text = utf8.or_else(|_| printable()).or_else(|_| ascii()).ok().filter(|text| !text.contains(char::is_control));
    let text = text.ok_or_else(|| Violation::from(format!("the attribute {oid} of a name is not text")))?;
    let name = ATTRIBUTES
        .iter()
        .find(|(known, _)| *known == oid)
        .map_or_else(|| oid.to_string(), |(_, name)| (*name).to_owned());
    Ok(format!("{name}={text}"))
}

/// Parses the extension of type `T`, if the certificate has it.
fn extension<T: for<'a> Decode<'a, Error = der::Error> + Encode + AssociatedOid>(
    certificate: &TbsCertificate,
    what: &str,
) -> Checked<Option<T>> {
    let mut found = certificate.extensions().into_iter().flatten().filter(|extension| extension.extn_id == T::OID);
    found.next().map(|extension| read(extension.extn_value.as_bytes(), what)).transpose()
}

impl X509 {
    /// The entry of `subjects` that allows revocation lists. No wildcard implies it.
    pub const CRL: &'static str = "<crl>";
    /// The entry of `subjects` that allows certificate requests for the key itself. No wildcard implies it.
    pub const CSR: &'static str = "<csr>";
    /// The prefix of an entry of `dns_names` that is an [`IpNetwork`].
    pub const IP: &'static str = "IP:";
    /// The prefix of an entry of `dns_names` that is a pattern of URIs.
    pub const URI: &'static str = "URI:";

    /// Whether the rule allows what [`X509::CRL`] or [`X509::CSR`] stands for. A rule that allows CA certificates
    /// allows both.
    #[must_use]
    pub fn allows(&self, entry: &str) -> bool {
        self.authority || self.subjects.iter().any(|pattern| pattern.as_str() == entry)
    }

    /// The entries that start with `prefix` ([`X509::IP`] or [`X509::URI`]), with the prefix removed.
    pub fn alternative_names<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.dns_names.iter().filter_map(move |pattern| pattern.as_str().strip_prefix(prefix))
    }

    /// The entries of `dns_names` that are patterns of DNS names.
    pub fn host_names(&self) -> impl Iterator<Item = &str> {
        let all = self.dns_names.iter().map(super::Pattern::as_str);
        all.filter(|name| !name.starts_with(Self::IP) && !name.starts_with(Self::URI))
    }

    fn admit_certificate(&self, signer: &Signer<'_>, payload: &[u8]) -> Checked {
        let certificate: TbsCertificate = read(payload, "the certificate")?;
        check_form(signer, &certificate)?;
        let is_authority = self.admit_authority(&certificate)?;
        self.admit_names(&certificate, is_authority)?;
        let validity = certificate.validity();
        let [from_s, until_s] = [validity.not_before, validity.not_after].map(|time| time.to_unix_duration().as_secs());
        signer.check_validity(self.max_validity_ms, Some(from_s), until_s)
    }

    fn admit_revocation_list(&self, signer: &Signer<'_>, payload: &[u8]) -> Checked {
        if !self.allows(Self::CRL) {
            return Err(Violation::from(
                "it is a revocation list, which takes --allow-crl or --authority in the key's rule",
            ));
        }
        RevocationLists { max_validity_ms: self.max_validity_ms }
            .admit_list(signer, &read(payload, "the revocation list")?)
    }

    /// Checks that a certificate request is allowed, and is for the signing key itself. Its names are not constrained:
    /// they are the key owner's, and the issuing CA checks them.
    fn admit_request(&self, signer: &Signer<'_>, payload: &[u8]) -> Checked {
        if !self.allows(Self::CSR) {
            return Err(Violation::from(
                "it is a certificate request, which takes --allow-csr or --authority in the key's rule",
            ));
        }
        let key = read::<CertReqInfo>(payload, "the certificate request")?.public_key;
        if signer.key.suite().x509_key_algorithm().as_ref() != Some(&key.algorithm) {
            return Err(other_algorithm(signer));
        }
        if key.subject_public_key.as_bytes().is_some_and(|key| signer.key.has_public_key(key)) {
            return Ok(());
        }
        Err(Violation::from("it requests a certificate for another key"))
    }

    fn admit_names(&self, certificate: &TbsCertificate, is_authority: bool) -> Checked {
        for one in certificate.subject().iter() {
            let one = attribute(one)?;
            let is_host = one.strip_prefix("CN=").is_some_and(|name| name.contains('.') && is_dns_name(name));
            if is_host {
                allow_any_case(&self.subjects, "subject", &one)
            } else {
                allow(&self.subjects, "subject", &one)
            }?;
        }
        let names: Option<SubjectAltName> = extension(certificate, "the list of alternative names")?;
        let names = names.map(|names| names.0).unwrap_or_default();
        let has_dns_name = names.iter().any(|name| matches!(name, GeneralName::DnsName(_)));
        if !has_dns_name && !self.dns_names.is_empty() && !is_authority {
            self.admit_common_names(certificate)?;
        }
        names.iter().try_for_each(|name| admit_alternative_name(self, name))
    }

    /// Checks the common names against the allowed DNS names. Without a DNS name, TLS clients match the host against
    /// the common name (RFC 6125, section 6.4.4).
    fn admit_common_names(&self, certificate: &TbsCertificate) -> Checked {
        for one in certificate.subject().iter() {
            // A name with an inner space, such as a person's, matches no host.
            if let Some(name) = attribute(one)?.strip_prefix("CN=").filter(|name| !name.trim().contains(' ')) {
                if name.parse::<IpAddr>().is_ok_and(|address| admit_alternative_name(self, &address.into()).is_ok()) {
                    continue;
                }
                allow_any_case(&self.dns_names, "DNS name (a common name without a DNS subjectAltName)", name)?;
            }
        }
        Ok(())
    }

    /// Checks the extensions that grant a CA's powers, and returns whether it is a CA certificate. `basicConstraints`
    /// is required, because without it some verifiers infer CA status from other fields.
    fn admit_authority(&self, certificate: &TbsCertificate) -> Checked<bool> {
        let constraints: Option<BasicConstraints> = extension(certificate, "basicConstraints")?;
        let is_authority = constraints.ok_or("it has no basicConstraints, which say whether it is of an authority")?.ca;
        let usage: Option<KeyUsage> = extension(certificate, "keyUsage")?;
        let certifies = usage.is_some_and(|usage| usage.key_cert_sign() || usage.crl_sign());
        let uses: Option<ExtendedKeyUsage> = extension(certificate, "extKeyUsage")?;
        let signs_ocsp = uses.is_some_and(|uses| uses.0.iter().any(|one| OCSP_USAGES.contains(one)));
        if self.authority || !(is_authority || certifies || signs_ocsp) {
            return Ok(is_authority);
        }
        Err(Violation::from("it is a certificate of an authority, or speaks for one, and these are not allowed"))
    }
}

fn check_algorithm(signer: &Signer<'_>, algorithm: &AlgorithmIdentifierOwned) -> Checked {
    let is_own = match signer.key.suite() {
        KeySuite::Rsa => RsaScheme::ALL.iter().any(|scheme| scheme.x509_algorithm().as_ref() == Some(algorithm)),
        suite => Some(algorithm.oid) == suite.x509_algorithm() && algorithm.parameters.is_none(),
    };
    if is_own { Ok(()) } else { Err(other_algorithm(signer)) }
}

fn other_algorithm(signer: &Signer<'_>) -> Violation {
    let own = signer.key.suite().spec().x509.map_or(signer.key.suite().name(), |names| names.label);
    Violation::from(format!("it is to be signed with another algorithm than {own}"))
}

/// Checks that a certificate is well formed, independently of the rule.
fn check_form(signer: &Signer<'_>, certificate: &TbsCertificate) -> Checked {
    if certificate.version() != Version::V3 {
        return Err(Violation::from("it is not of version 3"));
    }
    check_algorithm(signer, certificate.signature())?;
    let serial = certificate.serial_number().as_bytes();
    if serial.len() > 20 || serial.first().is_none_or(|first| *first >= 0x80) || serial == [0] {
        return Err(Violation::from("its serial number is not positive, or has more than 20 bytes"));
    }
    certificate.issuer().iter().try_for_each(|one| attribute(one).map(drop))?;
    let mut seen = BTreeSet::new();
    for extension in certificate.extensions().into_iter().flatten() {
        let id = extension.extn_id;
        if !seen.insert(id) {
            return Err(Violation::from(format!("the extension {id} occurs twice")));
        }
        read::<Any>(extension.extn_value.as_bytes(), "an extension")?;
    }
    Ok(())
}

/// Constraints of revocation lists.
#[derive(Debug, PartialEq, Eq)]
pub struct RevocationLists {
    pub(crate) max_validity_ms: u64,
}

impl Typed for RevocationLists {
    fn name(&self) -> &'static str {
        "revocation lists"
    }
    fn check(&self) -> Checked {
        require_max_validity(self.max_validity_ms)
    }
    fn admit(&self, signer: &Signer<'_>, payload: &[u8]) -> Checked {
        let list = read(payload, "the revocation list");
        self.admit_list(
            signer,
            &list.map_err(|_| "this earlier version signs only revocation lists, and it is not one")?,
        )
    }
}

impl RevocationLists {
    fn admit_list(&self, signer: &Signer<'_>, list: &TbsCertList) -> Checked {
        check_algorithm(signer, &list.signature)?;
        let until = list.next_update.ok_or("it has no nextUpdate, so it would never expire")?;
        let [from_s, until_s] = [list.this_update, until].map(|time| time.to_unix_duration().as_secs());
        signer.check_validity(self.max_validity_ms, Some(from_s), until_s)
    }
}

impl Typed for X509 {
    fn name(&self) -> &'static str {
        "x509"
    }
    fn check(&self) -> Checked {
        if self.subjects.is_empty() && self.dns_names.is_empty() {
            return Err(Violation::from("name at least one subject or DNS name that is allowed; `*` allows every one"));
        }
        require_max_validity(self.max_validity_ms)
    }
    fn admit(&self, signer: &Signer<'_>, payload: &[u8]) -> Checked {
        // The first field tells requests, revocation lists and certificates apart. A certificate's version is tagged,
        // or left out for version 1, where the serial follows.
        let outer = der::asn1::AnyRef::from_der(payload).map(der::asn1::AnyRef::value).unwrap_or_default();
        match outer {
            [0x02, 1, 0, ..] => self.admit_request(signer, payload),
            [0x02, 1, 1, ..] if TbsCertificate::from_der(payload).is_err() => {
                self.admit_revocation_list(signer, payload)
            }
            _ => self.admit_certificate(signer, payload),
        }
    }
}
