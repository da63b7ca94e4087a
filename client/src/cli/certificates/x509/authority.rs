//! The cluster's key and its certificate, in the types of X.509.

use std::path::Path;

use symbolon_client::x509::ClusterKey;
use symbolon_client::{RsaScheme, VerifyingKey};
use x509_cert::Certificate;
use x509_cert::spki::SubjectPublicKeyInfoOwned;
use x509_cert::time::Time;

use crate::cli::certificates::issuer::Issuer;
use crate::cli::certificates::read::invalid;
use crate::cli::common::names::versioned;
use crate::cli::common::out::{Done, Stop};

/// Finds the signing key's certificate among those of a file.
pub(super) fn own_certificate<'a>(
    issuer: &Issuer<'_>,
    path: &Path,
    certificates: &'a [Certificate],
) -> Done<&'a Certificate> {
    let key = key_info(&issuer.public_key)?;
    let own = certificates.iter().filter(|one| *one.tbs_certificate().subject_public_key_info() == key);
    own.max_by_key(|one| one.tbs_certificate().validity().not_after.to_unix_duration()).ok_or_else(|| {
        invalid(path, format!("it does not certify {}", versioned(&issuer.args.key, issuer.version)))
            .with_hint("name that key's own CA certificate; a rotated key needs a new one")
    })
}

pub(super) fn time(seconds: u64) -> Done<Time> {
    symbolon_client::x509::time(seconds).map_err(unencodable)
}

pub(super) fn key_info(key: &VerifyingKey) -> Done<SubjectPublicKeyInfoOwned> {
    ClusterKey(key.clone(), RsaScheme::default()).info().map_err(unencodable)
}

pub(super) fn cluster_key(issuer: &Issuer<'_>) -> ClusterKey {
    ClusterKey(issuer.public_key.clone(), issuer.scheme.unwrap_or_default())
}

pub(super) fn unencodable(error: impl std::fmt::Display) -> Stop {
    invalid("the document cannot be encoded", error)
}
