//! The documents of encryption.
