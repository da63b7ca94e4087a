//! Wraps the seal key under an AES key that cannot leave a PKCS#11 token.

mod cipher;
mod pin;

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11 as Module};
use cryptoki::error::Error;
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use cryptoki::slot::{Slot, TokenInfo};
use serde::{Deserialize, Serialize};
use symbolon_files::escape::excerpt;
use symbolon_files::secret::SecretFile;
use symbolon_files::secret::show_path;

use self::cipher::{Cipher, Wrapped};
use self::pin::RefusedPins;
use super::method::Device;
use super::secret::Secret32;

/// Label of the wrapping key, unless another is configured.
pub(super) const DEFAULT_KEY_LABEL: &str = "symbolon-seal";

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
    pub pin_file: Option<SecretFile>,
}

fn default_key_label() -> String {
    DEFAULT_KEY_LABEL.to_owned()
}

/// A session with a token, after the login.
struct Open {
    session: Session,
    /// The token's ciphers, the preferred one first.
    ciphers: Vec<Cipher>,
}

impl Device for Pkcs11 {
    type Wrapped = Wrapped;

    fn wrap(&self, root: &Secret32) -> Result<Wrapped, String> {
        self.with_session("seal", None, |Open { session, ciphers }| {
            if ciphers.is_empty() {
                return Err(format!("token `{}` has neither AES-GCM nor AES-CBC", excerpt(&self.token)));
            }
            let existing = self.find_key(session)?;
            let key = existing.map_or_else(|| self.generate_key(session), Ok)?;
            let wrapped = self.check_confined(session, key).and_then(|()| {
                cipher::wrap(session, key, ciphers, root)
                    .map_err(|why| format!("token `{}` cannot encrypt: {why}", excerpt(&self.token)))
            });
            if wrapped.is_err() && existing.is_none() {
                let _ = session.destroy_object(key);
            }
            wrapped
        })
    }

    fn unwrap_key(&self, wrapped: &Wrapped, data: Option<&Path>) -> Result<Secret32, String> {
        let refused = data.map(|directory| RefusedPins { directory, salt: wrapped.ciphertext() });
        self.with_session("unseal", refused.as_ref(), |Open { session, .. }| {
            let token = excerpt(&self.token);
            let label = excerpt(&self.key);
            let key = self.find_key(session)?.ok_or_else(|| format!("token `{token}` has no AES key `{label}`"))?;
            wrapped
                .open(session, key)
                .map_err(|why| format!("key `{label}` of token `{token}` does not decrypt this node's seal key: {why}"))
        })
    }
}

impl Pkcs11 {
    /// Runs `work` in a logged-in session. The module is loaded only for as long as `work` takes: a running node does
    /// not need the token.
    fn with_session<T>(
        &self,
        purpose: &str,
        refused: Option<&RefusedPins<'_>>,
        work: impl FnOnce(&Open) -> Result<T, String>,
    ) -> Result<T, String> {
        let module = self.load()?;
        let result = self.find_token(&module).and_then(|(slot, info)| {
            // Some tokens have no read-only sessions, and a write-protected one has no others.
            let session = module.open_rw_session(slot).or_else(|error| module.open_ro_session(slot).map_err(|_| error));
            let session = session.map_err(|error| self.failed("open a session", &error))?;
            self.log_in(&session, &info, purpose, refused)?;
            work(&Open { session, ciphers: Cipher::of(&module, slot) })
        });
        let _ = module.finalize();
        result
    }

    fn load(&self) -> Result<Module, String> {
        let failed = |why: String| format!("cannot load the PKCS#11 module {}: {why}", show_path(&self.module));
        let path = self.module.canonicalize().map_err(|error| failed(error.to_string()))?;
        // The configuration belongs to the node's user, who must not get root to run a library of theirs.
        if nix::unistd::getuid().is_root() && !path.ancestors().all(is_controlled_by_root) {
            return Err(failed("this command runs as root, and others can change that file".to_owned()));
        }
        let module = Module::new(path).map_err(|error| failed(describe(&error)))?;
        module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK)).map_err(|e| failed(describe(&e)))?;
        Ok(module)
    }

    fn find_token(&self, module: &Module) -> Result<(Slot, TokenInfo), String> {
        let slots = module.get_slots_with_token().map_err(|error| self.failed("be found", &error))?;
        // An unreadable card in another reader must not stop the node.
        let tokens = slots.into_iter().filter_map(|slot| Some((slot, module.get_token_info(slot).ok()?)));
        let tokens: Vec<_> = tokens.filter(|(_, info)| info.token_initialized()).collect();
        let mut matching = tokens.iter().filter(|(_, info)| info.label() == self.token);
        let label = excerpt(&self.token);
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
            (Some(token), None) => Ok(token.clone()),
        }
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
        let found = session.get_attributes(
            key,
            &[AttributeType::Sensitive, AttributeType::Extractable, AttributeType::NeverExtractable],
        );
        let found = found.map_err(|error| self.failed("describe its key", &error))?;
        let flaw = if !found.contains(&Attribute::Sensitive(true)) || !found.contains(&Attribute::Extractable(false)) {
            "can be read out of the token"
        } else if found.contains(&Attribute::NeverExtractable(false)) {
            "was imported or was once extractable, so a copy may exist"
        } else {
            return Ok(());
        };
        Err(format!("key `{}` {flaw}: name another, or a new one", excerpt(&self.key)))
    }

    fn failed(&self, action: &str, error: &Error) -> String {
        format!("token `{}` cannot {action}: {}", excerpt(&self.token), describe(error))
    }
}

/// Whether root owns a file or directory, and it is either sticky or not writable by group and others.
fn is_controlled_by_root(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.uid() == 0 && (found.mode() & 0o022 == 0 || found.mode() & 0o1000 != 0))
}

/// Describes a PKCS#11 error in one line. The `cryptoki` crate's own text for a return value is a paragraph.
fn describe(error: &Error) -> String {
    match error {
        Error::Pkcs11(value, function) => format!("C_{function:?} returned {value:?}"),
        other => other.to_string(),
    }
}
