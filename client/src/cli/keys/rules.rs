//! The rules of a key or class, as options.

use std::time::Duration;

use symbolon_client::{ClassRules, Client, Error, KeyClass, KeyPolicy, KeyPurpose, KeySuite, Quorum, millis};

use super::payload;
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, usage};
use crate::cli::common::parse::{self, Every, Most};

/// Set on each flag: `next_help_heading` would also apply to the flags that follow these in a command.
const HEADING: &str = "Rules and limits";

/// Rules of a key, or of a class, each by its value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct RuleOptions {
    /// Interval between automatic share refreshes, such as 24h (minimum 10s), or never [default for new keys: 30d, or
    /// that of the class]
    #[arg(long, value_name = "TIME", value_parser = parse::every, help_heading = HEADING)]
    refresh_every: Option<Every>,
    /// How long a holder keeps using the key after losing contact with a majority of the voters: 300ms to 5m, 1s by default
    ///
    /// A higher value keeps the key available for longer without a majority. A lower value enforces a revocation sooner
    /// on a partitioned node. A reduction takes full effect only after the old interval has passed.
    #[arg(long, value_name = "TIME", value_parser = parse::duration, help_heading = HEADING)]
    max_staleness: Option<Duration>,
    /// Signing rounds [default for new keys: 1]
    ///
    /// 1 uses precomputed nonces that holders keep for seconds. 2 generates nonces per request, and adds a round trip.
    #[arg(long, value_name = "1|2", value_parser = clap::value_parser!(u8).range(1..=2), help_heading = HEADING)]
    rounds: Option<u8>,
    /// Interval between automatic rotations, such as 90d, or never
    ///
    /// The new version inherits the holders and expiry. The previous version still verifies or decrypts, but no longer
    /// signs or encrypts.
    #[arg(long, value_name = "TIME", value_parser = parse::every, help_heading = HEADING)]
    rotate_every: Option<Every>,
    /// Age at which a version expires, such as 365d, or never
    ///
    /// It is measured from the request that created the version.
    #[arg(long, value_name = "TIME", value_parser = parse::every, help_heading = HEADING)]
    max_age: Option<Every>,
    /// How long `verify` accepts the previous version's signatures after a rotation, such as 30d, or never for no
    /// limit [default: until revoked]
    #[arg(long, value_name = "TIME", value_parser = parse::every, help_heading = HEADING)]
    grace: Option<Every>,
    /// How far in advance to warn of an expiry, rotation or scheduled action [default for new keys: 7d]
    #[arg(long, value_name = "TIME", value_parser = parse::duration, help_heading = HEADING)]
    warn: Option<Duration>,
    /// Maximum signatures or encryptions per version, or unlimited
    ///
    /// Uses are counted from when a limit is set. A limit forces two-round signing. For a t-of-n key it is exact while
    /// fewer than 2t-n holders are Byzantine.
    #[arg(long, value_name = "N", value_parser = parse::most::<u64>, help_heading = HEADING)]
    uses: Option<Most<u64>>,
    /// Maximum uses per minute per client, or unlimited
    ///
    /// Holders count independently, so a client that spreads requests over all n holders can get up to n/t times as many.
    #[arg(long, value_name = "N", value_parser = parse::most::<u32>, help_heading = HEADING)]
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

impl RuleOptions {
    /// A policy with what the options say in the place of what it said.
    pub(crate) fn over(self, before: KeyPolicy) -> KeyPolicy {
        let staleness = self.max_staleness.map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX));
        let warn_ms = self.warn.map(millis);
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
    pub(crate) async fn class_rules(self, client: &Client) -> Result<Option<ClassRules>, Error> {
        match self.class {
            Some(class) => Ok(client.classes().await?.remove(&class)),
            None => Ok(None),
        }
    }
    /// These options, with `class` unless they name one.
    pub(crate) fn or_class(self, class: KeyClass) -> Self {
        Self { class: self.class.or(Some(class)), ..self }
    }
    /// Which part of the holders that class needs; `cluster` is what the cluster has for it.
    pub(crate) fn quorum(self, cluster: Option<&ClassRules>) -> Option<Quorum> {
        cluster.map(|rules| rules.quorum).or(self.class.map(KeyClass::quorum))
    }
    /// A policy with the rules of that class, and what the other options say, in the place of what it said.
    pub(crate) fn over(self, before: KeyPolicy, cluster: Option<&ClassRules>) -> KeyPolicy {
        // No class has a say in what a key signs, and built-in values have none in how it signs.
        let KeyPolicy { max_staleness_ms, content, two_rounds, .. } = before.clone();
        let rules = match (cluster, self.class) {
            (Some(rules), _) => KeyPolicy { content, ..rules.policy.clone() },
            (None, Some(class)) => KeyPolicy { max_staleness_ms, content, two_rounds, ..class.policy() },
            (None, None) => before,
        };
        self.rules.over(rules)
    }
    /// As [`Self::over`], without what a key with this purpose and suite cannot have: a preset leaves it out, an option is refused.
    pub(super) fn for_kind(
        self,
        purpose: KeyPurpose,
        suite: KeySuite,
        before: KeyPolicy,
        cluster: Option<&ClassRules>,
    ) -> Done<KeyPolicy> {
        let RuleOptions { rounds, grace, uses, .. } = self.rules;
        if purpose.protects_data() && (rounds.is_some() || grace.is_some()) {
            let message = format!("--rounds and --grace are for signing keys, and this one has purpose `{purpose}`");
            return usage(
                message,
                "leave them out; `symbolon key policy KEY --min-version N` disables earlier versions",
            );
        }
        let mut policy = self.over(before, cluster);
        if self.rules.refresh_every.is_none() {
            policy = policy.preset_for(suite);
        }
        if !matches!(purpose, KeyPurpose::Derive | KeyPurpose::Agree) || uses.is_some() {
            return Ok(policy);
        }
        if let Some(class) = self.class.filter(|_| cluster.is_some() && policy.uses.is_some()) {
            let message =
                format!("the cluster enforces a use limit for class `{class}`, and purpose `{purpose}` has none");
            return usage(message, "choose another class, such as kek or api");
        }
        Ok(KeyPolicy { uses: None, ..policy })
    }
    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }
}

/// Warns of rules that a key with this purpose accepts, but that are probably not meant.
pub(crate) fn warn_of_pitfalls(context: &Context, policy: &KeyPolicy, purpose: KeyPurpose) {
    payload::warn_of_pitfalls(context, policy);
    if let Some(class @ (KeyClass::Signing | KeyClass::Tls)) = policy.class.filter(|_| purpose.protects_data()) {
        context.out.warn(&format!("class `{class}` is meant for signing keys, and this one has purpose `{purpose}`"));
    }
    let effect = match purpose {
        KeyPurpose::Derive => "derived keys change unless `symbolon derive` is given --version",
        KeyPurpose::Agree => "senders need the new public key",
        _ => return,
    };
    if let Some(every) = policy.rotate_every_ms.map(parse::format_duration) {
        context
            .out
            .warn(&format!("the key rotates every {every}, and then {effect}; `--rotate-every never` stops that"));
    }
}

/// Two sets of signers that share nobody can each be shown the same serial.
pub(super) fn warn_if_inexact(context: &Context, policy: &KeyPolicy, t: usize, n: usize) {
    if policy.uses.is_some() && 2 * t <= n {
        let advice = "use a threshold above half of the holders";
        context.out.warn(&format!("with {t} of {n} a single Byzantine node can exceed the usage limit: {advice}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::common::rules::kept;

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
    fn a_purpose_takes_only_the_rules_that_it_can_enforce() {
        let dek = PolicyOptions { class: Some(KeyClass::Dek), ..PolicyOptions::default() };
        let uses = |options: PolicyOptions, purpose, cluster| {
            options.for_kind(purpose, KeySuite::Ed25519, KeyPolicy::default(), cluster).map(|policy| policy.uses).ok()
        };
        assert_eq!(
            KeyPurpose::ALL.map(|purpose| uses(dek, purpose, None)),
            [Some(1 << 32), Some(1 << 32), None, None].map(Some)
        );
        let enforced = ClassRules::built_in(KeyClass::Dek);
        assert_eq!(uses(dek, KeyPurpose::Derive, Some(&enforced)), None);
        let graceful = PolicyOptions { rules: RuleOptions { grace: parse::every("1d").ok(), ..dek.rules }, ..dek };
        assert!(
            uses(graceful, KeyPurpose::Sign, None).is_some() && uses(graceful, KeyPurpose::Encrypt, None).is_none()
        );
        let text = kept(&KeyClass::Dek.policy(), KeyPurpose::Encrypt);
        assert!(
            text.ends_with("4294967296 encryptions") && !text.contains("sign") && !text.contains("rounds"),
            "{text}"
        );
    }

    #[test]
    fn a_policy_in_words() {
        let kept = |policy: &KeyPolicy| kept(policy, KeyPurpose::Sign);
        let often = KeyPolicy { max_staleness_ms: 300, refresh_every_ms: Some(129_600_000), ..KeyPolicy::default() };
        let text = kept(&often);
        assert_eq!(text, "shares are renewed every 1d12h, holders keep signing for 300ms without a majority");
        assert!(kept(&KeyPolicy { two_rounds: true, ..KeyPolicy::default() }).ends_with(", in two rounds"));
        let rotated = KeyPolicy { rotate_every_ms: Some(7_776_000_000), ..KeyPolicy::default() };
        assert!(kept(&rotated).ends_with(", a new version every 90d"));
        assert!(kept(&KeyPolicy { warn_ms: 60_000, ..KeyPolicy::default() }).ends_with(", warnings come 1m ahead"));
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
