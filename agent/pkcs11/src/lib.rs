//! `libsymbolon_pkcs11.so`: a PKCS#11 2.40 module for the signing keys of a cluster (`docs/pkcs11.md`).
//!
//! It lives in other programs, so it has no identity, no threads and no open socket between calls. `symbolon-agent --pkcs11`
//! describes the objects, and the module stores, searches and copies them. Hashes and random numbers are its only own work.

mod agent;
#[expect(unsafe_code, reason = "the C interface")]
mod ffi;
mod info;
mod module;
mod objects;
mod operation;
mod process;
pub mod wire;

/// The error is the return value of the PKCS#11 function.
type Result<T = ()> = std::result::Result<T, cryptoki_sys::CK_RV>;
