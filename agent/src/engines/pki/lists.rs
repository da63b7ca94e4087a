//! The stored revocations, and the list that each agent signs from them for an issuer.
//!
//! They are labels of the catalog entries `MOUNT/revoked/XX`, by the serial's last byte, so that a few pages hold them all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use symbolon_client::mounts::Mount;
use symbolon_client::x509::{check_crl_issuer, crl, time};
use symbolon_client::{Name, RsaScheme, now_ms};
use symbolon_files::escape;
use x509_cert::crl::RevokedCert;
use x509_cert::der::{AnyRef, Encode as _, Tag};
use x509_cert::serial_number::SerialNumber;
use x509_cert::time::Validity;

use super::documents::{Document, unencodable};
use super::issuer::Issuer;
use super::issuers::{Entry, Issuers};
use super::records::CRL_SIGNING;
use super::state::{Signed, Slot};
use crate::backend::Age;
use crate::engines::authority::{self, longest_lifetime};
use crate::engines::catalog::{Labels, entries, named};
use crate::engines::error::{Error, Result, bad, own};
use crate::engines::lifetimes::now_s;
use crate::engines::state::Engines;

/// With 128 labels in each, a full list stays below the size of a message.
const ENTRIES: u8 = 128;
/// A list starts this long ago, for verifiers whose clocks are behind; but not before its last revocation.
const BACKDATE_S: u64 = 60;

/// The value of a label, whose name is the serial in hexadecimal. Times are seconds since 1970.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Revocation {
    pub(super) revoked_s: u64,
    /// When the certificate expires, if that is known.
    pub(super) expiry_s: Option<u64>,
    /// The [tags](list_tag) of the lists that have it. Without any, its issuer is unknown, and all lists have it.
    pub(super) lists: BTreeSet<String>,
}

impl Revocation {
    /// Follows an expiry that was read from the certificate. Release 0.3.0 ignores it, and also writes guesses.
    const EXACT: &str = "exact";
    /// Precedes a tag.
    const BY: &str = "by:";

    /// A label that cannot be read still revokes.
    pub(super) fn parse(value: &str) -> Self {
        let words = || value.split(' ');
        let mut times = words().map(|number| number.parse().ok().filter(|seconds| time(*seconds).is_ok()));
        Self {
            revoked_s: times.next().flatten().unwrap_or(0),
            expiry_s: times.next().flatten().filter(|_| words().nth(2) == Some(Self::EXACT)),
            lists: words().filter_map(|word| word.strip_prefix(Self::BY)).map(str::to_owned).collect(),
        }
    }

    pub(super) fn is_on(&self, list: &str) -> bool {
        self.lists.is_empty() || self.lists.contains(list)
    }

    pub(super) fn encode(&self) -> String {
        let expiry = self.expiry_s.map(|expiry_s| format!("{expiry_s} {}", Self::EXACT));
        let lists = self.lists.iter().map(|tag| format!("{}{tag}", Self::BY));
        Vec::from_iter([self.revoked_s.to_string()].into_iter().chain(expiry).chain(lists)).join(" ")
    }

    /// Merges this revocation with an earlier one of the same serial number, so that no list loses it or drops it
    /// sooner.
    pub(super) fn after(self, earlier: Self) -> Self {
        let lists = match self.lists.is_empty() || earlier.lists.is_empty() {
            true => BTreeSet::new(),
            false => &self.lists | &earlier.lists,
        };
        Self { revoked_s: earlier.revoked_s, expiry_s: self.expiry_s.max(earlier.expiry_s), lists }
    }
}

/// The catalog entry for the revocation of a serial number.
pub(super) fn entry_of(mount: &Mount, serial: &[u8]) -> Result<Name> {
    named(&mount.revocations_prefix(), &format!("{:02x}", serial.last().map_or(0, |byte| byte % ENTRIES)))
}

/// Names the lists of a CA by its public key, so that they outlast the renewal and the deletion of its certificate.
pub(super) fn list_tag(authority: &Document) -> String {
    let digest = Sha256::digest(authority.content().subject_public_key_info().subject_public_key.raw_bytes());
    hex::encode(digest.first_chunk::<4>().unwrap_or(&[0; 4]))
}

/// The serial numbers and times on an issuer's list.
fn listed<'a>(issuer: &Issuer, all: &'a Labels) -> impl Iterator<Item = (&'a String, u64)> {
    let tag = list_tag(&issuer.certificate);
    all.iter().filter_map(move |(serial, value)| {
        let revocation = Revocation::parse(value);
        revocation.is_on(&tag).then_some((serial, revocation.revoked_s))
    })
}

/// All of a mount, and the time in milliseconds at which reading them began. An entry that the agent may not see would silently
/// be left out, so its grant must reach from the first to the last.
pub(super) async fn revocations(engines: &Engines, mount: &Mount, age: Age) -> Result<(u64, Arc<Labels>)> {
    let read = || async {
        let started_ms = now_ms();
        let prefix = mount.revocations_prefix();
        for entry in [0, ENTRIES - 1] {
            engines.backend.authorise("show key", &format!("{prefix}{entry:02x}")).await?;
        }
        let all = entries(&engines.backend, &prefix).await?.into_iter().flat_map(|(_, labels)| labels);
        Ok(Some((started_ms, Arc::new(all.collect()))))
    };
    Ok(engines.pki.revocations.get(&mount.path, age, read).await.map_err(own)?.unwrap_or_default())
}

impl Issuers {
    /// An issuer's list in DER. It is signed again when its revocations change, after half of its lifetime, or if a fresh one is
    /// asked for. While that fails, the last one serves as long as it is complete and valid.
    pub(crate) async fn revocation_list(&self, engines: &Engines, entry: &Entry, age: Age) -> Result<Vec<u8>> {
        let mount = &self.mount;
        let called_ms = now_ms();
        if entry.key.is_none() {
            // With a message, `vault pki health-check` would stop at the parents of every intermediate.
            return Err(Error::absent());
        }
        if !entry.record.settings.allows(CRL_SIGNING) {
            return bad(format!("the `usage` of {} lacks {CRL_SIGNING}", entry.describe()));
        }
        check_crl_issuer(entry.certificate.content())
            .map_err(|problem| Error::bad(format!("{} has no revocation list: {problem}", entry.describe())))?;
        let issuer = &*self.signer(engines, entry).await?;
        let Slot { signed, failure, outage } =
            &mut *engines.pki.lists.lock((mount.path.clone(), issuer.id.clone())).await;
        // Simultaneous revocations share the list that was begun after all of them.
        if let Some(last) =
            signed.as_ref().filter(|last| (called_ms + 1..=now_ms()).contains(&last.read_ms) && now_s() < last.expiry_s)
        {
            return Ok(last.der.clone());
        }
        let (read_ms, revocations) = outage.attempt(age, revocations(engines, mount, age)).await?;
        let now_s = now_s();
        let lifetime_s = issuer.list_lifetime_s.min(longest_lifetime(&issuer.key, BACKDATE_S));
        let is_complete = |last: &Signed| {
            last.revocations == revocations || listed(issuer, &last.revocations).eq(listed(issuer, &revocations))
        };
        let valid = signed.as_ref().filter(|last| age == Age::Recent && now_s < last.expiry_s && is_complete(last));
        if let Some(last) = valid.filter(|last| now_s < last.renewal_s && last.lifetime_s == lifetime_s) {
            return Ok(last.der.clone());
        }
        // On any agent, a list that lacks a revocation gets a lower number than the one signed for that revocation.
        let number = signed.as_ref().map_or(read_ms, |last| read_ms.max(last.number + 1));
        let renewal_s = now_s + lifetime_s.div_ceil(2);
        let expiry_s = now_s + lifetime_s;
        let signing = async {
            Box::pin(sign(engines, issuer, &revocations, number, expiry_s)).await.inspect_err(|error| {
                tracing::warn!("cannot sign a revocation list of `{}`: {}", mount.path, escape::line(&error.message));
            })
        };
        match failure.attempt(age, signing).await {
            Ok(der) => Ok(signed
                .insert(Signed { revocations, read_ms, number, lifetime_s, renewal_s, expiry_s, der })
                .der
                .clone()),
            Err(error) => valid.map(|last| last.der.clone()).ok_or(error),
        }
    }
}

/// The serial number that a label names. Older CAs have issued some that are negative, or 21 bytes long.
fn serial_of(label: &str) -> Option<SerialNumber> {
    AnyRef::new(Tag::Integer, &hex::decode(label).ok()?).ok()?.decode_as().ok()
}

async fn sign(engines: &Engines, issuer: &Issuer, revocations: &Labels, number: u64, expiry_s: u64) -> Result<Vec<u8>> {
    let now_s = now_s().min(expiry_s.saturating_sub(1));
    // The agent that stored a revocation may have a clock that is ahead.
    let last_s = listed(issuer, revocations).map(|(_, revoked_s)| revoked_s.min(now_s)).max();
    let start_s = now_s.saturating_sub(BACKDATE_S).max(last_s.unwrap_or(0));
    let entry = |(label, revoked_s): (&String, u64)| {
        let revocation_date = time(revoked_s.min(start_s)).ok()?;
        Some(RevokedCert { serial_number: serial_of(label)?, revocation_date, crl_entry_extensions: None })
    };
    let [start, end] = [start_s, expiry_s].map(|at| time(at).map_err(unencodable));
    let signer = (&issuer.public_key, issuer.certificate.content());
    let entries = listed(issuer, revocations).filter_map(entry).collect();
    let list = crl::unsigned(signer, number, Validity::new(start?, end?), entries).map_err(unencodable)?;
    let payload = list.to_der().map_err(unencodable)?;
    let key = (&issuer.key, issuer.version);
    let signature =
        authority::sign(&engines.backend.with_attributes(BTreeMap::new()), key, RsaScheme::default(), &payload).await;
    crl::signed(&issuer.public_key, list, &signature.map_err(own)?).map_err(unencodable)?.to_der().map_err(unencodable)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For a serial number, release 0.3.0 stored the expiry of the CA's certificate, which a renewal may have shortened.
    #[test]
    fn only_an_expiry_that_is_marked_as_exact_is_known() {
        let labels =
            [("5 9 exact", Some(9)), ("5 9 exact by:0a", Some(9)), ("5 9", None), ("5", None), ("5 exact", None)];
        for (label, expiry_s) in labels {
            let revocation = Revocation::parse(label);
            assert_eq!((revocation.revoked_s, revocation.expiry_s), (5, expiry_s), "{label}");
        }
    }

    #[test]
    fn revoking_again_takes_a_serial_number_off_no_list() {
        for (earlier, again, stored) in [
            ("5 9 exact by:0a", "6 8 exact by:0b", "5 9 exact by:0a by:0b"),
            ("5", "6 9 exact by:0a", "5 9 exact"),
            ("5 9 exact by:0a", "6", "5 9 exact"),
        ] {
            assert_eq!(Revocation::parse(again).after(Revocation::parse(earlier)).encode(), stored);
        }
    }
}
