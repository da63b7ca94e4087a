//! Records that release 0.3.0 introduced.

pub(crate) mod backup;
mod certificate;
pub(crate) mod rsa;
