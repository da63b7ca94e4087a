//! The access commands: `connect`, `identity`, `profile`, `client`, `group`, `policy` and `approval`.
//!
//! The other files serve every command that changes access or waits for approvals, in later groups too.

pub(super) mod approval;
pub(super) mod approvers;
pub(super) mod change;
pub(super) mod client;
pub(super) mod connect;
pub(super) mod exact;
pub(super) mod group;
pub(super) mod identity;
mod json;
pub(super) mod policy;
pub(super) mod profile;
pub(super) mod side_effects;
pub(super) mod tenancy;
