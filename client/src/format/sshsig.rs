//! SSHSIG, the signature file of `ssh-keygen -Y sign` and of git (`gpg.format = ssh`), as
//! OpenSSH's PROTOCOL.sshsig describes it.
//!
//! The Ed25519 signature in such a file is not over the message but over a short blob with a
//! namespace and a hash of the message. So signing a file of any size takes three steps, and the
//! cluster sees 100 bytes or so:
//!
//! 1. [`SshsigHasher::hash_reader`] hashes the message as it streams by;
//! 2. [`signed_data`] makes the blob, which is signed as an ordinary Ed25519 message;
//! 3. [`encode`] writes the file.
//!
//! To verify: [`decode`], compare the public key and the namespace with the expected ones, hash
//! with [`HashAlgorithm::hash_reader`], and verify the signature over [`Sshsig::signed_data`].

use std::io::{self, Read};

use pem::{EncodeConfig, LineEnding, Pem};
use sha2::digest::Output;
use sha2::{Digest, Sha256, Sha512};
use ssh_encoding::{Decode as _, Encode};
use ssh_key::{Algorithm, HashAlg, SshSig};
use symbolon_files::escape::excerpt;

use super::error::FormatError;
use super::ssh::{self, ED25519, other_type};

/// What both the file and the signed blob begin with: no SSH login can be mistaken for it.
const MAGIC: &[u8; 6] = b"SSHSIG";
const VERSION: u32 = 1;
/// Bytes read from a message at a time.
const CHUNK: usize = 64 * 1024;

/// The hash over the message that an SSHSIG is made with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashAlgorithm {
    /// SHA-256; read, never written by [`encode`].
    Sha256,
    /// SHA-512, the default of OpenSSH and the one written here.
    Sha512,
}

impl HashAlgorithm {
    /// The name that stands in the file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "sha256",
            Self::Sha512 => "sha512",
        }
    }

    /// Bytes of a hash.
    #[must_use]
    pub fn output_len(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// Hashes everything `reader` gives, holding 64 KiB of it at a time.
    ///
    /// # Errors
    ///
    /// Any error of `reader`.
    pub fn hash_reader(self, reader: impl Read) -> io::Result<Vec<u8>> {
        match self {
            Self::Sha256 => Ok(digest::<Sha256>(reader)?.to_vec()),
            Self::Sha512 => Ok(digest::<Sha512>(reader)?.to_vec()),
        }
    }
}

/// Hashes a message with SHA-512 for [`signed_data`], without holding the message.
#[derive(Debug, Clone, Default)]
pub struct SshsigHasher(Sha512);

impl SshsigHasher {
    /// A hasher that has seen nothing, for a message that does not come from a [`Read`].
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes the next piece of the message.
    pub fn update(&mut self, piece: &[u8]) {
        self.0.update(piece);
    }

    /// The hash over all pieces.
    #[must_use]
    pub fn finish(self) -> [u8; 64] {
        self.0.finalize().into()
    }

    /// Hashes everything `reader` gives, holding 64 KiB of it at a time.
    ///
    /// # Errors
    ///
    /// Any error of `reader`.
    pub fn hash_reader(reader: impl Read) -> io::Result<[u8; 64]> {
        digest::<Sha512>(reader).map(Into::into)
    }
}

fn digest<D: Digest>(mut reader: impl Read) -> io::Result<Output<D>> {
    let mut hash = D::new();
    let mut buffer = vec![0_u8; CHUNK];
    loop {
        let length = match reader.read(&mut buffer) {
            Ok(0) => return Ok(hash.finalize()),
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        // A reader that claims more than the buffer holds is broken; a hash over anything but
        // the message must not come out of it.
        let piece =
            buffer.get(..length).ok_or_else(|| io::Error::other("the reader returned more bytes than requested"))?;
        hash.update(piece);
    }
}

/// The bytes to sign with Ed25519 for a message whose SHA-512 is `message_hash`.
///
/// # Errors
///
/// [`FormatError::Namespace`] if the namespace is empty or holds a NUL: OpenSSH refuses both.
pub fn signed_data(namespace: &str, message_hash: &[u8; 64]) -> Result<Vec<u8>, FormatError> {
    blob_to_sign(namespace, HashAlgorithm::Sha512, message_hash)
}

/// The signature file, armored, for a signature over [`signed_data`] with the same namespace
/// (which has been checked there and is not checked again).
#[must_use]
pub fn encode(public: &[u8; 32], namespace: &str, signature: &[u8; 64]) -> String {
    let sshsig = Sshsig {
        public: *public,
        namespace: namespace.to_owned(),
        hash_algorithm: HashAlgorithm::Sha512,
        signature: *signature,
    };
    sshsig.to_armored()
}

/// Reads an armored signature file.
///
/// This is stricter than OpenSSH, which does not read the reserved field. It is required to be
/// empty here: it is not signed (OpenSSH puts an empty one into the blob whatever the file says),
/// so anyone could change it, and no version 1 writer fills it.
///
/// # Errors
///
/// [`FormatError`] if this is not exactly one whole SSHSIG of version 1 by an Ed25519 key, with
/// a namespace, SHA-256 or SHA-512, and nothing after it but white space.
pub fn decode(armored: impl AsRef<[u8]>) -> Result<Sshsig, FormatError> {
    let (file, hash_algorithm) = decode_signature(armored.as_ref())?;
    let (Some(public), Ok(signature)) = (file.public_key().ed25519(), file.signature_bytes().try_into()) else {
        return Err(ssh::other_type(file.algorithm().as_str()));
    };
    Ok(Sshsig { public: public.0, namespace: file.namespace().to_owned(), hash_algorithm, signature })
}

/// What an SSHSIG file says. Nothing of it is verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sshsig {
    /// The Ed25519 public key that the file names as the signer's. Whether it is one to trust is
    /// for the verifier to say.
    pub public: [u8; 32],
    /// What the signature is for, such as "file" or "git". Compare it with the expected one.
    pub namespace: String,
    /// The hash over the message.
    pub hash_algorithm: HashAlgorithm,
    /// The Ed25519 signature over [`Sshsig::signed_data`].
    pub signature: [u8; 64],
}

impl Sshsig {
    /// The bytes that the signature is over, for a message with the hash `message_hash` (see
    /// [`HashAlgorithm::hash_reader`]).
    ///
    /// # Errors
    ///
    /// [`FormatError::HashLength`] if this is not a hash by [`Sshsig::hash_algorithm`], and
    /// [`FormatError::Namespace`] as [`signed_data`] has it.
    pub fn signed_data(&self, message_hash: &[u8]) -> Result<Vec<u8>, FormatError> {
        blob_to_sign(&self.namespace, self.hash_algorithm, message_hash)
    }

    /// The file, armored as OpenSSH writes it.
    #[must_use]
    pub fn to_armored(&self) -> String {
        let public = ssh::ed25519_blob(&self.public);
        let signature = ssh::ed25519_blob(&self.signature);
        armored(&public, (&self.namespace, self.hash_algorithm), &signature)
    }
}

/// The file for a key and a signature in SSH's encoding.
pub(super) fn armored(public: &[u8], (namespace, hash): (&str, HashAlgorithm), signature: &[u8]) -> String {
    let fields = [public, namespace.as_bytes(), b"", hash.name().as_bytes(), signature];
    armor(&[MAGIC.as_slice(), &VERSION.to_be_bytes(), &ssh::strings(&fields)].concat())
}

pub(super) fn blob_to_sign(namespace: &str, algorithm: HashAlgorithm, hash: &[u8]) -> Result<Vec<u8>, FormatError> {
    check_namespace(namespace)?;
    let expected = algorithm.output_len();
    let found = hash.len();
    if found != expected {
        return Err(FormatError::HashLength { expected, found });
    }
    // ssh-key builds this only from a whole message in memory.
    Ok([MAGIC.as_slice(), &ssh::strings(&[namespace.as_bytes(), b"", algorithm.name().as_bytes(), hash])].concat())
}

pub(super) fn check_namespace(namespace: &str) -> Result<(), FormatError> {
    if namespace.is_empty() {
        return Err(FormatError::Namespace { problem: "is empty" });
    }
    if namespace.contains('\0') {
        return Err(FormatError::Namespace { problem: "contains a NUL byte" });
    }
    Ok(())
}

const FORM: &str = "SSH signature";
const LABEL: &str = "SSH SIGNATURE";
/// PROTOCOL.sshsig says 76, but OpenSSH writes 70.
const LINE_WIDTH: usize = 70;

pub(super) fn armor(blob: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF).set_line_wrap(LINE_WIDTH);
    pem::encode_config(&Pem::new(LABEL, blob), config)
}

/// With the `pem` crate, because ssh-key reads only one line width.
pub(super) fn dearmor(text: &[u8]) -> Result<Vec<u8>, FormatError> {
    match pem::parse_many(text).as_deref() {
        Ok([block]) if text.trim_ascii_end().ends_with(format!("-----END {LABEL}-----").as_bytes()) => {
            Ok(block.contents().to_vec())
        }
        _ => Err(malformed("base64 between one BEGIN SSH SIGNATURE line and its END line is expected")),
    }
}

/// Reads an armored signature by an Ed25519 key or security key.
pub(super) fn decode_signature(armored: &[u8]) -> Result<(SshSig, HashAlgorithm), FormatError> {
    decode_signature_by(armored, &[Algorithm::Ed25519, Algorithm::SkEd25519])
}

/// Reads an armored signature by one of these types of key.
pub(super) fn decode_signature_by(armored: &[u8], types: &[Algorithm]) -> Result<(SshSig, HashAlgorithm), FormatError> {
    let blob = dearmor(armored)?;
    let signature = SshSig::decode(&mut blob.as_slice()).map_err(|error| explain(&blob, &error))?;
    check_namespace(signature.namespace())?;
    if signature.version() != SshSig::VERSION {
        return Err(FormatError::SshsigVersion(signature.version()));
    }
    if !signature.reserved().is_empty() {
        return Err(malformed("its reserved field is not empty"));
    }
    let key_type = signature.public_key().algorithm();
    if !types.contains(&key_type) {
        return Err(other_type(key_type.as_str()));
    }
    let mut again = Vec::new();
    let fits_key = signature.algorithm() == key_type || (signature.algorithm().is_rsa() && key_type.is_rsa());
    if signature.encode(&mut again).is_err() || again != blob || !fits_key {
        return Err(malformed("it has surplus bytes, or fields that do not match"));
    }
    let hash = if signature.hash_alg() == HashAlg::Sha256 { HashAlgorithm::Sha256 } else { HashAlgorithm::Sha512 };
    Ok((signature, hash))
}

/// ssh-key's errors do not say which field is at fault, and callers match on that.
fn explain(blob: &[u8], error: &ssh_key::Error) -> FormatError {
    let mut rest = blob.strip_prefix(b"SSHSIG\0\0\0\x01").unwrap_or_default();
    let [key, _namespace, _reserved, hash] = [(); 4].map(|()| Vec::<u8>::decode(&mut rest).ok());
    let key_type = key.and_then(|key| String::decode(&mut key.as_slice()).ok());
    match (error, key_type, hash) {
        (ssh_key::Error::Version { number }, ..) => FormatError::SshsigVersion(*number),
        (ssh_key::Error::Namespace, ..) => FormatError::Namespace { problem: "is empty" },
        (_, Some(name), _) if name != ED25519 => other_type(&name),
        (_, _, Some(name)) if name != b"sha256" && name != b"sha512" => {
            FormatError::HashAlgorithm(excerpt(&String::from_utf8_lossy(&name)))
        }
        _ => malformed("it is cut short or damaged"),
    }
}

const fn malformed(problem: &'static str) -> FormatError {
    FormatError::Malformed { form: FORM, problem }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
