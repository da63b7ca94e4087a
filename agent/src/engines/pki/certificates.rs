//! The calls that issue certificates.

use serde_json::{Value, json};
use symbolon_client::x509::names::{self, as_encoded_before, check_name};
use symbolon_client::x509::request::{CA_LIMITS, Request};
use symbolon_client::x509::{Subject, check_issuer};
use symbolon_protocol::payload::ContentRule;
use x509_cert::der::oid::db::rfc5280::ID_KP_OCSP_SIGNING;
use x509_cert::der::oid::{AssociatedOid as _, ObjectIdentifier};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName, SubjectKeyIdentifier,
};

use super::constraints::name_constraints;
use super::issuance::{Content, Format, Issuance, Signer};
use super::leaf_key::KeyType;
use super::predecessors::{Predecessors, key_id_extension};
use super::request::{Copied, ca_role, common_name_of, given_names, path_length, read_request};
use super::role::{self, Role, host_name};
use super::usability::is_readable;
use crate::base::fields::extend;
use crate::engines::error::{Error, Result, bad};
use crate::engines::mounted::Mounted;
use crate::engines::outcome::Outcome;
use crate::engines::settings::list;

const ALTERNATIVE_NAMES: usize = 512;
const LEAF: BasicConstraints = BasicConstraints { ca: false, path_len_constraint: None };
/// The extension that requires OCSP stapling (RFC 7633).
const TLS_FEATURE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.1.24");

/// The subject and the alternative names that a role certifies.
fn allowed_names(
    mounted: &Mounted<'_>,
    role: &Role,
    request: Option<&Subject>,
) -> Result<(x509_cert::name::Name, Vec<GeneralName>)> {
    let requested = request.filter(|_| role.use_csr_common_name).and_then(common_name_of);
    let common_name = requested.as_deref().or(mounted.text("common_name")?);
    match common_name {
        Some(name) => role.check_common_name(name)?,
        None if role.require_cn => {
            return bad(
                "the common_name field is required, or must be provided in a CSR with \"use_csr_common_name\" set to true, unless \"require_cn\" is set to false",
            );
        }
        None => {}
    }
    let asked = match request.filter(|_| role.use_csr_sans) {
        Some(request) => request.alternative_names.clone(),
        None => given_names(mounted)?,
    };
    if asked.len() > ALTERNATIVE_NAMES {
        return bad(format!("a certificate has at most {ALTERNATIVE_NAMES} alternative names"));
    }
    let is_excluded = mounted.fields.flag("exclude_cn_from_sans")? == Some(true);
    let mut names = Vec::new();
    for name in common_name.filter(|_| !is_excluded).and_then(host_name).into_iter().chain(asked) {
        role.check_alternative_name(&name)?;
        names.extend(Some(name).filter(|name| !names.contains(name)));
    }
    Ok((role.subject(common_name.unwrap_or_default())?, names))
}

pub(crate) async fn sign(mounted: &Mounted<'_>, issuer: Option<&str>, role: &str) -> Result<Outcome> {
    let (role_name, role, caller): (_, Role, _) = mounted.use_role(role).await?;
    let issuance = Issuance::new(mounted, issuer, Some(&role)).await?;
    let request = read_request(mounted)?.subject;
    role.key_type()?.map_or(Ok(()), |kind| kind.check(&request.key))?;
    let (name, alternative_names) = allowed_names(mounted, &role, Some(&request))?;
    let subject = Subject { name, key: request.key, alternative_names };
    let content = Content { subject, constraints: LEAF, extensions: role.usages()? };
    let deputy = mounted.engines.deputy(role_name.as_str(), &caller).await?;
    issuance.certify(Signer::Deputy(deputy), &role, content).await
}

pub(crate) async fn issue(mounted: &Mounted<'_>, issuer: Option<&str>, role: &str) -> Result<Outcome> {
    let (role_name, role, caller): (_, Role, _) = mounted.use_role(role).await?;
    let mut issuance = Issuance::new(mounted, issuer, Some(&role)).await?;
    let (name, alternative_names) = allowed_names(mounted, &role, None)?;
    let asked_type = mounted.text("key_type")?;
    let asked_bits = mounted.fields.integer("key_bits")?.unwrap_or(0);
    let kind = match (role.key_type()?, asked_type) {
        (Some(kind), _) => kind,
        (None, Some(name)) => KeyType::parse(name, asked_bits)?,
        (None, None) => {
            return bad("role key type \"any\" not allowed for issuing certificates without providing key_type");
        }
    };
    if asked_type.is_some_and(|name| name != kind.name()) || ![0, kind.bits().into()].contains(&asked_bits) {
        issuance.warnings.push("`key_type` and `key_bits` were not used: the role or the type sets the key".to_owned());
    }
    let as_pkcs8 = match mounted.text("private_key_format")? {
        None | Some("der" | "pem") => false,
        Some("pkcs8") => true,
        Some(_) => return bad("`private_key_format` must be der or pkcs8"),
    };
    let key = kind.generate().await?;
    let format = issuance.format;
    let private_key = key.private(as_pkcs8).map(|(label, der)| format.encode(label, der))?;
    let subject = Subject { name, key: key.public, alternative_names };
    let content = Content { subject, constraints: LEAF, extensions: role.usages()? };
    let deputy = mounted.engines.deputy(role_name.as_str(), &caller).await?;
    let mut issued = issuance.certify(Signer::Deputy(deputy), &role, content).await?;

    if let Some(Value::String(certificate)) = issued.data.get_mut("certificate").filter(|_| format == Format::Bundle) {
        *certificate = format!("{private_key}\n{certificate}");
    }
    extend(&mut issued.data, json!({"private_key": private_key, "private_key_type": key.kind.name()}));
    Ok(issued)
}

/// No role limits the names, so the caller signs with its own identity, within the key's payload rule.
pub(crate) async fn sign_verbatim(
    mounted: &Mounted<'_>,
    issuer: Option<&str>,
    role_name: Option<&str>,
) -> Result<Outcome> {
    let fields = mounted.fields;
    let mut role = if let Some(name) = role_name { mounted.use_role(name).await?.1 } else { Role::default() };
    if fields.is_set("signature_bits") {
        role.signature_bits = ca_role(mounted)?.signature_bits;
    }
    let mut issuance = Issuance::new(mounted, issuer, role_name.map(|_| &role)).await?;
    let request = read_request(mounted)?;
    if !matches!(issuance.issuer.key.view.policy.content, ContentRule::X509(_)) {
        return bad(format!("sign-verbatim needs an x509 payload rule on key `{}`", issuance.issuer.key.name()));
    }
    if is_of_a_ca(&request).map_err(Error::bad)? {
        return bad("the CSR asks for the powers or the limits of a CA: use root/sign-intermediate");
    }
    check_name(&request.subject.name).map_err(Error::bad)?;
    if !request.subject.alternative_names.iter().all(names::is_well_formed) {
        return bad("the request has a malformed alternative name");
    }
    let Copied { mut extensions, warning } =
        Copied::of(&request, &[KeyUsage::OID, ExtendedKeyUsage::OID, TLS_FEATURE], &[SubjectAltName::OID])?;
    issuance.warnings.extend(warning);
    let basic = if fields.get("key_usage").is_some() { list(fields, "key_usage")? } else { Role::default().key_usage };
    for given in role::usages(&basic, list(fields, "ext_key_usage")?.iter().map(String::as_str))? {
        let parameter = if given.extn_id == KeyUsage::OID { "key_usage" } else { "ext_key_usage" };
        match extensions.iter().find(|requested| requested.extn_id == given.extn_id) {
            Some(requested) if requested.extn_value != given.extn_value && fields.is_set(parameter) => {
                issuance.warnings.push(format!("the {parameter} field was provided but not used: the CSR has its own"));
            }
            Some(_) => {}
            None => extensions.push(given),
        }
    }
    issuance.certify(Signer::Caller, &role, Content { subject: request.subject, constraints: LEAF, extensions }).await
}

/// An OCSP responder counts too: it can vouch for revoked certificates.
fn is_of_a_ca(request: &Request) -> std::result::Result<bool, String> {
    Ok(request.extension::<BasicConstraints>()?.is_some_and(|constraints| constraints.ca)
        || request.extension::<KeyUsage>()?.is_some_and(|usage| usage.key_cert_sign() || usage.crl_sign())
        || request.extension::<ExtendedKeyUsage>()?.is_some_and(|usage| usage.0.contains(&ID_KP_OCSP_SIGNING))
        || request.extensions.iter().any(|one| CA_LIMITS.contains(&one.extn_id)))
}

/// The caller signs with its own identity.
pub(crate) async fn sign_intermediate(mounted: &Mounted<'_>, issuer: Option<&str>) -> Result<Outcome> {
    let mut issuance = Issuance::new(mounted, issuer, None).await?;
    let request = read_request(mounted)?;
    let role = ca_role(mounted)?;
    let issuer = issuance.issuer.certificate.content();
    let above = issuance.issuer.certificate.path_length();
    let predecessors = Predecessors::of(&issuance.issuers, &request.subject.key);
    let mut requested_id = None;
    let mut levels = path_length(mounted)?.or(above.map(|levels| levels.saturating_sub(1)));
    let requested_levels =
        request.extension::<BasicConstraints>().map_err(Error::bad)?.and_then(|asked| asked.path_len_constraint);
    let fewer_levels = requested_levels.filter(|asked| levels.is_none_or(|levels| *asked < levels));
    let mut limits = [&CA_LIMITS[..], &[ExtendedKeyUsage::OID]].concat();

    let given = name_constraints(mounted.fields)?;
    let is_given = |one: &Extension| given.as_ref().is_some_and(|given| given.extn_value == one.extn_value);
    let mut extensions = Vec::new();
    let name = if mounted.fields.flag("use_csr_values")? == Some(true) {
        // Under other usages, the new CA could issue nothing.
        let usage = request.extension::<KeyUsage>().map_err(Error::bad)?;
        match usage {
            Some(usage) if usage.key_cert_sign() => limits.push(KeyUsage::OID),
            Some(_) => issuance.warnings.push("the CSR's key usage lacks keyCertSign, and was not copied".to_owned()),
            None => {}
        }
        let copied = Copied::of(&request, &limits, &[KeyUsage::OID])?;
        issuance.warnings.extend(copied.warning);
        extensions = copied.extensions;
        extensions.retain(|one| !is_given(one));
        if given.is_some() && extensions.iter().any(|one| one.extn_id == NameConstraints::OID) {
            return bad("the CSR and the parameters have different name constraints: leave out one of them");
        }
        levels = fewer_levels.or(levels);
        requested_id = request.extension::<SubjectKeyIdentifier>().map_err(Error::bad)?;
        check_name(&request.subject.name).map_err(Error::bad)?;
        request.subject.name
    } else {
        if fewer_levels.is_some()
            || request.extensions.iter().any(|one| limits.contains(&one.extn_id) && !is_given(one))
        {
            let warning = "the new CA lacks the constraints or usages of its CSR: set use_csr_values=true to copy them";
            issuance.warnings.push(warning.to_owned());
        }
        let common_name = mounted.text("common_name")?.map(str::to_owned).or_else(|| common_name_of(&request.subject));
        let common_name = common_name.ok_or_else(|| Error::bad("the common_name field is required"))?;
        let requested = &request.subject.name;
        let name = role.subject_like(&common_name, predecessors.names().chain([requested]).next())?;
        if !requested.iter().all(|asked| name.iter().any(|attribute| attribute.oid == asked.oid)) {
            let warning = "the new CA's name lacks attributes of its CSR: set use_csr_values=true to copy them";
            issuance.warnings.push(warning.to_owned());
        }
        let existing = predecessors.names().chain([requested]);
        let name = as_encoded_before(name, existing.filter(|name| is_readable(&issuance.issuer.key, name)));
        issuance.warnings.extend(names::encoding_warning(requested, &name));
        name
    };
    // A certificate with its issuer's key id could pass for self-signed.
    let is_distinct = |id: &SubjectKeyIdentifier| {
        !id.0.as_bytes().is_empty() && issuance.issuer.certificate.key_id().as_ref() != Some(id)
    };
    let key_id = predecessors.key_id(&name).or(requested_id).filter(is_distinct);
    extensions.extend(key_id.as_ref().map(key_id_extension).transpose()?);
    extensions.extend(given);
    check_issuer(issuer, Some(levels)).map_err(|problem| Error::bad(format!("the issuer's certificate: {problem}")))?;
    let subject = Subject { name, key: request.subject.key, alternative_names: given_names(mounted)? };
    let constraints = BasicConstraints { ca: true, path_len_constraint: levels };
    issuance.certify(Signer::Caller, &role, Content { subject, constraints, extensions }).await
}
