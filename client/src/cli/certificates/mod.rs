//! The certificate and token commands: `ssh-cert`, `x509`, `jwt` and `attest`.
//!
//! Each builds a document, has the cluster sign it through an [`issuer::Issuer`], and writes it in the form that its verifiers read.

pub(super) mod attest;
mod issuer;
mod json;
pub(super) mod jwt;
mod object;
mod read;
pub(super) mod ssh_cert;
pub(super) mod x509;
