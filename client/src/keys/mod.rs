//! Managing keys.
//!
//! - `show` reads them, `lookup` caches that, and `catalog` has their labels and aliases.
//! - `create`, `lifecycle`, `rules` and `shares` change them, and `degraded` does so while nodes are down.

pub mod catalog;
pub(crate) mod create;
pub mod degraded;
pub(crate) mod lifecycle;
pub(crate) mod lookup;
pub(crate) mod rules;
pub(crate) mod shares;
pub(crate) mod show;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
