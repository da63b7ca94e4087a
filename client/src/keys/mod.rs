//! Managing keys.
//!
//! - `show` reads them, `lookup` caches that, and `catalog` has their labels and aliases.
//! - `create`, `lifecycle`, `rules` and `shares` change them, and `degraded` does so while nodes are down.

pub(crate) mod lookup;

// In the order of their sections on the page of `Client`.
pub(crate) mod show;

pub mod catalog;
pub(crate) mod create;
pub(crate) mod lifecycle;
pub(crate) mod rules;
pub(crate) mod shares;

pub mod degraded;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
