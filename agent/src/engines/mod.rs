//! The engines that hand out short-lived credentials: PKI, SSH and database (`docs/spec/engines.md`).
//!
//! A caller needs a right to a role, and none to the CA's key or the database's password. The cluster confirms that right, and
//! the agent then acts with an identity of its own. Settings are written with the caller's identity, and read from a majority
//! of the voters.
//!
//! A call is a function of a [`mounted::Mounted`]. What has no caller to authorise, such as a public certificate or the sweeper,
//! takes the [`state::Engines`]. Nothing here knows HTTP: the Vault API has the paths, the replies and the status codes.

pub(crate) mod authority;
mod backoff;
pub(crate) mod ca_keys;
pub(crate) mod catalog;
pub(crate) mod database;
pub(crate) mod default_key;
pub(crate) mod error;
pub(crate) mod lifetimes;
pub(crate) mod mounted;
pub(crate) mod outcome;
pub(crate) mod pki;
pub(crate) mod settings;
pub(crate) mod ssh;
pub(crate) mod state;
pub(crate) mod survey;
