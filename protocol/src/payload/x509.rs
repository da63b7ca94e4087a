//! The signed part of X.509 certificates (`TBSCertificate`, RFC 5280, section 4.1), in DER.

use std::collections::BTreeSet;

use x509_cert::TbsCertificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::Version;
use x509_cert::der::asn1::{Any, Ia5StringRef, ObjectIdentifier, PrintableStringRef, Utf8StringRef};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{self, Decode, Encode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAltName};

use super::pattern::allow;
use super::{Checked, Patterns, Signer, Typed, Wrong, demand_limit};

/// Ed25519 (RFC 8410).
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");

/// Uses of a key with which its owner speaks for the authority about what was revoked (RFC 6960): that one, and any.
const FOR_AUTHORITY: [ObjectIdentifier; 2] =
    [ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.9"), ObjectIdentifier::new_unwrap("2.5.29.37.0")];

/// Attributes of names that have a short one; the others go by their numbers.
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
    /// Attributes of the subject, each as `CN=www.example.org`.
    pub subjects: Patterns,
    /// DNS names.
    pub dns_names: Patterns,
    /// Whether a certificate may be one of an authority, which certifies others without any of these constraints.
    pub authority: bool,
    /// Longest validity, milliseconds.
    pub max_validity_ms: u64,
}
crate::wire_struct!(X509 { subjects, dns_names, authority, max_validity_ms });

/// Reads a value that has one encoding, and this is it.
fn read<T: for<'a> Decode<'a, Error = der::Error> + Encode>(bytes: &[u8], what: &str) -> Checked<T> {
    let value = T::from_der(bytes).map_err(|error| Wrong::from(format!("{what} cannot be read: {error}")))?;
    match value.to_der() {
        Ok(again) if again == bytes => Ok(value),
        _ => Err(Wrong::from(format!("{what} is not in DER"))),
    }
}

/// An attribute as rules have it.
fn attribute(attribute: &AttributeTypeAndValue) -> Checked<String> {
    let (oid, value) = (attribute.oid, &attribute.value);
    let utf8 = Utf8StringRef::try_from(value).map(|text| text.as_str().to_owned());
    let printable = || PrintableStringRef::try_from(value).map(|text| text.as_str().to_owned());
    let ascii = || Ia5StringRef::try_from(value).map(|text| text.as_str().to_owned());
    let text = utf8.or_else(|_| printable()).or_else(|_| ascii()).ok().filter(|text| !text.contains(char::is_control));
    let text = text.ok_or_else(|| Wrong::from(format!("the attribute {oid} of a name is not text")))?;
    let name = ATTRIBUTES
        .iter()
        .find(|(known, _)| *known == oid)
        .map_or_else(|| oid.to_string(), |(_, name)| (*name).to_owned());
    Ok(format!("{name}={text}"))
}

/// Whether a text is the name of a host, or of all right below a domain.
fn is_dns_name(name: &str) -> bool {
    let label = |label: &str| {
        let plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
        plain && (1..=63).contains(&label.len())
    };
    name.strip_prefix("*.").unwrap_or(name).split('.').all(label)
}

/// An extension that is looked at.
fn extension<T: for<'a> Decode<'a, Error = der::Error> + Encode + AssociatedOid>(
    certificate: &TbsCertificate,
    what: &str,
) -> Checked<Option<T>> {
    let mut found = certificate.extensions().into_iter().flatten().filter(|extension| extension.extn_id == T::OID);
    found.next().map(|extension| read(extension.extn_value.as_bytes(), what)).transpose()
}

impl X509 {
    fn admit_names(&self, certificate: &TbsCertificate, is_authority: bool) -> Checked {
        for one in certificate.subject().iter() {
            allow(&self.subjects, "subject", &attribute(one)?)?;
        }
        let names: Option<SubjectAltName> = extension(certificate, "the list of alternative names")?;
        let names = names.map(|names| names.0).unwrap_or_default();
        if names.is_empty() && !self.dns_names.is_empty() && !is_authority {
            self.admit_common_names(certificate)?;
        }
        for name in names {
            match &name {
                GeneralName::DnsName(name) if is_dns_name(name.as_str()) => {
                    allow(&self.dns_names, "DNS name", name.as_str())?;
                }
                _ => return Err(Wrong::from("an alternative name is no DNS name")),
            }
        }
        Ok(())
    }

    /// Without alternative names, TLS clients match the host against the common name (RFC 6125, section 6.4.4).
    fn admit_common_names(&self, certificate: &TbsCertificate) -> Checked {
        for one in certificate.subject().iter() {
            // A name with an inner space, such as a person's, matches no host.
            if let Some(name) = attribute(one)?.strip_prefix("CN=").filter(|name| !name.trim().contains(' ')) {
                allow(&self.dns_names, "DNS name (a common name without subjectAltName)", name)?;
            }
        }
        Ok(())
    }

    /// Returns whether it is a CA certificate.
    /// Without `basicConstraints` some programs take it for a certificate of an authority by other signs.
    fn admit_authority(&self, certificate: &TbsCertificate) -> Checked<bool> {
        let constraints: Option<BasicConstraints> = extension(certificate, "basicConstraints")?;
        let is_authority = constraints.ok_or("it has no basicConstraints, which say whether it is of an authority")?.ca;
        let usage: Option<KeyUsage> = extension(certificate, "keyUsage")?;
        let certifies = usage.is_some_and(|usage| usage.key_cert_sign() || usage.crl_sign());
        let uses: Option<ExtendedKeyUsage> = extension(certificate, "extKeyUsage")?;
        let speaks_for_it = uses.is_some_and(|uses| uses.0.iter().any(|one| FOR_AUTHORITY.contains(one)));
        if self.authority || !(is_authority || certifies || speaks_for_it) {
            return Ok(is_authority);
        }
        Err(Wrong::from("it is a certificate of an authority, or speaks for one, and these are not allowed"))
    }
}

/// Checks what has nothing to do with constraints.
fn check_form(certificate: &TbsCertificate) -> Checked {
    if certificate.version() != Version::V3 {
        return Err(Wrong::from("it is not of version 3"));
    }
    let algorithm = certificate.signature();
    if algorithm.oid != ED25519 || algorithm.parameters.is_some() {
        return Err(Wrong::from("it is to be signed with another algorithm than Ed25519"));
    }
    let serial = certificate.serial_number().as_bytes();
    if serial.len() > 20 || serial.first().is_none_or(|first| *first >= 0x80) || serial == [0] {
        return Err(Wrong::from("its serial number is not positive, or has more than 20 bytes"));
    }
    certificate.issuer().iter().try_for_each(|one| attribute(one).map(drop))?;
    let mut seen = BTreeSet::new();
    for extension in certificate.extensions().into_iter().flatten() {
        let id = extension.extn_id;
        if !seen.insert(id) {
            return Err(Wrong::from(format!("the extension {id} is there twice")));
        }
        read::<Any>(extension.extn_value.as_bytes(), "an extension")?;
    }
    Ok(())
}

impl Typed for X509 {
    fn name(&self) -> &'static str {
        "x509"
    }
    fn check(&self) -> Checked {
        if self.subjects.is_empty() && self.dns_names.is_empty() {
            return Err(Wrong::from("name at least one subject or DNS name that is allowed; `*` allows every one"));
        }
        demand_limit(self.max_validity_ms)
    }
    fn admit(&self, signer: &Signer<'_>, payload: &[u8]) -> Checked {
        let certificate: TbsCertificate = read(payload, "the certificate")?;
        check_form(&certificate)?;
        let is_authority = self.admit_authority(&certificate)?;
        self.admit_names(&certificate, is_authority)?;
        let validity = certificate.validity();
        let [from_s, until_s] = [validity.not_before, validity.not_after].map(|time| time.to_unix_duration().as_secs());
        signer.check_validity(self.max_validity_ms, Some(from_s), until_s)
    }
}
