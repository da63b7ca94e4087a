//! The cluster itself: members, settings, state version and time.

pub mod clock;
pub mod links;
pub mod members;
pub(crate) mod settings;
pub(crate) mod strict;
pub(crate) mod upgrade;
