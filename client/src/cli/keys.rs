//! `symbolon key`: making and showing keys. Changing them is in `change`, exporting in `export`.

use std::collections::BTreeMap;
use std::future::Future;
use std::io::{IsTerminal as _, stderr};
use std::time::{Duration, Instant};

use clap::Subcommand;
use indicatif::{ProgressBar, ProgressStyle};
use symbolon_client::degraded::awaited;
use symbolon_client::{
    Client, Created, Error, KeyClass, KeyPolicy, KeyPurpose, Name, NewKey, PlanOptions, VerifiedKey, now_ms,
};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::request::RosterPlan;
use symbolon_protocol::state::view::{Due, OperationPhase};

use super::backup::coverage;
use super::context::{Context, DEADLINE, KEY_DEADLINE, node_names, versioned};
use super::degraded::{self, Degraded};
use super::out::{Done, Stop, usage};
use super::parse::{self, When};
use super::payload::PayloadOptions;
use super::shares::PolicyOptions;
use super::{change, export, json, operation, payload, rotation, schedule, shares};

/// Keys on one page: their certificates are what makes it long.
const PAGE: u32 = 100;
/// Pause between two looks at a key that is being made.
const LOOK: Duration = Duration::from_millis(250);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a key by distributed key generation; no machine ever holds the private key
    Create {
        #[command(flatten)]
        key: Create,
        /// What the key is for: sign, encrypt (files, data keys, secrets), derive (derived keys, MACs) or agree (anybody can
        /// encrypt to it with age or HPKE)
        #[arg(long, default_value = "sign", value_parser = parse::purpose)]
        purpose: KeyPurpose,
        #[command(flatten)]
        degraded: Degraded,
    },
    /// List keys
    List {
        /// Only keys with this tag (name=value); may be repeated
        #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
        tags: Vec<(String, String)>,
        /// Only keys of this class
        #[arg(long, value_parser = parse::class)]
        class: Option<KeyClass>,
        /// Only keys whose names sort after this one
        #[arg(long, value_name = "NAME", value_parser = parse::name)]
        after: Option<Name>,
        /// Maximum number of keys; each key's certificate is verified [default: all]
        #[arg(long, short = 'n', value_name = "COUNT")]
        limit: Option<usize>,
    },
    /// Show a key with its versions
    Show {
        /// Name of the key
        #[arg(value_parser = parse::name)]
        key: Name,
        /// Only this version [default: all]
        #[arg(long, value_parser = parse::version)]
        version: Option<KeyVersion>,
    },
    /// Create a new version; the previous one still verifies but no longer signs
    ///
    /// The new version signs immediately, so rotating a suspended key resumes it. The previous version's expiry is not
    /// inherited: without --expires, the new version never expires. Both cases print a warning.
    Rotate(Rotate),
    /// Replace the holders' shares without changing the key
    ///
    /// Old and new shares cannot be combined, so stolen old shares are useless if there are fewer of them than the
    /// threshold. Holders erase the old shares once all of them have confirmed the new ones. Signing continues during
    /// the refresh. Absent members have no share until the next share operation, which the cluster starts automatically
    /// when they return.
    Refresh(shares::Refresh),
    /// Change a key's holders or threshold without changing its public key
    ///
    /// The current holders deal new shares to the new roster, as in a refresh. Signing continues during resharing.
    Reshare(shares::Reshare),
    /// Show or change a key's lifecycle rules, limits and allowed payloads
    Policy(shares::Policy),
    /// Schedule an action on a key, or list or cancel scheduled actions
    ///
    /// An action runs once, and only if the client that scheduled it still has permission. Times refer to the cluster's
    /// clock.
    Schedule(schedule::Schedule),
    /// Suspend signing until the key is resumed
    Suspend(change::Target),
    /// Resume signing with a suspended key
    Resume(change::Target),
    /// Revoke a key permanently
    Revoke(change::Revoke),
    /// Erase every share of a revoked or expired key
    Destroy(change::Destroy),
    /// Print the public key for other tools
    ExportPublic(export::Args),
}

/// Who holds shares.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Holders {
    /// Holders required to sign [default: more than half of the roster]
    #[arg(long, value_name = "T")]
    threshold: Option<usize>,
    /// Ordered list of holders, with no spares [default: all nodes, at most seven, by rendezvous hash]
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    roster: Vec<Name>,
    /// Number of holders, spread over zones by rendezvous hash; places a key on a subset of a large cluster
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
    name: Name,
    #[command(flatten)]
    holders: Holders,
    /// Expiry: 2027-01-31, 2027-01-31T12:00:00Z or a duration such as 90d
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    expires: Option<When>,
    /// Tag; may be repeated
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
    tags: Vec<(String, String)>,
    /// Include the key in backups, so that enough of the cluster's custodians can restore it
    #[arg(long)]
    backup: bool,
    #[command(flatten)]
    pub(super) policy: PolicyOptions,
    #[command(flatten)]
    payload: PayloadOptions,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Rotate {
    /// Name of the key
    #[arg(value_parser = parse::name, required_unless_present = "all")]
    #[arg(conflicts_with_all = ["all", "tags", "class", "before", "parallel", "dry_run"])]
    key: Option<Name>,
    /// Holders required to sign [default: unchanged]
    #[arg(long, value_name = "T")]
    threshold: Option<usize>,
    /// Ordered list of holders, with no spares [default: unchanged, with the other nodes as spares]
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    roster: Vec<Name>,
    /// Expiry of the new version: 2027-01-31, 2027-01-31T12:00:00Z or a duration such as 90d [default: never]
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    expires: Option<When>,
    #[command(flatten)]
    degraded: Degraded,
    #[command(flatten)]
    many: rotation::Many,
}

pub(crate) async fn run(context: &Context, command: Command) -> Done {
    match command {
        Command::Create { key, purpose, degraded } => create(context, key, purpose, degraded).await,
        Command::List { tags, class, after, limit } => list(context, tags, class, (after, limit)).await,
        Command::Show { key, version } => show(context, &key, version).await,
        Command::Rotate(args) => rotate(context, args).await,
        Command::Refresh(args) => shares::refresh(context, args).await,
        Command::Reshare(args) => shares::reshare(context, args).await,
        Command::Policy(args) => shares::policy(context, args).await,
        Command::Schedule(args) => schedule::run(context, args).await,
        Command::Suspend(target) => change::suspend(context, target).await,
        Command::Resume(target) => change::resume(context, target).await,
        Command::Revoke(args) => change::revoke(context, args).await,
        Command::Destroy(args) => change::destroy(context, args).await,
        Command::ExportPublic(args) => export::run(context, args).await,
    }
}

/// The key that arguments ask for, and the client that can ask for it.
pub(super) async fn planned(context: &Context, args: Create) -> Done<(Client, Name, NewKey)> {
    let tags = tag_map(args.tags)?;
    let content = args.payload.rule()?.unwrap_or_default();
    let mut client = context.client(KEY_DEADLINE).await?;
    if args.backup {
        let custody;
        (client, custody) = client.with_backup().await?;
        context.out.note(&format!("backups of this key go to {custody}"));
    }
    let rules = args.policy.class_rules(&client).await?;
    let options = PlanOptions { quorum: args.policy.quorum(rules.as_ref()), ..args.holders.into() };
    let plan = client.plan(&args.name, &options).await?;
    warn_if_fragile(context, &plan);
    let expires_ms = args.expires.map(|when| when.at_ms(now_ms()));
    let policy = KeyPolicy { content, ..args.policy.over(KeyPolicy::for_new_key(), rules.as_ref()) };
    warn_if_inexact(context, &policy, plan.threshold.get(), plan.roster.len());
    payload::warn_of_pitfalls(context, &policy);
    Ok((client, args.name, NewKey { plan, tags, expires_ms, policy, ceremony: None }))
}

async fn create(context: &Context, args: Create, purpose: KeyPurpose, degraded: Degraded) -> Done {
    let (client, name, key) = planned(context, args).await?;
    let started = Instant::now();
    let made = async {
        if degraded.allow_degraded {
            client.create_key_degraded_for(&name, purpose, key, None).await
        } else {
            client.create_key_for(&name, purpose, key).await
        }
    };
    let created = watched(context, &client, &name, made).await?;
    told(context, &client, &created, started)
}

async fn rotate(context: &Context, args: Rotate) -> Done {
    let expires_ms = args.expires.map(|when| when.at_ms(now_ms()));
    if args.many.all {
        return rotation::run(context, args.many, expires_ms, args.degraded).await;
    }
    let Some(name) = args.key else { return usage("no key was given", "name a key, or rotate all keys with --all") };
    let client = context.client(KEY_DEADLINE).await?;
    let key = client.peek_key(&name).await?;
    let options = PlanOptions { threshold: args.threshold, roster: args.roster, ..PlanOptions::default() };
    let plan = client.plan_rotation(&key, &options).await?;
    // A degraded key gets its own warning afterwards.
    let current = key.view.current.and_then(|current| key.view.version(current));
    if !options.roster.is_empty() || current.is_none_or(|current| awaited(current).is_empty()) {
        warn_if_fragile(context, &plan);
    }
    let started = Instant::now();
    let made = rotation::rotate_key(&client, &name, plan, expires_ms, args.degraded);
    let created = watched(context, &client, &name, made).await?;
    warn_left_behind(context, &key, &created);
    told(context, &client, &created, started)?;
    change::enforced(&context.out, &client, created.enforcement.as_ref())
}

/// Warns of what the version before had and the new one has not. `key` was looked at before the rotation.
pub(super) fn warn_left_behind(context: &Context, key: &VerifiedKey, created: &Created) {
    let Some(before) = key.view.current.and_then(|current| key.view.version(current)) else { return };
    let (made, before) = (created.version, (before.number, before.state, before.expires_ms));
    let expires_ms = created.key.view.version(made).and_then(|version| version.expires_ms);
    for warning in left_behind(&key.view.name, before, made, expires_ms) {
        context.out.warn(&warning);
    }
}

/// What the version before had (number, state, expiry) and the new one has not, in words.
fn left_behind(
    key: &Name,
    (before, state, expired_ms): (KeyVersion, KeyState, Option<u64>),
    made: KeyVersion,
    expires_ms: Option<u64>,
) -> Vec<String> {
    let mut said = Vec::new();
    if state == KeyState::Suspended {
        said.push(format!("key `{key}` was suspended and signs again: {} is active", versioned(key, made)));
    }
    if let (Some(ms), None) = (expired_ms, expires_ms) {
        let (old, at) = (versioned(key, before), parse::rfc3339(ms));
        said.push(format!("the expiry of {old} ({at}) is not inherited: version {made} does not expire"));
    }
    said
}

pub(crate) fn tag_map(tags: Vec<(String, String)>) -> Done<BTreeMap<String, String>> {
    let mut map = BTreeMap::new();
    for (name, value) in tags {
        if map.insert(name.clone(), value).is_some() {
            return usage(format!("tag `{name}` is given twice"), "give each tag one value");
        }
    }
    Ok(map)
}

pub(super) fn warn_if_fragile(context: &Context, plan: &RosterPlan) {
    if plan.threshold.get() == plan.roster.len() {
        let n = plan.roster.len();
        context.out.warn(&format!("all {n} of {n} holders are needed: losing any one of them loses the key"));
    }
}

/// Two sets of signers that share nobody can each be shown the same serial.
pub(super) fn warn_if_inexact(context: &Context, policy: &KeyPolicy, t: usize, n: usize) {
    if policy.uses.is_some() && 2 * t <= n {
        let advice = "use a threshold above half of the holders";
        context.out.warn(&format!("with {t} of {n} a single Byzantine node can exceed the usage limit: {advice}"));
    }
}

/// Shows on a terminal how far a key is while it is being made.
async fn watched(
    context: &Context,
    client: &Client,
    name: &Name,
    made: impl Future<Output = Result<Created, Error>>,
) -> Result<Created, Error> {
    if context.out.is_json() || !stderr().is_terminal() {
        return made.await;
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
    result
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
            bar.set_message(operation::told(client, running));
        } else {
            bar.set_position(u64::try_from(version.roster.len()).unwrap_or(0));
            bar.set_message("collecting votes for the certificate");
        }
    }
}

fn told(context: &Context, client: &Client, created: &Created, started: Instant) -> Done {
    let elapsed = started.elapsed();
    let (view, version) = (&created.key.view, created.version);
    let (Some(certified), Some(shown)) = (created.key.certified(version), view.version(version)) else {
        return Err(Stop::from(Error::new(ErrorCode::Internal, "a key was created without a certificate")));
    };
    degraded::warn_of(&context.out, client, &view.name, shown);
    if context.out.is_json() {
        return context.out.json(&json::Made {
            key: view.name.to_string(),
            key_id: view.id.to_string(),
            version: version.get(),
            state: shown.state.name(),
            algorithm: view.suite.to_string(),
            public_key: certified.public_key.to_string(),
            threshold: shown.threshold.get(),
            holders: node_names(client, &shown.roster),
            epoch: certified.core.epoch.get(),
            request_id: created.request_id.to_string(),
            milliseconds: elapsed.as_secs_f64() * 1000.0,
            enforcement: json::Enforcement::new(client, created.enforcement.as_ref()),
        });
    }
    let holders = node_names(client, &shown.roster).join(", ");
    context.out.line(&format!("key {} version {version} is {} ({})", view.name, shown.state, view.suite))?;
    context.out.line(&format!("public key {}", certified.public_key))?;
    context.out.line(&format!("signs with any {} of {holders}", shown.threshold))?;
    context.out.note(&format!("certified by its holders in {:.0} ms", elapsed.as_secs_f64() * 1000.0));
    Ok(())
}

/// Every key that this client may see, that has all of these tags and is of this class.
pub(super) async fn all(
    client: &Client,
    tags: &BTreeMap<String, String>,
    class: Option<KeyClass>,
) -> Done<Vec<VerifiedKey>> {
    some(client, tags, of_class(class), (None, None)).await
}

/// After which name a list begins, and how long it is at most.
type Part = (Option<Name>, Option<usize>);

fn of_class(class: Option<KeyClass>) -> impl Fn(&VerifiedKey) -> bool {
    move |key| class.is_none() || key.view.policy.class == class
}

pub(super) async fn some(
    client: &Client,
    tags: &BTreeMap<String, String>,
    is_wanted: impl Fn(&VerifiedKey) -> bool,
    (after, limit): Part,
) -> Done<Vec<VerifiedKey>> {
    let (mut keys, limit) = (Vec::new(), limit.unwrap_or(usize::MAX));
    let mut after = after.map(|name| name.to_string()).unwrap_or_default();
    loop {
        let page = client.list_keys(&after, PAGE, tags).await?;
        keys.extend(page.keys.into_iter().filter(&is_wanted).take(limit - keys.len()));
        match page.next.filter(|_| keys.len() < limit) {
            Some(next) => after = next,
            None => return Ok(keys),
        }
    }
}

async fn list(context: &Context, tags: Vec<(String, String)>, class: Option<KeyClass>, part: Part) -> Done {
    let tags = tag_map(tags)?;
    let client = context.client(DEADLINE).await?;
    let keys = some(&client, &tags, of_class(class), part).await?;
    if context.out.is_json() {
        return context.out.json(&json::Keys { keys: keys.iter().map(|key| json::Key::new(&client, key)).collect() });
    }
    let rows = keys.iter().filter_map(|key| {
        let view = &key.view;
        let version = view.current.and_then(|current| view.version(current)).or(view.latest())?;
        let tags: Vec<String> = view.tags.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Some(vec![
            view.name.to_string(),
            version.number.to_string(),
            version.state.to_string(),
            format!("{} of {}", version.threshold, version.roster.len()),
            version.expires_ms.map_or_else(|| "-".to_owned(), parse::rfc3339),
            view.policy.class.map_or("-", KeyClass::name).to_owned(),
            tags.join(" "),
        ])
    });
    context.out.table(&["KEY", "VERSION", "STATE", "NEEDED", "EXPIRES", "CLASS", "TAGS"], rows.collect())
}

async fn show(context: &Context, name: &Name, version: Option<KeyVersion>) -> Done {
    let client = context.client(DEADLINE).await?;
    let mut key = match version {
        Some(version) => client.show_version(name, version).await?,
        // What is being made is shown too, with or without a certificate.
        None => client.peek_key(name).await?,
    };
    if let Some(version) = version {
        key.view.versions.retain(|shown| shown.number == version);
    }
    let backup = coverage::of_key(&client, name).await;
    if context.out.is_json() {
        return context.out.json(&json::backup::With { document: &json::Key::new(&client, &key), backup });
    }
    print_key(context, &client, &key)?;
    backup.iter().flat_map(coverage::key_lines).try_for_each(|line| context.out.line(&line))
}

fn print_key(context: &Context, client: &Client, key: &VerifiedKey) -> Done {
    let (out, view) = (&context.out, &key.view);
    let tags: Vec<String> = view.tags.iter().map(|(name, value)| format!("{name}={value}")).collect();
    out.line(&format!(
        "key {} ({}), made {} by {}",
        view.name,
        view.suite,
        parse::rfc3339(view.created_ms),
        view.created_by
    ))?;
    out.line(&format!("id {}", view.id))?;
    if !tags.is_empty() {
        out.line(&format!("tags {}", tags.join(" ")))?;
    }
    out.line(&payload::signs(&view.policy.content))?;
    out.line(&shares::kept(&view.policy))?;
    for action in &view.schedules {
        out.line(&format!("scheduled: {}", schedule::told(action)))?;
    }
    for version in &view.versions {
        out.line("")?;
        let reason = version.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
        out.line(&format!("version {} is {}{reason}", version.number, version.state))?;
        match key.public_key(version.number) {
            Some(public) => out.line(&format!("  public key {public}"))?,
            None => out.line("  not certified")?,
        }
        let holders = node_names(client, &version.roster).join(", ");
        out.line(&format!("  any {} of {holders}", version.threshold))?;
        if let Some(ms) = version.expires_ms {
            out.line(&format!("  expires {}", parse::rfc3339(ms)))?;
        }
        if let Some(ms) = version.grace_ends_ms {
            out.line(&format!("  what it signed counts until {}", parse::rfc3339(ms)))?;
        }
        for due in Due::of_view(view, version).within(key.time_ms, u64::MAX) {
            out.line(&format!("  {}", due.told(key.time_ms)))?;
        }
        if let Some(most) = view.policy.uses {
            out.line(&format!("  {} of {most} signatures given out", version.uses))?;
        }
        shares::print(out, client, version, key.time_ms)?;
        degraded::warn_of(out, client, &view.name, version);
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_says_what_it_leaves_behind() {
        let (key, first, second) = (Name::new("release").unwrap(), KeyVersion::FIRST, KeyVersion::new(2).unwrap());
        let said = |state, before, now| left_behind(&key, (first, state, before), second, now);
        assert!(said(KeyState::Active, None, None).is_empty());
        assert!(said(KeyState::Active, Some(5), Some(9)).is_empty());
        let expiry = "the expiry of version 1 of key `release` (1970-01-01T00:00:05Z) is not inherited: version 2 does not \
         expire";
        assert_eq!(said(KeyState::Active, Some(5_000), None), [expiry]);
        let resumed = "key `release` was suspended and signs again: version 2 of key `release` is active";
        assert_eq!(said(KeyState::Suspended, None, None), [resumed]);
        assert_eq!(said(KeyState::Suspended, Some(5_000), None), [resumed, expiry]);
    }
}
