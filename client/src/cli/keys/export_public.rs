//! `symbolon key export-public`.

use std::fmt::Display;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum;
use clap::builder::PossibleValue;
use symbolon_client::encryption::EncryptOptions;
use symbolon_client::file::plugin;
use symbolon_client::format::any::{encode_public, to_jwk};
use symbolon_client::format::{PublicFormat, kem};
use symbolon_client::verify::may_verify;
use symbolon_client::{Client, Error, KeyPurpose, KeySuite, Name, TaprootTweak, VerifiedKey};
use symbolon_files::is_stdio;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;

use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::keys::key_id;
use crate::cli::common::names::versioned;
use crate::cli::common::out::{Done, Stop, fail, is_terminal, usage};
use crate::cli::common::parse;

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
    /// Export the Taproot output key of a bip340 key: `bip86`, or the Merkle root of its scripts in hexadecimal
    #[arg(long, value_name = "TWEAK", value_parser = parse::taproot)]
    taproot: Option<TaprootTweak>,
    /// Write to a file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy)]
enum Format {
    One(PublicFormat),
    Jwks,
    Hex,
    Age,
}

impl ValueEnum for Format {
    fn value_variants<'a>() -> &'a [Self] {
        use PublicFormat::{Der, Jwk, Pem, Raw, Ssh};
        &[
            Self::One(Pem),
            Self::One(Der),
            Self::One(Ssh),
            Self::One(Jwk),
            Self::Jwks,
            Self::One(Raw),
            Self::Hex,
            Self::Age,
        ]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::One(format) => format.to_possible_value(),
            Self::Jwks => Some(PossibleValue::new("jwks").help("A JWK Set of every version that still verifies")),
            Self::Hex => Some(PossibleValue::new("hex").help("The bytes of the key in hexadecimal")),
            Self::Age => Some(PossibleValue::new("age").help("The age recipient of an `agree` or `encrypt` key")),
        }
    }
}

/// Every version that still verifies, or only the one asked for; the newest first.
async fn jwks(client: &Client, key: &VerifiedKey, only: Option<KeyVersion>) -> Done<Vec<u8>> {
    let name = &key.view.name;
    let mut keys = Vec::new();
    let versions = key.view.versions.iter().rev().filter(|version| may_verify(key, version));
    for version in versions.map(|version| version.number).filter(|version| only.is_none_or(|only| only == *version)) {
        // Only the current version's certificate has been demanded so far.
        let public = match key.verifying_key(version) {
            None => client.show_version(name, version).await?.verifying_key(version).cloned(),
            certified => certified.cloned(),
        };
        keys.extend(public.map(|public| to_jwk(&public, &key_id(name, version))).transpose().map_err(unnamed)?);
    }
    Ok(format!("{{\"keys\":[{}]}}\n", keys.join(",")).into_bytes())
}

fn unnamed(error: symbolon_client::format::FormatError) -> Stop {
    Error::new(ErrorCode::InvalidArgument, error.to_string()).with_hint("use --format pem, hex or raw").into()
}

fn line(text: impl Display) -> Vec<u8> {
    format!("{text}\n").into_bytes()
}

/// A JWK Set has this one version: senders must not pick an older one.
fn encode_x25519(key: &[u8; 32], format: Format, kid: &str) -> Option<Vec<u8>> {
    Some(match format {
        Format::One(PublicFormat::Pem) => kem::PublicKey::x25519(*key).to_pem().into_bytes(),
        Format::One(PublicFormat::Der) => kem::PublicKey::x25519(*key).to_der(),
        Format::One(PublicFormat::Jwk) => line(kem::x25519_to_jwk(key, kid)),
        Format::One(PublicFormat::Raw) => key.to_vec(),
        Format::One(PublicFormat::Ssh) => return None,
        Format::Jwks => line(format!("{{\"keys\":[{}]}}", kem::x25519_to_jwk(key, kid))),
        Format::Hex => line(hex::encode(key)),
        Format::Age => line(kem::x25519_to_age(key)),
    })
}

/// The refusal of a format that a key of this purpose does not have.
fn unfit(key: &VerifiedKey) -> Stop {
    let (why, hint) = match key.purpose() {
        KeyPurpose::Sign => ("nobody can encrypt to it", "for age, create a key with `--purpose agree`"),
        KeyPurpose::Agree => ("X25519 has no OpenSSH form", "use --format age, pem, der, jwk, hex or raw"),
        KeyPurpose::Encrypt => (
            "it has no public key to encrypt to",
            "create a key with `--purpose agree`; or `--format age`, without --version, gives a recipient for age-plugin-symbolon",
        ),
        _ => ("it has no public key to use", "only `sign` and `agree` keys have one"),
    };
    let message = format!("key `{}` has purpose `{}`: {why}", key.view.name, key.purpose());
    Error::new(ErrorCode::WrongState, message).with_hint(hint).into()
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
    let found = (view.version(version), key.any_certified(version));
    let (Some(shown), Some(certified)) = found else {
        return fail(ErrorCode::WrongState, format!("{} has no public key", versioned(&args.key, version)));
    };
    let kid = key_id(&view.name, version);
    let x25519 = key.x25519_public_key(version);
    let public_key =
        args.taproot.map_or(Ok(certified.public_key.clone()), |tweak| tweak.output_key(&certified.public_key))?;
    if key.suite() == KeySuite::Bip340 && args.taproot.is_none() {
        context.out.note("never use this key as a Taproot output key; --taproot exports one that is safe");
    }
    let bytes = match (key.purpose(), args.format, &x25519) {
        (KeyPurpose::Sign, Format::One(format), _) => encode_public(&public_key, format, &kid).map_err(unnamed)?,
        (KeyPurpose::Sign, Format::Jwks, _) => jwks(&client, &key, args.version).await?,
        (KeyPurpose::Sign, Format::Hex, _) => line(&public_key),
        (KeyPurpose::Encrypt, Format::Age, _) if args.version.is_none() => {
            line(plugin::recipient(&key, &EncryptOptions::default())?)
        }
        (_, format, Some(public)) => encode_x25519(public, format, &kid).ok_or_else(|| unfit(&key))?,
        _ => return Err(unfit(&key)),
    };
    let what = format!("{} is {}", versioned(&args.key, version), shown.state);
    if key.purpose() == KeyPurpose::Sign && !may_verify(&key, shown) {
        context.out.warn(&format!("{what}: its signatures are no longer accepted"));
    } else if key.purpose() != KeyPurpose::Sign && shown.state != KeyState::Active {
        context.out.warn(&format!("{what}: nobody should encrypt to it"));
    }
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
            algorithm: match key.purpose() {
                KeyPurpose::Sign => view.id.suite().to_string(),
                KeyPurpose::Agree => "x25519".to_owned(),
                _ => "age-plugin-symbolon".to_owned(),
            },
            format: args.format.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default(),
            public_key: text,
            hex: x25519.map_or_else(|| public_key.to_string(), hex::encode),
        });
    }
    if args.out.is_some() { Ok(()) } else { context.out.raw(&bytes) }
}

/// The key with the version that is meant, certified.
async fn certified(client: &Client, name: &Name, version: Option<KeyVersion>) -> Done<(VerifiedKey, KeyVersion)> {
    if let Some(version) = version {
        return Ok((client.show_version(name, version).await?, version));
    }
    let key = client.show_recipient_key(name).await?;
    let newest =
        || key.view.versions.iter().rev().map(|version| version.number).find(|v| key.any_certified(*v).is_some());
    match key.view.current.or_else(newest) {
        Some(version) => Ok((key, version)),
        None => fail(ErrorCode::WrongState, format!("key `{name}` has no public key yet")),
    }
}
