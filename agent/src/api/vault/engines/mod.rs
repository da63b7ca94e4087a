//! The engines that hand out short-lived credentials: PKI, SSH and database (`docs/spec/engines.md`).
//!
//! A caller needs a right to a role, and none to the CA's key or the database's password. The cluster confirms that right, and
//! the agent then acts with an identity of its own. Settings are written with the caller's identity, and read from a majority
//! of the voters.

pub(super) mod authority;
pub(super) mod catalog;
pub(crate) mod database;
pub(super) mod default_key;
pub(super) mod error;
pub(super) mod lifetimes;
pub(super) mod mounted;
pub(super) mod outcome;
pub(super) mod pki;
mod setback;
pub(super) mod settings;
pub(super) mod ssh;
pub(crate) mod state;
