//! `symbolon key rotate`.

mod advice;
mod all;

use std::time::Instant;

use symbolon_client::degraded::awaited;
use symbolon_client::{KeySuite, Name, PlanOptions, RotateOptions, now_ms};
use symbolon_files::secret::SecretFile;

use self::advice::{next_step, warn_left_behind};
use super::create::{Finished, print_finished, watched};
use super::generation::{self, RsaOptions};
use super::{earlier, import};
use crate::cli::backup::coverage;
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::enforcement;
use crate::cli::common::holders::{Degraded, warn_if_fragile};
use crate::cli::common::out::{Done, Stop, usage};
use crate::cli::common::parse::{self, When};
use crate::cli::common::post_quantum::check_post_quantum;
use crate::cli::common::seats::{self, QuantumOptions};

#[derive(Debug, clap::Args)]
pub(crate) struct Rotate {
    /// Name of the key
    #[arg(value_parser = parse::name, required_unless_present = "all")]
    #[arg(conflicts_with_all = ["all", "tags", "class", "purpose", "before", "parallel", "dry_run", "exposed"])]
    pub(super) key: Option<Name>,
    /// Holders required to use the key [default: unchanged]
    #[arg(long, value_name = "T")]
    pub(super) threshold: Option<usize>,
    /// Ordered list of holders, with no spares [default: unchanged, with the other nodes as spares]
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    pub(super) roster: Vec<Name>,
    /// Expiry of the new version: 2027-01-31, 2027-01-31T12:00:00Z or a duration such as 90d [default: never]
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    pub(super) expires: Option<When>,
    /// Make the new version and all later ones resist a quantum computer; with --all, rotate only the keys that this changes
    #[arg(long)]
    pub(super) post_quantum: bool,
    #[command(flatten)]
    quantum: QuantumOptions,
    #[command(flatten)]
    rsa: RsaOptions,
    /// For an imported RSA key: import the new version from this file, as `key import` does [default: generate it]
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["all", "post_quantum", "quantum_threshold", "bits", "no_wait"])]
    import: Option<SecretFile>,
    /// With --import: file whose first line is that key's passphrase [default: ask at the terminal]
    #[arg(long, value_name = "FILE", requires = "import")]
    passphrase_file: Option<SecretFile>,
    #[command(flatten)]
    degraded: Degraded,
    #[command(flatten)]
    many: all::Many,
}

pub(super) async fn rotate(context: &Context, args: Rotate) -> Done {
    let mut rotation = RotateOptions::default();
    rotation.expires_ms = args.expires.map(|when| when.at_ms(now_ms()));
    rotation.allow_degraded = args.degraded.allow_degraded;
    rotation.quantum_threshold = args.quantum.quantum_threshold;
    rotation.post_quantum = args.post_quantum || rotation.quantum_threshold.is_some();
    rotation.rsa_size = args.rsa.bits;
    if args.many.all {
        return all::run(context, args.many, rotation).await;
    }
    let Some(name) = args.key else { return usage("no key was given", "name a key, or rotate all keys with --all") };
    let read = |file| Ok::<_, Stop>((file, import::read_key(file, args.passphrase_file.as_ref(), None)?));
    let imported = args.import.as_ref().map(SecretFile::existing).transpose()?.map(read).transpose()?;
    let client = context.client(KEY_DEADLINE).await?;
    let key = client.peek_key(&name).await?;
    if rotation.post_quantum {
        check_post_quantum(key.purpose())?;
    }
    args.rsa.check(key.suite())?;
    let options = PlanOptions { threshold: args.threshold, roster: args.roster, ..PlanOptions::default() };
    let plan = client.plan_rotation(&key, &options).await?;
    // A degraded key gets its own warning afterwards.
    let current = key.view.current.and_then(|current| key.view.version(current));
    if !options.roster.is_empty() || current.is_none_or(|current| awaited(current).is_empty()) {
        warn_if_fragile(context, &plan);
    }
    if let Some((file, private)) = imported {
        let is_backed_up = coverage::of_key(&client, &name).await.is_some_and(|key| key.included);
        let asked = import::Asked { file, expires_ms: rotation.expires_ms, roster: plan.roster.clone(), is_backed_up };
        let imported = client.import_key_version(&name, &private, plan, rotation).await?;
        if imported.is_new {
            warn_left_behind(context, &key, (&imported.key, imported.version));
            earlier::warn_of_rotated_authority(context, &client, &key).await;
        }
        return import::report(context, &client, &imported, &asked).await;
    }
    let is_rsa = key.suite() == KeySuite::Rsa;
    if is_rsa && let Some(version) = client.resumable_rsa_rotation(&key, &plan, rotation).await? {
        return generation::resume(context, &client, (&name, version), args.rsa).await;
    }
    if args.rsa.no_wait {
        let pending = client.begin_rsa_rotation(&name, plan, rotation).await?;
        warn_left_behind(context, &key, (&client.peek_key(&name).await?, pending.version));
        earlier::warn_of_coming_rotations(context, &client, [&key]).await;
        return generation::leave(context, &client, &name, pending).await;
    }
    let started = Instant::now();
    let made = client.rotate_key_with(&name, plan, rotation);
    let created = watched(context, &client, (&name, key.suite()), made).await?;
    warn_left_behind(context, &key, (&created.key, created.version));
    earlier::warn_of_rotated_authority(context, &client, &key).await;
    print_finished(context, &client, &Finished::from(&created), started)?;
    if is_rsa {
        generation::note_preview(context);
    }
    seats::advise(&context.out, &created.key, created.version, rotation.quantum_threshold);
    next_step(&key, &created).iter().for_each(|advice| context.out.note(advice));
    enforcement::enforced(&context.out, &client, created.enforcement.as_ref())
}
