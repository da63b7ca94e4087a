//! What every handler works with.

use super::error::{Error, Result};
use super::guard::Permit;
use crate::backend::{Backend, Writes};
use crate::base::fields::Fields;
use crate::engines::mounted::Mounted;
use crate::engines::state::Engines;
use crate::http::Request;

const NO_IDENTITY: &str =
    "this agent has no identity for the PKI, SSH and database engines: set `identity` under [engines]";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Read,
    List,
    Write,
    Patch,
    Delete,
}

impl Verb {
    pub(super) fn of(request: &Request, query: &Fields) -> Result<Self> {
        Ok(match request.method() {
            "GET" if query.flag("list")? == Some(true) => Self::List,
            "GET" | "HEAD" => Self::Read,
            "LIST" => Self::List,
            "POST" | "PUT" => Self::Write,
            "PATCH" => Self::Patch,
            "DELETE" => Self::Delete,
            _ => return Err(Error::unsupported_operation()),
        })
    }

    /// What policies call it.
    pub(super) const fn capability(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
        }
    }
}

/// An authenticated request.
pub(super) struct Call<'a> {
    pub(super) backend: &'a Backend,
    pub(super) engines: Option<&'a Engines>,
    pub(super) verb: Verb,
    /// Of the body, or for a read of the query.
    pub(super) fields: Fields,
    /// For a delegated session.
    pub(super) permit: Option<Permit<'a>>,
    /// Whether the token is an owner's, or delegated by one.
    pub(super) has_owner: bool,
}

impl Call<'_> {
    /// This call, as a PKI, SSH or database engine at `mount` sees it.
    pub(super) async fn in_mount(&self, mount: &str) -> Result<Mounted<'_>> {
        let engines = self.engines.ok_or_else(|| Error::bad(NO_IDENTITY))?;
        let delegated = self.permit.map(|permit| permit.writes);
        Ok(Mounted { delegated, ..Mounted::new(engines, self.backend, &self.fields, mount).await? })
    }

    pub(super) fn writes(&self) -> Writes {
        self.permit.map_or(Writes::Both, |permit| permit.writes)
    }
}
