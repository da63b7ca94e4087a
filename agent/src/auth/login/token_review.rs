//! Asks Kubernetes whether a token is still valid. Its signature does not show that its pod or account was deleted.

use serde_json::{Value, json};
use symbolon_client::Error;
use symbolon_client::oidc::Web;
use symbolon_files::escape::{self, excerpt};
use symbolon_files::secret::SecretFile;
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

use super::failure::Failure;
use super::issuers::bearer;
use crate::base::config::TokenReviewSettings;
use crate::base::exposure;

const API: &str = "authentication.k8s.io/v1";

/// A Kubernetes API server that reviews tokens.
pub(in crate::auth) struct Reviewer<'a> {
    pub(in crate::auth) url: &'a str,
    pub(in crate::auth) web: Web,
    /// The reviewer's own token. Without one, each token authenticates its own review.
    pub(in crate::auth) token_file: Option<&'a SecretFile>,
}

impl<'a> Reviewer<'a> {
    pub(super) fn of(settings: &'a TokenReviewSettings) -> Self {
        let web = Web { proxy: settings.proxy.clone(), ..Web::trusting(settings.ca_file.as_deref()) };
        Self { url: &settings.url, web, token_file: Some(&settings.token_file) }
    }

    /// The user that a token stands for. Without `audiences`, it must be one for the API server itself.
    pub(in crate::auth) async fn user(&self, token: &str, audiences: &[&str]) -> Result<Value, Failure> {
        let url = excerpt(self.url);
        let status = self.review(token, audiences).await.map_err(|error| {
            tracing::warn!("cannot have a token reviewed by {url}: {}", escape::line(error.message()));
            let message = "the agent cannot have the token reviewed: its log says why";
            Failure::IssuerDown(Error::new(ErrorCode::Unreachable, message))
        })?;
        // A server that ignores audiences confirms none.
        let confirmed = status.get("audiences").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        let has_audience = audiences.is_empty() || confirmed.iter().any(|one| audiences.iter().any(|own| one == own));
        if status.get("authenticated") == Some(&Value::Bool(true)) && has_audience {
            return Ok(status.get("user").cloned().unwrap_or_default());
        }
        if let Some(reason) = status.get("error").and_then(Value::as_str) {
            tracing::warn!("{url} has refused a token: {}", excerpt(&reason.replace(token, "")));
        }
        let reason = "Kubernetes no longer accepts the token: its pod or service account may be deleted, or it is for \
                      another audience";
        Err(Failure::Refused(reason.to_owned()))
    }

    async fn review(&self, token: &str, audiences: &[&str]) -> Result<Value, Error> {
        let authorization = self.token_file.map_or_else(|| Ok(Zeroizing::new(format!("Bearer {token}"))), bearer)?;
        let web = Web { authorization: Some(authorization), ..self.web.clone() };
        let url = format!("{}/apis/{API}/tokenreviews", self.url.trim_end_matches('/'));
        let request =
            json!({"apiVersion": API, "kind": "TokenReview", "spec": {"token": token, "audiences": audiences}});
        exposure::note_issuer(&url);
        let (code, answer) = web.call(&url, Some(("application/json", request.to_string()))).await?;
        let problem = match (code, answer.get("status"), self.token_file) {
            (200 | 201, Some(status), _) => return Ok(status.clone()),
            (200 | 201, None, _) => "the answer is not a TokenReview".to_owned(),
            (401, _, None) => return Ok(Value::Null),
            (403, _, None) => {
                "status 403: give the issuer a `token_file` with the cluster role system:auth-delegator".to_owned()
            }
            (401 | 403, ..) => format!("status {code}: `token_file` needs the cluster role system:auth-delegator"),
            _ => format!("status {code}"),
        };
        Err(Error::new(ErrorCode::Unreachable, problem))
    }
}
