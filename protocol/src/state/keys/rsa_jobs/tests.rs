//! The queue of RSA key generations.
