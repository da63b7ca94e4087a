//! Why a file's private key cannot be imported, and what to do about it.

use symbolon_protocol::error::ErrorCode;

use crate::base::error::Error;

pub(super) fn invalid(message: &str, hint: &str) -> Error {
    Error::new(ErrorCode::InvalidArgument, message).with_hint(hint)
}

pub(super) fn public_key() -> Error {
    invalid("it is a public key", "name the private half, usually the same file name without .pub")
}

pub(super) fn several_keys() -> Error {
    invalid("it holds several private keys", "put the one to import into a file of its own")
}

pub(super) fn unsupported(algorithm: &str) -> Error {
    Error::new(ErrorCode::Unsupported, format!("its algorithm, {algorithm}, is not supported"))
        .with_hint("Ed25519, P-256, secp256k1 and RSA keys of 2048 to 4096 bits can be imported")
}

pub(super) fn weak(why: &str) -> Error {
    invalid(&format!("the key is weak: {why}"), "replace it with `symbolon key create`")
}

pub(super) fn damaged(what: &str) -> Error {
    invalid(&format!("the key is damaged: {what}"), "use an intact copy of the file")
}

pub(super) fn out_of_range() -> Error {
    damaged("its secret is 0 or not below the order of its curve")
}

pub(super) fn mismatch() -> Error {
    damaged("its public key does not belong to its private key")
}

const REWRITE: &str = "rewrite a copy: openssl pkey -in FILE -aes256 -out COPY";

pub(super) fn unreadable() -> Error {
    invalid("the key is damaged, or its encoding is not supported", REWRITE)
}

pub(super) fn unsupported_cipher() -> Error {
    invalid("the key is encrypted in an unsupported way", REWRITE)
}

/// OpenSSL fails with this option for any other kind of key.
pub(super) fn unnamed_curve() -> Error {
    invalid(
        "the key has explicit curve parameters instead of a named curve, or is damaged",
        "rewrite a copy: openssl pkey -in FILE -ec_param_enc named_curve -aes256 -out COPY",
    )
}

pub(super) fn wrong_passphrase() -> Error {
    invalid("the passphrase is wrong, or the file is damaged", "try again; spaces at either end of a passphrase count")
}
