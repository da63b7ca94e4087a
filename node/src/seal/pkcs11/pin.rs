//! Logs in to a token without using up its attempts.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use cryptoki::error::{Error, RvError};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::TokenInfo;
use cryptoki::types::RawAuthPin;
use symbolon_files::escape::excerpt;
use symbolon_files::output;
use symbolon_protocol::identity::tagged_hash;
use zeroize::Zeroizing;

use super::Pkcs11;
use crate::seal::files::read_private;

const MAX_PIN_BYTES: usize = 1024;
const MARKER_PREFIX: &str = "pin-refused.";

/// Remembers each PIN that the token refused, as an empty file. A supervisor may restart the node indefinitely, and
/// many tokens lock without warning.
pub(super) struct RefusedPins<'a> {
    pub(super) directory: &'a Path,
    pub(super) salt: &'a [u8],
}

impl RefusedPins<'_> {
    /// The path of the marker for a PIN. Its name has only 16 bits of a hash, since a wrong PIN may resemble the right
    /// one.
    fn marker(&self, pin: &[u8]) -> PathBuf {
        let hash = tagged_hash("symbolon/refused-pin/v1", &Zeroizing::new([self.salt, pin].concat()));
        let [first, second, ..] = *hash.as_bytes();
        self.directory.join(format!("{MARKER_PREFIX}{}", hex::encode([first, second])))
    }

    fn clear(&self) {
        let files = self.directory.read_dir().into_iter().flatten().flatten();
        for file in files.filter(|file| file.file_name().to_string_lossy().starts_with(MARKER_PREFIX)) {
            let _ = std::fs::remove_file(file.path());
        }
    }
}

impl Pkcs11 {
    pub(super) fn log_in(
        &self,
        session: &Session,
        token: &TokenInfo,
        purpose: &str,
        refused: Option<&RefusedPins<'_>>,
    ) -> Result<(), String> {
        let wrong = format!("wrong PIN for token `{}`", excerpt(&self.token));
        let has_pin_pad = self.pin_file.is_none() && token.protected_authentication_path();
        let pin = (!has_pin_pad).then(|| self.pin(purpose)).transpose()?;
        // Only a file repeats its PIN unattended.
        let marker =
            refused.filter(|_| self.pin_file.is_some()).zip(pin.as_ref()).map(|(refused, pin)| refused.marker(pin));
        if let Some(marker) = marker.as_ref().filter(|marker| marker.symlink_metadata().is_ok()) {
            return Err(format!(
                "{wrong}: it was refused before, and is not tried again because that could lock the token. Correct the \
                 PIN file, or remove {} to try once more",
                marker.display()
            ));
        }
        if let Some(Err(error)) = marker.as_deref().filter(|_| !std::io::stdin().is_terminal()).map(output::Output::new)
        {
            return Err(format!(
                "the PIN is not tried, because a refusal could not be recorded in the data directory ({error}): make it \
                 writable, or run this at a terminal"
            ));
        }
        let result = match pin {
            Some(pin) => session.login_with_raw(UserType::User, &RawAuthPin::new(Box::new(pin.to_vec()))),
            None => session.login(UserType::User, None),
        };
        match result {
            Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => {
                refused.inspect(|refused| refused.clear());
                Ok(())
            }
            Err(Error::Pkcs11(RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange, _)) => {
                Err(match marker.map(|marker| output::create_new(&marker, output::PUBLIC, &[])) {
                    None => wrong,
                    Some(Ok(())) => format!("{wrong}: it will not be tried again until the PIN file changes"),
                    Some(Err(error)) => format!(
                        "{wrong}, which cannot be recorded ({error}): stop restarting the node, or the token may lock"
                    ),
                })
            }
            Err(error) => Err(self.failed("log in", &error)),
        }
    }

    fn pin(&self, purpose: &str) -> Result<Zeroizing<Vec<u8>>, String> {
        let pin = match &self.pin_file {
            Some(file) => {
                read_private(file.existing()?, "PIN file", MAX_PIN_BYTES).map_err(|e| e.to_string())?.map(trimmed)
            }
            None => {
                let typed =
                    rpassword::prompt_password(format!("PIN of token `{}`, to {purpose}: ", excerpt(&self.token)));
                let typed =
                    typed.map_err(|e| format!("cannot read the PIN from the terminal ({e}): give a PIN file"))?;
                Some(Zeroizing::new(typed.into_bytes()))
            }
        };
        pin.filter(|pin| !pin.is_empty())
            .ok_or(format!("the PIN or its file is empty, or exceeds {MAX_PIN_BYTES} bytes"))
    }
}

/// Strips the byte order mark and whitespace that an editor may add to a PIN file. They would use up one of the token's
/// attempts.
fn trimmed(text: Zeroizing<Vec<u8>>) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&text).trim_ascii().to_vec())
}
