//! `symbolon sign` and `verify`, and the option that chooses an RSA scheme.

mod json;
pub(super) mod rsa;
pub(super) mod sign;
pub(super) mod verify;
