//! What a CA's new certificate takes from its earlier ones, and warnings where they differ. Verifiers link a certificate to its
//! issuer by the bytes of a name and by a key id, so a renewed or cross-signed CA must keep both.

use std::cmp::Reverse;

use symbolon_client::x509::names::encoding_warning;
use symbolon_client::x509::request::CA_LIMITS;
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, ExtendedKeyUsage, SubjectKeyIdentifier};
use x509_cert::ext::{Extension, ToExtension as _};
use x509_cert::name::Name;
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use super::documents::{Document, unencodable};
use super::issuers::{Entry, Issuers};
use crate::engines::error::Result;

/// A mount's certificates for one public key: the default first, and then roots, and those that last longest.
pub(super) struct Predecessors<'a>(Vec<&'a Entry>);

impl<'a> Predecessors<'a> {
    pub(super) fn of(issuers: &'a Issuers, key: &SubjectPublicKeyInfoOwned) -> Self {
        let has_key = |entry: &&Entry| entry.certificate.content().subject_public_key_info() == key;
        let mut all = Vec::from_iter(issuers.all().filter(has_key));
        all.sort_by_key(|entry| {
            (!issuers.is_default(entry), !entry.certificate.is_root(), Reverse(entry.certificate.expiry_s()))
        });
        Self(all)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'a Name> {
        self.0.iter().copied().map(|entry| entry.certificate.content().subject())
    }

    /// The key id that the certificates of the CA with this name state.
    pub(super) fn key_id(&self, name: &Name) -> Option<SubjectKeyIdentifier> {
        let mut named = self.0.iter().filter(|entry| entry.certificate.content().subject() == name);
        named.find_map(|entry| entry.certificate.key_id())
    }

    /// Warns if a certificate that another CA has signed for a root's key cannot stand in for that root.
    pub(super) fn cross_signing_warnings(&self, cross: &Document) -> Vec<String> {
        let name = cross.content().subject();
        let roots = self.0.iter().filter(|entry| entry.certificate.is_root() && !cross.is_root());
        let Some(entry) = roots.min_by_key(|entry| entry.certificate.content().subject() != name) else {
            return Vec::new();
        };
        let root = &entry.certificate;
        let description = entry.describe();
        let mismatch = |difference| {
            format!(
                "the certificate does not cross-sign {description}, which has the same key: {difference}. Request it with \
                `cross-sign` and no name, and sign that with use_csr_values=true"
            )
        };
        let fewer_levels = cross.path_length().filter(|levels| root.path_length().is_none_or(|own| *levels < own));
        let shorter = |levels| {
            format!(
                "the cross-certificate allows {levels} levels of CAs below it, fewer than {description}: deeper ones verify only \
                under that root itself"
            )
        };
        difference(root, cross).map(mismatch).into_iter().chain(fewer_levels.map(shorter)).collect()
    }
}

/// The extension that states a certificate's own key id.
pub(super) fn key_id_extension(id: &SubjectKeyIdentifier) -> Result<Extension> {
    (false, id).to_extension(&Name::default(), &[]).map_err(unencodable)
}

/// A root states its key id twice: as its own, and as its issuer's.
pub(super) fn root_key_id_extensions(id: SubjectKeyIdentifier) -> Result<[Extension; 2]> {
    let own = key_id_extension(&id)?;
    let authority = AuthorityKeyIdentifier { key_identifier: Some(id.0), ..Default::default() };
    Ok([own, (false, &authority).to_extension(&Name::default(), &[]).map_err(unencodable)?])
}

/// Why verifiers take two certificates for one key as those of two CAs.
fn difference(earlier: &Document, new: &Document) -> Option<String> {
    let [before, now] = [earlier, new].map(|one| one.content().subject());
    if before != now {
        return encoding_warning(before, now).or_else(|| Some(format!("the CA's name was `{before}`")));
    }
    let differs = earlier.key_id().zip(new.key_id()).is_some_and(|(earlier, new)| earlier != new);
    differs.then(|| "the key has two subject key identifiers, which verifiers take for two CAs".to_owned())
}

/// Warns if a new certificate has the public key and the name of an earlier one, but encodes that name otherwise.
pub(super) fn reencoding_warning(earlier: &Document, new: &Document) -> Option<String> {
    let [before, now] = [earlier, new].map(Document::content);
    encoding_warning(before.subject(), now.subject())
        .filter(|_| before.subject_public_key_info() == now.subject_public_key_info())
}

/// Warns of what a key's new certificate no longer does.
pub(super) fn renewal_warnings(earlier: &Document, new: &Document) -> Vec<String> {
    let limits = |certificate: &Document| {
        let extensions = certificate.content().extensions().into_iter().flatten();
        let limits = extensions.filter(|one| CA_LIMITS.contains(&one.extn_id) || one.extn_id == ExtendedKeyUsage::OID);
        Vec::from_iter(limits.map(|one| (one.extn_id, one.extn_value.clone())))
    };
    let [before, now] = [earlier, new].map(Document::content);
    let mut warnings = Vec::new();
    if before.subject_public_key_info() != now.subject_public_key_info() {
        warnings.push(
            "`crl` no longer covers the certificates of the key's earlier version: the earlier issuer has their list"
                .to_owned(),
        );
    } else if let Some(difference) = difference(earlier, new) {
        warnings.push(format!(
            "{difference}, so `crl` no longer covers its earlier certificates, and they do not verify under the new one: the \
            earlier issuer has their list"
        ));
    }
    if !limits(earlier).iter().all(|limit| limits(new).contains(limit)) {
        warnings.push(
            "the CA's earlier certificate has constraints or usages that the new one lacks or changes".to_owned(),
        );
    }
    if let Some(before) = earlier.path_length().filter(|before| new.path_length().is_none_or(|now| now > *before)) {
        warnings
            .push(format!("the CA's earlier certificate has the path length {before}, and the new one allows more"));
    }
    warnings
}
