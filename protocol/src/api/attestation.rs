//! A key's certificate with a TPM quote from each holder (`docs/spec/sealing.md`).

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use crate::base::id::{Digest, NodeId};
use crate::base::identity::{Identity, PublicKey, Signature, tagged_hash};
pub use crate::base::limits::CHALLENGE_BYTES;
use crate::base::wire::{Bytes, Reader, Wire, WireError, joined};
use crate::command::membership::JoinTicket;
use crate::format::v1::certificate::{CertificateCore, KeyCertificate};

const DOMAIN: &str = "symbolon/attestation/v1";
/// `TPM_GENERATED_VALUE` and `TPM_ST_ATTEST_QUOTE`. A restricted key signs nothing from outside that starts with the
/// former.
const QUOTE_HEADER: [u8; 6] = [0xff, b'T', b'C', b'G', 0x80, 0x18];
/// A PCR selection of one bank, `TPM_ALG_SHA256`.
const SHA256_BANK: [u8; 6] = [0, 0, 0, 1, 0, 0x0b];
/// `TPMS_CLOCK_INFO` and the firmware version.
const CLOCK_AND_FIRMWARE_BYTES: usize = 25;

/// What `TPM2_Quote` returned.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quote {
    /// The TPM's attestation key: a P-256 `SubjectPublicKeyInfo` in DER.
    pub key: Bytes,
    /// The signed `TPMS_ATTEST` structure.
    pub statement: Bytes,
    /// The signature over `statement`: ECDSA with SHA-256, in DER.
    pub signature: Bytes,
    /// The values of the quoted SHA-256 PCRs.
    pub pcrs: BTreeMap<u8, Digest>,
}
crate::wire_struct!(Quote { key, statement, signature, pcrs });

impl Quote {
    /// Assembles a quote from its parts.
    #[must_use]
    pub fn new(key: Vec<u8>, statement: Vec<u8>, signature: Vec<u8>, pcrs: BTreeMap<u8, Digest>) -> Self {
        Self { key: Bytes(key), statement: Bytes(statement), signature: Bytes(signature), pcrs }
    }

    /// The SHA-256 of an attestation key, by which verifiers pin it.
    #[must_use]
    pub fn fingerprint(key: &[u8]) -> Digest {
        Digest::from_bytes(Sha256::digest(key).into())
    }

    /// Whether the statement is a quote of exactly these PCRs, over this qualifying data.
    fn is_quote_over(&self, data: &Digest) -> Result<bool, WireError> {
        fn sized<'a>(r: &mut Reader<'a>) -> Result<&'a [u8], WireError> {
            let length = u16::take(r)?;
            r.raw(length.into(), "a TPM2B")
        }
        let r = &mut Reader::new(&self.statement.0);
        let header = r.raw(QUOTE_HEADER.len(), "the header")?;
        let _signer = sized(r)?;
        let qualifying = sized(r)?;
        r.raw(CLOCK_AND_FIRMWARE_BYTES, "the clock")?;
        let bank = r.raw(SHA256_BANK.len(), "the bank")?;
        let length = u8::take(r)?;
        let bits =
            r.raw(length.into(), "the selection")?.iter().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1));
        let selected = bits.enumerate().filter(|(_, bit)| *bit == 1).map(|(pcr, _)| pcr);
        let values = self.pcrs.values().fold(Sha256::new(), |hash, value| hash.chain_update(value.as_bytes()));
        Ok(header == QUOTE_HEADER
            && qualifying == data.as_bytes()
            && bank == SHA256_BANK
            && selected.eq(self.pcrs.keys().copied().map(usize::from))
            && sized(r)? == values.finalize().as_slice()
            && r.is_empty())
    }
}

/// What a holder's TPM signs: the shares' certificate, the holder and the verifier's challenge.
#[must_use]
pub fn qualifying_data(core: &CertificateCore, holder: &PublicKey, challenge: &str) -> Digest {
    tagged_hash(DOMAIN, &joined!(core.digest(), holder, challenge.to_owned()))
}

/// A quote that a holder has countersigned with its identity.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HolderQuote {
    /// The TPM's part.
    pub quote: Quote,
    signature: Signature,
}
crate::wire_struct!(HolderQuote { quote, signature });

impl HolderQuote {
    /// Countersigns a quote with the holder's identity.
    #[must_use]
    pub fn new(quote: Quote, core: &CertificateCore, holder: &Identity) -> Self {
        Self { signature: holder.sign_tagged(DOMAIN, &core.cluster, &joined!(quote)), quote }
    }

    /// Checks the holder's countersignature and what the quote covers. The TPM's own signature is left to the caller.
    ///
    /// # Errors
    /// A description of the check that failed.
    pub fn check(&self, core: &CertificateCore, holder: &PublicKey, challenge: &str) -> Result<(), &'static str> {
        if !holder.verifies_tagged(DOMAIN, &core.cluster, &joined!(self.quote), &self.signature) {
            return Err("the node did not sign it");
        }
        match self.quote.is_quote_over(&qualifying_data(core, holder, challenge)) {
            Ok(true) => Ok(()),
            _ => Err("it does not cover this challenge, these shares and the listed PCRs"),
        }
    }
}

/// Everything that a verifier needs beside the genesis file.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Attestation {
    /// The verifier's challenge.
    pub challenge: String,
    /// The changes of members since genesis.
    pub membership: JoinTicket,
    /// The certificate of the current shares.
    pub certificate: KeyCertificate,
    /// The quotes of the holders that provided one.
    pub quotes: BTreeMap<NodeId, HolderQuote>,
}
crate::wire_struct!(Attestation { challenge, membership, certificate, quotes });

impl Attestation {
    /// Creates an attestation with no quotes yet.
    #[must_use]
    pub const fn new(challenge: String, membership: JoinTicket, certificate: KeyCertificate) -> Self {
        Self { challenge, membership, certificate, quotes: BTreeMap::new() }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_statement_binds_its_type_data_and_pcrs() {
        let data = Digest::from_bytes([1; 32]);
        let value = Digest::from_bytes([2; 32]);
        let fields: [&[u8]; 8] = [
            &QUOTE_HEADER,
            &[0, 0, 0, 32],
            data.as_bytes(),
            &[0; CLOCK_AND_FIRMWARE_BYTES],
            &SHA256_BANK,
            &[3, 0, 2, 0],
            &[0, 32],
            &Sha256::digest(value.as_bytes()),
        ];
        let quote = |statement, pcr| Quote::new(Vec::new(), statement, Vec::new(), [(pcr, value)].into());
        let good = fields.concat();
        assert_eq!(quote(good.clone(), 9).is_quote_over(&data), Ok(true));
        assert_eq!(quote(good.clone(), 8).is_quote_over(&data), Ok(false));
        let clock = 42..42 + CLOCK_AND_FIRMWARE_BYTES;
        for at in (0..good.len()).filter(|at| !clock.contains(at)) {
            let mut changed = good.clone();
            *changed.get_mut(at).unwrap() ^= 1;
            assert_ne!(quote(changed, 9).is_quote_over(&data), Ok(true), "byte {at}");
        }
    }
}
