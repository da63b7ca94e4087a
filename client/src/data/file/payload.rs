//! The payload of an age file: a nonce, then chunks under ChaCha20-Poly1305. The age crate allocates for each chunk, and its cipher has
//! half the speed of aws-lc's.

use std::io::{self, Read, Write};

use age::secrecy::ExposeSecret as _;
use age_core::format::FileKey;
use age_core::primitives::hkdf_into;
use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use rand_core::{OsRng, RngCore as _};
use zeroize::Zeroizing;

use super::errors::invalid;

const CHUNK_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;

/// The key of one payload, and the number of its next chunk.
struct Cipher {
    key: LessSafeKey,
    chunk: u64,
}

impl Cipher {
    fn new(file_key: &FileKey, salt: &[u8; 16]) -> io::Result<Self> {
        let mut key = Zeroizing::new([0; 32]);
        hkdf_into(salt, b"payload", file_key.expose_secret(), &mut key);
        let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_slice()).map_err(|_| failed())?;
        Ok(Self { key: LessSafeKey::new(key), chunk: 0 })
    }

    /// The chunk's number in 11 bytes, then whether it is the last.
    fn nonce(&self, is_last: bool) -> Nonce {
        let [_, _, _, _, nonce @ ..] = (u128::from(self.chunk) << 8 | u128::from(is_last)).to_be_bytes();
        Nonce::assume_unique_for_key(nonce)
    }
}

fn failed() -> io::Error {
    io::Error::other("the cipher failed")
}

pub(super) struct Encrypting<W> {
    cipher: Cipher,
    output: W,
    /// Plaintext that waits until it is known whether more follows.
    chunk: Zeroizing<Vec<u8>>,
    has_failed: bool,
}

impl<W: Write> Encrypting<W> {
    pub(super) fn begin(file_key: &FileKey, mut output: W) -> io::Result<Self> {
        let mut salt = [0; 16];
        OsRng.fill_bytes(&mut salt);
        output.write_all(&salt)?;
        let chunk = Zeroizing::new(Vec::with_capacity(CHUNK_BYTES + TAG_BYTES));
        Ok(Self { cipher: Cipher::new(file_key, &salt)?, output, chunk, has_failed: false })
    }

    /// After a failure the file lacks a chunk, so it can never be finished.
    fn check_whole(&self) -> io::Result<()> {
        if self.has_failed {
            Err(io::Error::other("an earlier write failed, so the file is incomplete"))
        } else {
            Ok(())
        }
    }

    fn write_chunk(&mut self, is_last: bool) -> io::Result<()> {
        let nonce = self.cipher.nonce(is_last);
        self.cipher.chunk += 1;
        let sealed = self.cipher.key.seal_in_place_append_tag(nonce, Aad::empty(), &mut *self.chunk);
        let written = sealed.map_err(|_| failed()).and_then(|()| self.output.write_all(&self.chunk));
        self.chunk.clear();
        self.has_failed = written.is_err();
        written
    }

    pub(super) fn finish(mut self) -> io::Result<W> {
        self.check_whole()?;
        self.write_chunk(true)?;
        Ok(self.output)
    }
}

impl<W: Write> Write for Encrypting<W> {
    fn write(&mut self, mut bytes: &[u8]) -> io::Result<usize> {
        self.check_whole()?;
        let length = bytes.len();
        while !bytes.is_empty() {
            if self.chunk.len() == CHUNK_BYTES {
                self.write_chunk(false)?;
            }
            let (fitting, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - self.chunk.len()));
            self.chunk.extend_from_slice(fitting);
            bytes = rest;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.check_whole()?;
        self.output.flush()
    }
}

pub(super) struct Decrypting<R> {
    cipher: Cipher,
    input: R,
    sealed: Vec<u8>,
    /// How much of the next chunk is in `sealed`. An invalid chunk stays there, so that every later read fails too.
    filled: usize,
    plaintext: Zeroizing<Vec<u8>>,
    /// The part of `plaintext` that is authentic and has not been returned.
    unread: std::ops::Range<usize>,
    has_ended: bool,
}

impl<R: Read> Decrypting<R> {
    pub(super) fn begin(file_key: &FileKey, mut input: R) -> io::Result<Self> {
        let mut salt = [0; 16];
        input.read_exact(&mut salt)?;
        let sealed = vec![0; CHUNK_BYTES + TAG_BYTES];
        let plaintext = Zeroizing::new(vec![0; CHUNK_BYTES]);
        Ok(Self {
            cipher: Cipher::new(file_key, &salt)?,
            input,
            sealed,
            filled: 0,
            plaintext,
            unread: 0..0,
            has_ended: false,
        })
    }

    fn read_chunk(&mut self) -> io::Result<()> {
        while let Some(missing @ [_, ..]) = self.sealed.get_mut(self.filled..) {
            match self.input.read(missing) {
                Ok(0) => break,
                Ok(count) => self.filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let sealed = self.sealed.get(..self.filled).unwrap_or_default();
        match (sealed.is_empty(), self.has_ended) {
            (true, true) => return Ok(()),
            (true, false) => return Err(io::ErrorKind::UnexpectedEof.into()),
            (false, true) => return Err(invalid("data follows the last chunk")),
            (false, false) => {}
        }
        let altered = || invalid("a chunk does not decrypt");
        let (ciphertext, tag) = sealed.split_last_chunk::<TAG_BYTES>().ok_or_else(altered)?;
        if ciphertext.is_empty() && self.cipher.chunk > 0 {
            return Err(invalid("the last chunk is empty"));
        }
        let plaintext = self.plaintext.get_mut(..ciphertext.len()).ok_or_else(altered)?;
        let mut opens = |is_last| {
            self.cipher
                .key
                .open_separate_gather(self.cipher.nonce(is_last), Aad::empty(), ciphertext, tag, plaintext)
                .is_ok()
        };
        // A full chunk may be the last one too.
        let is_last = ciphertext.len() < CHUNK_BYTES || !opens(false);
        if is_last && !opens(true) {
            return Err(altered());
        }
        self.unread = 0..ciphertext.len();
        self.has_ended = is_last;
        self.cipher.chunk += 1;
        self.filled = 0;
        Ok(())
    }
}

impl<R: Read> Read for Decrypting<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.read_chunk()?;
        }
        let count = self.plaintext.get(self.unread.clone()).unwrap_or_default().read(buffer)?;
        self.unread.start += count;
        Ok(count)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use std::iter::once;

    use age_core::format::Stanza;

    use super::*;
    use crate::data::file::Header;

    const SIZES: [usize; 7] = [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES, 200_000];

    fn file_key() -> FileKey {
        FileKey::new(Box::new([7; 16]))
    }

    fn plaintext(size: usize) -> Vec<u8> {
        (0..=250).cycle().take(size).collect()
    }

    fn encrypt(plaintext: &[u8]) -> Vec<u8> {
        let mut writer = Encrypting::begin(&file_key(), Vec::new()).unwrap();
        plaintext.chunks(70_001).for_each(|part| writer.write_all(part).unwrap());
        writer.finish().unwrap()
    }

    /// After an error, it checks that reading on fails too.
    fn decrypt(payload: &[u8]) -> io::Result<Vec<u8>> {
        let mut reader = Decrypting::begin(&file_key(), payload)?;
        let mut plaintext = Vec::new();
        reader.read_to_end(&mut plaintext).inspect_err(|_| assert!(reader.read(&mut [0]).is_err()))?;
        Ok(plaintext)
    }

    struct Known;

    impl age::Identity for Known {
        fn unwrap_stanza(&self, _: &Stanza) -> Option<Result<FileKey, age::DecryptError>> {
            Some(Ok(file_key()))
        }
    }

    #[test]
    fn the_age_crate_reads_what_is_written_at_every_chunk_boundary() {
        let stanza = Stanza { tag: "test".to_owned(), args: Vec::new(), body: Vec::new() };
        let header = Header::new(vec![stanza], &file_key()).unwrap().to_bytes();
        for size in SIZES {
            let payload = encrypt(&plaintext(size));
            let mut theirs = Vec::new();
            let file = age::Decryptor::new(header.chain(payload.as_slice())).unwrap();
            file.decrypt(once(&Known as _)).unwrap().read_to_end(&mut theirs).unwrap();
            assert!(theirs == plaintext(size) && decrypt(&payload).unwrap() == theirs, "{size}");
        }
    }

    #[test]
    fn a_file_with_a_failed_write_cannot_be_finished() {
        let mut small = [0; 100];
        let mut writer = Encrypting::begin(&file_key(), small.as_mut_slice()).unwrap();
        assert!(writer.write_all(&plaintext(CHUNK_BYTES + 1)).is_err());
        assert!(writer.write(&[0]).is_err() && writer.flush().is_err());
        assert!(writer.finish().unwrap_err().to_string().contains("an earlier write failed"));
    }

    #[test]
    fn no_change_to_a_payload_goes_unnoticed() {
        let sealed = CHUNK_BYTES + TAG_BYTES;
        for size in SIZES {
            let payload = encrypt(&plaintext(size));
            let places = [0, 15, 16, 17, 16 + sealed, 16 + 2 * sealed, payload.len() - 16, payload.len() - 1];
            for at in places.into_iter().filter(|at| *at < payload.len()) {
                assert!(decrypt(&payload[..at]).is_err(), "{size} bytes, cut at {at}");
                let mut changed = payload.clone();
                changed[at] ^= 1;
                assert!(decrypt(&changed).is_err(), "{size} bytes, changed at {at}");
            }
            for extra in [&[0][..], &payload[16..]] {
                assert!(decrypt(&[&payload, extra].concat()).is_err(), "{size} bytes, extended");
            }
        }
        let mut swapped = encrypt(&plaintext(200_000));
        swapped[16..16 + 2 * sealed].rotate_left(sealed);
        assert!(decrypt(&swapped).is_err());

        let mut writer = Encrypting::begin(&file_key(), Vec::new()).unwrap();
        writer.write_all(&plaintext(CHUNK_BYTES)).unwrap();
        writer.write_chunk(false).unwrap();
        assert_eq!(decrypt(&writer.finish().unwrap()).unwrap_err().to_string(), "the last chunk is empty");
    }
}
