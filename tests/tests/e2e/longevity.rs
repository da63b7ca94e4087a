//! longevity
