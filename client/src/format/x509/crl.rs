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

use super::names::is_same_name;
use super::{ClusterKey, SERIAL_BYTES, authority_key_id};

/// Among this many hexadecimal digits, a letter is all but certain.
const EVIDENTLY_DECIMAL_DIGITS: usize = 30;
const OWN_FORM: &str = "Symbolon's serial numbers have 17 bytes and start with 01";

/// A serial number that somebody wants to revoke. No record says whether a certificate has it.
#[derive(Debug, Clone)]
pub struct Serial {
    number: SerialNumber,
    /// The digits as they were given, since a lost digit shifts all bytes.
    digits: String,
}

impl Serial {
    /// Parses hexadecimal digits, with or without colons.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.trim().trim_start_matches("serial=");
        if text.len() >= EVIDENTLY_DECIMAL_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err("the serial number looks decimal: write it in hexadecimal, with colons or after 0x");
        }
        let digits = text.trim_start_matches("0x").replace(':', "");
        let bytes = hex::decode(format!("{}{digits}", "0".repeat(digits.len() % 2))).ok();
        let bytes = bytes.filter(|bytes| bytes.iter().any(|byte| *byte != 0));
        let number = bytes.and_then(|bytes| SerialNumber::new(&bytes).ok());
        Ok(Self {
            number: number.ok_or("a positive serial number of at most 20 bytes is expected, in hexadecimal")?,
            digits,
        })
    }

    pub const fn number(&self) -> &SerialNumber {
        &self.number
    }

    /// Refuses what looks like a damaged copy of a serial number of ours, and returns a warning for one of other software.
    /// A key that `is_imported` has issued those before, so its serial numbers may have any form.
    pub fn check(&self, is_imported: bool) -> Result<Option<String>, String> {
        let digits = &self.digits;
        if matches!(self.number.as_bytes(), [1, random @ ..] if random.len() == SERIAL_BYTES - 1) {
            return Ok(None);
        }
        // Some tools print ours without the leading zero, so with an odd number of digits.
        let starts_like_ours = digits.starts_with("01") || (digits.starts_with('1') && digits.len() % 2 == 1);
        if !is_imported && starts_like_ours && digits.len() > SERIAL_BYTES {
            return Err(format!(
                "the serial number {digits} has digits missing or added: {OWN_FORM}. Correct it, or give the certificate"
            ));
        }
        Ok(Some(format!("{digits} is listed, but revokes nothing unless other software issued it: {OWN_FORM}")))
    }
}

/// Refuses a certificate that the CA's key issued under another name: verifiers look only at lists with that name.
pub fn check_covers(authority: &TbsCertificate, certificate: &TbsCertificate) -> Result<(), String> {
    let now = authority.subject();
    let then = certificate.issuer();
    if is_same_name(now, then) {
        return Ok(());
    }
    Err(format!("the certificate's issuer is `{then}`, so a revocation list of `{now}` does not cover it"))
}

/// The part of a list that the key of `authority` signs.
pub fn unsigned(
    (key, authority): (&ClusterKey, &TbsCertificate),
    number: u64,
    validity: Validity,
    entries: Vec<RevokedCert>,
) -> Result<TbsCertList, builder::Error> {
    let name = authority.subject();
    let number = CrlNumber(Uint::new(&number.to_be_bytes())?);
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

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_serial_of_another_form_is_refused_or_draws_a_warning() {
        let warns = |text: &str, is_imported| Serial::parse(text).unwrap().check(is_imported).map(|one| one.is_some());
        let random = "a7".repeat(16);
        for own in [format!("01{random}"), format!("serial=1{random}"), format!("0x01{}", "23".repeat(16))] {
            assert_eq!(warns(&own, false), Ok(false), "{own}");
        }
        for length in [20, 30, 31, 33, 34] {
            let damaged = format!("01{}", "a".repeat(length));
            assert!(warns(&damaged, false).unwrap_err().contains("digits missing or added"));
            assert_eq!(warns(&damaged, true), Ok(true));
        }
        assert!(warns(&format!("1{}", "a7".repeat(15)), false).is_err());
        for foreign in ["01:02", "1000", &random] {
            assert_eq!(warns(foreign, false), Ok(true), "{foreign}");
        }
        assert!(Serial::parse(&u128::MAX.to_string()).unwrap_err().contains("decimal"));
    }
}
