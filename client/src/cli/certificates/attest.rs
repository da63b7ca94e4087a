//! `symbolon attest`: in-toto statements in DSSE envelopes.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use symbolon_client::format::sshsig::HashAlgorithm;
use symbolon_protocol::payload::ContentRule;

use super::issuer::{Common, Issuer, only_allowed};
use super::json::Document;
use super::object::Object;
use super::read::invalid;
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;
use crate::cli::common::{files, parse};

const PAYLOAD_TYPE: &str = "application/vnd.in-toto+json";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    common: Common,
    /// Artifacts that the statement is about, of any size; - is standard input
    #[arg(value_name = "FILE", required_unless_present_any = ["subjects", "statement"])]
    files: Vec<PathBuf>,
    /// An artifact by its digest, such as a container image; may be repeated
    #[arg(long = "subject", value_name = "NAME@sha256:HEX", value_parser = subject)]
    subjects: Vec<Value>,
    /// URI of the predicate's type, such as that of SLSA provenance
    #[arg(long, value_name = "URI", value_parser = parse::word, required_unless_present = "statement")]
    predicate_type: Option<String>,
    /// File containing the predicate as a JSON object [default: an empty object]
    #[arg(long, value_name = "FILE")]
    predicate: Option<PathBuf>,
    /// Sign this complete in-toto statement instead
    #[arg(long, value_name = "FILE", conflicts_with_all = ["files", "subjects", "predicate_type", "predicate"])]
    statement: Option<PathBuf>,
    /// Media type in the envelope [default: the key's, if it allows only one; else application/vnd.in-toto+json]
    #[arg(long, value_name = "TYPE", value_parser = parse::word)]
    payload_type: Option<String>,
}

fn subject(text: &str) -> Result<Value, &'static str> {
    let parts = text.rsplit_once("@sha256:").and_then(|(name, digits)| Some((name, hex::decode(digits).ok()?)));
    match parts {
        Some((name, digest)) if !name.is_empty() && digest.len() == 32 => Ok(resource(name, &digest)),
        _ => Err("a name, `@sha256:` and 64 hexadecimal digits are expected"),
    }
}

fn resource(name: &str, sha256: &[u8]) -> Value {
    json!({"name": name, "digest": {"sha256": hex::encode(sha256)}})
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let inputs = args.files.iter().chain(&args.predicate).chain(&args.statement);
    let issuer = Issuer::new(context, &args.common, "dsse", &inputs.map(PathBuf::as_path).collect::<Vec<_>>()).await?;
    let statement = args.statement.as_deref().map_or_else(|| build_statement(&args), read_statement)?.to_json();
    let of_key = match &issuer.rule {
        ContentRule::Dsse(rule) if rule.allows_statements() => only_allowed(&rule.payload_types),
        _ => None,
    };
    let payload_type = args.payload_type.as_deref().or(of_key).unwrap_or(PAYLOAD_TYPE);
    // DSSE's pre-authentication encoding.
    let payload = format!("DSSEv1 {} {payload_type} {} {statement}", payload_type.len(), statement.len());
    let (signed, signature) = issuer.sign(payload.as_bytes(), None).await?;
    // The optional `keyid` stays empty: verifiers each derive their own, and some skip a signature that names another.
    let envelope = json!({
        "payloadType": payload_type,
        "payload": STANDARD.encode(statement),
        "signatures": [{"keyid": "", "sig": STANDARD.encode(signed.public_key.suite().signature_to_der(&signature))}],
    });
    issuer.deliver(&signed, Document::new(&envelope.to_string(), None, None))
}

fn read_statement(path: &Path) -> Done<Object> {
    let statement = Object::read(path)?;
    match ["_type", "subject", "predicateType"].into_iter().find(|name| !statement.members.contains_key(*name)) {
        Some(missing) => Err(invalid(path, format!("not an in-toto statement: `{missing}` is missing"))),
        None => Ok(statement),
    }
}

fn build_statement(args: &Args) -> Done<Object> {
    let predicate = args.predicate.as_deref().map(Object::read).transpose()?.unwrap_or_default();
    let mut subjects = args.subjects.clone();
    for file in &args.files {
        let digest = HashAlgorithm::Sha256.hash_reader(files::open(file)?);
        subjects.push(resource(&file.to_string_lossy(), &digest.map_err(|error| files::unreadable(file, &error))?));
    }
    let mut statement = Object::default();
    let members = [
        ("_type", json!("https://in-toto.io/Statement/v1")),
        ("subject", json!(subjects)),
        ("predicateType", json!(args.predicate_type)),
    ];
    statement.members.extend(members.map(|(name, value)| (name.to_owned(), value)));
    statement.nest("predicate", predicate);
    Ok(statement)
}
