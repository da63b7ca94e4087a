//! The servers that the agent's configuration lets one owner name. The agent sends its secrets to no other server.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use hyper::Uri;
use symbolon_client::Error;
use symbolon_client::oidc::origin;
use symbolon_files::escape::excerpt;
use symbolon_files::input::{SMALL_BYTES, read_text};
use symbolon_protocol::error::ErrorCode;

use crate::auth::login::issuers::Issuer;
use crate::base::config::IssuerSettings;
use crate::base::pem::stored_blocks;

/// The most issuers whose keys are cached.
const KEPT: usize = 1024;

/// How an auth mount names a server.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Named {
    pub(super) url: String,
    pub(super) kind: UrlKind,
    /// The mount's CA certificates. This and `client_id` are empty if the mount gives none.
    pub(super) ca_pem: String,
    pub(super) client_id: String,
}

/// What the URL in an auth mount's configuration points to.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum UrlKind {
    /// An OIDC issuer or a Kubernetes API server.
    Server,
    /// A JSON Web Key Set.
    KeySet,
}

impl Named {
    /// Whether an entry of the agent's configuration allows this server and client id.
    fn is_allowed_by(&self, entry: &IssuerSettings) -> bool {
        let allows_url = self.has_url(&entry.url)
            || (self.kind == UrlKind::KeySet && entry.keys_url.as_ref().is_some_and(|url| self.has_url(url)));
        allows_url && (self.client_id.is_empty() || entry.client_id.as_ref().is_none_or(|own| *own == self.client_id))
    }

    fn has_url(&self, url: &str) -> bool {
        spelling(url).is_some_and(|url| Some(url) == spelling(&self.url))
    }
}

pub(crate) struct Servers {
    allowed: Vec<IssuerSettings>,
    issuers: Mutex<HashMap<Named, Arc<Issuer>>>,
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidArgument, message)
}

/// A URL in canonical form. One with a fragment is refused, because that would cut off the path that a call appends.
fn spelling(url: &str) -> Option<String> {
    let uri = url.parse::<Uri>().ok().filter(|_| !url.contains('#'))?;
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Some(format!("{}{}{query}", origin(url)?, uri.path().trim_end_matches('/')))
}

fn certificates(text: &str) -> Vec<Vec<u8>> {
    stored_blocks(text).into_iter().map(pem::Pem::into_contents).collect()
}

impl Servers {
    pub(super) fn new(allowed: Vec<IssuerSettings>) -> Result<Self, Error> {
        allowed.iter().try_for_each(Issuer::check)?;
        Ok(Self { allowed, issuers: Mutex::default() })
    }

    /// How to reach a server, if the configuration allows it.
    pub(super) fn settings(&self, named: &Named) -> Result<IssuerSettings, Error> {
        let allowing = self.allowed.iter().filter(|entry| named.is_allowed_by(entry));
        let entry = allowing.min_by_key(|entry| entry.client_id.is_none()).ok_or_else(|| {
            let url = excerpt(&named.url);
            invalid(format!(
                "this owner may not use {url}: add a [[client.issuer]] for it to the agent's configuration"
            ))
        })?;
        let mut settings = IssuerSettings { ca_pem: ca_pem(entry, &named.ca_pem)?, ..entry.clone() };
        if settings.ca_pem.is_some() {
            settings.ca_file = None;
        }
        match named.kind {
            UrlKind::KeySet => settings.keys_url = Some(named.url.clone()),
            UrlKind::Server => settings.url.clone_from(&named.url),
        }
        Ok(settings)
    }

    pub(super) fn issuer(&self, named: &Named) -> Result<Arc<Issuer>, Error> {
        let issuers = || self.issuers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = issuers().get(named) {
            return Ok(Arc::clone(known));
        }
        let issuer = Issuer::new(self.settings(named)?);
        let mut issuers = issuers();
        if issuers.len() >= KEPT {
            issuers.clear();
        }
        Ok(Arc::clone(issuers.entry(named.clone()).or_insert(issuer)))
    }
}

/// The CA certificates of a mount, if it gives any. A mount may choose among those in the agent's configuration. It may
/// not replace them, nor the system's if a secret is sent: with its own CA, an owner could pose as the server.
fn ca_pem(entry: &IssuerSettings, given: &str) -> Result<Option<String>, Error> {
    let chosen = certificates(given);
    let is_allowed = match &entry.ca_file {
        _ if given.is_empty() => return Ok(None),
        _ if chosen.is_empty() => return Err(invalid("the CA certificate is not in PEM")),
        Some(path) => {
            let own = certificates(&read_text(path, SMALL_BYTES).map_err(|error| Error::file("read", path, &error))?);
            chosen.iter().all(|one| own.contains(one))
        }
        None => entry.token_file.is_none() && entry.client_secret_file.is_none(),
    };
    if !is_allowed {
        return Err(invalid(
            "this CA certificate is not in the `ca_file` of the agent's [[client.issuer]] for the server",
        ));
    }
    // Another parser might find other certificates in the same text.
    Ok(Some(chosen.into_iter().map(|der| pem::encode(&pem::Pem::new("CERTIFICATE", der))).collect()))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::base::pem::Content;
    use crate::base::pem::tests::sample;

    #[test]
    fn only_the_certificates_that_were_checked_are_trusted() {
        let [checked, hidden] = [(); 2].map(|()| sample(Content::Certificates));
        let in_headers = hidden.replacen('\n', "\nA: b\n\n", 1);
        let trusted = ca_pem(&IssuerSettings::default(), &format!("x{checked}{in_headers}")).unwrap().unwrap();
        assert_eq!(pem::parse_many(trusted).unwrap(), [pem::parse(checked).unwrap()]);
    }
}
