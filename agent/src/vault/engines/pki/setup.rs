//! Gives a mount its issuer. The certificate is stored first and the key bound last, so a call that is cut off changes no issuer.

use serde_json::json;
use symbolon_client::x509::{ClusterKey, Profile, Subject, Unsigned, request, time};
use symbolon_client::{KeySuite, RsaScheme};
use symbolon_protocol::payload::{ContentRule, Pattern, X509};
use x509_cert::der::Encode as _;
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::time::Validity;

use super::certificates::{CA_PARAMETERS, Format, ca_role, given_names, path_length, serial_text};
use super::issuer::{self, CHAIN, Issuer, entry_name, unencodable};
use crate::backend::{Age, Key};
use crate::vault::engines::authority::{self, longest_lifetime, no_rsa};
use crate::vault::engines::settings::{Parameters, Settings};
use crate::vault::engines::{Mounted, now_s};
use crate::vault::{Error, Reply, Result, Verb, bad, data};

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
async fn provide_key(mounted: &Mounted<'_>, kind: &str, rule: ContentRule) -> Result<(Key, ClusterKey)> {
    let key = match (kind, mounted.text("key_type")?, mounted.call.fields.integer("key_bits")?.unwrap_or(0)) {
        ("existing", ..) => mounted.existing_key(mounted.required("key_ref")?).await?,
        ("internal", None, _) | ("internal", Some("ec"), 0 | 256) => {
            mounted.generate_key(KeySuite::EcdsaP256, rule).await?
        }
        ("internal", Some("ed25519"), _) => mounted.generate_key(KeySuite::Ed25519, rule).await?,
        ("internal", Some("rsa"), _) => {
            return no_rsa("use generate/existing with its name as `key_ref`; or set `key_type` to ec");
        }
        ("internal", ..) => return bad("a CA's `key_type` is ec with 256 `key_bits`, or ed25519"),
        _ => return bad("the key is internal or existing"),
    };
    let public_key =
        key.verifying_key(key.current).ok_or_else(|| Error::new(503, "the key has no certificate yet"))?.clone();
    Ok((key, ClusterKey(public_key, RsaScheme::default())))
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

/// Stores an issuer's certificates and binds its key. Then drops the certificates of keys that the mount had before.
async fn commit(mounted: &Mounted<'_>, issuer: &Issuer) -> Result<()> {
    let labels = issuer::labels(mounted.engines, &mounted.mount, Age::Fresh).await?;
    store(mounted, &issuer.key, issuer.chain_pem.join("\n")).await?;
    mounted.bind(Some(&issuer.key)).await?;
    let is_stale = |label: &&String| label.strip_prefix(CHAIN).is_some_and(|key| key != issuer.key.name().as_str());
    let stale = Vec::from_iter(labels.keys().filter(is_stale).map(|label| (label.clone(), None)));
    // They are unused, and the next issuer tries again.
    let _ = mounted.label(&entry_name(&mounted.mount)?, stale).await;
    Ok(())
}

pub(super) async fn generate_root(mounted: &Mounted<'_>, kind: &str) -> Result<Reply> {
    let (mut warnings, format, role) =
        (CA_PARAMETERS.check(&mounted.call.fields)?, Format::of(mounted)?, ca_role(mounted)?);
    check_free(mounted, mounted.text("key_ref")?.filter(|_| kind == "existing"))?;
    let (name, alternative_names) = (role.subject(mounted.required("common_name")?)?, given_names(mounted)?);
    let constraints = BasicConstraints { ca: true, path_len_constraint: path_length(mounted)? };
    let (asked, now_s) = (mounted.seconds("ttl")?, now_s());
    let (ttl, max_ttl) = mounted.lifetime(asked, (0, 0));
    if asked.is_some_and(|asked| asked > max_ttl) {
        warnings.push(format!("the TTL is longer than the mount's max_lease_ttl of {max_ttl}s, which is being used"));
    }
    let end = |ttl: u64| time(now_s.saturating_add(ttl)).map_err(unencodable);
    end(ttl)?;
    let (key, public_key) =
        provide_key(mounted, kind, any_name(true, ttl.saturating_add(role.not_before_duration))).await?;
    let ttl = if asked.is_some() { ttl } else { ttl.min(longest_lifetime(&key, role.not_before_duration)) };
    let validity = Validity::new(time(now_s.saturating_sub(role.not_before_duration)).map_err(unencodable)?, end(ttl)?);
    let subject = Subject { name, key: public_key.info().map_err(unencodable)?, alternative_names };
    let profile = Profile { subject, parent: None, constraints, usages: &[], extensions: Vec::new() };
    let unsigned = Unsigned::new(profile, validity, public_key).map_err(unencodable)?;
    let signature =
        authority::sign(mounted.call.backend, (&key, key.current), RsaScheme::default(), &unsigned.payload).await?;
    let serial = serial_text(&unsigned.serial);
    let issuer = Issuer::new(key, &[unsigned.signed(&signature).map_err(unencodable)?], &Default::default())?;
    commit(mounted, &issuer).await?;
    let (certificate, key) = (format.encode("CERTIFICATE", issuer.der()?), issuer.key.name().as_str());
    let reply = json!({
        "certificate": certificate, "issuing_ca": certificate, "serial_number": serial, "expiration": issuer.expiry_s(),
        "issuer_id": "default", "issuer_name": "", "key_id": key, "key_name": key,
    });
    Ok(Reply { warnings, ..Reply::new(reply) })
}

pub(super) async fn generate_request(mounted: &Mounted<'_>, kind: &str) -> Result<Reply> {
    let (warnings, format) = (CA_PARAMETERS.check(&mounted.call.fields)?, Format::of(mounted)?);
    check_free(mounted, mounted.text("key_ref")?.filter(|_| kind == "existing"))?;
    let name = ca_role(mounted)?.subject(mounted.text("common_name")?.unwrap_or_default())?;
    let names = Some(given_names(mounted)?).filter(|names| !names.is_empty());
    let (key, public_key) = provide_key(mounted, kind, any_name(false, INTERMEDIATE_VALIDITY)).await?;
    let info = request::unsigned(&public_key, name, names, true).map_err(unencodable)?;
    let payload = info.to_der().map_err(unencodable)?;
    let signature = authority::sign(mounted.call.backend, (&key, key.current), RsaScheme::default(), &payload).await?;
    let der = request::signed(&public_key, info, &signature).map_err(unencodable)?.to_der().map_err(unencodable)?;
    if mounted.mount.authority.is_none() {
        store(mounted, &key, String::new()).await?;
    }
    Ok(Reply {
        warnings,
        ..Reply::new(json!({"csr": format.encode("CERTIFICATE REQUEST", der), "key_id": key.name().as_str()}))
    })
}

/// Takes the certificate in a parameter for the key that `key_ref` names, or else for one that the mount knows.
pub(super) async fn install(mounted: &Mounted<'_>, parameter: &str) -> Result<Reply> {
    let warnings =
        Parameters { accepted: "certificate pem_bundle key_ref", unsupported: "" }.check(&mounted.call.fields)?;
    let given = issuer::certificates(mounted.required(parameter)?)?;
    let labels = issuer::labels(mounted.engines, &mounted.mount, Age::Fresh).await?;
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
    commit(mounted, &issuer).await?;
    let reply = json!({"imported_issuers": ["default"], "imported_keys": null, "mapping": {"default": issuer.key.name().as_str()}});
    Ok(Reply { warnings, ..Reply::new(reply) })
}

/// Reads or changes the settings in a label of the issuer's entry.
pub(super) async fn configure<S: Settings>(mounted: &Mounted<'_>, label: &str) -> Result<Reply> {
    let entry = entry_name(&mounted.mount)?;
    mounted.call.backend.authorise("show key", entry.as_str()).await?;
    let labels = mounted.call.backend.client().by_majority().catalog_entry(&entry).await?.map(|entry| entry.labels);
    let stored = issuer::stored::<S>(&labels.unwrap_or_default(), label);
    if mounted.call.verb == Verb::Read {
        return data(stored?.shown());
    }
    let (changed, warnings) = stored.unwrap_or_default().with(&mounted.call.fields)?;
    mounted.label(&entry, [(label.to_owned(), Some(json!(changed).to_string()))]).await?;
    Ok(Reply { warnings, ..Reply::new(changed.shown()) })
}
