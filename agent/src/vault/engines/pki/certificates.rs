//! The calls that issue certificates.

use std::net::IpAddr;

use serde_json::{Value, json};
use symbolon_client::RsaScheme;
use symbolon_client::x509::names::{self, check_name};
use symbolon_client::x509::{Profile, Subject, Unsigned, check_issuer, check_name_constraints, request, time};
use symbolon_files::escape::excerpt;
use symbolon_protocol::date::rfc3339;
use symbolon_protocol::payload::ContentRule;
use x509_cert::der::Encode as _;
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};
use x509_cert::time::Validity;

use super::issuer::{Issuer, pem, unencodable};
use super::leaf_key::KeyType;
use super::role::{self, Role, host_name};
use crate::backend::{Age, Backend};
use crate::fields::{base64, extend};
use crate::vault::engines::authority::{self, longest_lifetime};
use crate::vault::engines::settings::{Parameters, Settings as _, list};
use crate::vault::engines::{Mounted, now_s, own};
use crate::vault::{Error, Reply, Result, bad};

const ALTERNATIVE_NAMES: usize = 512;
const REQUEST_BYTES: usize = 64 * 1024;
const LEAF: BasicConstraints = BasicConstraints { ca: false, path_len_constraint: None };
const PARAMETERS: Parameters = Parameters {
    accepted: "name role csr common_name alt_names ip_sans uri_sans exclude_cn_from_sans ttl format private_key_format
        key_type key_bits key_usage ext_key_usage signature_bits issuer_ref",
    unsupported: "other_sans user_ids serial_number not_after remove_roots_from_chain cert_metadata ext_key_usage_oids use_pss",
};
/// Those of a CA's certificate or request. A role reads the attributes of the subject.
pub(super) const CA_PARAMETERS: Parameters = Parameters {
    accepted: "csr common_name alt_names ip_sans uri_sans exclude_cn_from_sans ttl format private_key_format key_type key_bits
        key_ref key_name issuer_name issuer_ref signature_bits max_path_length use_csr_values add_basic_constraints not_before_duration
        ou organization street_address postal_code locality province country",
    unsupported: "other_sans user_ids serial_number not_after use_pss skid key_usage managed_key_name managed_key_id
        permitted_dns_domains excluded_dns_domains permitted_ip_ranges excluded_ip_ranges permitted_email_addresses
        excluded_email_addresses permitted_uri_domains excluded_uri_domains",
};

/// How a reply encodes documents.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Pem,
    Der,
    /// Like `Pem`, with the key and the chain in the field of the certificate too.
    Bundle,
}

impl Format {
    pub(super) fn of(mounted: &Mounted<'_>) -> Result<Self> {
        match mounted.text("format")? {
            None | Some("pem") => Ok(Self::Pem),
            Some("der") => Ok(Self::Der),
            Some("pem_bundle") => Ok(Self::Bundle),
            Some(_) => bad(r#"the "format" path parameter must be "pem", "der", or "pem_bundle""#),
        }
    }

    pub(super) fn encode(self, label: &str, der: Vec<u8>) -> String {
        if self == Self::Der { base64(der) } else { pem(label, der) }
    }
}

pub(super) fn serial_text(serial: &[u8]) -> String {
    Vec::from_iter(serial.iter().map(|byte| format!("{byte:02x}"))).join(":")
}

/// A certificate that is being issued.
struct Issuance<'a> {
    mounted: &'a Mounted<'a>,
    issuer: std::sync::Arc<Issuer>,
    format: Format,
    warnings: Vec<String>,
}

impl<'a> Issuance<'a> {
    async fn new(mounted: &'a Mounted<'a>, parameters: &Parameters) -> Result<Self> {
        let (format, warnings) = (Format::of(mounted)?, parameters.check(&mounted.call.fields)?);
        Ok(Self { mounted, issuer: Issuer::of(mounted.engines, &mounted.mount, Age::Recent).await?, format, warnings })
    }

    /// A default lifetime is cut to what the key and the issuer allow, and one that was asked for is refused.
    fn validity(&mut self, role: &Role) -> Result<Validity> {
        let (asked, now_s, limit_s) = (self.mounted.seconds("ttl")?, now_s(), self.issuer.expiry_s());
        let (mut ttl, max_ttl) = self.mounted.lifetime(asked, (role.ttl, role.max_ttl));
        match asked {
            Some(asked) if asked > max_ttl => self.warnings.push(format!(
                "TTL \"{asked}s\" is longer than permitted maxTTL \"{max_ttl}s\", so maxTTL is being used"
            )),
            Some(_) => {}
            None => {
                ttl = ttl
                    .min(longest_lifetime(&self.issuer.key, role.not_before_duration))
                    .min(limit_s.saturating_sub(now_s))
                    .max(1)
            }
        }
        if now_s.saturating_add(ttl) > limit_s {
            let limit = rfc3339(limit_s.saturating_mul(1000));
            return bad(format!(
                "cannot satisfy request, as TTL would result in notAfter beyond the expiration of the CA certificate at {limit}"
            ));
        }
        let [start, end] =
            [now_s.saturating_sub(role.not_before_duration), now_s + ttl].map(|at| time(at).map_err(unencodable));
        Ok(Validity::new(start?, end?))
    }

    /// Has the cluster sign. `failed` words an error of the signer's request.
    async fn certify(
        mut self,
        (signer, failed): (&Backend, fn(symbolon_client::Error) -> Error),
        role: &Role,
        (subject, constraints, mut extensions): (Subject, BasicConstraints, Vec<Extension>),
    ) -> Result<Reply> {
        let (validity, issuer, is_ca) = (self.validity(role)?, &*self.issuer, constraints.ca);
        if subject.name.is_empty() && subject.alternative_names.is_empty() {
            return bad("the certificate would have no name");
        }
        if subject.name == *issuer.certificate.subject() {
            return bad("the subject equals the issuer's name, so the certificate would look self-signed");
        }
        check_name_constraints(&subject, &issuer.certificate, &issuer.chain).map_err(Error::bad)?;
        extensions.extend_from_slice(&issuer.extensions);
        let profile = Profile { subject, parent: Some(&issuer.certificate), constraints, usages: &[], extensions };
        let unsigned = Unsigned::new(profile, validity, issuer.public_key.clone()).map_err(unencodable)?;
        let signature =
            authority::sign(signer, (&issuer.key, issuer.version), RsaScheme::default(), &unsigned.payload).await;
        let explain = |error: Error| match issuer.version == issuer.key.current {
            true => error,
            false => Error::new(
                error.status,
                format!("the mount needs a certificate for the key's new version: {}", error.message),
            ),
        };
        let (signature, serial) = (signature.map_err(failed).map_err(explain)?, serial_text(&unsigned.serial));
        let der = unsigned.signed(&signature).map_err(unencodable)?.to_der().map_err(unencodable)?;

        let mut certificate = self.format.encode("CERTIFICATE", der);
        let chain = match self.format {
            Format::Der => {
                issuer.chain.iter().map(|one| one.to_der().map(base64).map_err(unencodable)).collect::<Result<_>>()?
            }
            Format::Pem | Format::Bundle => issuer.chain_pem.clone(),
        };
        let ca_chain = Vec::from_iter(is_ca.then(|| certificate.clone()).into_iter().chain(chain.iter().cloned()));
        if self.format == Format::Bundle {
            certificate = format!("{certificate}\n{}", chain.join("\n"));
        }
        let expiration = validity.not_after.to_unix_duration().as_secs();
        let data = json!({"certificate": certificate, "issuing_ca": chain.first(), "ca_chain": ca_chain, "serial_number": serial, "expiration": expiration, "authority_key_id": serial_text(&issuer.key_id())});
        Ok(Reply { warnings: self.warnings, ..Reply::new(data) })
    }
}

fn read_request(mounted: &Mounted<'_>) -> Result<(Subject, Vec<Extension>)> {
    let invalid = |problem: &str| Error::bad(format!("certificate request could not be parsed: {problem}"));
    let text = Some(mounted.required("csr")?)
        .filter(|text| text.len() <= REQUEST_BYTES)
        .ok_or_else(|| invalid("it is too long"))?;
    let block = pem::parse(text).ok().filter(|block| block.tag().ends_with("CERTIFICATE REQUEST"));
    request::parse(block.ok_or_else(|| invalid("a CERTIFICATE REQUEST in PEM is expected"))?.contents())
        .map_err(|problem| invalid(&problem))
}

fn common_name_of(subject: &Subject) -> Option<String> {
    subject.name.common_name().ok().flatten().map(|name| name.value().into_owned()).filter(|name| !name.is_empty())
}

/// The alternative names in a call's parameters.
pub(super) fn given_names(mounted: &Mounted<'_>) -> Result<Vec<GeneralName>> {
    type Parser = fn(&str) -> Option<GeneralName>;
    let parsers: [(&str, Parser); 3] = [
        ("alt_names", host_name),
        ("ip_sans", |text| text.parse::<IpAddr>().ok().map(Into::into)),
        ("uri_sans", |text| names::uri(text).ok()),
    ];
    let mut all = Vec::new();
    for (parameter, parse) in parsers {
        for text in list(&mounted.call.fields, parameter)? {
            all.push(
                parse(&text)
                    .ok_or_else(|| Error::bad(format!("the value {:?} is not valid in {parameter}", excerpt(&text))))?,
            );
        }
    }
    Ok(all)
}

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
    let is_excluded = mounted.call.fields.flag("exclude_cn_from_sans")? == Some(true);
    let mut names = Vec::new();
    for name in common_name.filter(|_| !is_excluded).and_then(host_name).into_iter().chain(asked) {
        role.check_alternative_name(&name)?;
        names.extend(Some(name).filter(|name| !names.contains(name)));
    }
    Ok((role.subject(common_name.unwrap_or_default())?, names))
}

pub(super) async fn sign(mounted: &Mounted<'_>, role: &str) -> Result<Reply> {
    let (role_name, role, caller): (_, Role, _) = mounted.use_role(role).await?;
    let (issuance, (request, _)) = (Issuance::new(mounted, &PARAMETERS).await?, read_request(mounted)?);
    role.key_type()?.map_or(Ok(()), |kind| kind.check(&request.key))?;
    let (name, alternative_names) = allowed_names(mounted, &role, Some(&request))?;
    let content = (Subject { name, key: request.key, alternative_names }, LEAF, role.usages()?);
    issuance.certify((&*mounted.engines.deputy(role_name.as_str(), &caller).await?, own), &role, content).await
}

pub(super) async fn issue(mounted: &Mounted<'_>, role: &str) -> Result<Reply> {
    let (role_name, role, caller): (_, Role, _) = mounted.use_role(role).await?;
    let (issuance, (name, alternative_names)) =
        (Issuance::new(mounted, &PARAMETERS).await?, allowed_names(mounted, &role, None)?);
    let kind = match (role.key_type()?, mounted.text("key_type")?) {
        (Some(kind), _) => kind,
        (None, Some(name)) => KeyType::parse(name, mounted.call.fields.integer("key_bits")?.unwrap_or(0))?,
        (None, None) => {
            return bad("role key type \"any\" not allowed for issuing certificates without providing key_type");
        }
    };
    let as_pkcs8 = match mounted.text("private_key_format")? {
        None | Some("der" | "pem") => false,
        Some("pkcs8") => true,
        Some(_) => return bad("`private_key_format` is der or pkcs8"),
    };
    let (key, format) = (kind.generate().await?, issuance.format);
    let private_key = key.private(as_pkcs8).map(|(label, der)| format.encode(label, der))?;
    let content = (Subject { name, key: key.public, alternative_names }, LEAF, role.usages()?);
    let deputy = mounted.engines.deputy(role_name.as_str(), &caller).await?;
    let mut reply = issuance.certify((&*deputy, own), &role, content).await?;
    if let crate::vault::Data::Parsed(data) = &mut reply.data {
        if let Some(Value::String(certificate)) = data.get_mut("certificate").filter(|_| format == Format::Bundle) {
            *certificate = format!("{private_key}\n{certificate}");
        }
        extend(data, json!({"private_key": private_key, "private_key_type": key.kind.name()}));
    }
    Ok(reply)
}

/// No role limits the names, so the caller signs with its own identity, within the key's payload rule.
pub(super) async fn sign_verbatim(mounted: &Mounted<'_>, role: Option<&str>) -> Result<Reply> {
    let role = if let Some(role) = role { mounted.use_role(role).await?.1 } else { Role::default() };
    let (issuance, (subject, mut requested)) = (Issuance::new(mounted, &PARAMETERS).await?, read_request(mounted)?);
    if !matches!(issuance.issuer.key.view.policy.content, ContentRule::X509(_)) {
        return bad(format!("sign-verbatim needs an x509 payload rule on key `{}`", issuance.issuer.key.name()));
    }
    check_name(&subject.name).map_err(Error::bad)?;
    if !subject.alternative_names.iter().all(names::is_well_formed) {
        return bad("the request has a malformed alternative name");
    }
    let fields = &mounted.call.fields;
    let basic = if fields.get("key_usage").is_some() { list(fields, "key_usage")? } else { Role::default().key_usage };
    let mut extensions = role::usages(&basic, list(fields, "ext_key_usage")?.iter().map(String::as_str))?;
    requested.retain(|extension| [KeyUsage::OID, ExtendedKeyUsage::OID].contains(&extension.extn_id));
    extensions.retain(|given| requested.iter().all(|other| other.extn_id != given.extn_id));
    extensions.append(&mut requested);
    issuance.certify((mounted.call.backend, Error::from), &role, (subject, LEAF, extensions)).await
}

/// The attributes and the backdating that a call about a CA asks for, as a role.
pub(super) fn ca_role(mounted: &Mounted<'_>) -> Result<Role> {
    let mut fields = crate::fields::Fields::default();
    for name in [
        "ou",
        "organization",
        "street_address",
        "postal_code",
        "locality",
        "province",
        "country",
        "not_before_duration",
    ] {
        fields.set(name, mounted.call.fields.get(name).cloned());
    }
    Ok(Role::default().with(&fields)?.0)
}

/// The levels of CAs that a call allows below a new one; none for any number.
pub(super) fn path_length(mounted: &Mounted<'_>) -> Result<Option<u8>> {
    let levels = mounted.call.fields.integer("max_path_length")?.filter(|levels| *levels >= 0);
    levels.map(|levels| u8::try_from(levels).or_else(|_| bad("`max_path_length` is at most 255"))).transpose()
}

/// The caller signs with its own identity.
pub(super) async fn sign_intermediate(mounted: &Mounted<'_>) -> Result<Reply> {
    let (issuance, (request, _), role) =
        (Issuance::new(mounted, &CA_PARAMETERS).await?, read_request(mounted)?, ca_role(mounted)?);
    let name = match mounted.text("common_name")?.map(str::to_owned).or_else(|| common_name_of(&request)) {
        _ if mounted.call.fields.flag("use_csr_values")? == Some(true) => request.name,
        Some(common_name) => role.subject(&common_name)?,
        None => return bad("the common_name field is required"),
    };
    let issuer = &issuance.issuer.certificate;
    let above =
        issuer.get_extension::<BasicConstraints>().map_err(unencodable)?.and_then(|(_, own)| own.path_len_constraint);
    let levels = path_length(mounted)?.or(above.map(|levels| levels.saturating_sub(1)));
    check_issuer(issuer, Some(levels)).map_err(|problem| Error::bad(format!("the issuer's certificate: {problem}")))?;
    let subject = Subject { name, key: request.key, alternative_names: given_names(mounted)? };
    let content = (subject, BasicConstraints { ca: true, path_len_constraint: levels }, Vec::new());
    issuance.certify((mounted.call.backend, Error::from), &role, content).await
}
