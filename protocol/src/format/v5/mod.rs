//! Formats that state version 5 adds.

pub(crate) mod certificate;
pub(crate) mod enrolment;
mod ml_dsa;
pub(crate) mod statement;
pub(crate) mod strictness;
pub(crate) mod switch;
pub(crate) mod vouched;
