//! Shows, changes and removes the issuers and keys that a mount has.

use super::leaf_key::ml_dsa_suite;
use serde_json::{Value, json};
use symbolon_client::x509::{ClusterKey, authority_key_id};
use symbolon_client::{KeySuite, Name, RsaScheme};
use symbolon_files::escape::excerpt;
use symbolon_protocol::date::rfc3339;
use x509_cert::der::oid::db::{rfc5912, rfc8410};
use x509_cert::der::referenced::OwnedToRef as _;

use super::change::{self, Change};
use super::config::{self, Config as _, Defaults};
use super::documents::serial_text;
use super::issuers::{Entry, Issuers};
use super::records::{DEFAULT, ISSUING, IssuerSettings};
use super::revocation;
use super::setup::{NEXT, existing_key};
use crate::backend::Key;
use crate::base::fields::extend;
use crate::engines::authority::key_stays;
use crate::engines::ca_keys::abandon_keys;
use crate::engines::error::{Error, Result, bad};
use crate::engines::mounted::Mounted;
use crate::engines::outcome::Outcome;
use crate::engines::settings::{Settings as _, split};

fn key_id(entry: &Entry) -> &str {
    entry.key.as_ref().map_or("", Name::as_str)
}

/// A key without a name of its own has the cluster's.
pub(super) fn key_name<'a>(issuers: &'a Issuers, key: &'a Name) -> &'a str {
    issuers.keys.get(key).map(|record| record.key_name.as_str()).filter(|name| !name.is_empty()).unwrap_or(key.as_str())
}

pub(super) fn key_type(key: &Key) -> &'static str {
    match key.suite() {
        KeySuite::Rsa => "rsa",
        KeySuite::Ed25519 => "ed25519",
        suite if suite.is_ml_dsa() => "mldsa",
        _ => "ec",
    }
}

/// The reply to a LIST, with details.
fn listing<'a>(details: impl Iterator<Item = (&'a str, Value)>) -> Result<Value> {
    let details = serde_json::Map::from_iter(details.map(|(id, details)| (id.to_owned(), details)));
    if details.is_empty() {
        return Err(Error::absent());
    }
    Ok(json!({"keys": Vec::from_iter(details.keys()), "key_info": details}))
}

impl Issuers {
    /// Callers without a token do not learn the names of keys.
    pub(crate) fn list(&self, with_keys: bool) -> Result<Value> {
        listing(self.all().map(|entry| {
            let details = json!({
                "is_default": self.is_default(entry), "issuer_name": entry.name(),
                "key_id": if with_keys { key_id(entry) } else { "" }, "serial_number": serial_text(entry.certificate.serial()),
            });
            (entry.id.as_str(), details)
        }))
    }

    /// What anybody may read of an issuer.
    pub(crate) fn summary(&self, entry: &Entry) -> Value {
        let revoked_s = entry.record.revoked_s;
        json!({
            "certificate": entry.certificate.pem, "ca_chain": self.chain_pem(entry), "issuer_id": entry.id, "issuer_name": entry.name(),
            "revocation_time": revoked_s.unwrap_or(0),
            "revocation_time_rfc3339": revoked_s.map(|at| rfc3339(at.saturating_mul(1000))).unwrap_or_default(),
        })
    }

    pub(crate) fn show(&self, entry: &Entry) -> Value {
        let settings = &entry.record.settings;
        let is_revoked = entry.record.revoked_s.is_some();
        let algorithm = match entry.certificate.content().subject_public_key_info().algorithm.oid {
            _ if entry.key.is_none() => "",
            rfc5912::RSA_ENCRYPTION => "SHA256WithRSA",
            rfc8410::ID_ED_25519 => "Ed25519",
            other => {
                ml_dsa_suite(other).and_then(|suite| suite.spec().x509).map_or("ECDSAWithSHA256", |names| names.label)
            }
        };
        let usage = Vec::from_iter(split(&settings.usage).filter(|usage| !is_revoked || *usage != ISSUING)).join(",");
        let mut shown = json!(settings);
        extend(&mut shown, self.summary(entry));
        let rest = json!({
            "key_id": key_id(entry), "revoked": is_revoked, "usage": usage, "revocation_signature_algorithm": algorithm,
            "manual_chain": Some(&settings.manual_chain).filter(|chain| !chain.is_empty()),
            "ocsp_servers": [], "delta_crl_distribution_points": [],
        });
        extend(&mut shown, rest);
        shown
    }
}

/// A patch keeps the settings that it does not name, and a write resets them.
pub(crate) async fn update_issuer(mounted: &Mounted<'_>, reference: &str, is_patch: bool) -> Result<Outcome> {
    let mut change = Change::begin(mounted).await?;
    let entry = change.issuers.find(reference)?;
    let id = entry.id.clone();
    let before = if is_patch { entry.record.settings.clone() } else { IssuerSettings::default() };
    let mut settings = before.updated(mounted.fields)?;
    change.check_name(&id, &settings.issuer_name)?;
    for link in &mut settings.manual_chain {
        *link = if link == "self" { id.clone() } else { change.issuers.find(link)?.id.clone() };
    }
    if settings.manual_chain.first().is_some_and(|first| *first != id) {
        return bad("`manual_chain` must start with the issuer itself: `self`");
    }
    if entry.record.revoked_s.is_some() && mounted.fields.get("usage").is_some() && settings.allows(ISSUING) {
        change.warnings.push(format!("{} is revoked, so it issues nothing whatever its `usage`", entry.describe()));
    }
    change.entry(&id)?.record.settings = settings;
    let (issuers, mut warnings) = change.save().await?;
    let entry = issuers.find(&id)?;
    warnings.extend(entry.record.settings.urls().and_then(|_| issuers.url_warning(entry)));
    let expired = issuers.pinned(entry).into_iter().skip(1).find(|link| link.has_expired());
    warnings.extend(expired.map(|link| format!("`manual_chain` is not served, since {} has expired", link.describe())));
    Ok(Outcome { data: issuers.show(entry), warnings })
}

/// The issuer stops issuing for good, and goes on the list of its parent if the mount has that one's key.
pub(crate) async fn revoke_issuer(mounted: &Mounted<'_>, reference: &str) -> Result<Outcome> {
    let (issuers, id, mut warnings) = revocation::stop_issuer(mounted, reference).await?;
    let entry = issuers.find(&id)?;
    let twins = issuers
        .all()
        .filter(|other| other.is_same_ca(entry) && other.record.revoked_s.is_none() && !other.has_expired());
    warnings.extend(twins.map(|twin| format!("{} has the same name and key, and is not revoked", twin.describe())));
    match issuers.path(entry).get(1) {
        Some(parent) if parent.key.is_some() => {
            warnings.append(&mut revocation::revoke_certificate(mounted, &issuers, &entry.certificate).await?.warnings);
        }
        _ => warnings.push(
            "the issuer no longer issues certificates, but is on no revocation list: revoke it at the CA that signed \
             it, or take a root out of the verifiers' trust stores"
                .to_owned(),
        ),
    }
    Ok(Outcome { data: issuers.show(entry), warnings })
}

/// Returns warnings.
pub(crate) async fn delete_issuer(mounted: &Mounted<'_>, reference: &str) -> Result<Vec<String>> {
    let mut change = Change::begin_withdrawal(mounted).await?;
    let Ok(entry) = change.issuers.find(reference) else {
        return Ok(vec![format!("the mount has no issuer {:?}, so nothing was deleted", excerpt(reference))]);
    };
    let id = entry.id.clone();
    if change.issuers.is_default(entry) {
        change.warnings.push(
            "this was the default issuer: nothing is issued by default until `config/issuers` names another".to_owned(),
        );
    }
    if entry.key.is_some() && !entry.has_expired() {
        change.warnings.push(format!("the revocation list at `issuer/{id}/crl` is no longer served"));
    }
    change.remove(&id).await?;
    Ok(change.save().await?.1)
}

/// Removes all issuers and keys. Returns warnings.
pub(crate) async fn delete_root(mounted: &Mounted<'_>) -> Result<Vec<String>> {
    change::clear(mounted).await
}

/// Removes what a mount has left in the cluster after it was disabled, except its revocations.
pub(crate) async fn forget_mount(mounted: &Mounted<'_>) -> Result<()> {
    change::forget_records(mounted).await?;
    super::store::forget(mounted, u64::MAX).await.map(drop)
}

fn shown_default(issuers: &Issuers, defaults: &Defaults) -> Value {
    let default = issuers.default.as_deref().unwrap_or_default();
    json!({"default": default, "default_follows_latest_issuer": defaults.default_follows_latest_issuer})
}

pub(crate) async fn show_default(mounted: &Mounted<'_>) -> Result<Value> {
    let issuers = change::read(mounted).await?;
    Ok(shown_default(&issuers, &Defaults::stored(&issuers.labels)?))
}

/// `root/replace` takes the issuer named `next` unless it names another.
pub(crate) async fn set_default(mounted: &Mounted<'_>, is_replacement: bool) -> Result<Outcome> {
    let follows = mounted.fields.flag("default_follows_latest_issuer")?;
    let reference = mounted.text("default")?.or(is_replacement.then_some(NEXT));
    let mut change = Change::begin(mounted).await?;
    match reference {
        Some(reference) => change.set_default(reference)?,
        None if follows.is_none() => return bad("missing default"),
        None => {}
    }
    let mut defaults = Defaults::stored(&change.issuers.labels).unwrap_or_default();
    let (issuers, mut warnings) = change.save().await?;
    if let Some(follows) = follows.filter(|follows| *follows != defaults.default_follows_latest_issuer) {
        defaults.default_follows_latest_issuer = follows;
        config::store(mounted, issuers.labels.clone(), &defaults).await?;
    }
    if let Ok(new) = issuers.find(DEFAULT)
        && (new.has_expired() || new.record.revoked_s.is_some() || !new.record.settings.allows(ISSUING))
    {
        warnings.push(format!("{} issues nothing: it has expired, is revoked, or lacks that `usage`", new.describe()));
    }
    Ok(Outcome { data: shown_default(&issuers, &defaults), warnings })
}

fn find_key<'a>(issuers: &'a Issuers, reference: &str) -> Result<&'a Name> {
    issuers
        .find_key(reference)
        .ok_or_else(|| Error::bad(format!("unable to find PKI key for reference: {}", excerpt(reference))))
}

pub(crate) async fn list_keys(mounted: &Mounted<'_>) -> Result<Value> {
    let issuers = change::read(mounted).await?;
    let default = issuers.find_key(DEFAULT);
    let details = |key| json!({"is_default": Some(key) == default, "key_name": key_name(&issuers, key)});
    listing(issuers.keys.keys().map(|key| (key.as_str(), details(key))))
}

async fn shown_key(mounted: &Mounted<'_>, issuers: &Issuers, name: &Name) -> Result<Value> {
    let key = existing_key(mounted, issuers, name.as_str()).await?;
    let info =
        key.verifying_key(key.current).and_then(|public| ClusterKey(public.clone(), RsaScheme::default()).info().ok());
    let id = info.and_then(|info| authority_key_id(None, info.owned_to_ref()).ok()?.key_identifier);
    Ok(json!({
        "key_id": name.as_str(), "key_name": key_name(issuers, name), "key_type": key_type(&key),
        "subject_key_id": id.map(|id| serial_text(id.as_bytes())).unwrap_or_default(),
    }))
}

pub(crate) async fn show_key(mounted: &Mounted<'_>, reference: &str) -> Result<Value> {
    let issuers = change::read(mounted).await?;
    shown_key(mounted, &issuers, find_key(&issuers, reference)?).await
}

pub(crate) async fn rename_key(mounted: &Mounted<'_>, reference: &str) -> Result<Value> {
    let mut change = Change::begin(mounted).await?;
    let key = find_key(&change.issuers, reference)?.clone();
    change.know_key(&key, "")?.key_name.clear();
    change.know_key(&key, mounted.text("key_name")?.unwrap_or_default())?;
    shown_key(mounted, &change.save().await?.0, &key).await
}

/// Returns a warning.
pub(crate) async fn delete_key(mounted: &Mounted<'_>, reference: &str) -> Result<Option<String>> {
    let mut change = Change::begin_withdrawal(mounted).await?;
    let abandon = |name| Box::pin(abandon_keys(mounted.caller, &mounted.mount.path, Some(name)));
    let Some(key) = change.issuers.find_key(reference).cloned() else {
        return Ok(abandon(reference).await?.first().map(key_stays));
    };
    if let Some(entry) = change.issuers.all().find(|entry| entry.key.as_ref() == Some(&key)) {
        return bad(format!("key `{key}` is in use by {}: delete that first", entry.describe()));
    }
    abandon(key.as_str()).await?;
    change.remove_key(&key);
    change.save().await?;
    Ok(Some(key_stays(&key)))
}

pub(crate) async fn show_default_key(mounted: &Mounted<'_>) -> Result<Value> {
    Ok(json!({"default": change::read(mounted).await?.find_key(DEFAULT).map_or("", Name::as_str)}))
}

pub(crate) async fn set_default_key(mounted: &Mounted<'_>) -> Result<Value> {
    let issuers = change::read(mounted).await?;
    let key = find_key(&issuers, mounted.required("default")?)?;
    let defaults = Defaults { key: Some(key.to_string()), ..Defaults::stored(&issuers.labels).unwrap_or_default() };
    config::store(mounted, issuers.labels.clone(), &defaults).await?;
    Ok(json!({"default": key.as_str()}))
}
