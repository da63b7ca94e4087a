//! Revocations, and the list that each agent signs from them.
//!
//! They are labels of the catalog entries `MOUNT/revoked/XX`, by the serial's last byte, so that a few pages hold them all.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use serde_json::{Value, json};
use symbolon_client::mounts::Mount;
use symbolon_client::x509::crl::{self, Serial};
use symbolon_client::x509::{check_crl_issuer, time};
use symbolon_client::{RsaScheme, now_ms};
use symbolon_files::escape;
use symbolon_protocol::date::rfc3339;
use symbolon_protocol::limits::LABELS;
use x509_cert::crl::RevokedCert;
use x509_cert::der::{AnyRef, Encode as _, Tag};
use x509_cert::serial_number::SerialNumber;
use x509_cert::time::Validity;

use super::issuance::serial_text;
use super::issuer::{self, Issuer, unencodable};
use super::state::{Signed, Slot};
use crate::backend::Age;
use crate::engines::authority::{self, longest_lifetime};
use crate::engines::catalog::{Labels, entries, named};
use crate::engines::error::{Error, Result, bad, own};
use crate::engines::lifetimes::now_s;
use crate::engines::mounted::Mounted;
use crate::engines::outcome::Outcome;
use crate::engines::state::Engines;

/// With 128 labels in each, a full list stays below the size of a message.
const ENTRIES: u8 = 128;
/// A list starts this long ago, for verifiers whose clocks are behind.
const BACKDATE_S: u64 = 60;

/// The value of a label, whose name is the serial in hexadecimal. Times are seconds since 1970.
#[derive(Clone, Copy)]
struct Revocation {
    revoked_s: u64,
    /// When the certificate expires, if that is known.
    expiry_s: Option<u64>,
}

impl Revocation {
    /// Follows an expiry that was read from the certificate. Release 0.3.0 ignores it, and also writes guesses.
    const EXACT: &str = " exact";

    /// A label that cannot be read still revokes.
    fn parse(value: &str) -> Self {
        let mut times = value.split(' ').map(|number| number.parse().ok().filter(|seconds| time(*seconds).is_ok()));
        let revoked_s = times.next().flatten().unwrap_or(0);
        Self { revoked_s, expiry_s: times.next().flatten().filter(|_| value.ends_with(Self::EXACT)) }
    }

    fn encode(self) -> String {
        let Self { revoked_s, expiry_s } = self;
        expiry_s.map_or_else(|| revoked_s.to_string(), |expiry_s| format!("{revoked_s} {expiry_s}{}", Self::EXACT))
    }
}

/// An entry that the agent may not see would silently be left out, so its grant must reach from the first to the last.
async fn read_revocations(engines: &Engines, mount: &Mount) -> std::result::Result<Labels, symbolon_client::Error> {
    for entry in [0, ENTRIES - 1] {
        engines.backend.authorise("show key", &format!("{}{entry:02x}", mount.revocations_prefix())).await?;
    }
    Ok(entries(&engines.backend, &mount.revocations_prefix())
        .await?
        .into_iter()
        .flat_map(|(_, labels)| labels)
        .collect())
}

impl Engines {
    /// A mount's list in DER. It is signed again when the revocations change, after half of its lifetime, or if a fresh one is
    /// asked for. While that fails, the last one serves as long as it is complete and valid.
    pub(crate) async fn revocation_list(&self, mount: &Mount, issuer: &Issuer, age: Age) -> Result<Vec<u8>> {
        let slot = Arc::clone(
            self.pki.lists.slots.lock().unwrap_or_else(PoisonError::into_inner).entry(mount.path.clone()).or_default(),
        );
        let Slot { signed, failure, outage } = &mut *slot.lock().await;
        let read = async {
            let started_ms = now_ms();
            Ok(Some((started_ms, Arc::new(read_revocations(self, mount).await?))))
        };
        let read = async { self.pki.lists.revocations.get(&mount.path, age, Box::pin(read)).await.map_err(own) };
        let (read_ms, revocations) = outage.attempt(age, read).await?.unwrap_or_default();
        let now_s = now_s();
        let lifetime_s = issuer.crl.expiry.min(longest_lifetime(&issuer.key, BACKDATE_S));
        let is_valid =
            |last: &&Signed| last.issuer == issuer.pem() && last.revocations == revocations && now_s < last.expiry_s;
        let valid = signed.as_ref().filter(is_valid).filter(|_| age == Age::Recent);
        if let Some(last) = valid.filter(|last| now_s < last.renewal_s && last.lifetime_s == lifetime_s) {
            return Ok(last.der.clone());
        }
        // On any agent, a list that lacks a revocation gets a lower number than the one signed for that revocation.
        let number = signed.as_ref().map_or(read_ms, |last| read_ms.max(last.number + 1));
        let renewal_s = now_s + lifetime_s.div_ceil(2);
        let expiry_s = now_s + lifetime_s;
        let signing = async {
            Box::pin(sign(self, issuer, &revocations, (number, expiry_s))).await.inspect_err(|error| {
                tracing::warn!("cannot sign the revocation list of `{}`: {}", mount.path, escape::line(&error.message));
            })
        };
        match failure.attempt(age, signing).await {
            Ok(der) => {
                let issuer = issuer.pem().to_owned();
                let list = Signed { issuer, revocations, number, lifetime_s, renewal_s, expiry_s, der };
                Ok(signed.insert(list).der.clone())
            }
            Err(error) => valid.map(|last| last.der.clone()).ok_or(error),
        }
    }
}

/// The serial number that a label names. Older CAs have issued some that are negative, or 21 bytes long.
fn serial_of(label: &str) -> Option<SerialNumber> {
    AnyRef::new(Tag::Integer, &hex::decode(label).ok()?).ok()?.decode_as().ok()
}

async fn sign(
    engines: &Engines,
    issuer: &Issuer,
    revocations: &Labels,
    (number, expiry_s): (u64, u64),
) -> Result<Vec<u8>> {
    let entry = |(label, value): (&String, &String)| {
        let revocation_date = time(Revocation::parse(value).revoked_s).ok()?;
        Some(RevokedCert { serial_number: serial_of(label)?, revocation_date, crl_entry_extensions: None })
    };
    let [start, end] = [now_s().saturating_sub(BACKDATE_S), expiry_s].map(|at| time(at).map_err(unencodable));
    let signer = (&issuer.public_key, &issuer.certificate);
    let entries = revocations.iter().filter_map(entry).collect();
    let list = crl::unsigned(signer, number, Validity::new(start?, end?), entries).map_err(unencodable)?;
    let payload = list.to_der().map_err(unencodable)?;
    let key = (&issuer.key, issuer.version);
    let signature =
        authority::sign(&engines.backend.with_attributes(BTreeMap::new()), key, RsaScheme::default(), &payload).await;
    crl::signed(&issuer.public_key, list, &signature.map_err(own)?).map_err(unencodable)?.to_der().map_err(unencodable)
}

/// Vault also writes hyphens between the bytes of a serial number.
fn with_colons(serial: &str) -> String {
    if serial.split('-').all(|byte| byte.len() == 2) { serial.replace('-', ":") } else { serial.to_owned() }
}

/// The certificate that a call names.
struct Target {
    serial: SerialNumber,
    /// Unknown for a serial number. The CA's certificate is no bound: an earlier one may have lasted longer.
    expiry_s: Option<u64>,
    warning: Option<String>,
}

impl Target {
    fn of(mounted: &Mounted<'_>, issuer: &Issuer) -> Result<Self> {
        match (mounted.text("serial_number")?, mounted.text("certificate")?) {
            (Some(text), None) => {
                let serial = Serial::parse(&with_colons(text)).map_err(Error::bad)?;
                let warning = serial.check(issuer.key.is_imported(issuer.version)).map_err(Error::bad)?;
                Ok(Self { serial: serial.number().clone(), expiry_s: None, warning })
            }
            (None, Some(text)) => {
                let first =
                    issuer::certificates(text)?.into_iter().next().filter(|one| issuer.public_key.has_issued(one));
                let own = first.ok_or_else(|| Error::bad("this mount's issuer did not sign the certificate"))?;
                let own = own.tbs_certificate();
                crl::check_covers(&issuer.certificate, own).map_err(Error::bad)?;
                let expiry_s = Some(own.validity().not_after.to_unix_duration().as_secs());
                Ok(Self { serial: own.serial_number().clone(), expiry_s, warning: None })
            }
            _ => bad("The serial number or certificate to revoke must be provided, and not both."),
        }
    }
}

pub(crate) async fn revoke(mounted: &Mounted<'_>) -> Result<Outcome> {
    let issuer = Issuer::of(mounted.engines, &mounted.mount, Age::Recent).await?;
    let Target { serial, expiry_s, warning } = Target::of(mounted, &issuer)?;
    check_crl_issuer(&issuer.certificate)
        .map_err(|problem| Error::bad(format!("the issuer's certificate: {problem}")))?;
    if serial == *issuer.certificate.serial_number() && issuer.certificate.issuer() == issuer.certificate.subject() {
        return bad("a root cannot revoke its own certificate");
    }
    let entry = format!("{:02x}", serial.as_bytes().last().map_or(0, |byte| byte % ENTRIES));
    let entry = named(&mounted.mount.revocations_prefix(), &entry)?;
    let label = hex::encode(serial.as_bytes());
    let stored = mounted.caller.client().by_majority().catalog_entry(&entry).await?;
    let stored = stored.map(|entry| entry.labels).unwrap_or_default();
    let earlier = stored.get(&label).map(|value| Revocation::parse(value));
    if earlier.is_none() && stored.len() >= LABELS {
        return bad(format!(
            "`{entry}` has its limit of {LABELS} revocations: `tidy` removes the expired ones that were made with `certificate`"
        ));
    }
    let revoked_s = earlier.map_or_else(now_s, |earlier| earlier.revoked_s);
    let expiry_s = expiry_s.or(earlier.and_then(|earlier| earlier.expiry_s));
    mounted.label(&entry, [(label, Some(Revocation { revoked_s, expiry_s }.encode()))]).await?;
    if let Err(error) = mounted.engines.revocation_list(&mounted.mount, &issuer, Age::Fresh).await {
        return Err(Error::new(
            error.kind,
            format!("the revocation is stored, but no list could be signed: {}", error.message),
        ));
    }
    let data =
        json!({"revocation_time": revoked_s, "revocation_time_rfc3339": rfc3339(revoked_s * 1000), "state": "revoked"});
    Ok(Outcome { data, warnings: Vec::from_iter(warning) })
}

pub(crate) async fn list(mounted: &Mounted<'_>) -> Result<Vec<String>> {
    let all = entries(mounted.caller, &mounted.mount.revocations_prefix())
        .await?
        .into_iter()
        .flat_map(|(_, labels)| labels.into_keys());
    Ok(all.filter_map(|serial| hex::decode(serial).ok()).map(|serial| serial_text(&serial)).collect())
}

pub(crate) async fn rotate(mounted: &Mounted<'_>) -> Result<()> {
    let Mounted { engines, mount, .. } = mounted;
    mounted.caller.authorise("set key policy", &format!("{}00", mount.revocations_prefix())).await?;
    engines.revocation_list(mount, &*Issuer::of(engines, mount, Age::Fresh).await?, Age::Fresh).await?;
    Ok(())
}

/// Forgets the revocations of certificates that expired a while ago.
pub(crate) async fn tidy(mounted: &Mounted<'_>) -> Result<Value> {
    const SAFETY_BUFFER_S: u64 = 72 * 3600;
    let fields = mounted.fields;
    mounted.caller.authorise("set key policy", &format!("{}00", mounted.mount.revocations_prefix())).await?;
    let before_s = now_s().saturating_sub(mounted.seconds("safety_buffer")?.unwrap_or(SAFETY_BUFFER_S));
    let mut removed = 0;
    if [fields.flag("tidy_revoked_certs")?, fields.flag("tidy_revocation_list")?].contains(&Some(true)) {
        for (entry, mut labels) in entries(mounted.caller, &mounted.mount.revocations_prefix()).await? {
            labels.retain(|_, value| Revocation::parse(value).expiry_s.is_some_and(|expiry_s| expiry_s < before_s));
            removed += labels.len();
            mounted.label(&entry, labels.into_keys().map(|label| (label, None))).await?;
        }
    }
    Ok(json!({"revoked_cert_deleted_count": removed}))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For a serial number, release 0.3.0 stored the expiry of the CA's certificate, which a renewal may have shortened.
    #[test]
    fn only_an_expiry_that_is_marked_as_exact_is_known() {
        let exact = Revocation { revoked_s: 5, expiry_s: Some(9) }.encode();
        assert_eq!(exact, "5 9 exact");
        for (label, expiry_s) in [(exact.as_str(), Some(9)), ("5 9", None), ("5", None), ("5 exact", None)] {
            let revocation = Revocation::parse(label);
            assert_eq!((revocation.revoked_s, revocation.expiry_s), (5, expiry_s), "{label}");
        }
    }
}
