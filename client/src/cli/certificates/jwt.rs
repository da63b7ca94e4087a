//! `symbolon jwt`: JSON Web Tokens (RFC 7519).

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Subcommand;
use serde_json::{Map, Value};
use symbolon_protocol::payload::ContentRule;

use super::issuer::{Common, Issuer, only_allowed};
use super::json;
use super::object::Object;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::parse;

const DEFAULT_VALIDITY: Duration = Duration::from_mins(15);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Sign a token; its `kid` matches a key in `key export-public --format jwks`
    Sign(Sign),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Sign {
    #[command(flatten)]
    common: Common,
    /// File with claims as a JSON object; - is standard input. Flags override it
    claims: Option<PathBuf>,
    /// The `iss` claim [default: the key's issuer, if it allows only one]
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// The `sub` claim
    #[arg(long, value_name = "NAME")]
    subject: Option<String>,
    /// The `aud` claim [default: the key's audience, if it allows only one]
    #[arg(long = "audience", value_name = "NAME,...", value_delimiter = ',', value_parser = parse::word)]
    audiences: Vec<String>,
    /// Additional claim with a string value; may be repeated
    #[arg(long = "claim", value_name = "NAME=VALUE", value_parser = parse::tag)]
    more: Vec<(String, String)>,
    /// Lifetime [default: until the file's `exp`; else 15m, or the key's --max-validity if that is shorter]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    valid_for: Option<Duration>,
    /// The `typ` header [default: the key's token type, if it allows only one; else JWT]
    #[arg(long, value_name = "TYPE")]
    token_type: Option<String>,
}

pub(crate) async fn run(context: &Context, Command::Sign(args): Command) -> Done {
    let mut payload = given_claims(&args)?;
    let claims = &mut payload.members;
    let issuer = Issuer::new(context, &args.common, "jws", args.claims.as_deref().as_slice()).await?;
    let mut token_type = args.token_type.clone();
    if let ContentRule::Jws(rule) = &issuer.rule {
        token_type = token_type.or_else(|| only_allowed(&rule.token_types()).map(str::to_owned));
        for (name, allowed) in [("iss", &rule.issuers), ("aud", &rule.audiences)] {
            if let Some(only) = only_allowed(allowed) {
                claims.entry(name).or_insert(only.into());
            }
        }
    }
    claims.entry("iat").or_insert(issuer.now_s.into());
    let expiry_s = match claims.get("exp").and_then(seconds) {
        Some(given) if args.valid_for.is_none() => given,
        _ => {
            let expiry_s = issuer.expiry_s(args.valid_for, DEFAULT_VALIDITY)?;
            claims.insert("exp".to_owned(), expiry_s.into());
            expiry_s
        }
    };
    if claims.get("nbf").and_then(seconds) >= Some(expiry_s) {
        return usage("the token would expire before its `nbf`", "give a later `exp`, or a longer --valid-for");
    }
    if expiry_s <= issuer.now_s {
        context.out.warn("`exp` is in the past: the token is already expired");
    }

    let usual = issuer.public_key.suite().jws_algorithms().first().copied();
    let algorithm = issuer.scheme.map(|scheme| scheme.jws_algorithm()).or(usual);
    let header =
        serde_json::json!({"alg": algorithm, "typ": token_type.as_deref().unwrap_or("JWT"), "kid": issuer.key_id()});
    let payload = [header.to_string(), payload.to_json()].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let (signed, signature) = issuer.sign(payload.as_bytes(), Some(expiry_s)).await?;
    let token = format!("{payload}.{}", URL_SAFE_NO_PAD.encode(signature));
    issuer.deliver(&signed, json::Document::new(&token, None, Some(expiry_s)))
}

/// A date, which may have a fraction.
fn seconds(time: &Value) -> Option<u64> {
    time.as_u64().or_else(|| Some(Duration::try_from_secs_f64(time.as_f64()?).ok()?.as_secs()))
}

fn given_claims(args: &Sign) -> Done<Object> {
    let mut claims = args.claims.as_deref().map(Object::read).transpose()?.unwrap_or_default();
    let audience = match args.audiences.as_slice() {
        [] => Value::Null,
        [only] => only.clone().into(),
        several => several.into(),
    };
    let registered = [("iss", args.issuer.clone().into()), ("sub", args.subject.clone().into()), ("aud", audience)];
    let more = args.more.iter().map(|(name, value)| (name.as_str(), Value::from(value.clone())));
    let mut flags = Map::new();
    for (name, value) in registered.into_iter().chain(more).filter(|(_, value)| !value.is_null()) {
        if flags.insert(name.to_owned(), value).is_some() {
            return usage(format!("claim `{name}` is given twice"), "put a list of values into a claims file");
        }
    }
    claims.members.extend(flags);
    match ["exp", "nbf", "iat"]
        .into_iter()
        .find(|name| claims.members.get(*name).is_some_and(|time| seconds(time).is_none()))
    {
        Some(name) => usage(
            format!("claim `{name}` must be a number of seconds since 1970"),
            "use --valid-for, or a JSON number in a claims file",
        ),
        None => Ok(claims),
    }
}
