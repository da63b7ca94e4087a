//! The plain HTTP that nodes, the agent and `symbolon monitor` share: a metrics listener, its text format, and a
//! webhook's POST.

mod exposition;
mod histogram;
pub mod metrics;
pub mod post;
pub mod webhook;

pub use self::exposition::Exposition;
pub use self::histogram::{Histogram, LATENCY_MICROS};
