//! Certificate revocation lists.

use x509_cert::crl::{CertificateList, RevokedCert, TbsCertList};
use x509_cert::der::asn1::Uint;
use x509_cert::der::referenced::OwnedToRef as _;
use x509_cert::ext::ToExtension as _;
use x509_cert::ext::pkix::CrlNumber;
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::DynSignatureAlgorithmIdentifier as _;
use x509_cert::time::Validity;
use x509_cert::{TbsCertificate, Version, builder};

use super::{ClusterKey, authority_key_id};

/// Parses a serial number in hexadecimal, with or without colons.
pub fn serial(text: &str) -> Result<SerialNumber, &'static str> {
    let digits = text.trim().trim_start_matches("serial=").trim_start_matches("0x").replace(':', "");
    let bytes = hex::decode(format!("{}{digits}", "0".repeat(digits.len() % 2))).ok();
    let bytes = bytes.filter(|bytes| bytes.iter().any(|byte| *byte != 0));
    let serial = bytes.and_then(|bytes| SerialNumber::new(&bytes).ok());
    serial.ok_or("a positive serial number of at most 20 bytes is expected, in hexadecimal")
}

/// The part of a list that the key of `authority` signs.
pub fn unsigned(
    (key, authority): (&ClusterKey, &TbsCertificate),
    number: u64,
    validity: Validity,
    entries: Vec<RevokedCert>,
) -> Result<TbsCertList, builder::Error> {
    let (name, number) = (authority.subject(), CrlNumber(Uint::new(&number.to_be_bytes())?));
    let authority_id = authority_key_id(Some(authority), key.info()?.owned_to_ref())?;
    Ok(TbsCertList {
        version: Version::V2,
        signature: key.signature_algorithm_identifier()?,
        issuer: name.clone(),
        this_update: validity.not_before,
        next_update: Some(validity.not_after),
        revoked_certificates: (!entries.is_empty()).then_some(entries),
        crl_extensions: Some(vec![
            (false, &authority_id).to_extension(name, &[])?,
            (false, &number).to_extension(name, &[])?,
        ]),
    })
}

pub fn signed(key: &ClusterKey, list: TbsCertList, signature: &[u8]) -> Result<CertificateList, builder::Error> {
    Ok(CertificateList {
        signature_algorithm: list.signature.clone(),
        tbs_cert_list: list,
        signature: key.bits(signature)?,
    })
}
