//! The calls that revoke certificates.

use std::collections::BTreeSet;

use serde_json::json;
use symbolon_client::x509::crl::{self, Serial};
use symbolon_client::x509::names::encoding_warning;
use symbolon_client::x509::{check_crl_issuer, issuers_of};
use symbolon_protocol::date::rfc3339;
use symbolon_protocol::limits::LABELS;

use super::change::Change;
use super::documents::{Document, certificates, serial_text};
use super::issuers::{Entry, Issuers};
use super::leaf_key::check_possession;
use super::lists::{Revocation, entry_of, list_tag};
use super::records::{CRL_SIGNING, DEFAULT};
use super::store;
use crate::backend::Age;
use crate::engines::catalog::entries;
use crate::engines::error::{Error, ErrorKind, Result, bad};
use crate::engines::lifetimes::now_s;
use crate::engines::mounted::Mounted;
use crate::engines::outcome::Outcome;

/// Vault also writes hyphens between the bytes of a serial number.
pub(super) fn parse_serial(text: &str) -> Result<Serial> {
    let has_hyphens = text.split('-').all(|byte| byte.len() == 2);
    Serial::parse(&if has_hyphens { text.replace('-', ":") } else { text.to_owned() }).map_err(Error::bad)
}

impl Issuers {
    /// The issuers that have a key, with the one best suited to sign a revocation list first.
    fn with_keys(&self) -> Vec<&Entry> {
        let mut all = Vec::from_iter(self.all().filter(|entry| entry.key.is_some()));
        all.sort_by_key(|entry| {
            let is_unfit =
                check_crl_issuer(entry.certificate.content()).is_err() || !entry.record.settings.allows(CRL_SIGNING);
            (is_unfit, !self.is_default(entry), u64::MAX - entry.certificate.expiry_s())
        });
        all
    }

    /// The issuers with a key that may have issued `certificate`.
    pub(super) fn of_certificate(&self, certificate: &Document) -> Vec<&Entry> {
        let mut all = self.with_keys();
        let found = issuers_of(&certificate.parsed, all.iter().map(|entry| &entry.certificate.parsed));
        all.retain(|entry| found.contains(&&entry.certificate.parsed));
        all
    }
}

/// The issuer whose list covers a certificate, if the mount has signed that.
async fn issuer_of<'a>(mounted: &Mounted<'_>, issuers: &'a Issuers, certificate: &Document) -> Result<&'a Entry> {
    let mut problem = Error::bad("this mount's issuer did not sign the certificate");
    let mut entries = issuers.with_keys();
    entries.sort_by_key(|entry| entry.certificate.content().subject() != certificate.content().issuer());
    for entry in entries {
        let covers = crl::check_covers(entry.certificate.content(), certificate.content());
        match issuers.signer(mounted.engines, entry).await {
            Ok(issuer) if issuer.public_key.has_issued(&certificate.parsed) => match covers {
                Ok(()) => return Ok(entry),
                Err(other_name) => problem = Error::bad(other_name),
            },
            Err(error) if covers.is_ok() => problem = error,
            _ => {}
        }
    }
    Err(problem)
}

/// Stores a revocation, and returns the reply for it.
async fn record(mounted: &Mounted<'_>, serial: &[u8], revocation: Revocation) -> Result<Outcome> {
    let entry = entry_of(&mounted.mount, serial)?;
    let label = hex::encode(serial);
    let stored = mounted.caller.client().by_majority().catalog_entry(&entry).await?;
    let stored = stored.map(|entry| entry.labels).unwrap_or_default();
    let revocation = match stored.get(&label) {
        Some(earlier) => revocation.after(Revocation::parse(earlier)),
        None if stored.len() < LABELS => revocation,
        None => {
            return bad(format!(
                "`{entry}` has its limit of {LABELS} revocations: `tidy` removes those that have expired"
            ));
        }
    };
    mounted.label(&entry, [(label, Some(revocation.encode()))]).await?;
    let at_s = revocation.revoked_s;
    let data = json!({"revocation_time": at_s, "revocation_time_rfc3339": rfc3339(at_s * 1000), "state": "revoked"});
    Ok(Outcome { data, warnings: Vec::new() })
}

/// Signs the lists of some issuers again. The first must succeed; for the others, it returns warnings.
async fn sign_lists(mounted: &Mounted<'_>, issuers: &Issuers, entries: &[&Entry]) -> Result<Vec<String>> {
    let Some((first, others)) = entries.split_first() else { return issuers.find(DEFAULT).map(|_| Vec::new()) };
    issuers.revocation_list(mounted.engines, first, Age::Fresh).await?;
    let mut warnings = Vec::new();
    for entry in others.iter().filter(|entry| !entry.has_expired() && entry.record.settings.allows(CRL_SIGNING)) {
        if let Err(error) = issuers.revocation_list(mounted.engines, entry, Age::Fresh).await {
            warnings.push(format!("the list of {} could not be signed: {}", entry.describe(), error.message));
        }
    }
    Ok(warnings)
}

/// Revokes a serial number at some issuers, of which the first must be able to list it.
async fn revoke_at(
    mounted: &Mounted<'_>,
    issuers: &Issuers,
    entries: &[&Entry],
    serial: &[u8],
    revocation: Revocation,
) -> Result<Outcome> {
    let first = entries.first().copied().map_or_else(|| issuers.find(DEFAULT), Ok)?;
    check_crl_issuer(first.certificate.content())
        .map_err(|problem| Error::bad(format!("the issuer's certificate: {problem}")))?;
    let outcome = record(mounted, serial, revocation).await?;
    let unlisted = |error: Error| {
        Error::new(error.kind, format!("the revocation is stored, but no list could be signed: {}", error.message))
    };
    Ok(Outcome { warnings: sign_lists(mounted, issuers, entries).await.map_err(unlisted)?, ..outcome })
}

/// Marks an issuer as revoked. Returns the issuers afterwards, its id, and warnings.
pub(super) async fn stop_issuer(mounted: &Mounted<'_>, reference: &str) -> Result<(Issuers, String, Vec<String>)> {
    let mut change = Change::begin_withdrawal(mounted).await?;
    let id = change.issuers.find(reference)?.id.clone();
    change.entry(&id)?.record.revoked_s.get_or_insert_with(now_s);
    let (issuers, warnings) = change.save().await?;
    Ok((issuers, id, warnings))
}

/// Warns if the list of a certificate's issuer, or the default list of the same key, has the issuer's name in another encoding.
fn coverage_warning(issuers: &Issuers, entry: &Entry, certificate: &Document) -> Option<String> {
    let difference =
        |one: &Entry| encoding_warning(one.certificate.content().subject(), certificate.content().issuer());
    if let Some(difference) = difference(entry) {
        return Some(format!("{difference}: import the CA's earlier certificate, and give them that issuer's list"));
    }
    let default = issuers.find(DEFAULT).ok().filter(|default| default.key == entry.key)?;
    Some(format!("{}: they need `issuer/{}/crl`, and not `crl`", difference(default)?, entry.id))
}

pub(super) async fn revoke_certificate(
    mounted: &Mounted<'_>,
    issuers: &Issuers,
    certificate: &Document,
) -> Result<Outcome> {
    let entry = issuer_of(mounted, issuers, certificate).await?;
    if certificate.content().subject_public_key_info() == entry.certificate.content().subject_public_key_info()
        && certificate.content().subject() == entry.certificate.content().subject()
    {
        return bad("a root cannot revoke its own certificate");
    }
    let lists = BTreeSet::from([list_tag(&entry.certificate)]);
    let revocation = Revocation { revoked_s: now_s(), expiry_s: Some(certificate.expiry_s()), lists };
    let mut outcome = revoke_at(mounted, issuers, &[entry], certificate.serial(), revocation).await?;
    outcome.warnings.extend(coverage_warning(issuers, entry, certificate));
    if let Some(own) =
        issuers.all().find(|own| own.certificate.der == certificate.der && own.record.revoked_s.is_none())
        && let Err(error) = Box::pin(stop_issuer(mounted, &own.id)).await
    {
        outcome.warnings.push(format!("{} is listed, but does not show as revoked: {}", own.describe(), error.message));
    }
    Ok(outcome)
}

/// Without a stored certificate, the issuer and the expiry are unknown. The CA's certificate is no bound on that expiry: an
/// earlier one may have lasted longer.
async fn revoke_serial(mounted: &Mounted<'_>, issuers: &Issuers, serial: &Serial) -> Result<Outcome> {
    let Mounted { engines, mount, .. } = mounted;
    let bytes = serial.number().as_bytes();
    let stored = match store::find(engines, mount, bytes).await {
        Err(error) if error.kind == ErrorKind::Denied => None,
        found => found?,
    };
    let of_an_issuer =
        issuers.with_keys().into_iter().map(|entry| &entry.certificate).find(|one| one.serial() == bytes);
    let stored = stored.or_else(|| of_an_issuer.filter(|one| !issuers.of_certificate(one).is_empty()).cloned());
    if let Some(certificate) = &stored
        && issuer_of(mounted, issuers, certificate).await.is_ok()
    {
        return revoke_certificate(mounted, issuers, certificate).await;
    }
    let entries = issuers.with_keys();
    let mut is_imported = false;
    for entry in &entries {
        is_imported |= issuers.signer(engines, entry).await.is_ok_and(|issuer| issuer.key.is_imported(issuer.version));
    }
    let warning = match serial.check(is_imported).map_err(Error::bad)? {
        None if stored.is_some() => Some(
            "the mount no longer has the issuer of this certificate: import that again to publish its list".to_owned(),
        ),
        None if store::is_available(engines, mount).await? => Some(
            "no stored certificate has this serial number. It is listed anyway: check that it is the right one"
                .to_owned(),
        ),
        warning => warning,
    };
    let revocation = Revocation { revoked_s: now_s(), expiry_s: None, lists: BTreeSet::new() };
    let mut outcome = revoke_at(mounted, issuers, &entries, bytes, revocation).await?;
    outcome.warnings.extend(warning);
    Ok(outcome)
}

/// What a call revokes.
enum Target {
    Serial(Serial),
    Certificate(Box<Document>),
}

impl Target {
    fn of(mounted: &Mounted<'_>) -> Result<Self> {
        match (mounted.text("serial_number")?, mounted.text("certificate")?) {
            (Some(text), None) => Ok(Self::Serial(parse_serial(text)?)),
            (None, Some(text)) => {
                let chain = certificates(text)?;
                let is_issuer = |one: &x509_cert::Certificate| {
                    chain.iter().any(|issued| issued.tbs_certificate().issuer() == one.tbs_certificate().subject())
                };
                if !chain.iter().skip(1).all(is_issuer) {
                    return bad(
                        "`certificate` has more than one certificate and its chain: revoke each with its own call",
                    );
                }
                let first = chain.into_iter().next().ok_or_else(Error::absent)?;
                Ok(Self::Certificate(Box::new(Document::new(first)?)))
            }
            _ => bad("The serial number or certificate to revoke must be provided, and not both."),
        }
    }
}

pub(crate) async fn revoke(mounted: &Mounted<'_>) -> Result<Outcome> {
    // An issuer that another agent has just added may have signed it.
    let issuers = Issuers::of(mounted.engines, &mounted.mount, Age::Fresh).await?;
    match Target::of(mounted)? {
        Target::Serial(serial) => Box::pin(revoke_serial(mounted, &issuers, &serial)).await,
        Target::Certificate(certificate) => Box::pin(revoke_certificate(mounted, &issuers, &certificate)).await,
    }
}

/// Revokes a certificate for whoever has its private key. The cluster still asks for the caller's right to revoke, so this narrows
/// only what a token with policies may do.
pub(crate) async fn revoke_with_key(mounted: &Mounted<'_>) -> Result<Outcome> {
    authorise(mounted).await?;
    let private_key = mounted.required("private_key")?;
    let certificate = match Target::of(mounted)? {
        Target::Certificate(certificate) => *certificate,
        Target::Serial(serial) => store::find(mounted.engines, &mounted.mount, serial.number().as_bytes())
            .await?
            .ok_or_else(|| Error::bad("no stored certificate has this serial number: give `certificate`"))?,
    };
    check_possession(private_key, certificate.content().subject_public_key_info())?;
    let issuers = Issuers::of(mounted.engines, &mounted.mount, Age::Fresh).await?;
    Box::pin(revoke_certificate(mounted, &issuers, &certificate)).await
}

pub(crate) async fn list(mounted: &Mounted<'_>) -> Result<Vec<String>> {
    let all = entries(mounted.caller, &mounted.mount.revocations_prefix())
        .await?
        .into_iter()
        .flat_map(|(_, labels)| labels.into_keys());
    Ok(all.filter_map(|serial| hex::decode(serial).ok()).map(|serial| serial_text(&serial)).collect())
}

/// Refuses a caller that may not revoke.
pub(super) async fn authorise(mounted: &Mounted<'_>) -> Result<()> {
    mounted.caller.authorise("set key policy", &format!("{}00", mounted.mount.revocations_prefix())).await?;
    Ok(())
}

/// Signs all lists again. Returns warnings.
pub(crate) async fn rotate(mounted: &Mounted<'_>) -> Result<Vec<String>> {
    authorise(mounted).await?;
    let issuers = Issuers::of(mounted.engines, &mounted.mount, Age::Fresh).await?;
    sign_lists(mounted, &issuers, &issuers.with_keys()).await
}
