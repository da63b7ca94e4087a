//! `symbolon key export-public`.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum;
use clap::builder::PossibleValue;
use symbolon_client::format::PublicFormat;
use symbolon_client::format::public::to_jwk;
use symbolon_client::verify::may_verify;
use symbolon_client::{Client, Name, VerifiedKey};
use symbolon_files::is_stdio;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;

use super::context::{Context, DEADLINE, versioned};
use super::out::{Done, fail, is_terminal, usage};
use super::{json, parse};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Public key format
    #[arg(long, value_enum, default_value = "pem")]
    format: Format,
    /// Key version [default: the active one, otherwise the latest certified one]
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
    /// Write to a file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy)]
enum Format {
    One(PublicFormat),
    Jwks,
}

impl ValueEnum for Format {
    fn value_variants<'a>() -> &'a [Self] {
        use PublicFormat::{Der, Jwk, Pem, Raw, Ssh};
        &[Self::One(Pem), Self::One(Der), Self::One(Ssh), Self::One(Jwk), Self::Jwks, Self::One(Raw)]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::One(format) => format.to_possible_value(),
            Self::Jwks => Some(PossibleValue::new("jwks").help("A JWK Set of every version that still verifies")),
        }
    }
}

/// The `kid` of a version in JWKs and tokens, and its comment as an SSH key.
pub(super) fn key_id(name: &Name, version: KeyVersion) -> String {
    format!("{name}/{version}")
}

/// Every version that still verifies, or only the one asked for; the newest first.
async fn jwks(client: &Client, key: &VerifiedKey, only: Option<KeyVersion>) -> Done<Vec<u8>> {
    let (name, mut keys) = (&key.view.name, Vec::new());
    let versions = key.view.versions.iter().rev().filter(|version| may_verify(key, version));
    for version in versions.map(|version| version.number).filter(|version| only.is_none_or(|only| only == *version)) {
        // Only the current version's certificate has been demanded so far.
        let public = match key.public_key(version) {
            None => client.show_version(name, version).await?.public_key(version),
            certified => certified,
        };
        keys.extend(public.map(|public| to_jwk(public.as_bytes(), &key_id(name, version))));
    }
    Ok(format!("{{\"keys\":[{}]}}\n", keys.join(",")).into_bytes())
}

pub(crate) async fn run(context: &Context, mut args: Args) -> Done {
    args.out.take_if(|path| is_stdio(path));
    let out = context.outputs().optional(args.out.as_deref())?;
    let binary = matches!(args.format, Format::One(PublicFormat::Der | PublicFormat::Raw));
    if binary && args.out.is_none() && !context.out.is_json() && is_terminal() {
        return usage("refusing to write binary output to a terminal", "write it to a file with --out FILE");
    }
    let client = context.client(DEADLINE).await?;
    let (key, version) = certified(&client, &args.key, args.version).await?;
    let view = &key.view;
    let found = (view.version(version), key.certified(version));
    let (Some(shown), Some(certified)) = found else {
        return fail(ErrorCode::WrongState, format!("{} has no public key", versioned(&args.key, version)));
    };
    if !may_verify(&key, shown) {
        let what = versioned(&args.key, version);
        context.out.warn(&format!("{what} is {}: its signatures are no longer accepted", shown.state));
    }
    let bytes = match args.format {
        Format::One(format) => format.encode(certified.public_key.as_bytes(), &key_id(&view.name, version)),
        Format::Jwks => jwks(&client, &key, args.version).await?,
    };
    if let Some(out) = out {
        out.write(&bytes)?;
    }
    if context.out.is_json() {
        let text = if binary { STANDARD.encode(&bytes) } else { String::from_utf8_lossy(&bytes).into_owned() };
        return context.out.json(&json::Exported {
            key: view.name.to_string(),
            key_id: view.id.to_string(),
            version: version.get(),
            state: shown.state.name(),
            algorithm: view.suite.to_string(),
            format: args.format.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default(),
            public_key: text,
            hex: certified.public_key.to_string(),
        });
    }
    if args.out.is_some() { Ok(()) } else { context.out.raw(&bytes) }
}

/// The key with the version that is meant, certified.
async fn certified(client: &Client, name: &Name, version: Option<KeyVersion>) -> Done<(VerifiedKey, KeyVersion)> {
    if let Some(version) = version {
        return Ok((client.show_version(name, version).await?, version));
    }
    let key = client.show_key(name).await?;
    let newest = || key.view.versions.iter().rev().map(|version| version.number).find(|v| key.certified(*v).is_some());
    match key.view.current.or_else(newest) {
        Some(version) => Ok((key, version)),
        None => fail(ErrorCode::WrongState, format!("key `{name}` has no public key yet")),
    }
}
