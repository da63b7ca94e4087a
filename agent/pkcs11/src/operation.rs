//! Signatures, verifications and digests in progress.

#[allow(clippy::wildcard_imports, reason = "the names of the standard")]
use cryptoki_sys::*;
use sha2::digest::DynDigest;
use sha2::{Sha224, Sha256, Sha384, Sha512};

use crate::wire::{DATA_BYTES, Request, Signer};
use crate::{Result, module};

pub(crate) type Hasher = Box<dyn DynDigest + Send>;

/// A hash function, and the mechanisms that use it.
pub(crate) struct Hash {
    pub(crate) digest: CK_MECHANISM_TYPE,
    pub(crate) ecdsa: CK_MECHANISM_TYPE,
    pkcs1: CK_MECHANISM_TYPE,
    pss: CK_MECHANISM_TYPE,
    /// The last arc of its object identifier.
    arc: u8,
    new: fn() -> Hasher,
}

fn new<D: DynDigest + Default + Send + 'static>() -> Hasher {
    Box::<D>::default()
}

pub(crate) const HASHES: [Hash; 4] = [
    Hash {
        digest: CKM_SHA224,
        ecdsa: CKM_ECDSA_SHA224,
        pkcs1: CKM_SHA224_RSA_PKCS,
        pss: CKM_SHA224_RSA_PKCS_PSS,
        arc: 4,
        new: new::<Sha224>,
    },
    Hash {
        digest: CKM_SHA256,
        ecdsa: CKM_ECDSA_SHA256,
        pkcs1: CKM_SHA256_RSA_PKCS,
        pss: CKM_SHA256_RSA_PKCS_PSS,
        arc: 1,
        new: new::<Sha256>,
    },
    Hash {
        digest: CKM_SHA384,
        ecdsa: CKM_ECDSA_SHA384,
        pkcs1: CKM_SHA384_RSA_PKCS,
        pss: CKM_SHA384_RSA_PKCS_PSS,
        arc: 2,
        new: new::<Sha384>,
    },
    Hash {
        digest: CKM_SHA512,
        ecdsa: CKM_ECDSA_SHA512,
        pkcs1: CKM_SHA512_RSA_PKCS,
        pss: CKM_SHA512_RSA_PKCS_PSS,
        arc: 3,
        new: new::<Sha512>,
    },
];

impl Hash {
    /// The mechanism that takes a digest in place of `mechanism`, and its data.
    fn prehashed(&self, mechanism: CK_MECHANISM_TYPE, digest: &[u8]) -> (CK_MECHANISM_TYPE, Vec<u8>) {
        if mechanism != self.pkcs1 {
            return (if mechanism == self.pss { CKM_RSA_PKCS_PSS } else { CKM_ECDSA }, digest.to_vec());
        }
        // A DigestInfo (RFC 8017, 9.2).
        let length = u8::try_from(digest.len()).unwrap_or_default();
        let head = [0x30, length + 17, 0x30, 13, 6, 9, 0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, self.arc, 5, 0, 4, length];
        (CKM_RSA_PKCS, [&head, digest].concat())
    }
}

pub(crate) fn hasher(mechanism: CK_MECHANISM_TYPE) -> Result<Hasher> {
    HASHES.iter().find(|hash| hash.digest == mechanism).map(|hash| (hash.new)()).ok_or(CKR_MECHANISM_INVALID)
}

/// The data of a signature. Holders can check a message against a payload rule, and not a digest, so a message is kept as
/// long as the cluster would take it.
pub(crate) struct Input {
    pub(crate) mechanism: CK_MECHANISM_TYPE,
    /// The length that the data must have, if the parameters state it.
    data_bytes: Option<usize>,
    kept: Vec<u8>,
    hashing: Option<(&'static Hash, Hasher)>,
}

impl Input {
    pub(crate) fn new(mechanism: CK_MECHANISM_TYPE, data_bytes: Option<usize>) -> Self {
        // The cluster hashes only with SHA-256 for ECDSA.
        let hash = HASHES.iter().find(|hash| hash.ecdsa == mechanism && mechanism != CKM_ECDSA_SHA256);
        Self { mechanism, data_bytes, kept: Vec::new(), hashing: hash.map(|hash| (hash, (hash.new)())) }
    }

    fn add(&mut self, data: &[u8]) -> Result {
        if self.hashing.is_none() && data.len() > DATA_BYTES - self.kept.len() {
            let hash = HASHES.iter().find(|hash| [hash.ecdsa, hash.pkcs1, hash.pss].contains(&self.mechanism));
            let hash = hash.ok_or(CKR_DATA_LEN_RANGE)?;
            self.hashing.insert((hash, (hash.new)())).1.update(&std::mem::take(&mut self.kept));
        }
        match &mut self.hashing {
            Some((_, hasher)) => hasher.update(data),
            None => self.kept.extend_from_slice(data),
        }
        Ok(())
    }

    /// The mechanism and the data for the agent.
    fn finish(self) -> Result<(CK_MECHANISM_TYPE, Vec<u8>)> {
        match self.hashing {
            Some((hash, hasher)) => Ok(hash.prehashed(self.mechanism, &hasher.finalize())),
            None if self.data_bytes.is_some_and(|length| length != self.kept.len()) => Err(CKR_DATA_LEN_RANGE),
            None => Ok((self.mechanism, self.kept)),
        }
    }
}

/// What takes its data in parts.
pub(crate) trait Operation {
    fn add(&mut self, data: &[u8]) -> Result;
}

/// An operation whose result is bytes for the caller.
pub(crate) trait Producing: Operation {
    fn output_bytes(&self) -> usize;

    fn finish(self) -> Result<Vec<u8>>;
}

impl Operation for Hasher {
    fn add(&mut self, data: &[u8]) -> Result {
        self.update(data);
        Ok(())
    }
}

impl Producing for Hasher {
    fn output_bytes(&self) -> usize {
        self.output_size()
    }

    fn finish(self) -> Result<Vec<u8>> {
        Ok(self.finalize().into())
    }
}

pub(crate) struct Signing {
    pub(crate) signer: Signer,
    pub(crate) input: Input,
}

impl Operation for Signing {
    fn add(&mut self, data: &[u8]) -> Result {
        self.input.add(data)
    }
}

impl Producing for Signing {
    fn output_bytes(&self) -> usize {
        self.signer.signature_bytes
    }

    fn finish(self) -> Result<Vec<u8>> {
        let length = self.output_bytes();
        let (mechanism, data) = self.input.finish()?;
        let signature: Vec<u8> = module::ask(&Request::Sign { signer: self.signer, mechanism, data })?;
        if signature.len() == length { Ok(signature) } else { Err(CKR_GENERAL_ERROR) }
    }
}

pub(crate) struct Verifying {
    /// A SubjectPublicKeyInfo.
    pub(crate) public_key: Vec<u8>,
    pub(crate) signature_bytes: usize,
    pub(crate) input: Input,
}

impl Operation for Verifying {
    fn add(&mut self, data: &[u8]) -> Result {
        self.input.add(data)
    }
}

impl Verifying {
    pub(crate) fn finish(self, signature: &[u8]) -> Result {
        if signature.len() != self.signature_bytes {
            return Err(CKR_SIGNATURE_LEN_RANGE);
        }
        let (mechanism, data) = self.input.finish()?;
        let request = Request::Verify { public_key: self.public_key, mechanism, data, signature: signature.to_vec() };
        if module::ask(&request)? { Ok(()) } else { Err(CKR_SIGNATURE_INVALID) }
    }
}
