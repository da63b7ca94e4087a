//! Protecting data. Plaintexts and derived keys exist only in this process.
//!
//! - `evaluation` is the exchange with the holders, on which all the others build.
//! - `encryption`, `datakey` and `file` encrypt values, data keys and streams. `wrapped` is how the latter two store their key, and
//!   `rewrap` moves it to another version.
//! - `secrets` stores values in the cluster, `derivation` makes keys and MACs, and `agreement` opens what outsiders encrypted.

pub mod agreement;
pub mod datakey;
pub mod derivation;
pub mod encryption;
pub(crate) mod evaluation;
pub mod file;
pub mod rewrap;
pub mod secrets;
pub mod wrapped;
