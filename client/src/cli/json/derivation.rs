//! The documents of derivation.
