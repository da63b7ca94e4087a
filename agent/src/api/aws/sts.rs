//! STS: `AssumeRoleWithWebIdentity`, which is a login, and `GetCallerIdentity`. It takes forms, and answers in XML.

use std::time::Duration;

use askama::filters::{Html, escape};
use symbolon_client::logins::SessionKey;
use symbolon_client::{millis, now_ms};
use symbolon_files::escape::excerpt;
use symbolon_protocol::date::rfc3339;

use super::account::Account;
use super::error::{Error, Result, invalid};
use super::signer::{ACCOUNT_DIGITS, Signer, TEMPORARY};
use crate::auth::credentials::Credentials;
use crate::auth::login::{DURATIONS_S, Login, NO_BROKER, Nonce, WebIdentity};
use crate::auth::sessions::Purpose;
use crate::base::audit;
use crate::base::fields::{Fields, Malformed};
use crate::base::parameters::{Admitted, Table, sts};
use crate::base::random::random_uuid;
use crate::http::{self, Request, Response};

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";
const ASSUME_ROLE: &str = "AssumeRoleWithWebIdentity";
const FORM_BYTES: usize = 48 * 1024;

pub(super) fn is_used_by(request: &Request) -> bool {
    let is_form =
        request.header("content-type").is_some_and(|kind| kind.starts_with("application/x-www-form-urlencoded"));
    (is_form || request.query().get("Action").is_some()) && request.header("x-amz-target").is_none()
}

/// The parameters of the query and the form together.
fn parameters(request: &Request, form: &[u8]) -> Result<Fields> {
    let all = [request.uri().query().unwrap_or_default().as_bytes(), form].join(&b'&');
    let fields = Fields::of_form(&all);
    // One of two values would be dropped.
    if form_urlencoded::parse(&all).count() != fields.names().count() {
        return invalid("a parameter is given twice");
    }
    audit::note(|entry| entry.operation = fields.text("Action").ok().flatten().map(str::to_owned));
    Ok(fields)
}

fn admit(table: &Table, fields: Fields) -> Result<Admitted> {
    let admitted = table.admit(fields).or_else(|refusal| invalid(Malformed::from(refusal).0))?;
    // It has chosen the table.
    admitted.fields.text("Action")?;
    Ok(admitted)
}

/// A signed call.
pub(super) async fn handle(
    credentials: &Credentials,
    request: &Request,
    form: &[u8],
    (account, signer): (Account<'_>, &Signer),
) -> Result<Response> {
    let fields = parameters(request, form)?;
    match fields.text("Action")?.unwrap_or_default() {
        "GetCallerIdentity" => {
            admit(&sts::GET_CALLER_IDENTITY, fields)?.finish();
            Ok(caller_identity(account, signer))
        }
        ASSUME_ROLE => log_in(credentials, request, fields).await,
        other => {
            let message =
                format!("of STS only GetCallerIdentity and {ASSUME_ROLE} are supported, not `{}`", excerpt(other));
            Err(Error::new("InvalidAction", message))
        }
    }
}

fn caller_identity(account: Account<'_>, signer: &Signer) -> Response {
    let identity = signer.backend.client().identity();
    let arn = match signer.session.as_ref().and_then(|session| session.owner.role()) {
        Some(role) => account.session_arn(role, &identity),
        None => account.iam_arn(&format!("user/{identity}")),
    };
    let user = signer.credentials.access_key_id();
    answer("GetCallerIdentity", &elements(&[("Arn", &arn), ("UserId", user), ("Account", account.id)]))
}

/// A call without a signature, which only a login can be.
pub(super) async fn assume_role(credentials: &Credentials, request: &mut Request) -> Result<Response> {
    let form = request.body(FORM_BYTES).await?;
    let fields = parameters(request, &form)?;
    if fields.text("Action")? != Some(ASSUME_ROLE) {
        return Err(Error::new("MissingAuthenticationTokenException", "Missing Authentication Token"));
    }
    log_in(credentials, request, fields).await
}

async fn log_in(credentials: &Credentials, request: &Request, fields: Fields) -> Result<Response> {
    let broker = credentials.broker().ok_or_else(|| Error::new("AccessDeniedException", NO_BROKER))?;
    let admitted = admit(&sts::ASSUME_ROLE, fields)?;
    let fields = &admitted.fields;
    let given = |name: &str| fields.text(name).map(|text| text.filter(|text| !text.is_empty()));
    let text = |name: &str| given(name)?.ok_or_else(|| Error::missing(name));
    let role_arn = text("RoleArn")?;
    let is_account = |id: &str| id.len() == ACCOUNT_DIGITS && id.bytes().all(|byte| byte.is_ascii_digit());
    let (id, role) = match role_arn.splitn(6, ':').collect::<Vec<_>>().as_slice() {
        ["arn", _, "iam", "", id, role] if is_account(id) && role.starts_with("role/") => {
            (*id, role.rsplit('/').next().unwrap_or_default())
        }
        _ => {
            return invalid(
                "`RoleArn` must be arn:aws:iam::ACCOUNT:role/NAME, with any 12 digits and the name of a login role",
            );
        }
    };
    let duration = match fields.integer("DurationSeconds")?.map(u64::try_from) {
        None => None,
        Some(Ok(seconds)) if DURATIONS_S.contains(&seconds) => Some(Duration::from_secs(seconds)),
        Some(_) => {
            return invalid(format!("`DurationSeconds` must be from {} to {}", DURATIONS_S.start(), DURATIONS_S.end()));
        }
    };
    let login = Login {
        peer: request.peer(),
        role,
        credential: text("WebIdentityToken")?.trim(),
        nonce: Nonce::None,
        mount: None,
        user_info: None,
        web_identity: Some(WebIdentity { role_arn, session_name: given("RoleSessionName")?, duration }),
    };
    let (token, identity) = broker.minter().mint(Purpose::Aws);
    let key = SessionKey::of(&identity);
    let started_ms = now_ms();
    let opened = broker.open(&login, key).await?;
    admitted.finish();
    let identity = key.public;
    let access_key = format!("{TEMPORARY}{id}{:.4}", identity.to_string().to_uppercase());
    let keys = elements(&[
        ("AccessKeyId", &access_key),
        ("SecretAccessKey", &broker.minter().secret_access_key(&token, &access_key)),
        ("SessionToken", &token),
        ("Expiration", &rfc3339(started_ms.saturating_add(millis(opened.ttl)))),
    ]);
    let arn = Account { id, region: "" }.session_arn(&opened.role.role.name, &identity);
    let user = elements(&[("Arn", &arn), ("AssumedRoleId", &access_key)]);
    let mut of_token = elements(&[("SubjectFromWebIdentityToken", &opened.subject)]);
    if let Some(rule) = opened.role.role.method.token_rule() {
        of_token += &elements(&[("Audience", &rule.audience), ("Provider", &rule.issuer)]);
    }
    Ok(answer(
        ASSUME_ROLE,
        &format!("<Credentials>{keys}</Credentials><AssumedRoleUser>{user}</AssumedRoleUser>{of_token}"),
    ))
}

fn answer(action: &str, result: &str) -> Response {
    let metadata = elements(&[("RequestId", &random_uuid())]);
    let content = format!("<{action}Result>{result}</{action}Result><ResponseMetadata>{metadata}</ResponseMetadata>");
    document(200, &format!("{action}Response"), &content)
}

pub(super) fn error_response(error: &Error) -> Response {
    let (status, code) = match error.kind {
        "UnrecognizedClientException" => (403, "InvalidClientTokenId"),
        "InvalidSignatureException" => (403, "SignatureDoesNotMatch"),
        "ValidationException" | "SerializationException" => (400, "ValidationError"),
        kind @ "ExpiredTokenException" => (400, kind),
        kind => (error.status, kind.trim_end_matches("Exception")),
    };
    let side = if status < 500 { "Sender" } else { "Receiver" };
    document(
        status,
        "ErrorResponse",
        &format!("<Error>{}</Error>", elements(&[("Type", side), ("Code", code), ("Message", &error.message)])),
    )
}

/// Elements that hold text.
fn elements(children: &[(&str, &str)]) -> String {
    let child = |(name, text): &(&str, &str)| {
        let Ok(text) = escape(text, Html);
        format!("<{name}>{text}</{name}>")
    };
    children.iter().map(child).collect()
}

fn document(status: u16, root: &str, content: &str) -> Response {
    http::respond(status, "text/xml", format!(r#"<{root} xmlns="{NAMESPACE}">{content}</{root}>"#))
}
