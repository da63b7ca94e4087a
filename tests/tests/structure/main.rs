//! Checks of the workspace's source text.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod bindings;
mod client_reference;
mod layers;
mod parameters;
mod reviewers_guide;
