//! Reads input files in PEM or DER, and says what is wrong with an input.

use std::fmt::Display;
use std::path::Path;

use symbolon_client::Error;
use symbolon_files::{input, text};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::MESSAGE_BYTES;
use x509_cert::Version;
use x509_cert::crl::CertificateList;
use x509_cert::der::asn1::{Any, ObjectIdentifier};
use x509_cert::der::{self, Decode as _, Encode as _, Tag, Tagged as _};

use crate::cli::common::files;
use crate::cli::common::out::{Done, Stop};

const SIGNED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.2");
const IS_PKCS7: &str = "it is PKCS#7: convert it with `openssl pkcs7 -print_certs`";

/// Windows CAs hand out chains in PKCS#7, and may label those as a certificate.
fn is_pkcs7(der: &[u8]) -> bool {
    // The type follows a header of 2 to 6 bytes, which in BER may state no length.
    (2..=6).any(|header| der.get(header + 2..).is_some_and(|rest| rest.starts_with(SIGNED_DATA.as_bytes())))
}

/// The PEM blocks with a label, or the whole file if it is DER.
pub(super) fn read_der(path: &Path, label: &str, limit: usize) -> Done<Vec<Vec<u8>>> {
    let bytes = input::read(path, limit).map_err(files::refused(ErrorCode::LocalFile, path))?;
    let text = text::decode_pem(&bytes);
    if is_pkcs7(&bytes) {
        return Err(invalid(path, format!("{IS_PKCS7}, with `-inform DER`")));
    }
    if text.is_empty() && !bytes.is_empty() {
        return Ok(vec![bytes]);
    }
    let blocks = pem::parse_many(text::tidy(&text)).map_err(|_| invalid(path, "its PEM is damaged"))?;
    if blocks.iter().any(|block| is_pkcs7(block.contents())) {
        return Err(invalid(path, IS_PKCS7));
    }
    // Windows and Java write NEW CERTIFICATE REQUEST.
    let (wanted, others): (Vec<_>, Vec<_>) = blocks.into_iter().partition(|block| block.tag().ends_with(label));
    if wanted.is_empty() {
        let found = others.first().map_or("no complete PEM block", pem::Pem::tag);
        return Err(invalid(path, format!("a {label} in PEM or DER is expected; found: {found}")));
    }
    Ok(wanted.into_iter().map(pem::Pem::into_contents).collect())
}

/// An input that is not what it should be.
pub(super) fn invalid(input: impl AsRef<Path>, why: impl Display) -> Stop {
    Error::new(ErrorCode::InvalidArgument, format!("{}: {why}", symbolon_files::secret::show_path(input.as_ref())))
        .into()
}

/// A list, and the bytes that its signature covers.
pub(super) fn read_list(path: &Path) -> Done<(CertificateList, Vec<u8>)> {
    let blocks = read_der(path, "CRL", 2 * MESSAGE_BYTES)?;
    let [der] = blocks.as_slice() else { return Err(invalid(path, "exactly one revocation list is expected")) };
    parse_list(der).map_err(|error| invalid(path, format!("not a revocation list: {error}")))
}

/// A list of version 1 has no version field, which the parser requires.
fn parse_list(der: &[u8]) -> der::Result<(CertificateList, Vec<u8>)> {
    let mut parts = Vec::<Any>::from_der(der)?;
    let content = parts.first_mut().ok_or_else(|| Tag::Sequence.value_error())?;
    let signed = content.to_der()?;
    if content.decode_as::<Vec<Any>>()?.first().is_some_and(|first| first.tag() != Tag::Integer) {
        *content = Any::new(Tag::Sequence, [&Version::V1.to_der()?, content.value()].concat())?;
    }
    Ok((CertificateList::from_der(&parts.to_der()?)?, signed))
}
