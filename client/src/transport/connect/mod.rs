//! What a client is made from: its configuration, the flags, variables and profiles that name the files, and a second factor.

pub(crate) mod config;
pub mod connection;
pub mod factor;
pub mod profiles;
