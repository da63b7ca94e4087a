//! What commands of several groups use. It holds no command.
//!
//! Each command gets a [`context::Context`], reads its arguments with [`parse`] and its inputs with [`files`], claims its output
//! files in [`outputs`], and prints through [`out`]. [`json`] has the rules for all JSON views.

pub(super) mod accessor;
pub(super) mod clients;
pub(super) mod context;
pub(super) mod enforcement;
pub(super) mod files;
pub(super) mod holders;
pub(super) mod json;
pub(super) mod keys;
pub(super) mod lint;
pub(super) mod meter;
pub(super) mod ml_dsa;
pub(super) mod names;
pub(super) mod out;
pub(super) mod outputs;
pub(super) mod parse;
pub(super) mod post_quantum;
pub(super) mod runtime;
pub(super) mod seats;
pub(super) mod transfer;

pub(super) use symbolon_client::describe::{payload, rules};
