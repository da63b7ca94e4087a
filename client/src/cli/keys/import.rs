//! `symbolon key import`.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use symbolon_client::import::{Imported, Passphrase, PrivateKey};
use symbolon_client::{Client, CreateOptions, Error, KeyPurpose, KeySuite};
use symbolon_files::secret::{SecretFile, show_path};
use symbolon_files::{identity, is_stdio, text};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::NodeId;
use zeroize::Zeroizing;

use super::create::{Create, planned};
use super::delete::DeletionOptions;
use super::{earlier, json};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::holders::{self, Degraded};
use crate::cli::common::keys::fingerprints;
use crate::cli::common::names::node_names;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::post_quantum::note_broken_curve;
use crate::cli::common::{files, parse};

#[derive(Debug, clap::Args)]
pub(crate) struct Import {
    #[command(flatten)]
    key: Create,
    /// The private key: PKCS#8, PKCS#1, SEC1 or OpenSSH, in PEM or DER, or a JWK; - reads standard input
    #[arg(required_unless_present = "cancel")]
    file: Option<SecretFile>,
    /// File whose first line is the key's passphrase [default: ask at the terminal]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<SecretFile>,
    /// Suite of the key; a secp256k1 key can be ecdsa-secp256k1 or bip340 [default: ed25519, ECDSA or rsa, by the file]
    #[arg(long, value_parser = parse::suite)]
    suite: Option<KeySuite>,
    /// Exclude the key from backups, and from warnings about missing backups
    #[arg(long, conflicts_with = "backup")]
    no_backup: bool,
    /// Cancel an unfinished import under this name
    #[arg(long, conflicts_with = "file")]
    cancel: bool,
    #[command(flatten)]
    degraded: Degraded,
    #[command(flatten)]
    deletion: DeletionOptions,
}

pub(super) async fn import(context: &Context, args: Import) -> Done {
    let Some(file) = &args.file else { return cancel(context, &args.key).await };
    let file = file.existing()?;
    let private = read_key(file, args.passphrase_file.as_ref(), args.suite)?;
    let mut options = CreateOptions::default();
    options.no_backup = args.no_backup;
    options.allow_degraded = args.degraded.allow_degraded;
    options.deletion = args.deletion.rules();
    let is_backed_up = args.key.backup;
    let (client, name, key) = planned(context, args.key, KeyPurpose::Sign, None).await?;
    let asked = Asked { file, expires_ms: key.expires_ms, roster: key.plan.roster.clone(), is_backed_up };
    report(context, &client, &client.import_key(&name, &private, key, options).await?, &asked).await
}

/// What a command asked for. A repeated import may find something else.
pub(super) struct Asked<'a> {
    pub(super) file: &'a Path,
    pub(super) expires_ms: Option<u64>,
    pub(super) roster: Vec<NodeId>,
    pub(super) is_backed_up: bool,
}

/// Prints the imported version, and what is left to do.
pub(super) async fn report(context: &Context, client: &Client, imported: &Imported, asked: &Asked<'_>) -> Done {
    let &Asked { file, expires_ms, ref roster, is_backed_up } = asked;
    let out = &context.out;
    let name = &imported.key.view.name;
    print(context, client, imported, expires_ms)?;
    if !imported.is_new {
        out.note("the key was imported before: only its test signature was repeated");
    }
    let held = imported.key.view.version(imported.version).map(|version| &version.roster);
    if held.is_some_and(|held| held.iter().any(|node| !roster.contains(node))) {
        out.warn(&format!("the key has other holders than were asked for: `symbolon key reshare {name}` moves it"));
    }
    if !imported.is_refreshed {
        out.warn(&format!("the first refresh has not finished: `symbolon key show {name}` shows its progress"));
    }
    if imported.key.view.policy.rotate_every_ms.is_some() {
        earlier::warn_of_automatic_rotation(context, client, &imported.key).await;
    }
    imported.key.suite().spec().preview.iter().for_each(|notice| out.note(notice));
    note_broken_curve(context, client, imported.key.suite(), false);
    let source = if is_stdio(file) { "its source".to_owned() } else { show_path(file) };
    let before = match (imported.is_refreshed, is_backed_up) {
        (false, _) => "only after the refresh, and once you have decided on a backup",
        (true, true) => "once a backup has the key",
        (true, false) => "once you have decided on a backup",
    };
    out.warn(&format!("the whole key is still in {source}: destroy that and every copy of it {before}"));
    Ok(())
}

async fn cancel(context: &Context, Create { name, .. }: &Create) -> Done {
    context.client(DEADLINE).await?.cancel_import(name).await?;
    if context.out.is_json() {
        return context.out.json(&json::CancelledImport { key: name.to_string(), state: "failed" });
    }
    context.out.line(&format!("the import of key {name} is cancelled"))
}

pub(super) fn read_key(file: &Path, passphrase_file: Option<&SecretFile>, suite: Option<KeySuite>) -> Done<PrivateKey> {
    let passphrase_file = passphrase_file.map(SecretFile::existing).transpose()?;
    if is_stdio(file) && passphrase_file.is_some_and(is_stdio) {
        return usage("the key and its passphrase cannot both come from standard input", "put one of them into a file");
    }
    let bytes = Zeroizing::new(files::read_small(file)?);
    let shown = show_path(file);
    let given = passphrase_file.map(read_passphrase).transpose()?;
    let ask = || {
        identity::ask_passphrase(&shown).map(|typed| Passphrase::new(typed.into_bytes())).map_err(|_| {
            Error::new(ErrorCode::InvalidArgument, "it is encrypted with a passphrase")
                .with_hint("run this at a terminal, or give --passphrase-file")
        })
    };
    let parsed = PrivateKey::parse(&bytes, || given.map_or_else(ask, Ok));
    let private = parsed.and_then(|private| suite.iter().try_fold(private, |key, suite| key.with_suite(*suite)));
    Ok(private.map_err(|error| {
        Error::new(error.code(), format!("cannot import {shown}: {}", error.message())).with_hint(error.hint())
    })?)
}

/// The first line, without its ending. Blanks count.
fn read_passphrase(path: &Path) -> Done<Passphrase> {
    let bytes = Zeroizing::new(files::read_small(path)?);
    let bytes = text::decode(&bytes).map_or(bytes, |text| Zeroizing::new(text.into_bytes()));
    Ok(Passphrase::new(bytes.split(|byte| matches!(byte, b'\r' | b'\n')).next().unwrap_or_default().to_vec()))
}

fn print(context: &Context, client: &Client, imported: &Imported, expires_ms: Option<u64>) -> Done {
    let out = &context.out;
    let view = &imported.key.view;
    let version = imported.version;
    let (Some(certified), Some(shown)) = (imported.key.any_certified(version), view.version(version)) else {
        return Err(Error::new(ErrorCode::Internal, "a key was imported without a certificate").into());
    };
    holders::warn_of(out, client, &view.name, shown);
    if let Some(earlier_ms) =
        shown.expires_ms.filter(|shown_ms| expires_ms.is_some_and(|asked_ms| asked_ms != *shown_ms))
    {
        out.warn(&format!("the expiry of the first attempt still applies: {}", parse::rfc3339(earlier_ms)));
    }
    let (fingerprint, ssh_fingerprint) = fingerprints(&certified.public_key);
    let document = json::Imported {
        key: view.name.to_string(),
        key_id: view.id.to_string(),
        version: version.get(),
        state: shown.state.name(),
        algorithm: view.id.suite().to_string(),
        origin: certified.core.origin().name(),
        public_key: certified.public_key.to_string(),
        fingerprint,
        ssh_fingerprint,
        threshold: shown.threshold.get(),
        holders: node_names(client, &shown.roster),
        epoch: certified.core.epoch.get(),
        changed: imported.is_new,
        proof_message: STANDARD.encode(&imported.message),
        proof_signature: STANDARD.encode(view.id.suite().signature_to_der(&imported.signature)),
    };
    if out.is_json() {
        return out.json(&document);
    }
    let json::Imported { key, state, algorithm, public_key, fingerprint, ssh_fingerprint, threshold, holders, .. } =
        document;
    out.line(&format!("key {key} version {version} is {state} ({algorithm}, imported)"))?;
    out.line(&match certified.public_key.rsa_bits() {
        Some(bits) => format!("modulus of {bits} bits"),
        None => format!("public key {public_key}"),
    })?;
    out.line(&format!("fingerprint {fingerprint}"))?;
    ssh_fingerprint.iter().try_for_each(|fingerprint| out.line(&format!("SSH fingerprint {fingerprint}")))?;
    out.line(&format!("signs with any {threshold} of {}", holders.join(", ")))?;
    out.line("proved by a signature of the cluster that verifies under the file's public key")
}
