//! The codec, identifiers, limits, errors, identities and table access that everything else builds on.

pub mod certainty;
pub(crate) mod collect;
pub mod date;
pub(crate) mod duration;
pub mod error;
pub mod id;
pub mod identity;
pub(crate) mod key_tables;
pub mod limits;
pub(crate) mod memo;
pub(crate) mod party_set;
pub(crate) mod required_version;
pub mod step;
pub mod table;
pub mod wire;
