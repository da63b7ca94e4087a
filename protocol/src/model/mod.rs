//! The typed model: suites, key kinds, lifecycle states, payload rules and changes.

pub(crate) mod actor;
pub(crate) mod change;
pub(crate) mod class;
pub(crate) mod client_status;
pub(crate) mod delegation;
pub(crate) mod deletion;
pub(crate) mod earlier;
pub(crate) mod electorate;
pub(crate) mod event_kind;
pub mod kind;
pub mod lifecycle;
pub(crate) mod login;
pub(crate) mod mount;
pub(crate) mod origin;
pub(crate) mod payload;
pub(crate) mod pieces;
pub(crate) mod public_shares;
pub mod purpose;
pub(crate) mod roster;
pub(crate) mod seats;
pub(crate) mod secret;
pub(crate) mod settings;
pub mod suite;
pub(crate) mod tenant;
