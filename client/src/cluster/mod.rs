//! The cluster as a whole.
//!
//! `status`, `readiness`, `diagnosis` and `blame` read how it is. `members`, `upgrade`, `settings` and `time` change it.

// In the order of their sections on the page of `Client`.
pub(crate) mod status;

pub(crate) mod readiness;

pub(crate) mod diagnosis;

pub(crate) mod blame;
pub(crate) mod members;
pub mod settings;
mod strictness;
pub(crate) mod time;
pub(crate) mod upgrade;
