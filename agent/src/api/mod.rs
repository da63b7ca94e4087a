//! The protocols of existing tools, one module each. None uses another: what they share is in the layers below.
//!
//! [`vault`], [`aws`], [`gcp`] and [`console`] are served over HTTP, [`kubernetes`], [`ssh`] and [`pkcs11`] on Unix sockets, and
//! [`tls`] is a proxy.

pub(crate) mod aws;
pub(crate) mod console;
pub(crate) mod gcp;
pub(crate) mod kubernetes;
pub(crate) mod pkcs11;
pub(crate) mod ssh;
pub(crate) mod tls;
pub(crate) mod vault;
