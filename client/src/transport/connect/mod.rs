//! What a client is made from: its configuration, the flags, variables and profiles that name the files, and a second factor.
//! `bootstrap` gets these files on a machine that knows only a node's address and the cluster id.

pub mod bootstrap;
pub(crate) mod config;
pub mod connection;
pub mod factor;
pub mod profiles;
