//! Released encodings, and their conversions to and from the [model](crate::model).
//!
//! Released types cannot grow, so later features are encoded in id markers, extra words and reserved values. Only this
//! folder knows those encodings. Nothing that a release stored or sent may change here.

mod change;
mod key_id;
pub mod schema;
pub(crate) mod v1;
pub(crate) mod v2;
pub(crate) mod v3;
pub(crate) mod v5;
pub(crate) mod words;

/// The highest state version that this release supports.
pub const STATE_VERSION: u32 = 5;

/// The state version before the start certificate is applied, which may raise it.
pub const FIRST_STATE_VERSION: u32 = 1;
