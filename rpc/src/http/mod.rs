//! The plain HTTP that nodes and `symbolon monitor` share: a metrics listener, its text format, and a webhook's POST.

mod exposition;
pub mod metrics;
pub mod post;
pub mod webhook;

pub use self::exposition::Exposition;
