//! How the module, its slots and its tokens describe themselves.

#[allow(clippy::wildcard_imports, reason = "the names of the standard")]
use cryptoki_sys::*;

use crate::module::{MAX_SESSIONS, Slot};

pub(crate) const CRYPTOKI: CK_VERSION = CK_VERSION { major: 2, minor: 40 };
const MAKER: &str = "Symbolon";

/// A text field, padded with blanks.
fn padded<const N: usize>(text: &str) -> [u8; N] {
    std::array::from_fn(|at| text.as_bytes().get(at).copied().unwrap_or(b' '))
}

fn release() -> CK_VERSION {
    let [major, minor] =
        [env!("CARGO_PKG_VERSION_MAJOR"), env!("CARGO_PKG_VERSION_MINOR")].map(|part| part.parse().unwrap_or(0));
    CK_VERSION { major, minor }
}

pub(crate) fn module_info() -> CK_INFO {
    CK_INFO {
        cryptokiVersion: CRYPTOKI,
        manufacturerID: padded(MAKER),
        flags: 0,
        libraryDescription: padded("Symbolon threshold keys"),
        libraryVersion: release(),
    }
}

pub(crate) fn slot_info(token: Option<&Slot>) -> CK_SLOT_INFO {
    let description = token.map_or_else(
        || format!("{MAKER}: no keys, or the agent does not answer"),
        |token| format!("{MAKER} {} keys", token.label),
    );
    CK_SLOT_INFO {
        slotDescription: padded(&description),
        manufacturerID: padded(MAKER),
        flags: token.map_or(CKF_REMOVABLE_DEVICE, |_| CKF_TOKEN_PRESENT),
        hardwareVersion: release(),
        firmwareVersion: release(),
    }
}

/// OpenSSL's provider gives session keys only to a token that says it has a login. Other programs would ask for a PIN.
fn announces_login() -> bool {
    std::env::var_os("SYMBOLON_PKCS11_ANNOUNCE_LOGIN").is_some_and(|value| value == "1")
}

pub(crate) fn token_info(slot: CK_SLOT_ID, token: &Slot) -> CK_TOKEN_INFO {
    CK_TOKEN_INFO {
        label: padded(&token.label),
        manufacturerID: padded(MAKER),
        model: padded("symbolon-agent"),
        serialNumber: padded(&slot.to_string()),
        flags: CKF_TOKEN_INITIALIZED
            | CKF_USER_PIN_INITIALIZED
            | CKF_RNG
            | if token.is_writable() { 0 } else { CKF_WRITE_PROTECTED }
            | if announces_login() { CKF_LOGIN_REQUIRED } else { 0 },
        ulMaxSessionCount: MAX_SESSIONS,
        ulSessionCount: CK_UNAVAILABLE_INFORMATION,
        ulMaxRwSessionCount: MAX_SESSIONS,
        ulRwSessionCount: CK_UNAVAILABLE_INFORMATION,
        ulMaxPinLen: 255,
        ulMinPinLen: 0,
        ulTotalPublicMemory: CK_UNAVAILABLE_INFORMATION,
        ulFreePublicMemory: CK_UNAVAILABLE_INFORMATION,
        ulTotalPrivateMemory: CK_UNAVAILABLE_INFORMATION,
        ulFreePrivateMemory: CK_UNAVAILABLE_INFORMATION,
        hardwareVersion: release(),
        firmwareVersion: release(),
        utcTime: padded(""),
    }
}
