//! `symbolon key policy` and `key reopen`: what a key's versions may still be used for.

use symbolon_client::{Client, Enforcement, Error, Name, VerifiedKey};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyVersion, RequestId};

use super::controls::{controls, secrets};
use super::delete::{DeletionOptions, Summary};
use super::earlier::{self, EarlierOptions};
use super::payload::PayloadOptions;
use super::rules::{self, PolicyOptions, warn_if_inexact};
use super::{change, deletion_wait, json};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, usage};
use crate::cli::common::{self, enforcement, parse};

/// The group that approves reopening.
const CUSTODIANS: &str = "custodians";

#[derive(Debug, clap::Args)]
pub(crate) struct Policy {
    /// Name of the key
    #[arg(value_parser = parse::name, required_unless_present = "all", conflicts_with_all = ["all", "dry_run"])]
    key: Option<Name>,
    /// Raise every key's --min-deletion-wait to the given time; longer ones stay. Safe to repeat
    #[arg(long, requires = "min_deletion_wait", conflicts_with_all = ["deletion_lock", "min_version"])]
    all: bool,
    /// With --all: list the keys without changing any
    #[arg(long, requires = "all")]
    dry_run: bool,
    /// Refuse to decrypt or derive with earlier versions. Nothing is lost: the minimum can be lowered again
    #[arg(long, value_name = "VERSION", value_parser = parse::version)]
    min_version: Option<KeyVersion>,
    #[command(flatten)]
    change: PolicyOptions,
    #[command(flatten)]
    payload: PayloadOptions,
    #[command(flatten)]
    deletion: DeletionOptions,
    #[command(flatten)]
    earlier: EarlierOptions,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Reopen {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// The revoked version
    #[arg(long, value_parser = parse::version)]
    version: KeyVersion,
}

pub(super) async fn policy(context: &Context, args: Policy) -> Done {
    let content = args.payload.rule()?;
    let is_change = content.is_some() || !args.change.is_empty();
    // They are two requests, of which only one might be carried out.
    if is_change && args.min_version.is_some() {
        return usage("--min-version cannot be combined with other changes", "run two commands");
    }
    if !args.deletion.is_empty() && (is_change || args.min_version.is_some()) {
        return usage("deletion rules cannot be combined with other changes", "run two commands");
    }
    if !args.earlier.is_empty() && (is_change || args.min_version.is_some() || !args.deletion.is_empty()) {
        return usage("--earlier-versions-sign cannot be combined with other changes", "run two commands");
    }
    if args.all {
        return deletion_wait::raise_all(context, args.deletion.rules().min_wait_ms, args.dry_run).await;
    }
    let Some(name) = &args.key else { return usage("no key was given", "name a key, or use --all") };
    let client = context.client(enforcement::BARRIER_DEADLINE).await?;
    let key = client.peek_key(name).await?;
    let purpose = key.purpose();
    let before_ms = key.view.policy.max_staleness_ms;
    let class_rules = args.change.class_rules(&client).await?;
    let mut policy = args.change.for_kind(purpose, key.suite(), key.view.policy.clone(), class_rules.as_ref())?;
    if let Some(version) = key.view.current.and_then(|current| key.view.version(current)) {
        warn_if_inexact(context, &policy, version.threshold.get(), version.roster.len());
    }
    policy.content = content.unwrap_or(policy.content);
    rules::warn_of_pitfalls(context, &policy, purpose);
    let known = controls(context, &client, &key).await;
    let changed = match args.min_version {
        Some(minimum) => {
            let shut = known.iter().flat_map(|known| known.secrets.range(..minimum)).map(|(_, count)| count).sum();
            Some(set_minimum(context, &client, &key, minimum, shut).await?)
        }
        None if is_change => {
            let changed = client.set_key_policy(name, policy.clone()).await?;
            Some((changed.request_id, changed.enforcement))
        }
        None if !args.deletion.is_empty() => Some((args.deletion.apply(&client, name).await?.request_id, None)),
        None if !args.earlier.is_empty() => {
            let changed = args.earlier.apply(context, &client, &key).await?;
            Some((changed.request_id, changed.enforcement))
        }
        None => None,
    };
    if changed.is_some() && policy.rotate_every_ms.is_some() {
        earlier::warn_of_automatic_rotation(context, &client, &key).await;
    }
    let earlier_signing = earlier::summary(context, &client, &key).await;
    if let Some(rule) = earlier_signing.as_ref().filter(|_| policy.grace_ms != key.view.policy.grace_ms) {
        earlier::warn_of_early_expiry(context, &key, policy.grace_ms, rule.duration_ms);
    }
    let deletion = Summary::of(context, &client, &key).await;
    let min_version = args.min_version.or(known.map(|known| known.controls.min_version));
    let enforcement = changed.as_ref().and_then(|(_, enforcement)| enforcement.as_ref());
    if context.out.is_json() {
        context.out.json(&json::KeptBy {
            key: key.view.name.to_string(),
            key_id: key.view.id.to_string(),
            policy: (&policy).into(),
            min_version: min_version.map(|version| version.get()),
            deletion: deletion.as_ref().map(Summary::json),
            earlier_signing,
            request_id: changed.as_ref().map(|(request_id, _)| request_id.to_string()),
            enforcement: common::json::Enforcement::new(&client, enforcement),
        })?;
    } else {
        context.out.line(&format!("key {name}: {}", common::rules::kept(&policy, purpose)))?;
        context.out.line(&common::rules::serves(&policy, purpose))?;
        min_version.iter().try_for_each(|version| context.out.line(&format!("minimum version {version}")))?;
        deletion.iter().flat_map(Summary::lines).try_for_each(|line| context.out.line(&line))?;
        earlier_signing.iter().try_for_each(|rule| context.out.line(&earlier::line(rule)))?;
    }
    if policy.max_staleness_ms < before_ms {
        let old = parse::format_duration(before_ms.into());
        context.out.note(&format!("the lower limit takes full effect once the previous limit of {old} has passed"));
    }
    enforcement::enforced(&context.out, &client, enforcement)
}

/// `shut` counts the versions of secrets below the minimum.
async fn set_minimum(
    context: &Context,
    client: &Client,
    key: &VerifiedKey,
    minimum: KeyVersion,
    shut: u64,
) -> Done<(RequestId, Option<Enforcement>)> {
    let name = &key.view.name;
    if !key.purpose().protects_data() {
        let hint = "limit how long earlier versions verify with --grace, or revoke them";
        return usage(format!("key `{name}` signs, so it has no minimum version"), hint);
    }
    let changed = client.set_min_version(name, minimum).await?;
    if shut > 0 {
        context.out.warn(&format!(
            "this blocks access to {}: lower the minimum, run `symbolon secret rewrap`, and raise it again",
            secrets(shut)
        ));
    }
    Ok((changed.request_id, changed.enforcement))
}

pub(super) async fn reopen(context: &Context, Reopen { key, version }: Reopen) -> Done {
    let client = context.client(DEADLINE).await?;
    let advice = format!("an administrator adds one with `symbolon group add {CUSTODIANS} CLIENT`");
    // Not everybody who manages keys may see the groups.
    if client.groups().await.is_ok_and(|groups| groups.keys().all(|group| group.as_str() != CUSTODIANS)) {
        let message = format!("reopening takes the approval of another client in group `{CUSTODIANS}`, which is empty");
        return Err(Error::new(ErrorCode::PermissionDenied, message).with_hint(advice).into());
    }
    let changed = client.reopen_key(&key, version).await.map_err(|error| match error.proposal() {
        Some(_) => {
            let hint = format!("{}; if no other client is in group `{CUSTODIANS}`, {advice}", error.hint());
            error.with_hint(hint)
        }
        None => error,
    })?;
    change::print_change(context, &client, &key, &changed, None)
}
