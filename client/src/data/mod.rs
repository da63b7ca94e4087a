//! Protecting data. Plaintexts and derived keys exist only in this process.
//!
//! - `evaluation` is the exchange with the holders, on which all the others build.
//! - `encryption`, `datakey` and `file` encrypt values, data keys and streams. `wrapped` is how the latter two store their key, and
//!   `rewrap` moves it to another version.
//! - `secrets` stores values in the cluster, `derivation` makes keys and MACs, and `agreement` opens what outsiders encrypted.

pub(crate) mod evaluation;
pub mod wrapped;

// In the order of their sections on the page of `Client`.
pub mod encryption;

pub mod datakey;
pub mod file;
pub mod secrets;

pub mod derivation;

pub mod agreement;
pub mod rewrap;
