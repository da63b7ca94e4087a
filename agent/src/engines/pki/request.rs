//! What a call asks for, in its certificate request and its parameters.

use std::net::IpAddr;

use symbolon_client::x509::request::{self, Request, name_of};
use symbolon_client::x509::{Subject, names};
use symbolon_files::escape::excerpt;
use x509_cert::der::oid::{AssociatedOid as _, ObjectIdentifier};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectKeyIdentifier};

use super::role::{Role, host_name};
use crate::base::fields::Fields;
use crate::base::pem::{self, Content};
use crate::engines::error::{Error, Result, bad};
use crate::engines::mounted::Mounted;
use crate::engines::settings::{Settings as _, list};

const REQUEST_BYTES: usize = 64 * 1024;
/// The parameters for the subject of a CA, beside its common name.
const ATTRIBUTES: [&str; 7] =
    ["ou", "organization", "street_address", "postal_code", "locality", "province", "country"];

type NameParser = fn(&str) -> Option<GeneralName>;
/// The parameters for alternative names.
const ALTERNATIVE_NAMES: [(&str, NameParser); 3] =
    [("alt_names", host_name), ("ip_sans", address), ("uri_sans", |text| names::uri(text).ok())];

fn address(text: &str) -> Option<GeneralName> {
    text.parse::<IpAddr>().ok().map(Into::into)
}

pub(super) fn read_request(mounted: &Mounted<'_>) -> Result<Request> {
    let invalid = |problem: &str| Error::bad(format!("certificate request could not be parsed: {problem}"));
    let text = Some(mounted.required("csr")?)
        .filter(|text| text.len() <= REQUEST_BYTES)
        .ok_or_else(|| invalid("it is too long"))?;
    let blocks = pem::read(text, Content::Request).map_err(|problem| invalid(&format!("it {problem}")))?;
    request::parse(blocks.first().map_or(&[], |block| block.contents())).map_err(|problem| invalid(&problem))
}

pub(super) fn common_name_of(subject: &Subject) -> Option<String> {
    subject.name.common_name().ok().flatten().map(|name| name.value().into_owned()).filter(|name| !name.is_empty())
}

/// The alternative names in a call's parameters.
pub(super) fn given_names(mounted: &Mounted<'_>) -> Result<Vec<GeneralName>> {
    let mut all = Vec::new();
    for (parameter, parse) in ALTERNATIVE_NAMES {
        for text in list(mounted.fields, parameter)? {
            let invalid = || Error::bad(format!("the value {:?} is not valid in {parameter}", excerpt(&text)));
            all.push(parse(&text).ok_or_else(invalid)?);
        }
    }
    Ok(all)
}

/// Warns of names in a call's parameters that the certificate lacks, and of a common name that no verifier would match.
pub(super) fn name_warnings(mounted: &Mounted<'_>, subject: &Subject) -> Result<Vec<String>> {
    let fields = mounted.fields;
    let common_name = common_name_of(subject);
    let is_attribute = |text: &String| subject.name.iter().any(|attribute| attribute.value.value() == text.as_bytes());
    let mut unused = Vec::new();
    if mounted.text("common_name")?.is_some_and(|given| Some(given) != common_name.as_deref()) {
        unused.push("common_name");
    }
    for parameter in ATTRIBUTES {
        unused.extend((!list(fields, parameter)?.iter().all(is_attribute)).then_some(parameter));
    }
    for (parameter, parse) in ALTERNATIVE_NAMES {
        let is_certified = |text: &String| parse(text).is_some_and(|name| subject.alternative_names.contains(&name));
        unused.extend((!list(fields, parameter)?.iter().all(is_certified)).then_some(parameter));
    }
    let ignored =
        |parameter| format!("the {parameter} field was provided but not used: the CSR's names take its place");
    let mut warnings = Vec::from_iter(unused.into_iter().map(ignored));
    if common_name.as_deref().and_then(address).is_some_and(|address| !subject.alternative_names.contains(&address)) {
        warnings.push("the common name is an IP address, which verifiers match only as an alternative name: add it to `ip_sans`, or to the CSR".to_owned());
    }
    Ok(warnings)
}

/// The extensions of a request that a certificate takes over.
pub(super) struct Copied {
    pub(super) extensions: Vec<Extension>,
    /// Names those that it leaves out.
    pub(super) warning: Option<String>,
}

impl Copied {
    /// Takes the extensions of some types. The caller deals with those that are `handled`. Any other is refused if it is critical.
    pub(super) fn of(request: &Request, types: &[ObjectIdentifier], handled: &[ObjectIdentifier]) -> Result<Self> {
        let known = [types, handled, &[BasicConstraints::OID, SubjectKeyIdentifier::OID]].concat();
        let others = Vec::from_iter(request.extensions.iter().filter(|one| !known.contains(&one.extn_id)));
        if let Some(critical) = others.iter().find(|one| one.critical) {
            return bad(format!("the CSR's critical extension {} is not supported here", name_of(critical)));
        }
        let names = Vec::from_iter(others.into_iter().map(name_of)).join(" ");
        let warning =
            (!names.is_empty()).then(|| format!("these extensions of the CSR were not copied: [{}]", excerpt(&names)));
        Ok(Self { extensions: request.select(types).map_err(Error::bad)?, warning })
    }
}

/// The attributes, the backdating and the hash that a call about a CA asks for, as a role.
pub(super) fn ca_role(mounted: &Mounted<'_>) -> Result<Role> {
    let mut fields = Fields::default();
    for name in ATTRIBUTES.into_iter().chain(["not_before_duration", "signature_bits"]) {
        fields.set(name, mounted.fields.get(name).cloned());
    }
    Role::default().updated(&fields)
}

/// The levels of CAs that a call allows below a new one; none for any number.
pub(super) fn path_length(mounted: &Mounted<'_>) -> Result<Option<u8>> {
    let levels = mounted.fields.integer("max_path_length")?.filter(|levels| *levels >= 0);
    levels.map(|levels| u8::try_from(levels).or_else(|_| bad("`max_path_length` must be at most 255"))).transpose()
}
