//! The Symbolon node: it replicates the cluster's state with Raft, holds key shares, and serves clients and peers.
//!
//! - [`core`]: what a node does, over any runtime, transport, store and clock.
//! - [`store`]: where it keeps things. [`seal`]: how shares rest. [`harden`]: what the process gives up at start.
//! - [`link`]: the streams to the peers. [`serve`]: what clients and operators ask. [`metrics`]: what is counted.
//! - [`webhook`]: events that are sent to others.
//! - [`host`]: what the machine gives the process. [`sched`]: how soon its threads run. [`ports`]: whether others reach it.
//! - [`config`], [`setup`], [`daemon`]: the program symbolond around it; `examine`, [`split`]: the store of a
//!   node that does not run.
#![recursion_limit = "256"]

pub use symbolon_files::account;

pub mod config;
pub mod core;
pub mod harden;
pub mod host;
pub mod link;
pub mod metrics;
pub mod ports;
pub mod sched;
pub mod seal;
pub mod serve;
pub mod setup;
pub mod store;
pub mod webhook;

#[cfg(feature = "rocksdb")]
pub mod daemon;
#[cfg(feature = "rocksdb")]
mod examine;
#[cfg(feature = "rocksdb")]
pub mod join;
#[cfg(feature = "rocksdb")]
mod load;
#[cfg(feature = "rocksdb")]
pub mod split;
