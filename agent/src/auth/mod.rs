//! Who a caller is: credentials from files, logins, and the tokens of sessions.
//!
//! [`credentials::Credentials`] maps each of them to the identity that the call is then made with.

mod aws_file;
pub(crate) mod credentials;
pub(crate) mod login;
pub(crate) mod sessions;
mod token_file;
