//! Gives a mount its issuer. The certificate is stored first and the key bound last, so a call that is cut off changes no issuer.

use serde_json::{Value, json};
use symbolon_client::x509::names::is_same_name;
use symbolon_client::x509::request::{self, CA_LIMITS};
use symbolon_client::x509::{ClusterKey, Profile, Subject, Unsigned, time};
use symbolon_client::{KeySuite, Name, RsaScheme};
use symbolon_protocol::payload::{ContentRule, Pattern, X509};
use x509_cert::TbsCertificate;
use x509_cert::der::Encode as _;
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage};
use x509_cert::time::Validity;

use super::issuance::{Format, serial_text};
use super::issuer::{self, CHAIN, Issuer, entry_name, unencodable};
use super::lookup;
use super::request::{ca_role, given_names, path_length};
use crate::backend::{Age, Key};
use crate::engines::authority::{self, KeySource, label_text, longest_lifetime};
use crate::engines::catalog::Labels;
use crate::engines::error::{Error, ErrorKind, Result, bad};
use crate::engines::lifetimes::now_s;
use crate::engines::mounted::Mounted;
use crate::engines::outcome::Outcome;
use crate::engines::settings::Settings;

/// What the rule of a generated intermediate allows, in seconds.
const INTERMEDIATE_VALIDITY: u64 = 10 * 366 * 86_400;

/// The rule of a generated key: any name, for roles to narrow.
fn any_name(authority: bool, validity_s: u64) -> ContentRule {
    let patterns = |texts: &[&str]| texts.iter().filter_map(|text| Pattern::new(text).ok()).collect();
    ContentRule::X509(X509 {
        subjects: patterns(&["*", X509::CRL, X509::CSR]),
        dns_names: patterns(&["*", "IP:0.0.0.0/0", "IP:::/0", "URI:*"]),
        authority,
        max_validity_ms: validity_s.saturating_mul(1000),
    })
}

/// The key that a `generate` call asks for, and its current public key.
async fn provide_key(
    mounted: &Mounted<'_>,
    kind: &str,
    rule: ContentRule,
    scheme: RsaScheme,
) -> Result<(Key, ClusterKey)> {
    let suite = match mounted.text("key_type")? {
        None => None,
        Some("ec") => Some(KeySuite::EcdsaP256),
        Some("ed25519") => Some(KeySuite::Ed25519),
        Some("rsa") => Some(KeySuite::Rsa),
        Some(_) => return bad("a CA's `key_type` is ec, ed25519 or rsa"),
    };
    let source = match (kind, mounted.text("key_ref")?) {
        ("existing", _) => KeySource::Existing(mounted.required("key_ref")?),
        ("internal", None | Some("default")) => KeySource::New { default: KeySuite::EcdsaP256, rule },
        ("internal", Some(_)) => return bad("generate/internal makes a new key: for `key_ref`, use generate/existing"),
        _ => return bad("the key is internal or existing"),
    };
    let key = mounted
        .provide_key(source, suite, "use generate/existing with its name as `key_ref`; or set `key_type` to ec")
        .await?;
    let public_key = key
        .verifying_key(key.current)
        .ok_or_else(|| Error::new(ErrorKind::Unavailable, "the key has no certificate yet"))?
        .clone();
    Ok((key, ClusterKey(public_key, scheme)))
}

/// Another key would no longer sign the revocation list for the certificates of the present one.
fn check_free(mounted: &Mounted<'_>, key: Option<&str>) -> Result<()> {
    match &mounted.mount.authority {
        Some(bound) if Some(bound.as_str()) != key => {
            bad(format!("the mount has an issuer, with key `{bound}`: use another mount, or delete `root` first"))
        }
        _ => Ok(()),
    }
}

async fn store(mounted: &Mounted<'_>, key: &Key, chain: String) -> Result<()> {
    mounted.label(&entry_name(&mounted.mount)?, [(format!("{CHAIN}{}", key.name()), Some(chain))]).await
}

/// Warns of what a key's new certificate no longer does.
fn renewal_warnings(earlier: &TbsCertificate, new: &TbsCertificate) -> Vec<String> {
    let limits = |certificate: &TbsCertificate| {
        let extensions = certificate.extensions().into_iter().flatten();
        let limits = extensions.filter(|one| CA_LIMITS.contains(&one.extn_id) || one.extn_id == ExtendedKeyUsage::OID);
        Vec::from_iter(limits.map(|one| (one.extn_id, one.extn_value.clone())))
    };
    let levels = |certificate: &TbsCertificate| {
        let constraints = certificate.get_extension::<BasicConstraints>().ok().flatten();
        constraints.and_then(|(_, constraints)| constraints.path_len_constraint)
    };
    let mut warnings = Vec::new();
    if earlier.subject_public_key_info() != new.subject_public_key_info() {
        warnings.push(
            "the revocation list no longer covers the certificates of the key's earlier version: reissue them"
                .to_owned(),
        );
    } else if !is_same_name(earlier.subject(), new.subject()) {
        warnings.push(format!(
            "the CA's name was `{}`, so the revocation list no longer covers its earlier certificates: renew it under that name, or reissue them",
            earlier.subject()
        ));
    }
    if !limits(earlier).iter().all(|limit| limits(new).contains(limit)) {
        warnings.push(
            "the CA's earlier certificate has constraints or usages that the new one lacks or changes".to_owned(),
        );
    }
    if let Some(before) = levels(earlier).filter(|before| levels(new).is_none_or(|now| now > *before)) {
        warnings
            .push(format!("the CA's earlier certificate has the path length {before}, and the new one allows more"));
    }
    warnings
}

/// Stores an issuer's certificates and binds its key. Then drops the certificates of keys that the mount had before.
/// Returns warnings.
async fn commit(mounted: &Mounted<'_>, issuer: &Issuer) -> Result<Vec<String>> {
    let labels = lookup::labels(mounted.engines, &mounted.mount, Age::Fresh).await?;
    let earlier =
        labels.get(&format!("{CHAIN}{}", issuer.key.name())).and_then(|chain| issuer::certificates(chain).ok());
    let earlier = earlier.iter().flatten().next();
    let mut warnings =
        earlier.map_or_else(Vec::new, |one| renewal_warnings(one.tbs_certificate(), &issuer.certificate));
    store(mounted, &issuer.key, issuer.chain_pem.join("\n")).await?;
    mounted.bind(Some(&issuer.key)).await?;
    warnings.extend(mounted.backup_warning(&issuer.key).await);
    let is_stale = |label: &&String| label.strip_prefix(CHAIN).is_some_and(|key| key != issuer.key.name().as_str());
    let stale = Vec::from_iter(labels.keys().filter(is_stale).map(|label| (label.clone(), None)));
    // They are unused, and the next issuer tries again.
    let _ = mounted.label(&entry_name(&mounted.mount)?, stale).await;
    Ok(warnings)
}

pub(crate) async fn generate_root(mounted: &Mounted<'_>, kind: &str) -> Result<Outcome> {
    let format = Format::of(mounted)?;
    let role = ca_role(mounted)?;
    let scheme = role.scheme()?;
    let mut warnings = Vec::new();
    check_free(mounted, mounted.text("key_ref")?.filter(|_| kind == "existing"))?;
    let name = role.subject(mounted.required("common_name")?)?;
    let alternative_names = given_names(mounted)?;
    let constraints = BasicConstraints { ca: true, path_len_constraint: path_length(mounted)? };
    let asked = mounted.seconds("ttl")?;
    let now_s = now_s();
    let (ttl, max_ttl) = mounted.lifetime(asked, (0, 0));
    if asked.is_some_and(|asked| asked > max_ttl) {
        warnings.push(format!("the TTL is longer than the mount's max_lease_ttl of {max_ttl}s, which is being used"));
    }
    let end = |ttl: u64| time(now_s.saturating_add(ttl)).map_err(unencodable);
    end(ttl)?;
    let (key, public_key) =
        provide_key(mounted, kind, any_name(true, ttl.saturating_add(role.not_before_duration)), scheme).await?;
    warnings.extend(role.hash_warning(&key));
    let ttl = if asked.is_some() { ttl } else { ttl.min(longest_lifetime(&key, role.not_before_duration)) };
    let validity = Validity::new(time(now_s.saturating_sub(role.not_before_duration)).map_err(unencodable)?, end(ttl)?);
    let subject = Subject { name, key: public_key.info().map_err(unencodable)?, alternative_names };
    let profile = Profile { subject, parent: None, constraints, usages: &[], extensions: Vec::new() };
    let unsigned = Unsigned::new(profile, validity, public_key).map_err(unencodable)?;
    let signature = authority::sign(mounted.caller, (&key, key.current), scheme, &unsigned.payload).await?;
    let serial = serial_text(&unsigned.serial);
    let issuer = Issuer::new(key, &[unsigned.signed(&signature).map_err(unencodable)?], &Default::default())?;
    warnings.extend(commit(mounted, &issuer).await?);
    let certificate = format.encode("CERTIFICATE", issuer.der()?);
    let key = issuer.key.name().as_str();
    let data = json!({
        "certificate": certificate, "issuing_ca": certificate, "serial_number": serial, "expiration": issuer.expiry_s(),
        "issuer_id": "default", "issuer_name": "", "key_id": key, "key_name": key,
    });
    Ok(Outcome { data, warnings })
}

pub(crate) async fn generate_request(mounted: &Mounted<'_>, kind: &str) -> Result<Outcome> {
    let format = Format::of(mounted)?;
    let role = ca_role(mounted)?;
    let scheme = role.scheme()?;
    check_free(mounted, mounted.text("key_ref")?.filter(|_| kind == "existing"))?;
    let name = role.subject(mounted.text("common_name")?.unwrap_or_default())?;
    let names = Some(given_names(mounted)?).filter(|names| !names.is_empty());
    let (key, public_key) = provide_key(mounted, kind, any_name(false, INTERMEDIATE_VALIDITY), scheme).await?;
    let info = request::unsigned(&public_key, name, names, true).map_err(unencodable)?;
    let payload = info.to_der().map_err(unencodable)?;
    let signature = authority::sign(mounted.caller, (&key, key.current), scheme, &payload).await?;
    let der = request::signed(&public_key, info, &signature).map_err(unencodable)?.to_der().map_err(unencodable)?;
    if mounted.mount.authority.is_none() {
        store(mounted, &key, String::new()).await?;
    }
    let data = json!({"csr": format.encode("CERTIFICATE REQUEST", der), "key_id": key.name().as_str()});
    Ok(Outcome { data, warnings: Vec::from_iter(role.hash_warning(&key)) })
}

/// Takes the certificate in a parameter for the key that `key_ref` names, or else for one that the mount knows.
pub(crate) async fn install(mounted: &Mounted<'_>, parameter: &str) -> Result<Outcome> {
    let given = issuer::certificates(mounted.required(parameter)?)?;
    let labels = lookup::labels(mounted.engines, &mounted.mount, Age::Fresh).await?;
    let candidates = match mounted.text("key_ref")?.or(mounted.mount.authority.as_ref().map(|key| key.as_str())) {
        Some(key) => vec![key],
        None => labels.keys().filter_map(|label| label.strip_prefix(CHAIN)).collect(),
    };
    let mut found = bad("the mount has no key for the certificate: give the name of a key of the cluster as `key_ref`");
    for name in candidates {
        check_free(mounted, Some(name))?;
        found = mounted.existing_key(name).await.and_then(|key| Issuer::new(key, &given, &labels));
        if found.is_ok() {
            break;
        }
    }
    let issuer = found?;
    if issuer.expiry_s() <= now_s() {
        return bad("the certificate has expired");
    }
    let warnings = commit(mounted, &issuer).await?;
    let data = json!({"imported_issuers": ["default"], "imported_keys": null, "mapping": {"default": issuer.key.name().as_str()}});
    Ok(Outcome { data, warnings })
}

/// The issuer's entry and its labels, for a caller that may see them.
async fn read_entry(mounted: &Mounted<'_>) -> Result<(Name, Labels)> {
    let entry = entry_name(&mounted.mount)?;
    mounted.caller.authorise("show key", entry.as_str()).await?;
    let labels = mounted.caller.client().by_majority().catalog_entry(&entry).await?.map(|entry| entry.labels);
    Ok((entry, labels.unwrap_or_default()))
}

/// The settings in a label of the issuer's entry.
pub(crate) async fn show<S: Settings>(mounted: &Mounted<'_>, label: &str) -> Result<Value> {
    let (_, labels) = read_entry(mounted).await?;
    Ok(issuer::stored::<S>(&labels, label)?.shown())
}

/// Changes the settings in a label of the issuer's entry, and returns them.
pub(crate) async fn configure<S: Settings>(mounted: &Mounted<'_>, label: &str) -> Result<Value> {
    let (entry, labels) = read_entry(mounted).await?;
    let changed = issuer::stored::<S>(&labels, label).unwrap_or_default().updated(mounted.fields)?;
    mounted.label(&entry, [(label.to_owned(), Some(label_text(label, &json!(changed))?))]).await?;
    Ok(changed.shown())
}
