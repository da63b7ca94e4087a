//! `symbolon key migrate` and `key verify-migration`.

use std::path::PathBuf;
use std::time::Duration;

use crate::cli::common::ml_dsa;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use symbolon_client::format::any::to_pem;
use symbolon_client::migration::{Party, Statement};
use symbolon_client::{KeySuite, Name};
use symbolon_files::input;
use symbolon_protocol::error::ErrorCode;

use super::generation;
use crate::cli::common::context::{Context, DEADLINE, KEY_DEADLINE};
use crate::cli::common::names::versioned;
use crate::cli::common::out::{Done, fail, usage};
use crate::cli::common::post_quantum::note_broken_curve;
use crate::cli::common::{files, parse};
use crate::cli::signing::verify::{GivenKey, SIGNATURE_BYTES};

const FORMAT: &str = "symbolon-migration-v1";

#[derive(Debug, clap::Args)]
pub(crate) struct Migrate {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Suite of the successor: ed25519, ecdsa-p256, ecdsa-secp256k1, bip340, rsa (3072 bits), ed25519-mldsa65, ml-dsa-44,
    /// ml-dsa-65 or ml-dsa-87
    #[arg(long, value_parser = parse::suite)]
    suite: KeySuite,
    /// Name of the successor [default: KEY-SUITE]
    #[arg(long, value_parser = parse::name)]
    name: Option<Name>,
    /// How long the old key keeps signing after the successor is created
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = parse::duration)]
    overlap: Duration,
    /// Write the signed statement to a file [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("public_key", |arg| arg.required(true).help("Trusted public key of the old key: hexadecimal or a file")))]
pub(crate) struct Verify {
    /// Statement written by `key migrate`
    file: PathBuf,
    #[command(flatten)]
    old: GivenKey,
}

/// The file. Only `statement` and `signatures` are signed; the rest repeats the statement for readers, and must match it.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Document {
    format: String,
    cluster_id: String,
    from: Key,
    to: Key,
    overlap_ends: String,
    statement: String,
    /// By the old key, and by the successor.
    signatures: [String; 2],
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Key {
    key: String,
    key_id: String,
    version: u32,
    algorithm: String,
    public_key: String,
}

impl Document {
    fn new(statement: &Statement, signatures: &[Vec<u8>; 2]) -> Self {
        let key = |party: &Party| Key {
            key: party.name.to_string(),
            key_id: party.key.to_string(),
            version: party.version.get(),
            algorithm: party.public_key.suite().to_string(),
            public_key: party.public_key.to_string(),
        };
        Self {
            format: FORMAT.to_owned(),
            cluster_id: statement.cluster.to_string(),
            from: key(&statement.from),
            to: key(&statement.to),
            overlap_ends: parse::rfc3339(statement.overlap_ends_ms),
            statement: STANDARD.encode(statement.to_message()),
            signatures: signatures.each_ref().map(|signature| STANDARD.encode(signature)),
        }
    }

    /// The statement, if both keys signed it and the document says the same.
    fn verified(&self) -> Option<Statement> {
        let statement = Statement::from_message(&STANDARD.decode(&self.statement).ok()?).ok()?;
        let [by_old, by_successor] = self.signatures.each_ref().map(|signature| STANDARD.decode(signature).ok());
        let signatures = [by_old?, by_successor?];
        let is_valid =
            statement.verifies(signatures.each_ref().map(Vec::as_slice)) && *self == Self::new(&statement, &signatures);
        is_valid.then_some(statement)
    }
}

pub(super) async fn migrate(context: &Context, args: Migrate) -> Done {
    let Some(name) = args.name.or_else(|| Name::new(&format!("{}-{}", args.key, args.suite)).ok()) else {
        return usage("the successor's default name would be too long", "give one with --name");
    };
    let out = context.outputs().optional(args.out.as_deref().filter(|path| !symbolon_files::is_stdio(path)))?;
    let is_rsa = args.suite == KeySuite::Rsa;
    let client = context.client(if is_rsa { KEY_DEADLINE } else { DEADLINE }).await?;
    let work = client.migrate_key(&args.key, (&name, args.suite), args.overlap);
    let migration = if is_rsa { generation::with_progress(context, &client, &name, work).await } else { work.await }?;
    let document = Document::new(&migration.statement, &migration.signatures);
    let text = format!("{:#}\n", serde_json::json!(document));
    match out {
        Some(out) => out.write(text.as_bytes())?,
        None if context.out.is_json() => {}
        None => context.out.raw(text.as_bytes())?,
    }
    if context.out.is_json() {
        return context.out.json(&document);
    }
    let old = &args.key;
    let until = &document.overlap_ends;
    context.out.note(&format!(
        "key `{name}` ({}) succeeds `{old}`; both sign until {until}, when `{old}` is suspended",
        args.suite
    ));
    context.out.note(&format!("roles and policies that name `{old}` do not cover `{name}`: grant them again"));
    if !args.suite.spec().is_refreshable
        && let Some(current) = client.show_key(&name).await?.any_current()
    {
        ml_dsa::advise(&context.out, args.suite, current.core.threshold);
    }
    note_broken_curve(context, &client, args.suite, false);
    Ok(())
}

pub(super) fn verify(context: &Context, args: &Verify) -> Done {
    let refused = files::refused(ErrorCode::LocalFile, &args.file);
    let text = input::read_text(&args.file, 2 * SIGNATURE_BYTES).map_err(refused)?;
    let document = match serde_json::from_str::<Document>(&text) {
        Ok(document) if document.format == FORMAT => document,
        _ => {
            return fail(
                ErrorCode::VerificationFailed,
                format!("{} is damaged, or was not written by `key migrate`", args.file.display()),
            );
        }
    };
    let Some(Statement { from, to, .. }) = document.verified() else {
        return fail(ErrorCode::VerificationFailed, "the statement was changed, or both keys did not sign it");
    };
    if args.old.read_as(from.public_key.suite())? != Some(from.public_key) {
        return fail(ErrorCode::VerificationFailed, "the statement is about another old key than the given one");
    }
    if context.out.is_json() {
        return context.out.json(&document);
    }
    let old = versioned(&from.name, from.version);
    let new = versioned(&to.name, to.version);
    context.out.note(&format!(
        "{new} ({}) succeeds {old}; both sign until {}",
        to.public_key.suite(),
        document.overlap_ends
    ));
    context.out.raw(to_pem(&to.public_key).as_bytes())
}
