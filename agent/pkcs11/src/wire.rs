//! The messages between the module and the agent. A connection carries one request and its reply, each ended by closing that
//! direction.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use cryptoki_sys::{CK_ATTRIBUTE_TYPE, CK_FLAGS, CK_MECHANISM_TYPE, CK_RV, CK_SLOT_ID, CK_ULONG, CKA_VENDOR_DEFINED};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The first byte of a message.
const VERSION: u8 = 1;
/// The most data in one request. Of a longer message, the module sends the digest.
pub const DATA_BYTES: usize = 1 << 20;
/// The longest request.
pub const REQUEST_BYTES: u64 = DATA_BYTES as u64 + 4096;
/// The longest reply.
pub const REPLY_BYTES: u64 = 16 << 20;

/// How long both ends wait for a call to finish. It allows for an ECDSA set-up.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(150);

/// An attribute that the module adds to the template of a new private RSA key. The requests of one call have the same
/// random value. The agent refuses them with `CKR_PENDING` while the key is being generated.
pub const CALL_ID: CK_ATTRIBUTE_TYPE = CKA_VENDOR_DEFINED | 0x5359_4d01;

/// Each value as the caller gives or gets it. Both ends run on one machine, so numbers are in its byte order.
pub type Attributes = BTreeMap<CK_ATTRIBUTE_TYPE, Vec<u8>>;

/// What the module asks. The reply is a `Result` with a [`Refusal`]. A running program may have an older module, so variants are
/// only added, at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// For a list of [`Token`]s.
    List,
    /// For a signature, as bytes.
    Sign {
        /// The key version.
        signer: Signer,
        /// A mechanism of the key's token.
        mechanism: CK_MECHANISM_TYPE,
        /// The message or digest.
        data: Vec<u8>,
    },
    /// For whether a signature is valid.
    Verify {
        /// The key, as a SubjectPublicKeyInfo.
        public_key: Vec<u8>,
        /// A mechanism of the key's token.
        mechanism: CK_MECHANISM_TYPE,
        /// The message or digest.
        data: Vec<u8>,
        /// The signature.
        signature: Vec<u8>,
    },
    /// For a new key, as its public and its private [`Object`].
    Generate {
        /// The slot of the token that is to hold the key.
        slot: CK_SLOT_ID,
        /// A mechanism of the token in `slot`.
        mechanism: CK_MECHANISM_TYPE,
        /// The template of the public key.
        public: Attributes,
        /// The template of the private key.
        private: Attributes,
    },
    /// For a certificate to be stored, as an [`Object`].
    Create {
        /// The slot of the token that is to hold the object.
        slot: CK_SLOT_ID,
        /// The attributes of the new object.
        template: Attributes,
    },
    /// For a change of attributes, with nothing in reply.
    Modify {
        /// The object's `CKA_UNIQUE_ID`.
        object: Vec<u8>,
        /// The new values.
        template: Attributes,
    },
    /// For the removal of an object, with nothing in reply.
    Destroy {
        /// The object's `CKA_UNIQUE_ID`.
        object: Vec<u8>,
    },
    /// For a public key as an [`Object`], which only the module keeps.
    Describe {
        /// The slot of the token that the key belongs to.
        slot: CK_SLOT_ID,
        /// The attributes of the public key.
        template: Attributes,
    },
}

/// Why the agent refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// What the PKCS#11 function returns.
    pub code: CK_RV,
    /// The reason, on one line.
    pub message: String,
}

/// The keys of one suite.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The token's slot id. A suite has the same one in every list.
    pub slot: CK_SLOT_ID,
    /// At most 32 bytes.
    pub label: String,
    /// The token's mechanisms, with their flags.
    pub mechanisms: BTreeMap<CK_MECHANISM_TYPE, CK_FLAGS>,
    /// The smallest and the largest size of its keys.
    pub key_bits: (CK_ULONG, CK_ULONG),
    /// The token's keys and certificates.
    pub objects: Vec<Object>,
}

/// A key or certificate.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Object {
    /// Only an object that can be changed has `CKA_UNIQUE_ID`.
    pub attributes: Attributes,
    /// Set for a private key.
    pub signer: Option<Signer>,
}

/// A version of a key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Signer {
    /// The key's name.
    pub key: String,
    /// The version.
    pub version: u32,
    /// The key's public key. A handle may outlast the cluster in which the name and version meant this key.
    pub public_key: Vec<u8>,
    /// The length of its signatures.
    pub signature_bytes: usize,
}

/// Encodes a message.
///
/// # Errors
/// Never, for the types of this module.
pub fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_extend(message, vec![VERSION]).map_err(io::Error::other)
}

/// Decodes a message.
///
/// # Errors
/// It is malformed, or of another version.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let message = bytes.strip_prefix(&[VERSION]).and_then(|rest| postcard::from_bytes(rest).ok());
    message.ok_or_else(|| {
        io::Error::other("the message is malformed, or the module and the agent are of different releases")
    })
}
