//! `symbolon custodian`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use rand_core::OsRng;
use symbolon_client::{Client, Error, Name};
use symbolon_files::secret::SecretFile;
use symbolon_files::{identity, output};
use symbolon_protocol::backup::custodian::Custodian;
use symbolon_protocol::backup::file::File as _;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::strict::{CommittingKey, Opening, Strictness, Vouched, committing_identity};

use super::archive::{custodian_key, load};
use super::json;
use crate::cli::access::approvers;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, fail, usage};
use crate::cli::common::parse;
use crate::cli::common::post_quantum::note_key_kind;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a custodian's private key and public file, offline
    New(New),
    /// Print the name and fingerprint in a custodian's public file, offline
    Show {
        /// Public file
        file: PathBuf,
    },
    /// Appoint the custodians
    ///
    /// Any --threshold of the custodians can restore every included key. Once keys are included in backups, changing
    /// the custodians requires those keys' approvals and waits for the current delay.
    Set {
        /// Custodians required to restore; at least 2
        #[arg(long, value_name = "M")]
        threshold: usize,
        /// Delay before the inclusion of a key or a change of custodians takes effect; it can be cancelled until then.
        /// Older keys wait at least a day
        #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse::duration)]
        delay: Duration,
        /// Public files of the custodians; at most 15
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// List the custodians and any pending change
    List,
    /// Cancel a change of custodians during its delay; any administrator can cancel
    Cancel,
}

#[derive(Debug, clap::Args)]
pub(crate) struct New {
    /// Name of the custodian
    #[arg(value_parser = parse::name)]
    name: Name,
    /// Private key to create; keep it offline [default: NAME.key]
    #[arg(long, value_name = "FILE")]
    key: Option<SecretFile>,
    /// Use the existing --key, such as an OpenSSH Ed25519 key with a passphrase, instead of creating one
    #[arg(long, requires = "key")]
    existing: bool,
    /// Make the public file for a strict cluster; the default if the configured one is. An existing key still opens
    /// earlier backups
    #[arg(long)]
    strict: bool,
    /// Public file to create, for the administrator [default: NAME.custodian]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::New(args) => new(context, args),
        Command::Show { file } => show(context, &load_public(&file)?.value),
        Command::Set { threshold, delay, files } => {
            let files: Vec<PublicFile> = files.iter().map(|file| load_public(file)).collect::<Done<_>>()?;
            let openings = Vec::from_iter(files.iter().filter_map(|file| file.proof.clone()));
            let custodians = Vec::from_iter(files.into_iter().map(|file| file.value));
            let client = context.client(DEADLINE).await?;
            client.set_committing_custodians(threshold, &custodians, &openings, delay).await?;
            if delay < Duration::from_secs(3_600) {
                context.out.warn("with so short a delay, nobody can cancel a hostile change of custodians in time");
            }
            if threshold == custodians.len() {
                context.out.warn("losing one custodian's key loses every backup");
            }
            approvers::note_if_no_approvers(context, &client).await;
            changed(context, &client).await
        }
        Command::List => list(context, &context.client(DEADLINE).await?).await,
        Command::Cancel => {
            let client = context.client(DEADLINE).await?;
            client.cancel_custodians().await?;
            changed(context, &client).await
        }
    }
}

/// A custodian's public file. For a strict cluster it has the opening of the custodian's identity.
pub(crate) type PublicFile = Vouched<Custodian, Opening>;

pub(crate) fn load_public(path: &Path) -> Done<PublicFile> {
    let file: PublicFile = load(path)?;
    if file.proof.as_ref().is_some_and(|opening| !opening.opens(&file.value.identity)) {
        return fail(ErrorCode::VerificationFailed, format!("{} has the ML-DSA key of somebody else", path.display()));
    }
    Ok(file)
}

fn new(context: &Context, New { name, key, existing, strict, out }: New) -> Done {
    let named = |extension: &str| PathBuf::from(format!("{}.{extension}", name.as_str().replace('/', "-")));
    let key_path = key.map_or_else(|| named("key"), |file| file.expose().to_owned());
    let public_path = out.unwrap_or_else(|| named("custodian"));
    let created = [Some(&public_path), (!existing).then_some(&key_path)];
    if let Some(taken) = created.into_iter().flatten().find(|path| path.symlink_metadata().is_ok()) {
        return usage(
            format!("{} exists: nothing was created", taken.display()),
            "choose other paths with --key and --out",
        );
    }
    if key_path == public_path || [&key_path, &public_path].iter().any(|path| symbolon_files::is_stdio(path)) {
        return usage("the private key and the public file need a file each", "choose two paths with --key and --out");
    }
    let key = if existing { custodian_key(&key_path)? } else { Identity::generate(&mut OsRng) };
    let strictness = if strict { Strictness::Strict } else { context.strictness() };
    let key = if strictness.is_strict() { committing_identity(key.expose_seed()) } else { key };
    let file = PublicFile {
        value: Custodian::new(name, &key),
        proof: CommittingKey::of(&key).map(|key| key.opening().clone()),
    };
    let public = output::create_new(&public_path, 0o644, &file.to_file());
    public.map_err(|error| Error::file("create", &public_path, &error))?;
    if !existing && let Err(error) = identity::create(&key_path, key.expose_seed()) {
        // Nobody must be able to back up to a key that does not exist.
        let _ = std::fs::remove_file(&public_path);
        return Err(Error::file("create", &key_path, &error).into());
    }
    let private = key_path.display();
    let public = public_path.display();
    context
        .out
        .note(&format!("keep {private} offline; give {public} to an administrator, and compare its fingerprint"));
    note_key_kind(context, strictness);
    show(context, &file.value)
}

fn show(context: &Context, custodian: &Custodian) -> Done {
    let document =
        json::Custodian { name: custodian.name.to_string(), fingerprint: custodian.fingerprint().to_string() };
    if context.out.is_json() {
        return context.out.json(&document);
    }
    context.out.line(&format!("custodian {} {}", document.name, document.fingerprint))
}

/// The change stands even if it cannot be read back.
async fn changed(context: &Context, client: &Client) -> Done {
    if list(context, client).await.is_err() {
        context.out.warn("the change is committed, but could not be read back: run `symbolon custodian list`");
    }
    Ok(())
}

async fn list(context: &Context, client: &Client) -> Done {
    let document = json::Custodians::new(client.backups(0).await?.custody.as_ref());
    if context.out.is_json() {
        return context.out.json(&document);
    }
    context.out.line(&document.summary())?;
    let sets = [(&document.current, "in force"), (&document.next, "pending")];
    let rows: Vec<_> = sets
        .into_iter()
        .flat_map(|(set, state)| set.iter().flat_map(|set| &set.custodians).map(move |custodian| (custodian, state)))
        .map(|(custodian, state)| vec![custodian.name.clone(), state.to_owned(), custodian.fingerprint.clone()])
        .collect();
    if rows.is_empty() { Ok(()) } else { context.out.table(&["CUSTODIAN", "STATE", "FINGERPRINT"], rows) }
}
