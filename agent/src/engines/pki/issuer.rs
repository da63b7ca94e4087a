//! An issuer that is ready to sign.

use std::sync::Arc;

use symbolon_client::x509::{ClusterKey, authority_key_id};
use symbolon_client::{Name, RsaScheme};
use symbolon_protocol::id::KeyVersion;
use x509_cert::der::referenced::OwnedToRef as _;
use x509_cert::ext::Extension;

use super::config::{ClusterPaths, Config as _, CrlSettings, Urls};
use super::documents::{Document, serial_text};
use super::issuers::{Entry, Issuers};
use super::lists::{Revocation, entry_of, list_tag};
use super::records::IssuerRecord;
use crate::backend::{Age, Key};
use crate::engines::catalog::Labels;
use crate::engines::error::{Error, Result, bad, own};
use crate::engines::state::Engines;

pub(super) struct Issuer {
    pub(super) id: String,
    /// For messages.
    pub(super) description: String,
    pub(super) record: IssuerRecord,
    pub(super) key: Key,
    /// The version that its certificate is for.
    pub(super) version: KeyVersion,
    pub(super) public_key: ClusterKey,
    pub(super) certificate: Document,
    /// See [`Issuers::chain`]. Its name constraints apply too, since verifiers may follow it.
    pub(super) chain: Vec<Document>,
    /// See [`Issuers::replaced_roots`].
    pub(super) replaced_roots: Vec<Document>,
    /// The CAs whose constraints bound it: those of its [path](Issuers::path), and of a chain that is set by hand.
    pub(super) bounds: Vec<x509_cert::Certificate>,
    /// Itself or the CA above it, if one of them is revoked.
    pub(super) revoked: Option<String>,
    /// What [`Urls`] adds to certificates. A fault in those stops no revocation list.
    pub(super) extensions: Result<Vec<Extension>>,
    /// Seconds for which its lists are valid.
    pub(super) list_lifetime_s: u64,
}

/// The version of a key that a certificate is for, and its public key.
pub(super) fn certified_version(key: &Key, certificate: &Document) -> Option<(KeyVersion, ClusterKey)> {
    key.versions().rev().find_map(|version| {
        let public_key = ClusterKey(key.verifying_key(version.number)?.clone(), RsaScheme::default());
        (public_key.info().ok()? == *certificate.content().subject_public_key_info())
            .then_some((version.number, public_key))
    })
}

/// An issuer also counts as revoked if its parent's list has it: `revoke` puts it there, and a restore keeps that.
/// `read` gives the labels of a catalog entry.
pub(super) async fn first_revoked<'a, F: Future<Output = Result<Option<Arc<Labels>>>>>(
    issuers: &Issuers,
    path: &[&'a Entry],
    read: impl Fn(Name) -> F,
) -> Result<Option<&'a Entry>> {
    for (child, parent) in path.iter().zip(path.iter().skip(1)).filter(|(_, parent)| parent.record.key.is_some()) {
        let serial = child.certificate.serial();
        let labels = read(entry_of(&issuers.mount, serial)?).await?.unwrap_or_default();
        let revocation = labels.get(&hex::encode(serial)).map(|value| Revocation::parse(value));
        if revocation.is_some_and(|revocation| revocation.is_on(&list_tag(&parent.certificate))) {
            return Ok(Some(child));
        }
    }
    Ok(path.iter().copied().find(|entry| entry.record.revoked_s.is_some()))
}

impl Issuer {
    pub(super) async fn load(engines: &Engines, issuers: &Issuers, entry: &Entry) -> Result<Self> {
        let description = entry.describe();
        let Some(name) = &entry.key else { return bad(format!("the mount has no key for {description}")) };
        let lost = || Error::bad(format!("the mount's key `{name}` does not exist"));
        let key = engines.backend.key(name, Age::Recent).await.map_err(own)?.ok_or_else(lost)?;
        let other = || Error::bad(format!("no certificate is for key `{name}`"));
        let (version, public_key) = certified_version(&key, &entry.certificate).ok_or_else(other)?;
        let urls = entry.record.settings.urls().map_or_else(|| Urls::stored(&issuers.labels), Ok);
        let path = issuers.path(entry);
        let read = |name| async move { engines.entry(&name, Age::Recent).await };
        Ok(Self {
            id: entry.id.clone(),
            description,
            record: entry.record.clone(),
            key,
            version,
            public_key,
            certificate: entry.certificate.clone(),
            chain: issuers.chain(entry).into_iter().map(|one| one.certificate.clone()).collect(),
            replaced_roots: issuers.replaced_roots(entry).into_iter().map(|one| one.certificate.clone()).collect(),
            bounds: path
                .iter()
                .copied()
                .chain(issuers.pinned(entry))
                .map(|one| one.certificate.parsed.clone())
                .collect(),
            revoked: first_revoked(issuers, &path, read).await?.map(Entry::describe),
            extensions: urls.and_then(|urls| urls.extensions(&entry.id, &ClusterPaths::stored(&issuers.labels)?)),
            list_lifetime_s: CrlSettings::stored(&issuers.labels)?.expiry,
        })
    }

    /// The key id by which its certificates name it.
    pub(super) fn key_id(&self) -> String {
        let content = self.certificate.content();
        let id = authority_key_id(Some(content), content.subject_public_key_info().owned_to_ref());
        id.ok().and_then(|id| id.key_identifier).map(|id| serial_text(id.as_bytes())).unwrap_or_default()
    }
}
