//! Setting up a client: its configuration, the flags, variables and profiles that name its files, and a second factor.
//! `bootstrap` gets these files on a machine that knows only a node's address and the cluster id.

pub mod bootstrap;
pub(crate) mod config;
pub mod connection;
pub mod factor;
pub mod profiles;
