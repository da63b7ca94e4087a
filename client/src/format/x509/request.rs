//! Certificate signing requests (PKCS#10).

use x509_cert::builder;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::{self, Any, Decode, Encode as _};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    BasicConstraints, ExtendedKeyUsage, InhibitAnyPolicy, KeyUsage, KeyUsages, NameConstraints, PolicyConstraints,
    SubjectAltName, SubjectKeyIdentifier,
};
use x509_cert::ext::{Extension, ToExtension as _};
use x509_cert::name::Name;
use x509_cert::request::{CertReq, CertReqInfo, ExtensionReq, Version};
use x509_cert::spki::DynSignatureAlgorithmIdentifier as _;

use super::names::check_name;
use super::{ClusterKey, Subject, is_signed_by};

/// The extensions that only a CA has, and that limit what it may certify.
pub const CA_LIMITS: [ObjectIdentifier; 3] = [NameConstraints::OID, PolicyConstraints::OID, InhibitAnyPolicy::OID];

/// A request whose self-signature is valid.
pub struct Request {
    pub subject: Subject,
    /// The extensions that the request asks for.
    pub extensions: Vec<Extension>,
}

impl Request {
    /// The request's extensions of these types, to be copied into a certificate.
    pub fn select(&self, types: &[ObjectIdentifier]) -> Result<Vec<Extension>, String> {
        let mut selected = Vec::<Extension>::new();
        for extension in self.extensions.iter().filter(|one| types.contains(&one.extn_id)) {
            if selected.iter().any(|earlier| earlier.extn_id == extension.extn_id) {
                return Err(format!("the request has the extension {} twice", name_of(extension)));
            }
            check_value(extension)
                .map_err(|error| format!("the request's extension {} is malformed: {error}", name_of(extension)))?;
            selected.push(extension.clone());
        }
        Ok(selected)
    }

    /// The value of the request's extension of type `T`.
    pub fn extension<T: AssociatedOid + for<'a> Decode<'a, Error = der::Error>>(&self) -> Result<Option<T>, String> {
        let found = self.select(&[T::OID])?.pop();
        found.map(|one| T::from_der(one.extn_value.as_bytes()).map_err(|error| error.to_string())).transpose()
    }
}

/// An extension's type, for people.
pub fn name_of(extension: &Extension) -> String {
    let name = der::oid::db::DB.by_oid(&extension.extn_id);
    name.map_or_else(|| extension.extn_id.to_string(), |name| name.trim_start_matches("id-ce-").to_owned())
}

/// A verifier might ignore a limit that it cannot read.
fn check_value(extension: &Extension) -> der::Result<()> {
    let value = extension.extn_value.as_bytes();
    match extension.extn_id {
        BasicConstraints::OID => BasicConstraints::from_der(value).map(drop),
        ExtendedKeyUsage::OID => ExtendedKeyUsage::from_der(value).map(drop),
        InhibitAnyPolicy::OID => InhibitAnyPolicy::from_der(value).map(drop),
        KeyUsage::OID => KeyUsage::from_der(value).map(drop),
        NameConstraints::OID => check_subtrees(&NameConstraints::from_der(value)?),
        PolicyConstraints::OID => PolicyConstraints::from_der(value).map(drop),
        SubjectKeyIdentifier::OID => SubjectKeyIdentifier::from_der(value).map(drop),
        _ => Any::from_der(value).map(drop),
    }
}

fn check_subtrees(constraints: &NameConstraints) -> der::Result<()> {
    let is_readable = |base: &GeneralName| match base {
        GeneralName::DnsName(text) | GeneralName::Rfc822Name(text) | GeneralName::UniformResourceIdentifier(text) => {
            text.as_str().bytes().all(|byte| byte.is_ascii_graphic())
        }
        GeneralName::IpAddress(network) => [8, 32].contains(&network.as_bytes().len()),
        GeneralName::DirectoryName(name) => check_name(name).is_ok(),
        _ => true,
    };
    let mut subtrees = constraints.permitted_subtrees.iter().chain(&constraints.excluded_subtrees).flatten();
    if subtrees.all(|subtree| is_readable(&subtree.base)) {
        Ok(())
    } else {
        Err(der::Tag::Sequence.value_error().into())
    }
}

/// Parses a request and checks its self-signature.
pub fn parse(der: &[u8]) -> Result<Request, String> {
    let malformed = |error: der::Error| format!("not a PKCS#10 certificate request: {error}");
    let request = CertReq::from_der(der).map_err(malformed)?;
    if !is_self_signed(der, &request).map_err(malformed)? {
        let supported = "RSA of 2048 to 8192 bits, P-256, P-384 or P-521, with SHA-2; Ed25519; or ML-DSA";
        return Err(format!("its signature is wrong, or its algorithm is not one of: {supported}"));
    }
    let mut extensions = Vec::new();
    let mut alternative_names = Vec::new();
    for attribute in request.info.attributes.iter().filter(|attribute| attribute.oid == ExtensionReq::OID) {
        for value in attribute.values.iter() {
            extensions.extend(value.decode_as::<Vec<Extension>>().map_err(malformed)?);
        }
    }
    for extension in extensions.iter().filter(|one| one.extn_id == SubjectAltName::OID) {
        alternative_names.extend(SubjectAltName::from_der(extension.extn_value.as_bytes()).map_err(malformed)?.0);
    }
    let subject = Subject { name: request.info.subject, key: request.info.public_key, alternative_names };
    Ok(Request { subject, extensions })
}

fn is_self_signed(der: &[u8], request: &CertReq) -> der::Result<bool> {
    // The bytes as they were signed: encoding the parsed request again could reorder its attributes.
    let Some(info) = Vec::<Any>::from_der(der)?.into_iter().next() else { return Ok(false) };
    Ok(is_signed_by(&request.info.public_key, &info.to_der()?, &request.signature))
}

/// The part of a request for a key of the cluster that it signs. `further` extensions follow the usual ones.
pub fn unsigned(
    key: &ClusterKey,
    subject: Name,
    names: Option<Vec<GeneralName>>,
    is_ca: bool,
    further: &[Extension],
) -> Result<CertReqInfo, builder::Error> {
    let attributes = attributes(&subject, names, is_ca, further)?;
    Ok(CertReqInfo { version: Version::V1, subject, public_key: key.info()?, attributes })
}

pub fn signed(key: &ClusterKey, info: CertReqInfo, signature: &[u8]) -> Result<CertReq, builder::Error> {
    Ok(CertReq { info, algorithm: key.signature_algorithm_identifier()?, signature: key.bits(signature)? })
}

fn attributes(
    subject: &Name,
    names: Option<Vec<GeneralName>>,
    ca: bool,
    further: &[Extension],
) -> der::Result<x509_cert::attr::Attributes> {
    let usage =
        KeyUsage(if ca { KeyUsages::KeyCertSign | KeyUsages::CRLSign } else { KeyUsages::DigitalSignature.into() });
    let mut extensions = vec![
        (true, &BasicConstraints { ca, path_len_constraint: None }).to_extension(subject, &[])?,
        (true, &usage).to_extension(subject, &[])?,
    ];
    if let Some(names) = names {
        extensions.push((false, &SubjectAltName(names)).to_extension(subject, &[])?);
    }
    extensions.extend_from_slice(further);
    vec![ExtensionReq(extensions).try_into()?].try_into()
}
