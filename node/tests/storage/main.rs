//! The node's storage on RocksDB.
#![cfg(feature = "rocksdb")]
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod blames;
mod damage;
mod raft_storage;
mod store;
