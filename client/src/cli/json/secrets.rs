//! The documents of secrets.
