//! The header of an age file. The age crate keeps it private and reads it without a limit; rewrapping has to edit it.

use std::io::{self, BufRead, Read as _};

use age::secrecy::ExposeSecret as _;
use age_core::format::{FileKey, Stanza, read, write};
use age_core::primitives::hkdf_into;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use hmac::{Hmac, Mac as _};
use sha2::Sha256;
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

use super::errors::{in_body, invalid};
use crate::base::error::Error;
use crate::data::wrapped::damaged;

/// The longest header, bytes.
pub const HEADER_BYTES: usize = 128 << 10;
/// The most stanzas in a header.
pub const STANZAS: usize = 256;

pub(super) const VERSION_LINE: &[u8] = b"age-encryption.org/v1\n";
/// Ends what the MAC covers.
const MAC_MARK: &[u8] = b"---";

/// The stanzas of a file, each of which wraps its key for one recipient, and their MAC.
#[derive(Debug, PartialEq, Eq)]
pub struct Header {
    stanzas: Vec<Stanza>,
    /// Everything that the MAC covers.
    text: Vec<u8>,
    mac: Vec<u8>,
}

impl Header {
    pub(super) fn read(input: &mut impl BufRead) -> io::Result<Self> {
        let mut input = input.take(HEADER_BYTES as u64);
        let mut text = Vec::new();
        let last_line = loop {
            let mut line = Vec::new();
            input.read_until(b'\n', &mut line).map_err(in_body)?;
            match line.strip_suffix(b"\n") {
                Some(line) if line.starts_with(MAC_MARK) => break line.to_vec(),
                Some(_) => text.append(&mut line),
                None if input.limit() > 0 => return Err(invalid("its header is truncated")),
                None => return Err(invalid(&format!("its header exceeds the limit of {HEADER_BYTES} bytes"))),
            }
        };
        let malformed = || match text.windows(2).any(|pair| pair == b"\r\n") {
            true => invalid("its line endings were converted to CRLF, which only an armored file survives"),
            false => invalid("its header is malformed"),
        };
        let mut rest = text.strip_prefix(VERSION_LINE).ok_or_else(malformed)?;
        let mut stanzas = Vec::new();
        while !rest.is_empty() {
            if stanzas.len() == STANZAS {
                return Err(invalid(&format!("its header exceeds the limit of {STANZAS} stanzas")));
            }
            let (after, stanza) = read::age_stanza(rest).map_err(|_| malformed())?;
            stanzas.push(stanza.into());
            rest = after;
        }
        let mac = last_line.strip_prefix(b"--- ").and_then(|mac| STANDARD_NO_PAD.decode(mac).ok());
        let mac = mac.filter(|mac| mac.len() == 32).ok_or_else(malformed)?;
        text.extend(MAC_MARK);
        Ok(Self { stanzas, text, mac })
    }

    /// A header with these stanzas, within the limits that [`Header::read`] sets.
    pub(crate) fn new(stanzas: Vec<Stanza>, file_key: &FileKey) -> Result<Self, Error> {
        let mut text = VERSION_LINE.to_vec();
        for Stanza { tag, args, body } in &stanzas {
            let written = write::age_stanza::<Vec<u8>, _>(tag, args, body)(text.into());
            text = written.map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?.write;
        }
        text.extend(MAC_MARK);
        let header = Self { stanzas, mac: mac(file_key, &text).finalize().into_bytes().to_vec(), text };
        if header.to_bytes().len() > HEADER_BYTES {
            let message = format!("the new header would exceed the limit of {HEADER_BYTES} bytes");
            return Err(
                Error::new(ErrorCode::TooLarge, message).with_hint("encrypt the file anew, to fewer recipients")
            );
        }
        Ok(header)
    }

    pub(crate) fn stanzas(&self) -> &[Stanza] {
        &self.stanzas
    }

    /// Whether a passphrase's stanza stands beside others, which the format forbids.
    pub(super) fn mixes_passphrase(&self) -> bool {
        self.stanzas.len() > 1 && self.stanzas.iter().any(|stanza| stanza.tag == "scrypt")
    }

    pub(crate) fn verify(&self, file_key: &FileKey) -> Result<(), Error> {
        mac(file_key, &self.text).verify_slice(&self.mac).map_err(|_| damaged("the header of the file was altered"))
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        [&self.text, b" ".as_slice(), STANDARD_NO_PAD.encode(&self.mac).as_bytes(), b"\n"].concat()
    }
}

fn mac(file_key: &FileKey, text: &[u8]) -> Hmac<Sha256> {
    // HMAC pads a key with zeros to its block size.
    let mut block = Zeroizing::new([0; 64]);
    if let Some(key) = block.first_chunk_mut() {
        hkdf_into(&[], b"header", file_key.expose_secret(), key);
    }
    Hmac::<Sha256>::new((&*block).into()).chain_update(text)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;

    fn header(count: usize, body_bytes: usize) -> Result<Header, Error> {
        let stanza = |_| Stanza { tag: "test".to_owned(), args: vec!["a".to_owned()], body: vec![1; body_bytes] };
        Header::new((0..count).map(stanza).collect(), &FileKey::new(Box::new([7; 16])))
    }

    #[test]
    fn a_header_is_read_whole_and_within_its_limits() {
        let error = |mut bytes: &[u8]| Header::read(&mut bytes).unwrap_err().to_string();
        let bytes = header(2, 48).unwrap().to_bytes();
        assert_eq!(Header::read(&mut bytes.as_slice()).unwrap(), header(2, 48).unwrap());
        for end in 0..bytes.len() {
            assert_eq!(error(&bytes[..end]), "its header is truncated");
        }
        assert!(error(&header(STANZAS + 1, 0).unwrap().to_bytes()).contains("limit of 256 stanzas"));
        assert_eq!(header(1, HEADER_BYTES).unwrap_err().code(), ErrorCode::TooLarge);
        let endless = Header::read(&mut io::BufReader::new(VERSION_LINE.chain(io::repeat(b'a'))));
        assert!(endless.unwrap_err().to_string().contains("limit of 131072 bytes"));
    }
}
