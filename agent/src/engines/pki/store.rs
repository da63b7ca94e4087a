//! The certificates that a mount has issued. The cluster keeps them from state version 4 on, within a quota of their own.

use serde_json::{Value, json};
use symbolon_client::mounts::Mount;
use symbolon_client::pki::{IssuedCertificate, PkiMount};
use symbolon_protocol::date::rfc3339;
use symbolon_protocol::limits::SECRET_BYTES;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;

use super::documents::{Document, serial_text};
use super::issuers::Issuers;
use super::lists::{Revocation, revocations};
use super::revocation::parse_serial;
use crate::backend::Age;
use crate::engines::error::{Error, ErrorKind, Result, own};
use crate::engines::mounted::Mounted;
use crate::engines::state::Engines;

pub(super) const NEEDS_UPGRADE: &str = "certificates are stored only after `symbolon cluster upgrade --to 4`";

pub(super) async fn is_available(engines: &Engines, mount: &Mount) -> Result<bool> {
    engines.backend.has_pki_records(&mount.path).await.map_err(own)
}

pub(super) fn not_stored(error: &Error) -> String {
    format!("the certificate is valid and can be revoked, but `certs` will not list it: {}", error.message)
}

/// Stores a certificate. A full quota or a missing right must not stop a CA, and gives a warning.
pub(super) async fn keep(mounted: &Mounted<'_>, certificate: &Document) -> Result<Option<String>> {
    let Mounted { engines, mount, .. } = mounted;
    if !is_available(engines, mount).await? {
        return Ok(None);
    }
    if certificate.der.len() > SECRET_BYTES {
        return Ok(Some(not_stored(&Error::bad(format!("it has more than {} KiB", SECRET_BYTES >> 10)))));
    }
    let issued = IssuedCertificate {
        serial: certificate.serial().to_vec().into(),
        expiry_s: certificate.expiry_s(),
        der: certificate.der.clone().into(),
    };
    match Box::pin(engines.pki.stores.submit(&mount.path, issued)).await.map_err(own) {
        Err(error) if matches!(error.kind, ErrorKind::Invalid | ErrorKind::Denied | ErrorKind::Throttled) => {
            Ok(Some(not_stored(&error)))
        }
        stored => stored.map(|()| None),
    }
}

/// The stored certificate with a serial number. Its signature is not checked here.
pub(super) async fn find(engines: &Engines, mount: &Mount, serial: &[u8]) -> Result<Option<Document>> {
    if !is_available(engines, mount).await? {
        return Ok(None);
    }
    let found = PkiMount::new(engines.backend.client(), &mount.path).certificate(serial).await.map_err(own)?;
    let parsed = found.and_then(|found| Document::new(Certificate::from_der(&found.der.0).ok()?).ok());
    Ok(parsed.filter(|certificate| certificate.serial() == serial))
}

/// The stored certificate with a serial number, for callers without a token.
pub(crate) async fn published(engines: &Engines, mount: &Mount, serial: &str) -> Result<Document> {
    let serial = parse_serial(serial)?;
    let _turn = engines.pki.lookups.acquire().await;
    find(engines, mount, serial.number().as_bytes()).await?.ok_or_else(Error::absent)
}

/// A stored certificate, and whether it is revoked.
pub(crate) async fn show(engines: &Engines, mount: &Mount, serial: &str) -> Result<Value> {
    let certificate = published(engines, mount, serial).await?;
    let (_, all) = revocations(engines, mount, Age::Recent).await?;
    let revoked_s = all.get(&hex::encode(certificate.serial())).map(|value| Revocation::parse(value).revoked_s);
    let issuers = Issuers::of(engines, mount, Age::Recent).await?;
    let issuer = issuers.of_certificate(&certificate).first().map_or("", |entry| entry.id.as_str());
    Ok(json!({
        "certificate": certificate.pem, "authority_key_id": certificate.authority_key_id(), "issuer_id": issuer,
        "revocation_time": revoked_s.unwrap_or(0), "revocation_time_rfc3339": revoked_s.map(|at| rfc3339(at * 1000)).unwrap_or_default(),
    }))
}

pub(crate) async fn list(mounted: &Mounted<'_>) -> Result<Vec<String>> {
    if !is_available(mounted.engines, &mounted.mount).await? {
        return Err(Error::new(ErrorKind::Absent, NEEDS_UPGRADE));
    }
    let serials = PkiMount::new(mounted.caller.client(), &mounted.mount.path).serials().await?;
    Ok(serials.iter().map(|serial| serial_text(serial)).collect())
}

/// Removes those that expire before a time, with the caller's rights. Returns how many.
pub(super) async fn forget(mounted: &Mounted<'_>, before_s: u64) -> Result<u64> {
    if !is_available(mounted.engines, &mounted.mount).await? {
        return Ok(0);
    }
    Ok(PkiMount::new(&mounted.caller.patient_client(), &mounted.mount.path).forget(before_s).await?)
}
