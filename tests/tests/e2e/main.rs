//! End-to-end tests over real processes. They share one executable, so that clusters run side by side.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

mod approval;
mod audit;
mod byzantine;
mod ceremony;
mod cli;
mod disk;
mod dkg_crash;
mod docker;
mod events;
mod freshness;
mod frozen;
mod guides;
mod inputs;
mod issue;
mod lifecycle;
mod load;
mod membership;
mod network;
mod operator;
mod outputs;
mod payload;
mod policy;
mod refusals;
mod released;
mod restart;
mod rules;
mod second_factor;
mod shares;
mod split;
mod ssh;
mod startup;
mod story;
mod tour;
