//! `symbolon key refresh|reshare|policy`, and what `key show` says of shares.

use std::time::{Duration, Instant};

use symbolon_client::{
    ClassRules, Client, Error, KeyClass, KeyPolicy, Name, NewShares, PlanOptions, Quorum, ShareMove, roster,
};
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::view::VersionView;

use super::context::{Context, KEY_DEADLINE, node_names};
use super::degraded::{self, Degraded};
use super::operation::{self, Progress};
use super::out::{Done, Out};
use super::parse::{self, Every, Most};
use super::payload::{self, PayloadOptions};
use super::{change, json, keys};

/// What both ways to move shares take.
#[derive(Debug, clap::Args)]
pub(crate) struct Move {
    /// Key version [default: the active one]
    #[arg(long, value_parser = parse::version)]
    version: Option<KeyVersion>,
    /// Members to leave out [default: unreachable members]
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    absent: Vec<Name>,
    /// Return as soon as the operation has started
    #[arg(long)]
    no_wait: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Refresh {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    #[command(flatten)]
    how: Move,
    #[command(flatten)]
    degraded: Degraded,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Reshare {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    /// Ordered list of new holders, by name or number [default: unchanged]
    #[arg(
        long,
        value_name = "NODE,...",
        value_delimiter = ',',
        value_parser = parse::name,
        required_unless_present = "threshold"
    )]
    roster: Vec<Name>,
    /// Holders required to sign [default: unchanged if the number of holders is unchanged, otherwise more than half]
    #[arg(long, value_name = "T")]
    threshold: Option<usize>,
    #[command(flatten)]
    how: Move,
}

/// Rules of a key, or of a class, each by its value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct RuleOptions {
    /// Interval between automatic share refreshes, such as 24h (minimum 10s), or never [default for new keys: 30d, or
    /// that of the class]
    #[arg(long, value_name = "TIME", value_parser = parse::every)]
    refresh_every: Option<Every>,
    /// How long a holder keeps signing after losing contact with a majority of the voters: 300ms to 5m, 1s by default.
    /// A higher value keeps the key available for longer without a majority. A lower value enforces a revocation sooner
    /// on a partitioned node. A reduction takes full effect only after the old interval has passed
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    max_staleness: Option<Duration>,
    /// Signing rounds: 1 uses precomputed nonces that holders keep for seconds; 2 generates nonces per request and adds
    /// a round trip [default for new keys: 1]
    #[arg(long, value_name = "1|2", value_parser = clap::value_parser!(u8).range(1..=2))]
    rounds: Option<u8>,
    /// Interval between automatic rotations, such as 90d, or never. The new version has a new public key and inherits
    /// the holders and expiry. The previous version still verifies but no longer signs
    #[arg(long, value_name = "TIME", value_parser = parse::every)]
    rotate_every: Option<Every>,
    /// Age at which a version expires, such as 365d, or never; measured from the request that created it
    #[arg(long, value_name = "TIME", value_parser = parse::every)]
    max_age: Option<Every>,
    /// How long `verify` accepts the previous version's signatures after a rotation, such as 30d, or never for no time
    /// limit [default: until revoked]
    #[arg(long, value_name = "TIME", value_parser = parse::every)]
    grace: Option<Every>,
    /// How far in advance to warn of an expiry, rotation or scheduled action [default for new keys: 7d]
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    warn: Option<Duration>,
    /// Maximum signatures per version, counted from when a limit is set, or unlimited. A limit forces two-round
    /// signing. For a t-of-n key it is exact while fewer than 2t-n holders are Byzantine
    #[arg(long, value_name = "N", value_parser = parse::most::<u64>)]
    uses: Option<Most<u64>>,
    /// Maximum signatures per minute per client, or unlimited. Holders count independently, so a client that spreads
    /// requests over all n holders can get up to n/t times as many
    #[arg(long, value_name = "N", value_parser = parse::most::<u32>)]
    rate: Option<Most<u32>>,
}

/// How a key is kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct PolicyOptions {
    /// Apply the rules of a class: master, kek, dek, api, signing or tls. Other options override them; see `symbolon
    /// class list`
    #[arg(long, value_parser = parse::class)]
    class: Option<KeyClass>,
    #[command(flatten)]
    rules: RuleOptions,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Policy {
    /// Name of the key
    #[arg(value_parser = parse::name)]
    key: Name,
    #[command(flatten)]
    change: PolicyOptions,
    #[command(flatten)]
    payload: PayloadOptions,
}

impl RuleOptions {
    /// A policy with what the options say in the place of what it said.
    pub(super) fn over(self, before: KeyPolicy) -> KeyPolicy {
        let staleness = self.max_staleness.map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX));
        let warn_ms = self.warn.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        KeyPolicy {
            max_staleness_ms: staleness.unwrap_or(before.max_staleness_ms),
            refresh_every_ms: self.refresh_every.map_or(before.refresh_every_ms, Every::milliseconds),
            two_rounds: self.rounds.map_or(before.two_rounds, |rounds| rounds == 2),
            rotate_every_ms: self.rotate_every.map_or(before.rotate_every_ms, Every::milliseconds),
            max_age_ms: self.max_age.map_or(before.max_age_ms, Every::milliseconds),
            grace_ms: self.grace.map_or(before.grace_ms, Every::milliseconds),
            warn_ms: warn_ms.unwrap_or(before.warn_ms),
            uses: self.uses.map_or(before.uses, Most::number),
            rate: self.rate.map_or(before.rate, Most::number),
            ..before
        }
    }
}

impl PolicyOptions {
    /// The rules that the cluster has for the class that is asked for.
    pub(super) async fn class_rules(self, client: &Client) -> Result<Option<ClassRules>, Error> {
        match self.class {
            Some(class) => Ok(client.classes().await?.remove(&class)),
            None => Ok(None),
        }
    }
    /// The same, with this class where none is asked for.
    pub(super) fn or_class(self, class: KeyClass) -> Self {
        Self { class: self.class.or(Some(class)), ..self }
    }
    /// Which part of the holders that class needs; `cluster` is what the cluster has for it.
    pub(super) fn quorum(self, cluster: Option<&ClassRules>) -> Option<Quorum> {
        cluster.map(|rules| rules.quorum).or(self.class.map(KeyClass::quorum))
    }
    /// A policy with the rules of that class, and what the other options say, in the place of what it said.
    pub(super) fn over(self, before: KeyPolicy, cluster: Option<&ClassRules>) -> KeyPolicy {
        // No class has a say in what a key signs, and built-in values have none in how it signs.
        let KeyPolicy { max_staleness_ms, content, two_rounds, .. } = before.clone();
        let rules = match (cluster, self.class) {
            (Some(rules), _) => KeyPolicy { content, ..rules.policy.clone() },
            (None, Some(class)) => KeyPolicy { max_staleness_ms, content, two_rounds, ..class.policy() },
            (None, None) => before,
        };
        self.rules.over(rules)
    }
    fn is_empty(self) -> bool {
        self == Self::default()
    }
}

pub(crate) async fn refresh(context: &Context, args: Refresh) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let absent = absent(&client, &args.how)?;
    let started = Instant::now();
    let begun = if args.degraded.allow_degraded {
        client.refresh_key_degraded(&args.key, args.how.version, absent.as_deref()).await?
    } else {
        client.refresh_key(&args.key, args.how.version, absent.as_deref()).await?
    };
    finish(context, &client, &begun, started, args.how.no_wait).await
}

pub(crate) async fn reshare(context: &Context, args: Reshare) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let absent = absent(&client, &args.how)?;
    let options = PlanOptions { threshold: args.threshold, roster: args.roster, ..PlanOptions::default() };
    let plan = client.plan_reshare(&args.key, args.how.version, &options).await?;
    keys::warn_if_fragile(context, &plan);
    let started = Instant::now();
    let begun = client.reshare_key(&args.key, args.how.version, plan, absent.as_deref()).await?;
    finish(context, &client, &begun, started, args.how.no_wait).await
}

/// Who was named as absent; none to leave it to the cluster's status.
fn absent(client: &Client, how: &Move) -> Done<Option<Vec<NodeId>>> {
    if how.absent.is_empty() {
        return Ok(None);
    }
    Ok(Some(roster::named(&client.trust().membership().members, &how.absent)?))
}

/// Waits for the new shares, unless nobody wants to, and tells of them.
async fn finish(context: &Context, client: &Client, begun: &ShareMove, started: Instant, no_wait: bool) -> Done {
    if !begun.absent.is_empty() {
        let names = node_names(client, &begun.absent).join(", ");
        context.out.note(&format!("not participating: {names}"));
    }
    let ShareMove { key, version, epoch, .. } = begun;
    if no_wait {
        if context.out.is_json() {
            return context.out.json(&moved(client, begun, None));
        }
        return context.out.line(&format!("shares of key {key} version {version} are being moved: epoch {epoch}"));
    }
    let mut progress = Progress::new(context, format!("dealing new shares of `{key}`"));
    let shares = client.await_shares(begun, |operation| progress.show(client, operation)).await;
    drop(progress);
    let (shares, milliseconds) = (shares?, started.elapsed().as_secs_f64() * 1000.0);
    let core = &shares.certified.core;
    let awaited: Vec<NodeId> = shares.stale.iter().copied().filter(|node| !core.roster.contains(node)).collect();
    let spare = core.holders.len().saturating_sub(core.threshold.get());
    degraded::warn(&context.out, client, (key, KeyState::Active), spare, &awaited);
    if context.out.is_json() {
        return context.out.json(&moved(client, begun, Some((&shares, milliseconds))));
    }
    context.out.line(&format!("key {key} version {version} has new shares: epoch {}", core.epoch))?;
    context.out.line(&format!("any {} of {}", core.threshold, node_names(client, &core.roster).join(", ")))?;
    if !shares.stale.is_empty() {
        context.out.line(&format!("without a share: {}", node_names(client, &shares.stale).join(", ")))?;
    }
    context.out.note(&format!("certified by its holders in {milliseconds:.0} ms; the public key stays"));
    Ok(())
}

fn moved(client: &Client, begun: &ShareMove, shares: Option<(&NewShares, f64)>) -> json::SharesMoved {
    json::SharesMoved {
        key: begun.key.to_string(),
        key_id: begun.key_id.to_string(),
        version: begun.version.get(),
        epoch: shares.map_or(begun.epoch, |(shares, _)| shares.certified.core.epoch).get(),
        absent: node_names(client, &begun.absent),
        request_id: begun.request_id.to_string(),
        shares: shares.map(|(shares, milliseconds)| json::NewShares {
            public_key: shares.certified.public_key.to_string(),
            threshold: shares.certified.core.threshold.get(),
            roster: node_names(client, &shares.certified.core.roster),
            holders: node_names(client, &shares.certified.core.holders),
            stale: node_names(client, &shares.stale),
            milliseconds,
        }),
    }
}

pub(crate) async fn policy(context: &Context, args: Policy) -> Done {
    let content = args.payload.rule()?;
    let client = context.client(change::BARRIER_DEADLINE).await?;
    let key = client.peek_key(&args.key).await?;
    let is_change = content.is_some() || !args.change.is_empty();
    let before_ms = key.view.policy.max_staleness_ms;
    let rules = args.change.class_rules(&client).await?;
    let mut policy = args.change.over(key.view.policy.clone(), rules.as_ref());
    if let Some(version) = key.view.current.and_then(|current| key.view.version(current)) {
        keys::warn_if_inexact(context, &policy, version.threshold.get(), version.roster.len());
    }
    policy.content = content.unwrap_or(policy.content);
    payload::warn_of_pitfalls(context, &policy);
    let changed = if is_change { Some(client.set_key_policy(&args.key, policy.clone()).await?) } else { None };
    let enforcement = changed.as_ref().and_then(|changed| changed.enforcement.as_ref());
    if context.out.is_json() {
        context.out.json(&json::KeptBy {
            key: key.view.name.to_string(),
            key_id: key.view.id.to_string(),
            policy: (&policy).into(),
            request_id: changed.as_ref().map(|changed| changed.request_id.to_string()),
            enforcement: json::Enforcement::new(&client, enforcement),
        })?;
    } else {
        context.out.line(&format!("key {}: {}", args.key, kept(&policy)))?;
        context.out.line(&payload::signs(&policy.content))?;
    }
    if policy.max_staleness_ms < before_ms {
        let old = parse::span(before_ms.into());
        context.out.note(&format!("the lower limit takes full effect once the previous limit of {old} has passed"));
    }
    change::enforced(&context.out, &client, enforcement)
}

/// A policy in words.
pub(super) fn kept(policy: &KeyPolicy) -> String {
    let refreshed = match policy.refresh_every_ms {
        Some(every) => format!("shares are renewed every {}", parse::span(every)),
        None => "shares are never renewed by schedule".to_owned(),
    };
    let signed = if policy.takes_two_rounds() { ", in two rounds" } else { "" };
    let rotated = policy.rotate_every_ms.map(|every| format!(", a new version every {}", parse::span(every)));
    let aged = policy.max_age_ms.map(|age| format!(", a version expires after {}", parse::span(age)));
    let uses = policy.uses.map(|uses| format!(", a version makes {uses} signatures"));
    let rate = policy.rate.map(|rate| format!(", {rate} signatures a minute for a client"));
    let grace = policy
        .grace_ms
        .map(|grace| format!(", signatures of one that was rotated out count for {}", parse::span(grace)));
    let more: String = [rotated, aged, grace, uses, rate].into_iter().flatten().collect();
    let class = policy.class.map(|class| format!("class {class}: ")).unwrap_or_default();
    let staleness = parse::span(policy.max_staleness_ms.into());
    format!("{class}{refreshed}, holders sign on for {staleness} without a majority{signed}{more}")
}

/// What `key show` says of the shares of a version: who has them, what is left of earlier ones, what runs, how it came to this.
pub(super) fn print(out: &Out, client: &Client, version: &VersionView, now_ms: u64) -> Done {
    let names = |nodes: &[NodeId]| node_names(client, nodes).join(", ");
    if let Some(shares) = &version.shares {
        let age = parse::age(now_ms.saturating_sub(shares.committed_ms));
        out.line(&format!("  shares of epoch {}, {age} old", shares.epoch))?;
        if !shares.stale.is_empty() {
            out.line(&format!("  without a share: {}", names(&shares.stale)))?;
        }
        if let Some(due) = shares.refresh_ms {
            out.line(&format!("  next refresh due {}", parse::rfc3339(due)))?;
        }
    }
    if let Some(ms) = version.destroy_ms {
        out.line(&format!("  shares are erased from {} on", parse::rfc3339(ms)))?;
    }
    let sets = version.shares.iter().flat_map(|shares| shares.out.iter().map(move |set| (shares, set)));
    for (shares, set) in sets {
        if shares.epoch == set.epoch && version.destroy_ms.is_none() {
            continue;
        }
        let erased: Vec<NodeId> = set.erased.iter().copied().collect();
        let owing = set.owing();
        let done = if erased.is_empty() { "nobody".to_owned() } else { names(&erased) };
        let (leaked, owing): (Vec<NodeId>, Vec<NodeId>) =
            owing.into_iter().partition(|node| shares.left.contains(node));
        let owed = if owing.is_empty() { String::new() } else { format!(", owed by {}", names(&owing)) };
        let leaked = if leaked.is_empty() { String::new() } else { format!(", leaked with {}", names(&leaked)) };
        let open = if shares.is_closed(set) { "closed" } else { "open" };
        out.line(&format!("  epoch {} is {open}: erased by {done}{owed}{leaked}", set.epoch))?;
    }
    if let Some(running) = &version.running {
        let why = json::Cause::new(client, running.trigger).words();
        out.line(&format!("  {why} runs: {}", operation::told(client, running)))?;
    }
    for attempt in json::Ended::all(client, version) {
        let (epoch, why, ended) = (attempt.epoch, attempt.cause.words(), &attempt.ended);
        out.line(&format!("  epoch {epoch}, {why}: {}, {ended}", attempt.words()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_change_what_they_name() {
        let before = KeyPolicy { max_staleness_ms: 5_000, refresh_every_ms: Some(60_000), ..KeyPolicy::default() };
        let none = RuleOptions::default();
        assert_eq!(none.over(before.clone()), before);
        let never = RuleOptions { refresh_every: parse::every("never").ok(), ..none };
        assert_eq!(never.over(before.clone()), KeyPolicy { refresh_every_ms: None, ..before.clone() });
        let daily = RuleOptions { refresh_every: parse::every("1d").ok(), ..none };
        assert_eq!(daily.over(before.clone()), KeyPolicy { refresh_every_ms: Some(86_400_000), ..before.clone() });
        let short = RuleOptions { max_staleness: Some(Duration::from_millis(300)), ..none };
        assert_eq!(short.over(before.clone()), KeyPolicy { max_staleness_ms: 300, ..before.clone() });
        let rounds = |rounds| RuleOptions { rounds: Some(rounds), ..none }.over(before.clone()).two_rounds;
        assert_eq!((rounds(1), rounds(2)), (false, true));
        let quarterly = RuleOptions { rotate_every: parse::every("90d").ok(), ..none };
        let rotated = quarterly.over(before.clone());
        assert_eq!(rotated, KeyPolicy { rotate_every_ms: Some(7_776_000_000), ..before.clone() });
        assert_eq!(none.over(rotated.clone()), rotated);
        let endless = RuleOptions { max_staleness: Some(Duration::MAX), ..none };
        assert!(endless.over(before).check().is_err(), "and is refused, not cut");
    }

    #[test]
    fn a_class_brings_its_rules_and_the_cluster_may_have_others() {
        let before = KeyPolicy { max_staleness_ms: 5_000, refresh_every_ms: Some(60_000), ..KeyPolicy::default() };
        let none = PolicyOptions::default();
        assert!(none.is_empty() && none.quorum(None).is_none());
        assert_eq!(none.over(before.clone(), None), before);
        let rules = RuleOptions { rate: parse::most("7").ok(), ..RuleOptions::default() };
        let api = PolicyOptions { class: Some(KeyClass::Api), rules };
        assert!(!api.is_empty() && !PolicyOptions { class: None, rules }.is_empty());
        let kept = api.over(before.clone(), None);
        assert_eq!(kept, KeyPolicy { rate: Some(7), max_staleness_ms: 5_000, ..KeyClass::Api.policy() });
        assert_eq!(none.over(kept.clone(), None), kept);
        assert_eq!(api.quorum(None), Some(Quorum::Majority));

        let policy = KeyPolicy { max_staleness_ms: 300, two_rounds: true, ..KeyClass::Api.policy() };
        let cluster = ClassRules { policy: policy.clone(), quorum: Quorum::All };
        assert_eq!(api.over(before, Some(&cluster)), KeyPolicy { rate: Some(7), ..policy });
        assert_eq!(api.quorum(Some(&cluster)), Some(Quorum::All));
    }

    #[test]
    fn a_policy_in_words() {
        let often = KeyPolicy { max_staleness_ms: 300, refresh_every_ms: Some(129_600_000), ..KeyPolicy::default() };
        let text = kept(&often);
        assert_eq!(text, "shares are renewed every 1d12h, holders sign on for 300ms without a majority");
        assert!(kept(&KeyPolicy { two_rounds: true, ..KeyPolicy::default() }).ends_with(", in two rounds"));
        let rotated = KeyPolicy { rotate_every_ms: Some(7_776_000_000), ..KeyPolicy::default() };
        assert!(kept(&rotated).ends_with(", a new version every 90d"));
        assert!(kept(&KeyPolicy::default()).starts_with("shares are never renewed by schedule"));
        let text = kept(&KeyClass::Dek.policy());
        assert!(text.starts_with("class dek: shares are renewed every 7d"), "{text}");
        assert!(
            text.ends_with(
                "a new version every 90d, a version expires after 120d, a version makes 4294967296 signatures"
            )
        );
    }
}
