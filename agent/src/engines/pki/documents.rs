//! Certificates as Vault's API writes them.

use x509_cert::Certificate;
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BasicConstraints, SubjectKeyIdentifier};

use crate::base::pem::{Content, read};
use crate::engines::error::{Error, Result, bad};

/// The most certificates in one text.
const BUNDLE: usize = 8;

/// The certificates in a PEM text.
pub(super) fn certificates(text: &str) -> Result<Vec<Certificate>> {
    let blocks = read(text, Content::Certificates).or_else(|problem| bad(format!("the text {problem}")))?;
    if !(1..=BUNDLE).contains(&blocks.len()) {
        return bad(format!("1 to {BUNDLE} certificates in PEM are expected"));
    }
    let parse = |block: &pem::Pem| Certificate::from_der(block.contents());
    blocks.iter().map(|block| parse(block).or_else(|error| bad(format!("not an X.509 certificate: {error}")))).collect()
}

/// PEM as Vault sends it: without a final line break.
pub(crate) fn pem(label: &str, der: Vec<u8>) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    let mut text = pem::encode_config(&pem::Pem::new(label, der), config);
    text.truncate(text.trim_end().len());
    text
}

/// Certificates for one text, no more than it may have.
pub(super) fn bundle<'a>(chain: impl Iterator<Item = &'a Document>) -> String {
    Vec::from_iter(chain.take(BUNDLE).map(|one| one.pem.as_str())).join("\n")
}

pub(super) fn serial_text(serial: &[u8]) -> String {
    Vec::from_iter(serial.iter().map(|byte| format!("{byte:02x}"))).join(":")
}

pub(super) fn unencodable(error: impl std::fmt::Display) -> Error {
    Error::bad(format!("the document cannot be encoded: {error}"))
}

/// A certificate, parsed and in both encodings.
#[derive(Clone)]
pub(crate) struct Document {
    pub(super) parsed: Certificate,
    pub(crate) der: Vec<u8>,
    pub(crate) pem: String,
}

impl Document {
    pub(super) fn new(parsed: Certificate) -> Result<Self> {
        let der = parsed.to_der().map_err(unencodable)?;
        Ok(Self { pem: pem("CERTIFICATE", der.clone()), der, parsed })
    }

    pub(super) fn content(&self) -> &x509_cert::TbsCertificate {
        self.parsed.tbs_certificate()
    }

    pub(super) fn serial(&self) -> &[u8] {
        self.content().serial_number().as_bytes()
    }

    /// In seconds since 1970.
    pub(super) fn expiry_s(&self) -> u64 {
        self.content().validity().not_after.to_unix_duration().as_secs()
    }

    /// A root may cross-sign its successor of the same name, so key ids count too.
    pub(super) fn is_root(&self) -> bool {
        let content = self.content();
        let signer = self.authority_key_id();
        content.issuer() == content.subject()
            && (signer.is_empty() || self.key_id().is_none_or(|own| serial_text(own.0.as_bytes()) == signer))
    }

    /// In seconds since 1970.
    pub(super) fn start_s(&self) -> u64 {
        self.content().validity().not_before.to_unix_duration().as_secs()
    }

    pub(super) fn key_id(&self) -> Option<SubjectKeyIdentifier> {
        self.content().get_extension().ok().flatten().map(|(_, id)| id)
    }

    /// The levels of CAs that it allows below itself; none for any number.
    pub(super) fn path_length(&self) -> Option<u8> {
        self.content().get_extension::<BasicConstraints>().ok().flatten()?.1.path_len_constraint
    }

    /// The id of the key that signed it; empty if it states none.
    pub(crate) fn authority_key_id(&self) -> String {
        let stated = self.content().get_extension::<AuthorityKeyIdentifier>().ok().flatten();
        stated.and_then(|(_, id)| id.key_identifier).map(|id| serial_text(id.as_bytes())).unwrap_or_default()
    }
}
