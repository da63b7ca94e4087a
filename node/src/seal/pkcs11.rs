//! Wraps the seal key with AES-256-GCM under a key that cannot leave a PKCS#11 token.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11 as Module};
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::Slot;
use cryptoki::types::RawAuthPin;
use rand_core::OsRng;
use serde::{Deserialize, Serialize};
use symbolon_files::escape::excerpt;
use symbolon_files::secret::{NO_SUCH_SECRET_FILE, show_path};
use zeroize::Zeroizing;

use super::files::{random, read_private};
use super::method::{Device, Hex};
use super::record::NONCE_LEN;
use super::secret::Secret32;

/// Label of the wrapping key, unless another is configured.
pub(super) const DEFAULT_KEY_LABEL: &str = "symbolon-seal";

const ASSOCIATED_DATA: &[u8] = b"symbolon/seal/pkcs11/v1";
const TAG_BITS: std::ffi::c_ulong = 128;
const MAX_PIN_BYTES: usize = 1024;

/// A key in a PKCS#11 token: the `[pkcs11]` table of the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pkcs11 {
    /// The vendor's shared library.
    pub module: PathBuf,
    /// Label of the token.
    pub token: String,
    /// Label of the AES key.
    #[serde(default = "default_key_label")]
    pub key: String,
    /// File with the user PIN. Without it, the terminal is asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pin_file: Option<PathBuf>,
}

fn default_key_label() -> String {
    DEFAULT_KEY_LABEL.to_owned()
}

#[derive(Serialize, Deserialize)]
pub(super) struct Wrapped {
    nonce: Hex,
    ciphertext: Hex,
}

impl Device for Pkcs11 {
    type Wrapped = Wrapped;

    fn wrap(&self, root: &Secret32) -> Result<Wrapped, String> {
        self.with_session(Module::open_rw_session, "seal", |session| {
            let key = self.find_key(session)?.map_or_else(|| self.generate_key(session), Ok)?;
            self.check_confined(session, key)?;
            let mut nonce = vec![0; NONCE_LEN];
            random(&mut OsRng, &mut nonce).map_err(|error| error.to_string())?;
            // Some tokens overwrite the nonce with one of their own.
            let encrypted = gcm(&mut nonce).and_then(|mechanism| session.encrypt(&mechanism, key, root.expose()));
            let ciphertext = encrypted.map_err(|error| self.failed("encrypt with AES-GCM", &error))?;
            Ok(Wrapped { nonce: Hex(nonce), ciphertext: Hex(ciphertext) })
        })
    }

    fn unwrap_key(&self, wrapped: &Wrapped) -> Result<Secret32, String> {
        self.with_session(Module::open_ro_session, "unseal", |session| {
            let (token, label) = (excerpt(&self.token), excerpt(&self.key));
            let key = self.find_key(session)?.ok_or_else(|| format!("token `{token}` has no AES key `{label}`"))?;
            let mut nonce = wrapped.nonce.0.clone();
            let root = gcm(&mut nonce).and_then(|mechanism| session.decrypt(&mechanism, key, &wrapped.ciphertext.0));
            let root = root.and_then(|root| Secret32::from_slice(&Zeroizing::new(root)).ok_or(Error::InvalidValue));
            root.map_err(|error| {
                format!("key `{label}` of token `{token}` does not decrypt this node's seal key: {}", describe(&error))
            })
        })
    }
}

/// What an editor adds to a PIN file would use up one of the token's attempts.
fn trimmed(text: Zeroizing<Vec<u8>>) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&text).trim_ascii().to_vec())
}

fn gcm(nonce: &mut [u8]) -> Result<Mechanism<'_>, Error> {
    GcmParams::new(nonce, ASSOCIATED_DATA, TAG_BITS.into()).map(Mechanism::AesGcm)
}

impl Pkcs11 {
    /// Loads the module only for as long as `work` takes: a running node does not need the token.
    fn with_session<T>(
        &self,
        open: fn(&Module, Slot) -> Result<Session, Error>,
        purpose: &str,
        work: impl FnOnce(&Session) -> Result<T, String>,
    ) -> Result<T, String> {
        let module = self.load()?;
        let result = self.find_token(&module).and_then(|slot| {
            let session = open(&module, slot).map_err(|error| self.failed("open a session", &error))?;
            session.login_with_raw(UserType::User, &self.pin(purpose)?).map_err(|error| match error {
                Error::Pkcs11(RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange, _) => {
                    format!("wrong PIN for token `{}`", excerpt(&self.token))
                }
                _ => self.failed("log in", &error),
            })?;
            work(&session)
        });
        let _ = module.finalize();
        result
    }

    fn load(&self) -> Result<Module, String> {
        let failed = |why: String| format!("cannot load the PKCS#11 module {}: {why}", show_path(&self.module));
        let path = self.module.canonicalize().map_err(|error| failed(error.to_string()))?;
        // The configuration belongs to the node's user, who must not get root to run a library of theirs.
        let is_roots =
            |found: std::fs::Metadata| found.uid() == 0 && (found.mode() & 0o022 == 0 || found.mode() & 0o1000 != 0);
        if nix::unistd::getuid().is_root() && !path.ancestors().all(|part| part.metadata().is_ok_and(is_roots)) {
            return Err(failed("this command runs as root, and others can change that file".to_owned()));
        }
        let module = Module::new(path).map_err(|error| failed(describe(&error)))?;
        module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK)).map_err(|e| failed(describe(&e)))?;
        Ok(module)
    }

    fn find_token(&self, module: &Module) -> Result<Slot, String> {
        let slots = module.get_slots_with_initialized_token().map_err(|error| self.failed("be found", &error))?;
        let tokens: Vec<_> =
            slots.into_iter().filter_map(|slot| Some((slot, module.get_token_info(slot).ok()?))).collect();
        let (mut matching, label) =
            (tokens.iter().filter(|(_, info)| info.label() == self.token), excerpt(&self.token));
        match (matching.next(), matching.next()) {
            (None, _) => {
                let present: Vec<String> =
                    tokens.iter().map(|(_, info)| format!("`{}`", excerpt(info.label()))).collect();
                let present = if present.is_empty() { "none".to_owned() } else { present.join(", ") };
                Err(format!("there is no token `{label}`; present: {present}"))
            }
            (Some(_), Some(_)) => Err(format!("several tokens have the label `{label}`")),
            // A supervisor that restarts the node would otherwise use up every attempt.
            (Some((_, info)), None) if info.user_pin_final_try() => Err(format!(
                "another wrong PIN would lock token `{label}`, so none is tried: log in once with the vendor's tool"
            )),
            (Some((slot, _)), None) => Ok(*slot),
        }
    }

    fn pin(&self, purpose: &str) -> Result<RawAuthPin, String> {
        let pin = match &self.pin_file {
            Some(path) if matches!(path.try_exists(), Ok(false)) => {
                return Err(format!("pin_file: {NO_SUCH_SECRET_FILE}"));
            }
            Some(path) => read_private(path, "PIN file", MAX_PIN_BYTES).map_err(|e| e.to_string())?.map(trimmed),
            None => {
                let typed =
                    rpassword::prompt_password(format!("PIN of token `{}`, to {purpose}: ", excerpt(&self.token)));
                let typed =
                    typed.map_err(|e| format!("cannot read the PIN from the terminal ({e}): give a PIN file"))?;
                Some(Zeroizing::new(typed.into_bytes()))
            }
        };
        let pin = pin
            .filter(|pin| !pin.is_empty())
            .ok_or(format!("the PIN or its file is empty, or exceeds {MAX_PIN_BYTES} bytes"))?;
        Ok(RawAuthPin::new(Box::new(pin.to_vec())))
    }

    fn key_template(&self) -> Vec<Attribute> {
        let label = Attribute::Label(self.key.clone().into_bytes());
        vec![Attribute::Class(ObjectClass::SECRET_KEY), Attribute::KeyType(KeyType::AES), label]
    }

    fn find_key(&self, session: &Session) -> Result<Option<ObjectHandle>, String> {
        match session.find_objects(&self.key_template()).map_err(|e| self.failed("list its keys", &e))?.as_slice() {
            [] => Ok(None),
            [key] => Ok(Some(*key)),
            _ => Err(format!("token `{}` has several keys `{}`", excerpt(&self.token), excerpt(&self.key))),
        }
    }

    fn generate_key(&self, session: &Session) -> Result<ObjectHandle, String> {
        let mut template = self.key_template();
        template.extend([Attribute::ValueLen(32.into()), Attribute::Extractable(false)]);
        let set = [Attribute::Token, Attribute::Private, Attribute::Sensitive, Attribute::Encrypt, Attribute::Decrypt];
        template.extend(set.map(|attribute| attribute(true)));
        session.generate_key(&Mechanism::AesKeyGen, &template).map_err(|e| self.failed("generate an AES key", &e))
    }

    fn check_confined(&self, session: &Session, key: ObjectHandle) -> Result<(), String> {
        let found = session.get_attributes(key, &[AttributeType::Sensitive, AttributeType::Extractable]);
        let found = found.map_err(|error| self.failed("describe its key", &error))?;
        if found.contains(&Attribute::Sensitive(true)) && found.contains(&Attribute::Extractable(false)) {
            return Ok(());
        }
        Err(format!("key `{}` can be read out of the token: name another, or a new one", excerpt(&self.key)))
    }

    fn failed(&self, action: &str, error: &Error) -> String {
        format!("token `{}` cannot {action}: {}", excerpt(&self.token), describe(error))
    }
}

/// The crate's own text for a return value is a paragraph.
fn describe(error: &Error) -> String {
    match error {
        Error::Pkcs11(value, function) => format!("C_{function:?} returned {value:?}"),
        other => other.to_string(),
    }
}
