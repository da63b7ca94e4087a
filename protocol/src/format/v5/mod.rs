//! Formats that state version 5 adds.

pub(crate) mod certificate;
