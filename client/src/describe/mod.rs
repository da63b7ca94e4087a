//! Requests, rules, reports and times in words, so that the command line and the console say the same. Any release may change this module.
//!
//! `proposal` is what an approver reads. It is made of `request` and `data`, which say what a command does, and `side_effects`.

pub mod compliance;
mod csv;
mod data;
pub mod names;
pub mod payload;
pub mod proposal;
pub mod question;
mod request;
pub mod rights;
pub mod rules;
pub mod secret;
pub mod side_effects;
pub mod time;
pub mod uses;

pub use self::request::credential;
