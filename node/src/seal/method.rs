//! Where a node's seal key comes from. Each method keeps one file.

use std::path::Path;

use rand_core::OsRng;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use symbolon_files::input::SMALL_BYTES;

use super::files::{read_public, write_new};
use super::secret::Secret32;
use super::{KeyFile, PassphraseSource, Pkcs11, SEAL_PARAMS_FILE, SealKey, Tpm};

/// Version of the files that hold a wrapped seal key.
const FORMAT: u16 = 1;

/// How shares are sealed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum SealMethod {
    /// A file of 32 random bytes, readable by the node alone.
    KeyFile,
    /// A passphrase, from a file or typed at start.
    Passphrase,
    /// A key in a hardware security module.
    Pkcs11,
    /// This machine's TPM 2.0.
    Tpm,
}

impl SealMethod {
    /// Every method.
    pub const ALL: [Self; 4] = [Self::KeyFile, Self::Passphrase, Self::Pkcs11, Self::Tpm];

    /// The method's name in the configuration.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::KeyFile => "key-file",
            Self::Passphrase => "passphrase",
            Self::Pkcs11 => "pkcs11",
            Self::Tpm => "tpm",
        }
    }

    /// The name of the method's file in the data directory.
    #[must_use]
    pub const fn file_name(self) -> &'static str {
        match self {
            Self::KeyFile => "seal.key",
            Self::Passphrase => SEAL_PARAMS_FILE,
            Self::Pkcs11 => "seal.pkcs11",
            Self::Tpm => "seal.tpm",
        }
    }
}

/// A sealing method with its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seal {
    /// The seal file holds the seal key itself.
    KeyFile,
    /// The seal file holds the parameters that derive the seal key from a passphrase.
    Passphrase(PassphraseSource),
    /// The seal file holds the seal key, encrypted by a key in a token.
    Pkcs11(Pkcs11),
    /// The seal file holds the seal key, sealed to a TPM.
    Tpm(Tpm),
}

/// Hardware that wraps a seal key. Errors are messages for the operator.
pub(super) trait Device {
    /// The wrapped seal key, as it is kept on disk.
    type Wrapped: Serialize + DeserializeOwned;

    fn wrap(&self, root: &Secret32) -> Result<Self::Wrapped, String>;

    /// Recovers the seal key. `data` is the node's directory, once the seal is in use.
    fn unwrap_key(&self, wrapped: &Self::Wrapped, data: Option<&Path>) -> Result<Secret32, String>;
}

#[derive(Serialize, serde::Deserialize)]
struct WrappedFile<T> {
    format: u16,
    key: T,
}

impl Seal {
    /// This seal's method, without its settings.
    #[must_use]
    pub const fn method(&self) -> SealMethod {
        match self {
            Self::KeyFile => SealMethod::KeyFile,
            Self::Passphrase(_) => SealMethod::Passphrase,
            Self::Pkcs11(_) => SealMethod::Pkcs11,
            Self::Tpm(_) => SealMethod::Tpm,
        }
    }

    /// Whether the seal key depends on a device.
    #[must_use]
    pub const fn is_hardware(&self) -> bool {
        matches!(self, Self::Pkcs11(_) | Self::Tpm(_))
    }

    /// Whether the node's identity is sealed too.
    pub(crate) const fn covers_identity(&self) -> bool {
        !matches!(self, Self::KeyFile)
    }

    /// Generates a seal key, and writes this method's file, which must not exist.
    ///
    /// # Errors
    /// A message for the operator. No file is written then.
    pub fn create(&self, file: &Path) -> Result<SealKey, String> {
        let created = match self {
            Self::KeyFile => KeyFile::at(file).create(&mut OsRng),
            Self::Passphrase(source) => SealKey::create_with_passphrase(file, source, &mut OsRng),
            Self::Pkcs11(token) => return create_wrapped(token, file),
            Self::Tpm(tpm) => return create_wrapped(tpm, file),
        };
        created.map_err(|error| error.to_string())
    }

    /// Recovers the seal key from this method's file.
    ///
    /// # Errors
    /// A message for the operator.
    pub fn open(&self, file: &Path) -> Result<SealKey, String> {
        match self {
            Self::KeyFile => SealKey::from_key_file(&KeyFile::at(file)).map_err(|error| error.to_string()),
            Self::Passphrase(source) => SealKey::from_passphrase(file, source).map_err(|error| {
                source.stray_bytes().map_or_else(|| error.to_string(), |stray| format!("{error}. {stray}"))
            }),
            Self::Pkcs11(token) => open_wrapped(token, file),
            Self::Tpm(tpm) => open_wrapped(tpm, file),
        }
    }
}

fn create_wrapped(device: &impl Device, file: &Path) -> Result<SealKey, String> {
    let root = Secret32::generate(&mut OsRng).map_err(|error| error.to_string())?;
    let key = device.wrap(&root)?;
    if !bool::from(device.unwrap_key(&key, None)?.ct_eq(&root)) {
        return Err("the device does not return the key that it wrapped, so it cannot seal this node".to_owned());
    }
    let text = serde_json::to_string(&WrappedFile { format: FORMAT, key }).map_err(|error| error.to_string())?;
    write_new(file, format!("{text}\n").as_bytes()).map_err(|error| error.to_string())?;
    Ok(SealKey::from_secret(root))
}

fn open_wrapped<D: Device>(device: &D, file: &Path) -> Result<SealKey, String> {
    device.unwrap_key(&read_wrapped(file)?, file.parent()).map(SealKey::from_secret)
}

fn read_wrapped<T: DeserializeOwned>(file: &Path) -> Result<T, String> {
    let damaged = || format!("{} is damaged: restore it from a copy of this node's files", file.display());
    let bytes = read_public(file, "wrapped seal key", SMALL_BYTES).map_err(|error| error.to_string())?;
    let parsed = bytes.and_then(|bytes| serde_json::from_slice::<WrappedFile<serde_json::Value>>(&bytes).ok());
    match parsed.ok_or_else(damaged)? {
        WrappedFile { format: FORMAT, key } => serde_json::from_value(key).map_err(|_| damaged()),
        WrappedFile { format, .. } => {
            Err(super::SealError::UnsupportedFormat { path: file.to_owned(), found: format }.to_string())
        }
    }
}

/// Bytes as hexadecimal in a wrapped file.
#[derive(Serialize, serde::Deserialize, Clone)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Hex(pub(super) Vec<u8>);

impl TryFrom<String> for Hex {
    type Error = hex::FromHexError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        hex::decode(text).map(Self)
    }
}

impl From<Hex> for String {
    fn from(bytes: Hex) -> Self {
        hex::encode(bytes.0)
    }
}
