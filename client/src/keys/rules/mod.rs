//! How a key may be used: its `policy`, its `earlier_versions`, the `controls` of a key that protects data, and its `classes`.

pub(crate) mod classes;
pub(crate) mod controls;
pub(crate) mod earlier_versions;
pub(crate) mod policy;
