//! Asks Kubernetes whether a token is still valid. Its signature does not show that its pod or account was deleted.

use serde_json::{Value, json};
use symbolon_client::Error;
use symbolon_client::oidc::Web;
use symbolon_files::escape::{self, excerpt};
use symbolon_protocol::error::ErrorCode;

use super::failure::Failure;
use super::issuers::bearer;
use crate::base::config::TokenReviewSettings;

const API: &str = "authentication.k8s.io/v1";

/// To be called only with a token that is otherwise accepted, so that strangers cause no requests.
pub(super) async fn check(settings: &TokenReviewSettings, token: &str, audience: &str) -> Result<(), Failure> {
    let status = review(settings, token, audience).await.map_err(|error| {
        tracing::warn!("cannot have a token reviewed by {}: {}", excerpt(&settings.url), escape::line(error.message()));
        Failure::IssuerDown(Error::new(
            ErrorCode::Unreachable,
            "the agent cannot have the token reviewed: its log says why",
        ))
    })?;
    if status.get("authenticated") == Some(&Value::Bool(true)) {
        return Ok(());
    }
    if let Some(reason) = status.get("error").and_then(Value::as_str) {
        tracing::warn!("{} has refused a token: {}", excerpt(&settings.url), excerpt(&reason.replace(token, "")));
    }
    Err(Failure::Refused(
        "Kubernetes no longer accepts the token: its pod or service account may be deleted".to_owned(),
    ))
}

async fn review(settings: &TokenReviewSettings, token: &str, audience: &str) -> Result<Value, Error> {
    let mut web = Web::trusting(settings.ca_file.as_deref());
    web.authorization = Some(bearer(&settings.token_file)?);
    let url = format!("{}/apis/{API}/tokenreviews", settings.url.trim_end_matches('/'));
    let request = json!({"apiVersion": API, "kind": "TokenReview", "spec": {"token": token, "audiences": [audience]}});
    let (code, answer) = web.call(&url, Some(("application/json", request.to_string()))).await?;
    let problem = match (code, answer.get("status")) {
        (200 | 201, Some(status)) => return Ok(status.clone()),
        (200 | 201, None) => "the answer is no TokenReview".to_owned(),
        (401 | 403, _) => format!("status {code}: `token_file` needs the cluster role system:auth-delegator"),
        _ => format!("status {code}"),
    };
    Err(Error::new(ErrorCode::Unreachable, problem))
}
