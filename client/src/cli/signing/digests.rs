//! The digests that `sign` and `verify` take in place of a message: from a file that holds one, or computed from it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use sha2::digest::DynDigest;
use sha2::{Sha256, Sha384, Sha512};
use symbolon_protocol::internal::ml_dsa::MU_BYTES;

use crate::cli::common::files;
use crate::cli::common::out::{Done, usage};

/// The contents of a file that holds a digest: raw, in hexadecimal, or as `sha256sum` prints it.
pub(super) struct DigestFile<'a> {
    path: &'a Path,
    digest: Vec<u8>,
    is_checksum_line: bool,
}

impl<'a> DigestFile<'a> {
    pub(super) fn read(path: &'a Path) -> Done<Self> {
        let bytes = files::read_small(path)?;
        let text = symbolon_files::text::decode(&bytes).unwrap_or_default();
        let mut words = text.split_whitespace().filter(|_| text.trim().lines().count() == 1);
        let decoded = words.next().and_then(|digits| hex::decode(digits).ok());
        let is_checksum_line = decoded.is_some() && words.next().is_some();
        Ok(Self { path, digest: decoded.unwrap_or(bytes), is_checksum_line })
    }

    /// The digest, if it has one of these lengths.
    pub(super) fn sha2(self, lengths: &[usize]) -> Done<Vec<u8>> {
        if lengths.contains(&self.digest.len()) {
            return Ok(self.digest);
        }
        let listed =
            |factor: usize| Vec::from_iter(lengths.iter().map(|length| (length * factor).to_string())).join(" or ");
        let hint = format!("give {} bytes, or {} hexadecimal digits", listed(1), listed(2));
        usage(format!("{} is not a SHA-{} digest", self.path.display(), listed(8)), &hint)
    }

    /// The digest as μ. The output of `sha512sum` has the same length, and its signature would verify for no file.
    pub(super) fn mu(self) -> Done<Vec<u8>> {
        let path = self.path.display();
        let message = match self.digest.len() {
            _ if self.is_checksum_line => {
                format!("{path} is a line of checksums, but the digest of ML-DSA is μ, and not SHA-2")
            }
            MU_BYTES => return Ok(self.digest),
            length => format!(
                "{path} has {length} bytes, and not those of μ: {MU_BYTES}, raw or as one line of hexadecimal digits"
            ),
        };
        usage(message, "give the file itself, without --digest; `sign --prehash` takes one of any size")
    }
}

/// A file that is hashed as it is read, since standard input cannot be read again.
pub(super) struct Hashing {
    file: File,
    hashers: Vec<Box<dyn DynDigest>>,
}

impl Hashing {
    /// Hashes with each of SHA-256, SHA-384 and SHA-512 whose digests have one of these lengths.
    pub(super) fn new(file: File, lengths: &[usize]) -> Self {
        let mut hashers: Vec<Box<dyn DynDigest>> =
            vec![Box::<Sha256>::default(), Box::<Sha384>::default(), Box::<Sha512>::default()];
        hashers.retain(|hasher| lengths.contains(&hasher.output_size()));
        Self { file, hashers }
    }

    /// Reads the rest of the file, and returns its digests.
    pub(super) fn finish(mut self) -> io::Result<Vec<Vec<u8>>> {
        io::copy(&mut self, &mut io::sink())?;
        Ok(self.hashers.into_iter().map(|hasher| hasher.finalize().into()).collect())
    }
}

impl Read for Hashing {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.hashers.iter_mut().for_each(|hasher| hasher.update(buffer.get(..count).unwrap_or_default()));
        Ok(count)
    }
}
