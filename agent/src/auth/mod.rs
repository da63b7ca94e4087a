//! Who a caller is: credentials from files, logins, and the tokens of sessions.
//!
//! [`credentials::Credentials`] maps each of them to the identity that the call is then made with. A
//! [`delegator`] narrows its own rights with [`acl`] policies, for tokens that it creates or that log in by its [`methods`].

pub(crate) mod acl;
mod aws_file;
pub(crate) mod credentials;
pub(crate) mod delegator;
pub(crate) mod login;
pub(crate) mod methods;
mod revised;
pub(crate) mod sessions;
mod token_file;
