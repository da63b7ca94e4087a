//! Who has signed a request: an access key from a file, or a session's.

use std::sync::Arc;

use symbolon_client::logins::Session;

use super::error::{Error, Result};
use super::sigv4;
use crate::auth::credentials::Credentials;
use crate::auth::sessions::Purpose;
use crate::backend::Backend;
use crate::base::audit;
use crate::http::Request;

/// What the access key id of a session starts with. The account follows, so that the agent need not remember it.
pub(super) const TEMPORARY: &str = "ASIA";
pub(super) const ACCOUNT_DIGITS: usize = 12;

/// The keys that a signature must verify under. The request is not authenticated until it does.
pub(super) struct Signer {
    pub(super) credentials: aws_credential_types::Credentials,
    pub(super) account: String,
    pub(super) backend: Arc<Backend>,
    pub(super) session: Option<Session>,
}

impl Signer {
    pub(super) async fn of(all: &Credentials, request: &Request, access_key: &str) -> Result<Self> {
        let unknown = || Error::new("UnrecognizedClientException", "the access key or its session token is not known");
        if let Some((key, backend)) = all.by_access_key(access_key) {
            audit::note(|entry| entry.accessor = Some(access_key.to_owned()));
            let credentials = key.credentials.clone();
            let account = key.account().to_owned();
            let signer = Self { credentials, account, backend: Arc::clone(backend), session: None };
            return sigv4::has_session_token(request, &signer.credentials).then_some(signer).ok_or_else(unknown);
        }
        let account = access_key.strip_prefix(TEMPORARY).and_then(|rest| rest.get(..ACCOUNT_DIGITS));
        let (account, token) = account.zip(request.header("x-amz-security-token")).ok_or_else(unknown)?;
        let bearer = all.by_session(Purpose::Aws, token).await?.ok_or_else(unknown)?;
        let secret = bearer.minter.secret_access_key(token, access_key);
        Ok(Self {
            credentials: aws_credential_types::Credentials::new(
                access_key,
                secret.as_str(),
                Some(token.to_owned()),
                None,
                "session",
            ),
            account: account.to_owned(),
            backend: bearer.backend,
            session: bearer.session,
        })
    }
}
