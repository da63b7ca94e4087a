//! How a key may be used: its `policy`, its `earlier_versions`, the `controls` of a key that protects data, and its `classes`.

// In the order of their sections on the page of `Client`.
pub(crate) mod policy;

pub(crate) mod earlier_versions;

pub(crate) mod controls;

pub(crate) mod classes;
