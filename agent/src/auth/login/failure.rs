//! The outcome of a login that opens no session.

use symbolon_client::Error;

use crate::base::metrics::Outcome;

/// Why a login failed. The broker has logged it, unless the source is over its limit.
pub(crate) enum Failure {
    Refused(String),
    /// The token has expired; a newer one may work.
    Expired(String),
    /// The credential is valid, but the request's parameters are not.
    Invalid(String),
    Limited,
    IssuerDown(Error),
    Unavailable(Error),
}

pub(in crate::auth) fn refused<T>(reason: impl Into<String>) -> Result<T, Failure> {
    Err(Failure::Refused(reason.into()))
}

impl Failure {
    pub(in crate::auth) const fn outcome(&self) -> Outcome {
        match self {
            Self::Refused(_) | Self::Expired(_) | Self::Invalid(_) | Self::Limited => Outcome::Refused,
            Self::IssuerDown(_) | Self::Unavailable(_) => Outcome::Failed,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Unavailable(error)
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(reason) | Self::Expired(reason) | Self::Invalid(reason) => f.write_str(reason),
            Self::Limited => f.write_str("too many failed logins from this address: wait a moment"),
            Self::IssuerDown(error) | Self::Unavailable(error) => f.write_str(error.message()),
        }
    }
}
