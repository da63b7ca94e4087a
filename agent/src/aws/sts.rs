//! STS's `GetCallerIdentity`, from which tools learn their account. STS takes forms, and answers in XML.

use askama::filters::{Html, escape};
use symbolon_files::escape::excerpt;

use super::account::Account;
use super::{Error, Result};
use crate::backend::{Backend, random_uuid};
use crate::http::{self, ApiError as _, Request, Response};

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";

pub(super) fn is_used_by(request: &Request) -> bool {
    let is_form =
        request.header("content-type").is_some_and(|kind| kind.starts_with("application/x-www-form-urlencoded"));
    is_form && request.header("x-amz-target").is_none()
}

pub(super) fn handle(form: &[u8], account: Account<'_>, access_key: &str, backend: &Backend) -> Result<Response> {
    let action = form_urlencoded::parse(form).find(|(name, _)| name == "Action").unwrap_or_default().1;
    if action != "GetCallerIdentity" {
        let message = format!("of STS only GetCallerIdentity is supported, not `{}`", excerpt(&action));
        return Err(Error::new("InvalidAction", message));
    }
    let arn = account.iam_arn(&format!("user/{}", backend.client().identity()));
    let result = element("GetCallerIdentityResult", &[("Arn", &arn), ("UserId", access_key), ("Account", account.id)]);
    let metadata = element("ResponseMetadata", &[("RequestId", &random_uuid())]);
    Ok(document(200, "GetCallerIdentityResponse", &(result + &metadata)))
}

pub(super) fn error_response(error: &Error) -> Response {
    let (status, code) = match error.kind {
        "UnrecognizedClientException" => (403, "InvalidClientTokenId"),
        "InvalidSignatureException" => (403, "SignatureDoesNotMatch"),
        kind => (error.status, kind.trim_end_matches("Exception")),
    };
    let side = if status < 500 { "Sender" } else { "Receiver" };
    document(
        status,
        "ErrorResponse",
        &element("Error", &[("Type", side), ("Code", code), ("Message", error.message())]),
    )
}

/// An element whose children hold text.
fn element(name: &str, children: &[(&str, &str)]) -> String {
    let child = |(name, text): &(&str, &str)| {
        let Ok(text) = escape(text, Html);
        format!("<{name}>{text}</{name}>")
    };
    format!("<{name}>{}</{name}>", children.iter().map(child).collect::<String>())
}

fn document(status: u16, root: &str, content: &str) -> Response {
    http::respond(status, "text/xml", format!(r#"<{root} xmlns="{NAMESPACE}">{content}</{root}>"#))
}
