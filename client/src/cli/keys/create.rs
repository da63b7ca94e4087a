//! `symbolon key create`.

use std::future::Future;
use std::io::{IsTerminal as _, stderr};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use symbolon_client::{
    Client, CreateOptions, Created, Enforcement, Error, KeyClass, KeyKind, KeyPolicy, KeyPurpose, KeySuite, Name,
    NewKey, PlanOptions, QuantumThreshold, VerifiedKey, now_ms,
};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyVersion, RequestId};
use symbolon_protocol::state::view::OperationPhase;

use super::generation::{self, RsaOptions};
use super::payload::PayloadOptions;
use super::rules::{self, PolicyOptions, warn_if_inexact};
use super::{earlier, json, operation};
use crate::cli::backup::coverage;
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::holders::{self, warn_if_fragile};
use crate::cli::common::names::node_names;
use crate::cli::common::out::{Done, Stop, usage};
use crate::cli::common::parse::{self, When, tag_map};
use crate::cli::common::post_quantum::{check_post_quantum, note_broken_curve};
use crate::cli::common::{self, keys, ml_dsa, seats};

/// Pause between two looks at a key that is being made.
const LOOK: Duration = Duration::from_millis(250);

/// Who holds shares.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Holders {
    /// Holders required to use the key [default: more than half]
    ///
    /// To generate an RSA key, the default is half of the roster, rounded up, and at most 4.
    #[arg(long, value_name = "T")]
    threshold: Option<usize>,
    /// Nodes that hold the key's shares [default: all nodes, at most seven]
    ///
    /// The list is ordered, and has no spares. The default is chosen by rendezvous hash.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    roster: Vec<Name>,
    /// Number of holders, to place a key on a subset of a large cluster
    ///
    /// They are spread over zones by rendezvous hash.
    #[arg(long, value_name = "N", conflicts_with = "roster")]
    holders: Option<usize>,
}

impl From<Holders> for PlanOptions {
    fn from(Holders { threshold, roster, holders }: Holders) -> Self {
        Self { threshold, roster, holders, quorum: None }
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// Name of the key; cannot be reused once the key has had an active version
    #[arg(value_parser = parse::name)]
    pub(crate) name: Name,
    #[command(flatten)]
    holders: Holders,
    /// Expiry: 2027-01-31, 2027-01-31T12:00:00Z or a duration such as 90d
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    expires: Option<When>,
    /// Tag; may be repeated
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
    tags: Vec<(String, String)>,
    /// Include the key in backups, which the custodians can restore
    #[arg(long)]
    pub(super) backup: bool,
    #[command(flatten)]
    pub(crate) policy: PolicyOptions,
    #[command(flatten)]
    payload: PayloadOptions,
}

/// The key that arguments ask for, and the client that can ask for it. `generated` is the key's suite, unless it is
/// imported.
pub(crate) async fn planned(
    context: &Context,
    args: Create,
    purpose: KeyPurpose,
    generated: Option<KeySuite>,
) -> Done<(Client, Name, NewKey)> {
    let tags = tag_map(args.tags)?;
    let content = args.payload.rule()?.unwrap_or_default();
    let mut client = context.client(KEY_DEADLINE).await?;
    if args.backup {
        let custody;
        (client, custody) = client.with_backup_recipients().await?;
        context.out.note(&format!("backups of this key go to {}", custody.current));
        if let Some((from_ms, next)) = custody.next {
            context.out.note(&format!("from {} they go to {next}", parse::rfc3339(from_ms)));
        }
    }
    let class_rules = args.policy.class_rules(&client).await?;
    let options = PlanOptions { quorum: args.policy.quorum(class_rules.as_ref()), ..args.holders.into() };
    let suite = generated.unwrap_or_default();
    let plan = client.plan_for(&args.name, suite, &options).await?;
    if suite.is_ml_dsa() {
        ml_dsa::note_shape(&context.out, &client, &options, &plan);
    }
    warn_if_fragile(context, &plan);
    let expires_ms = args.expires.map(|when| when.at_ms(now_ms()));
    let policy =
        KeyPolicy { content, ..args.policy.for_kind(purpose, suite, KeyPolicy::for_new_key(), class_rules.as_ref())? };
    warn_if_inexact(context, &policy, plan.threshold.get(), plan.roster.len());
    rules::warn_of_pitfalls(context, &policy, purpose);
    Ok((client, args.name, NewKey { plan, tags, expires_ms, policy, ceremony: None }))
}

pub(super) async fn create(
    context: &Context,
    args: Create,
    (purpose, suite): (KeyPurpose, KeySuite),
    options: CreateOptions,
    rsa: RsaOptions,
) -> Done {
    if purpose.protects_data() && suite != KeySuite::Ed25519 {
        return usage(format!("a key with purpose `{purpose}` has no suite"), "leave --suite out");
    }
    rsa.check(suite)?;
    if options.post_quantum {
        check_post_quantum(purpose)?;
    }
    let kind = KeyKind::new(purpose, suite);
    let is_undecided = purpose.protects_data() && !args.backup && !options.no_backup;
    let (client, name, key) = planned(context, args, purpose, Some(suite)).await?;
    if let Some(class @ (KeyClass::Kek | KeyClass::Dek)) = key.policy.class.filter(|_| !purpose.protects_data()) {
        context.out.note(&format!("class `{class}` sets rules only: without --purpose encrypt, this key signs"));
    }
    if suite == KeySuite::Rsa
        && let Some(version) = client.resumable_rsa_key(&name, &key, options).await?
    {
        return generation::resume(context, &client, (&name, version), rsa).await;
    }
    if rsa.no_wait {
        return generation::leave(context, &client, &name, client.begin_rsa_key(&name, key, options).await?).await;
    }
    let started = Instant::now();
    let created = watched(context, &client, (&name, suite), client.create_key_with(&name, kind, key, options)).await?;
    print_finished(context, &client, &Finished::from(&created), started)?;
    // On three nodes no other shape does better, so the default needs no warning there.
    let is_automatic = client.trust().strictness().is_strict() && client.members().members.len() > 3;
    let asked = options.quantum_threshold.or(is_automatic.then_some(QuantumThreshold::Auto));
    seats::advise(&context.out, &created.key, created.version, asked);
    if is_undecided {
        context.out.note(&match coverage::of_key(&client, &name).await.is_some_and(|key| key.included) {
            true => format!("key `{name}` is included in backups"),
            false => format!(
                "key `{name}` is not included in backups, so its data is lost with the cluster: see `symbolon backup include`"
            ),
        });
    }
    if created.key.view.policy.rotate_every_ms.is_some() {
        earlier::warn_of_automatic_rotation(context, &client, &created.key).await;
    }
    if let Some(notice) = suite.spec().preview {
        context.out.note(notice);
    }
    Ok(())
}

/// Shows how far a key is while it is being made.
pub(super) async fn watched(
    context: &Context,
    client: &Client,
    (name, suite): (&Name, KeySuite),
    made: impl Future<Output = Result<Created, Error>>,
) -> Done<Created> {
    if suite == KeySuite::Rsa {
        return generation::followed(context, client, name, made).await;
    }
    if context.out.is_json() || !stderr().is_terminal() {
        return Ok(made.await?);
    }
    let bar = ProgressBar::new(0);
    if let Ok(style) = ProgressStyle::with_template("{spinner} [{bar:24}] {pos}/{len} shares ready, {elapsed} {msg}") {
        bar.set_style(style);
    }
    bar.set_message(format!("generating `{name}`"));
    bar.enable_steady_tick(Duration::from_millis(100));
    let result = tokio::select! {
        result = made => result,
        never = look(client, name, &bar) => never,
    };
    bar.finish_and_clear();
    Ok(result?)
}

/// Looks at the key again and again; never returns.
async fn look<T>(client: &Client, name: &Name, bar: &ProgressBar) -> T {
    loop {
        tokio::time::sleep(LOOK).await;
        let Ok(key) = client.peek_key(name).await else { continue };
        let Some(version) = key.view.latest() else { continue };
        bar.set_length(u64::try_from(version.roster.len()).unwrap_or(0));
        if let Some(running) = &version.running {
            let staging = running.phase == OperationPhase::Staging;
            let ready = if staging { version.roster.len().saturating_sub(running.waiting.len()) } else { 0 };
            bar.set_position(u64::try_from(ready).unwrap_or(0));
            bar.set_message(operation::describe(client, running));
        } else {
            bar.set_position(u64::try_from(version.roster.len()).unwrap_or(0));
            bar.set_message("collecting votes for the certificate");
        }
    }
}

/// A version that is certified. A command that only waited for it knows no request.
pub(super) struct Finished<'a> {
    pub(super) key: &'a VerifiedKey,
    pub(super) version: KeyVersion,
    pub(super) request_id: Option<RequestId>,
    pub(super) enforcement: Option<&'a Enforcement>,
}

impl<'a> From<&'a Created> for Finished<'a> {
    fn from(Created { key, version, request_id, enforcement }: &'a Created) -> Self {
        Self { key, version: *version, request_id: Some(*request_id), enforcement: enforcement.as_ref() }
    }
}

pub(super) fn print_finished(context: &Context, client: &Client, created: &Finished<'_>, started: Instant) -> Done {
    let elapsed = started.elapsed();
    let view = &created.key.view;
    let version = created.version;
    let (Some(certified), Some(shown)) = (created.key.any_certified(version), view.version(version)) else {
        return Err(Stop::from(Error::new(ErrorCode::Internal, "a key was created without a certificate")));
    };
    holders::warn_of(&context.out, client, &view.name, shown);
    let purpose = created.key.purpose();
    let signs = !created.key.purpose().protects_data();
    let made = json::Made {
        key: view.name.to_string(),
        key_id: view.id.to_string(),
        version: version.get(),
        state: shown.state.name(),
        algorithm: view.id.suite().to_string(),
        purpose: purpose.name(),
        origin: certified.core.origin().name(),
        bits: certified.public_key.rsa_bits(),
        generation_threshold: created.key.rsa_generation_threshold(version),
        post_quantum: certified.core.is_post_quantum(),
        holders_needed: created.key.holders_needed(version).map(Into::into),
        public_key: signs.then(|| certified.public_key.to_string()),
        threshold: shown.threshold.get(),
        holders: node_names(client, &shown.roster),
        epoch: certified.core.epoch.get(),
        request_id: created.request_id.map(|id| id.to_string()),
        milliseconds: elapsed.as_secs_f64() * 1000.0,
        enforcement: common::json::Enforcement::new(client, created.enforcement),
    };
    if context.out.is_json() {
        return context.out.json(&made);
    }
    let json::Made { key, state, threshold, holders, milliseconds, .. } = &made;
    let post_quantum = if made.post_quantum { ", post-quantum" } else { "" };
    context.out.line(&format!("key {key} version {version} is {state} ({}{post_quantum})", keys::kind(created.key)))?;
    if let Some(bits) = made.bits {
        context.out.line(&format!("modulus of {bits} bits"))?;
        context.out.line(&format!("fingerprint {}", keys::fingerprints(&certified.public_key).0))?;
    } else if view.id.suite().is_ml_dsa() {
        context.out.line(&format!("fingerprint {}", keys::fingerprints(&certified.public_key).0))?;
    } else if let Some(public_key) = &made.public_key {
        context.out.line(&format!("public key {public_key}"))?;
    }
    let verb = if signs { "signs" } else { "works" };
    match certified.core.seats().filter(|_| !signs) {
        Some(_) => context.out.line(&format!("held by {}", holders.join(", ")))?,
        None => context.out.line(&format!("{verb} with any {threshold} of {}", holders.join(", ")))?,
    }
    if let Some(needed) = created.key.holders_needed(version) {
        seats::outcome(needed, client.trust().strictness()).iter().try_for_each(|line| context.out.line(line))?;
    }
    context.out.note(&format!("done in {milliseconds:.0} ms"));
    note_broken_curve(context, client, view.id.suite(), made.post_quantum);
    Ok(())
}
