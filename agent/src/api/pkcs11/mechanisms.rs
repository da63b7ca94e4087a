//! What a mechanism and its data ask the cluster to sign.

#[allow(clippy::wildcard_imports, reason = "the names of the standard")]
use cryptoki_sys::*;
use symbolon_client::{Error, KeySuite, RsaScheme};
use symbolon_protocol::error::ErrorCode;

use super::objects::Kind;

pub(super) struct ToSign {
    pub(super) data: Vec<u8>,
    pub(super) is_digest: bool,
    /// Set for RSA.
    pub(super) scheme: Option<RsaScheme>,
}

impl ToSign {
    /// The module has checked that the parameters of PSS fit the mechanism and the length of the digest.
    pub(super) fn new(suite: KeySuite, mechanism: CK_MECHANISM_TYPE, data: Vec<u8>) -> Result<Self, Error> {
        if !Kind::of(suite).is_some_and(|kind| kind.mechanisms.contains(&mechanism)) {
            return Err(Error::new(
                ErrorCode::InvalidArgument,
                format!("suite {suite} has no mechanism {mechanism:#x}"),
            ));
        }
        let wrong_length =
            |what: &str| Error::new(ErrorCode::TooLarge, format!("{what} of SHA-256, SHA-384 or SHA-512"));
        let scheme = match mechanism {
            CKM_ECDSA => return Ok(Self { data: to_scalar_width(&data)?.to_vec(), is_digest: true, scheme: None }),
            CKM_RSA_PKCS => {
                let found = RsaScheme::of_digest_info(&data);
                let (scheme, digest) = found.ok_or_else(|| wrong_length("CKM_RSA_PKCS takes a DigestInfo"))?;
                return Ok(Self { data: digest.to_vec(), is_digest: true, scheme: Some(scheme) });
            }
            CKM_RSA_PKCS_PSS => {
                Some(RsaScheme::find(true, data.len()).ok_or_else(|| wrong_length("CKM_RSA_PKCS_PSS takes a digest"))?)
            }
            CKM_SHA256_RSA_PKCS => Some(RsaScheme::Pkcs1Sha256),
            CKM_SHA384_RSA_PKCS => Some(RsaScheme::Pkcs1Sha384),
            CKM_SHA512_RSA_PKCS => Some(RsaScheme::Pkcs1Sha512),
            CKM_SHA256_RSA_PKCS_PSS => Some(RsaScheme::PssSha256),
            CKM_SHA384_RSA_PKCS_PSS => Some(RsaScheme::PssSha384),
            CKM_SHA512_RSA_PKCS_PSS => Some(RsaScheme::PssSha512),
            CKM_ECDSA_SHA256 | CKM_EDDSA => None,
            _ => return Err(Error::new(ErrorCode::InvalidArgument, format!("there is no mechanism {mechanism:#x}"))),
        };
        Ok(Self { data, is_digest: mechanism == CKM_RSA_PKCS_PSS, scheme })
    }
}

/// Pads or truncates a digest to 32 bytes. ECDSA uses only the first 256 bits of a longer digest.
fn to_scalar_width(digest: &[u8]) -> Result<[u8; 32], Error> {
    if !(20..=64).contains(&digest.len()) {
        return Err(Error::new(ErrorCode::TooLarge, "CKM_ECDSA takes a digest of 20 to 64 bytes"));
    }
    let mut scalar = [0; 32];
    scalar.iter_mut().skip(32usize.saturating_sub(digest.len())).zip(digest).for_each(|(byte, digit)| *byte = *digit);
    Ok(scalar)
}
