//! The cluster as a whole.
//!
//! `status`, `readiness`, `diagnosis` and `blame` read how it is. `members`, `upgrade`, `settings` and `time` change it.

pub(crate) mod blame;
pub(crate) mod diagnosis;
pub(crate) mod members;
pub(crate) mod readiness;
pub mod settings;
pub(crate) mod status;
pub(crate) mod time;
pub(crate) mod upgrade;
