//! `symbolon key attest` and `symbolon key verify-attestation`.

use std::path::PathBuf;

use rand_core::{OsRng, RngCore as _};
use symbolon_client::attestation::{Attestation, AttestedHolder, verify};
use symbolon_client::{Error, Name};
use symbolon_files::input;
use symbolon_files::secret::show_path;
use symbolon_protocol::attestation::CHALLENGE_BYTES;
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Digest, KeyVersion};
use symbolon_protocol::limits::TICKET_BYTES;

use super::{generation, json};
use crate::cli::common::context::Context;
use crate::cli::common::names::versioned;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::{files, parse};

/// A TPM chip can take seconds to derive its key.
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(crate) struct Attest {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Key version [default: the current one]
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
    /// Nonce chosen by the verifier, which proves that the quotes are fresh [default: random]
    #[arg(long, value_name = "TEXT", value_parser = challenge)]
    challenge: Option<String>,
    /// Succeed even if some holders provide no quote
    #[arg(long)]
    partial: bool,
    /// File to write
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Verify {
    /// File written by `key attest`
    file: PathBuf,
    /// Require an attestation of this key
    #[arg(long, value_parser = parse::name)]
    key: Name,
    /// Require this challenge
    #[arg(long, value_name = "TEXT", value_parser = challenge)]
    challenge: String,
    /// Fingerprint of a holder's TPM key, from `symbolond seal show`; repeat for each holder
    #[arg(long = "tpm-key", value_name = "NODE=FINGERPRINT", required = true, value_parser = pinned::<Name>)]
    tpm_keys: Vec<(Name, Digest)>,
    /// Required SHA-256 value of a PCR on every holder that has a --tpm-key; may be repeated
    #[arg(long = "pcr", value_name = "N=HEX", value_parser = pinned::<u8>)]
    pcrs: Vec<(u8, Digest)>,
    /// Accept holders that have no --tpm-key
    #[arg(long)]
    partial: bool,
}

fn challenge(text: &str) -> Result<String, String> {
    let fits = (1..=CHALLENGE_BYTES).contains(&text.len());
    fits.then(|| text.to_owned()).ok_or_else(|| format!("a challenge has 1 to {CHALLENGE_BYTES} bytes"))
}

fn pinned<T: std::str::FromStr>(text: &str) -> Result<(T, Digest), &'static str> {
    let parse = |(name, value): (&str, &str)| {
        Some((name.trim().parse().ok()?, value.trim().to_lowercase().trim_start_matches("0x").parse().ok()?))
    };
    text.split_once('=').and_then(parse).ok_or("a name or number, `=` and 64 hexadecimal digits are expected")
}

pub(super) async fn attest(context: &Context, args: Attest) -> Done {
    let out = context.outputs().state("--out", &args.out)?;
    let challenge = args.challenge.unwrap_or_else(|| format!("{:016x}{:016x}", OsRng.next_u64(), OsRng.next_u64()));
    let client = context.client(DEADLINE).await?;
    let (attestation, failures) = client.attest_key(&args.key, args.version, &challenge).await?;
    for (node, error) in failures {
        let message = format!("{node} gave no quote: {}", error.message());
        if !args.partial || attestation.quotes.is_empty() {
            let hint = "holders must be running and sealed with a TPM; if some are, --partial leaves the others out";
            return Err(Error::new(error.code(), message).with_hint(hint).into());
        }
        context.out.warn(&message);
    }
    let holders = verify(&attestation, client.trust().genesis(), &challenge)?;
    out.write(&attestation.to_file())?;
    report(context, "quoted", &attestation, &holders)
}

pub(super) fn verify_file(context: &Context, args: &Verify) -> Done {
    let text = input::read_lines(&args.file, 2 * TICKET_BYTES)
        .map_err(files::refused(ErrorCode::InvalidArgument, &args.file))?;
    let attestation =
        Attestation::from_file(text.as_bytes()).map_err(|why| failed(format!("{} {why}", show_path(&args.file))))?;
    let mut holders = verify(&attestation, &context.genesis()?, &args.challenge)?;
    let name = &attestation.certificate.core.name;
    if *name != args.key {
        return Err(failed(format!("the attestation is about key `{name}`")).into());
    }
    for (node, fingerprint) in &args.tpm_keys {
        if args.tpm_keys.iter().any(|(other, same)| other != node && same == fingerprint) {
            return usage(format!("{node} has the same --tpm-key as another node"), "give each host's own fingerprint");
        }
    }
    for holder in &mut holders {
        check_holder(args, holder).map_err(|why| failed(format!("holder {} {why}", holder.name)))?;
    }
    if holders.iter().all(|holder| holder.tpm_key.is_none()) {
        return Err(failed("no --tpm-key names a holder".to_owned()).into());
    }
    report(context, "verified", &attestation, &holders)
}

/// Compares a holder with what is pinned. The quote of one that is not pinned is dropped, since it proves nothing.
fn check_holder(args: &Verify, holder: &mut AttestedHolder) -> Result<(), String> {
    let pinned = args.tpm_keys.iter().find(|(node, _)| *node == holder.name).map(|(_, fingerprint)| *fingerprint);
    match (pinned, holder.tpm_key) {
        (None, _) if args.partial => {
            holder.tpm_key = None;
            holder.pcrs.clear();
            Ok(())
        }
        (None, _) => Err("has no --tpm-key".to_owned()),
        (_, None) => Err("gave no quote".to_owned()),
        (pinned, found) if pinned != found => Err("has another TPM than --tpm-key names".to_owned()),
        _ => match args.pcrs.iter().find(|(pcr, value)| holder.pcrs.get(pcr) != Some(value)) {
            Some((pcr, _)) if !holder.pcrs.contains_key(pcr) => Err(format!("does not quote PCR {pcr}")),
            Some((pcr, _)) => Err(format!("does not show the expected value in PCR {pcr}")),
            None => Ok(()),
        },
    }
}

fn failed(message: String) -> Error {
    Error::new(ErrorCode::VerificationFailed, message).with_hint("do not rely on this attestation")
}

fn report(context: &Context, verb: &str, attestation: &Attestation, holders: &[AttestedHolder]) -> Done {
    let document = json::Attested::new(attestation, holders);
    if context.out.is_json() {
        return context.out.json(&document);
    }
    let json::Attested {
        version, epoch, public_key, origin, generation_threshold, threshold, challenge, holders, ..
    } = document;
    let key = versioned(&attestation.certificate.core.name, version);
    let attested = holders.iter().filter(|holder| holder.tpm_key.is_some()).count();
    context.out.line(&format!("{verb} {attested} of the {} holders of {key}", holders.len()))?;
    context.out.line(&format!("threshold {threshold}, epoch {epoch}"))?;
    context.out.line(&format!("origin {origin}"))?;
    generation_threshold.iter().try_for_each(|threshold| context.out.line(&generation::never_whole(*threshold)))?;
    context.out.line(&format!("public key {public_key}"))?;
    context.out.line(&format!("challenge {challenge}"))?;
    let rows = holders.into_iter().map(|one| vec![one.node, one.tpm_key.unwrap_or_else(|| "not attested".to_owned())]);
    context.out.table(&["HOLDER", "TPM KEY"], rows.collect())
}
