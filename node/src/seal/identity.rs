//! A node's identity file: plain, or sealed. A sealed one has three lines: a header, the public key and the sealed
//! seed.

use std::io::Read as _;
use std::path::Path;

use rand_core::OsRng;
use symbolon_files::input;
use symbolon_files::secret::{SEALED_COMMITTING_IDENTITY_HEADER, SEALED_IDENTITY_HEADER, show_path};
use symbolon_protocol::identity::{Identity, PublicKey};
use symbolon_protocol::internal::strict::Strictness;

use super::files::write_new;
use super::{SealKey, open_record, seal_record};
use crate::setup::read_identity;

/// What an identity file holds.
pub enum IdentityFile {
    /// An identity in any format that clients accept too.
    Plain(Identity),
    /// An identity that only the seal key opens.
    Sealed(SealedIdentity),
}

/// An identity's public key, and its seed encrypted under the seal key.
pub struct SealedIdentity {
    public: PublicKey,
    strictness: Strictness,
    record: Vec<u8>,
}

const fn header_of(strictness: Strictness) -> &'static str {
    match strictness {
        Strictness::Off => SEALED_IDENTITY_HEADER,
        Strictness::Strict => SEALED_COMMITTING_IDENTITY_HEADER,
    }
}

impl IdentityFile {
    /// Reads a plain or a sealed identity file.
    ///
    /// # Errors
    /// When the file cannot be read, or is damaged.
    pub fn read(path: &Path) -> Result<Self, String> {
        // A pipe can be read only once, and never holds a sealed identity.
        let mut header = [0; SEALED_IDENTITY_HEADER.len()];
        let peeked =
            path.is_file() && std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut header)).is_ok();
        let mut kinds = [Strictness::Off, Strictness::Strict].into_iter();
        let Some(strictness) = kinds.find(|kind| peeked && header == header_of(*kind).as_bytes()) else {
            return read_identity(path).map(Self::Plain);
        };
        let text = input::read_lines(path, input::SMALL_BYTES).map_err(|e| format!("{}: {e}", show_path(path)))?;
        let sealed = SealedIdentity::parse(&text, strictness);
        sealed.map(Self::Sealed).ok_or_else(|| format!("the sealed identity {} is damaged", show_path(path)))
    }

    /// The public key, which needs no seal key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        match self {
            Self::Plain(identity) => identity.public(),
            Self::Sealed(sealed) => sealed.public,
        }
    }

    /// Writes a new file, sealed if a key is given.
    ///
    /// # Errors
    /// When the file exists or cannot be written.
    pub fn create(path: &Path, identity: &Identity, seal: Option<&SealKey>) -> Result<(), String> {
        let Some(seal) = seal else { return crate::setup::write_identity(path, identity) };
        let public = identity.public();
        let written = seal.records_key().and_then(|key| {
            let record = seal_record(&key, public.as_bytes(), identity.expose_seed(), &mut OsRng)?;
            let lines = [
                header_of(Strictness::of_identity(identity)),
                &hex::encode(public.as_bytes()),
                &hex::encode(record),
                "",
            ];
            write_new(path, lines.join("\n").as_bytes())
        });
        written.map_err(|error| error.to_string())
    }
}

impl SealedIdentity {
    fn parse(text: &str, strictness: Strictness) -> Option<Self> {
        let [_, public, record] = text.split_whitespace().collect::<Vec<_>>().try_into().ok()?;
        let public = PublicKey::from_bytes(&hex::FromHex::from_hex(public).ok()?).ok()?;
        Some(Self { public, strictness, record: hex::decode(record).ok()? })
    }

    /// Decrypts the identity; `None` if it is damaged, or was sealed under another key.
    #[must_use]
    pub fn open(&self, seal: &SealKey) -> Option<Identity> {
        let seed = open_record(&seal.records_key().ok()?, self.public.as_bytes(), &self.record).ok()?;
        // The header is not authenticated, and the other kind would give another public key.
        Some(self.strictness.identity(seed.as_slice().try_into().ok()?)).filter(|opened| opened.public() == self.public)
    }
}
