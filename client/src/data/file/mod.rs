//! Encrypted files of any size, in the age format (`docs/spec/encrypted-files.md`).
//!
//! The cluster takes part once per file, to wrap or unwrap its key. The content streams through blocking `Read` and `Write`, so give
//! large files a thread of their own.
//!
//! ```no_run
//! use std::fs::File;
//! use std::io::copy;
//!
//! use symbolon_client::encryption::EncryptOptions;
//! use symbolon_client::file::{EncryptedFile, Encoding};
//! use symbolon_client::wrapped::DecryptOptions;
//! use symbolon_client::{Client, Name};
//!
//! # async fn example(client: &Client) -> Result<(), Box<dyn std::error::Error>> {
//! let encryptor = client.file_encryptor(&Name::new("orders")?, &EncryptOptions::default()).await?;
//! let mut writer = encryptor.writer(File::create("dump.age")?, Encoding::Binary)?;
//! copy(&mut File::open("dump")?, &mut writer)?;
//! writer.finish()?;
//!
//! let file = EncryptedFile::open(File::open("dump.age")?)?;
//! let key = client.unlock_file(file.header(), &DecryptOptions::default()).await?;
//! copy(&mut file.decrypt(&key)?, &mut std::io::stdout())?;
//! # Ok(())
//! # }
//! ```

mod armor;
mod errors;
pub(crate) mod header;
mod payload;
pub mod plugin;
pub(crate) mod stanza;

use std::fmt;
use std::io::{self, BufRead, BufReader, Cursor, Read, Write};

use age::armor::{ArmoredReader, ArmoredWriter, Format};
use age_core::format::{FileKey, Stanza};
use rand_core::{OsRng, RngCore as _};
use symbolon_protocol::id::{KeyVersion, Name};
use zeroize::Zeroizing;

pub use self::armor::{Encoding, SNIFF_BYTES, is_wrapped_key};
use self::errors::{in_body, invalid};
pub use self::header::{HEADER_BYTES, Header, STANZAS};
use self::payload::{Decrypting, Encrypting};
pub use self::stanza::{STANZAS_TRIED, Unlocked};
use crate::base::error::Error;
use crate::data::encryption::EncryptOptions;
use crate::data::wrapped::DecryptOptions;
use crate::transport::client::Client;

/// # Encrypted files
impl Client {
    /// Generates the key of one new file, and wraps it under the active version of `key`.
    ///
    /// For an `agree` key that happens locally, with its X25519 public key: anybody could have made such a file.
    ///
    /// # Errors
    /// `invalid_argument` for a context or time lock with an `agree` key, otherwise as [`Client::encrypt`].
    pub async fn file_encryptor(&self, key: &Name, options: &EncryptOptions) -> Result<Encryptor, Error> {
        let file_key = Encryptor::random_key();
        let (stanza, version) = self.make_stanza(key, &file_key, options).await?;
        Encryptor::new(vec![stanza], file_key, version)
    }

    /// Unwraps the key of a file, and authenticates the header with it.
    ///
    /// # Errors
    /// `verification_failed` if the header was altered, or its key or context is not the expected one; `invalid_argument` if it
    /// takes an `agree` key and none is named; otherwise as [`Client::decrypt`].
    pub async fn unlock_file(&self, header: &Header, expected: &DecryptOptions) -> Result<Unlocked, Error> {
        let unlocked = self.unlock(header.stanzas(), expected).await.map_err(stanza::Locked::into_error)?;
        header.verify(&unlocked.file_key)?;
        Ok(unlocked)
    }
}

/// The key and header of one new file.
pub struct Encryptor {
    header: Header,
    file_key: FileKey,
    version: KeyVersion,
}

impl fmt::Debug for Encryptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encryptor").field("version", &self.version).finish_non_exhaustive()
    }
}

impl Encryptor {
    pub(crate) fn random_key() -> FileKey {
        FileKey::init_with_mut(|bytes| OsRng.fill_bytes(bytes))
    }

    pub(crate) fn new(stanzas: Vec<Stanza>, file_key: FileKey, version: KeyVersion) -> Result<Self, Error> {
        Ok(Self { header: Header::new(stanzas, &file_key)?, file_key, version })
    }

    /// The version of the cluster's key.
    #[must_use]
    pub const fn version(&self) -> KeyVersion {
        self.version
    }

    /// Writes the header, and returns a writer for the plaintext.
    ///
    /// # Errors
    /// Any error of writing to `output`.
    pub fn writer<W: Write>(self, output: W, encoding: Encoding) -> io::Result<Writer<W>> {
        let mut output = encoded(output, encoding)?;
        output.write_all(&self.header.to_bytes())?;
        Encrypting::begin(&self.file_key, output).map(Writer)
    }
}

fn encoded<W: Write>(output: W, encoding: Encoding) -> io::Result<ArmoredWriter<W>> {
    ArmoredWriter::wrap_output(output, if encoding == Encoding::Armor { Format::AsciiArmor } else { Format::Binary })
}

/// Encrypts what is written to it. Without [`Writer::finish`] the file is incomplete and does not decrypt.
#[must_use = "the file is incomplete until `finish` is called"]
pub struct Writer<W>(Encrypting<ArmoredWriter<W>>);

impl<W: Write> Writer<W> {
    /// Writes the last chunk.
    ///
    /// # Errors
    /// Any error of writing to the output.
    pub fn finish(self) -> io::Result<W> {
        self.0.finish()?.finish()
    }
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

type Body<'a> = Box<dyn BufRead + Send + 'a>;

/// An age file whose header has been read.
pub struct EncryptedFile<'a> {
    header: Header,
    encoding: Encoding,
    body: Body<'a>,
}

impl<'a> EncryptedFile<'a> {
    /// Reads the header of a binary or armored file.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if it is no age file, is malformed, or exceeds [`HEADER_BYTES`] or [`STANZAS`]; and those of
    /// `input`.
    pub fn open(mut input: impl Read + Send + 'a) -> io::Result<Self> {
        let mut start = Vec::new();
        input.by_ref().take(SNIFF_BYTES as u64).read_to_end(&mut start)?;
        let encoding = Encoding::of(&start).ok_or_else(|| match is_wrapped_key(&start) {
            true => invalid("it is a wrapped data key, which `symbolon datakey unwrap` opens"),
            false => invalid("it is not an age file"),
        })?;
        if encoding == Encoding::Armor && armor::is_joined(&start) {
            return Err(invalid(
                "its armor was joined into one line, or ends lines with CR alone: restore the line feeds",
            ));
        }
        let is_utf16 = start.contains(&0);
        let input = BufReader::new(Cursor::new(start).chain(input));
        let mut body: Body<'a> = match encoding {
            Encoding::Binary => Box::new(input),
            Encoding::Armor => Box::new(ArmoredReader::new(armor::Tidy::new(input, is_utf16))),
        };
        Ok(Self { header: Header::read(&mut body)?, encoding, body })
    }

    /// The header, which is not authenticated yet.
    #[must_use]
    pub const fn header(&self) -> &Header {
        &self.header
    }

    /// Whether the file is binary or armored.
    #[must_use]
    pub const fn encoding(&self) -> Encoding {
        self.encoding
    }

    /// Returns a reader of the plaintext.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if `key` is another file's or the file ends early, and those of the input.
    pub fn decrypt(self, key: &Unlocked) -> io::Result<Reader<'a>> {
        if self.header.verify(&key.file_key).is_err() || self.header.mixes_passphrase() {
            return Err(invalid("its header is invalid, or the key is another file's"));
        }
        Decrypting::begin(&key.file_key, self.body).map(Reader).map_err(in_body)
    }

    /// Writes the file with the header from [`Client::rewrap_file`], in the same encoding. The body is copied, not checked.
    ///
    /// # Errors
    /// Any error of reading the input or writing to `output`.
    pub fn rewrite<W: Write>(mut self, header: &Header, output: W) -> io::Result<W> {
        let mut output = encoded(output, self.encoding)?;
        output.write_all(&header.to_bytes())?;
        io::copy(&mut BufReader::with_capacity(256 << 10, &mut self.body), &mut output)?;
        output.finish()
    }

    /// Writes the file anew with the keys from [`Client::reencrypt_file`], in the same encoding. Discard the output after an error.
    ///
    /// # Errors
    /// As [`EncryptedFile::decrypt`] and [`Reader`], and those of `output`.
    pub fn reencrypt<W: Write>(self, keys: Reencryption, output: W) -> io::Result<W> {
        let mut writer = keys.new.writer(output, self.encoding)?;
        let mut reader = self.decrypt(&keys.old)?;
        let mut buffer = Zeroizing::new(vec![0; 64 << 10]);
        loop {
            match reader.read(&mut buffer) {
                Ok(0) => return writer.finish(),
                Ok(read) => writer.write_all(buffer.get(..read).unwrap_or_default())?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// The old and the new key of a file that is encrypted again.
#[derive(Debug)]
pub struct Reencryption {
    pub(crate) old: Unlocked,
    pub(crate) new: Encryptor,
}

/// Yields the plaintext in authenticated chunks of 64 KiB. Only its end proves that the file is whole: a changed, missing or added
/// byte gives [`io::ErrorKind::InvalidData`] after the chunks before it.
pub struct Reader<'a>(Decrypting<Body<'a>>);

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(in_body)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::evaluate::{self, Ciphertext};
    use symbolon_protocol::id::Digest;
    use symbolon_protocol::purpose::KeyPurpose;

    use super::*;
    use crate::data::wrapped::WrappedKey;

    /// Encrypted files and wrapped keys. Whatever decrypts is what was encrypted.
    #[test]
    fn fuzz_encrypted_file() {
        const PLAINTEXT: &[u8] = b"plaintext";
        let file_key = || stanza::file_key(&[7; 16]).unwrap();
        let header = evaluate::Header {
            key: KeyPurpose::Encrypt.key_id(&Digest::from_bytes([1; _])),
            version: KeyVersion::FIRST,
            not_before_ms: 0,
            nonce: [2; _],
            commitment: [3; _],
            wrapped: [4; _],
        };
        let wrapped = WrappedKey {
            key: Name::new("files").unwrap(),
            context: [("tenant".to_owned(), "acme".to_owned())].into(),
            ciphertext: Ciphertext { header, body: vec![5; 32].into() },
        };
        let [binary, armored] = [Encoding::Binary, Encoding::Armor].map(|encoding| {
            let stanza = Stanza { tag: "symbolon".to_owned(), args: vec!["files".to_owned()], body: wrapped.body() };
            let encryptor = Encryptor::new(vec![stanza], file_key(), KeyVersion::FIRST).unwrap();
            let mut writer = encryptor.writer(Vec::new(), encoding).unwrap();
            writer.write_all(PLAINTEXT).unwrap();
            writer.finish().unwrap()
        });
        symbolon_fuzz::run([binary, armored, wrapped.to_string().into_bytes()], move |bytes| {
            if let Ok(key) = String::from_utf8_lossy(bytes).parse::<WrappedKey>() {
                assert_eq!(key.to_string().parse::<WrappedKey>().unwrap(), key);
                return true;
            }
            let Ok(file) = EncryptedFile::open(bytes) else { return false };
            let has_valid_stanzas = stanza::wrapped_keys(file.header.stanzas()).is_ok();
            let mut plaintext = Vec::new();
            let read = Decrypting::begin(&file_key(), file.body).and_then(|mut body| body.read_to_end(&mut plaintext));
            assert!(read.is_err() || plaintext == PLAINTEXT);
            has_valid_stanzas && read.is_ok()
        });
    }
}
