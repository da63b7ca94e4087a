//! The cluster-wide rules for a key class, and the check that a key complies with them.

use std::fmt;

use super::KeyPolicy;
use crate::base::duration::format_in_one_unit;
use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::id::Threshold;
use crate::format::v1::payload::ContentRule;
use crate::model::class::KeyClass;
use crate::model::suite::KeySuite;

/// The minimum threshold, as a fraction of a key's holders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quorum {
    /// More than half of the holders.
    Majority,
    /// Two thirds, rounded up, and more than half.
    TwoThirds,
    /// All of the holders. Losing one holder loses the key.
    All,
}
crate::wire_enum!(Quorum { 1 => Majority, 2 => TwoThirds, 3 => All });
impl_names!(Quorum { Majority => "majority", TwoThirds => "two-thirds", All => "all" });

impl Quorum {
    /// Every quorum.
    pub const ALL: [Self; 3] = [Self::Majority, Self::TwoThirds, Self::All];

    /// The minimum threshold for this number of holders.
    #[must_use]
    pub const fn of(self, holders: usize) -> usize {
        let half = holders / 2 + 1;
        let thirds = (2 * holders).div_ceil(3);
        match self {
            Self::TwoThirds if thirds > half => thirds,
            Self::Majority | Self::TwoThirds => half,
            Self::All => holders,
        }
    }
}

/// The rules of a key class. If the cluster has set them, a key can have the class only if each value of its policy is
/// at least as strict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassRules {
    /// The initial policy for keys of the class. Its warning period is not enforced.
    pub policy: KeyPolicy,
    /// The minimum threshold.
    pub quorum: Quorum,
}
crate::wire_struct!(ClassRules { policy, quorum });

impl ClassRules {
    /// The defaults of a class for which the cluster has no rules. They are not enforced.
    #[must_use]
    pub fn built_in(class: KeyClass) -> Self {
        Self { policy: class.policy(), quorum: class.quorum() }
    }

    /// The rules as they bind a key of a suite. They waive the refresh for ML-DSA.
    #[must_use]
    pub fn for_suite(&self, suite: KeySuite) -> Self {
        Self { policy: self.policy.clone().preset_for(suite), quorum: self.quorum }
    }

    /// Checks the limits, and that the policy names `class` and has no payload rule.
    ///
    /// # Errors
    /// `invalid_argument` naming what is wrong.
    pub fn check(&self, class: KeyClass) -> Result<(), Refusal> {
        self.policy.check()?;
        if self.policy.class == Some(class) && self.policy.content == ContentRule::Raw {
            return Ok(());
        }
        let message = format!("the rules of class `{class}` must name this class, and cannot have a payload rule");
        Err(Refusal::new(ErrorCode::InvalidArgument, message))
    }

    /// Checks that each value of a key's policy is at least as strict as the class requires.
    ///
    /// # Errors
    /// `invalid_argument` naming the first value that is too lax, the class's limit and the remedy.
    pub fn admit(&self, policy: &KeyPolicy) -> Result<(), Refusal> {
        let remedy = "set that, or take all rules of the class with --class";
        for (own, most) in values(policy).into_iter().zip(values(&self.policy)) {
            if most.number.is_some_and(|most| own.number.is_none_or(|own| own > most)) {
                return Err(self.too_lax(own.name, &own.to_string(), &format!("at most {most}"), remedy));
            }
        }
        if self.policy.two_rounds && !policy.takes_two_rounds() {
            return Err(self.too_lax("rounds", "1", "2", remedy));
        }
        Ok(())
    }

    /// Checks that a threshold meets the class's quorum for this number of holders.
    ///
    /// # Errors
    /// `invalid_argument` naming the lowest threshold that the class allows.
    pub fn admit_threshold(&self, threshold: Threshold, holders: usize) -> Result<(), Refusal> {
        let least = self.quorum.of(holders);
        if threshold.get() >= least {
            return Ok(());
        }
        let remedy = "set that with --threshold; a key that exists gets it by `symbolon key reshare`";
        Err(self.too_lax("threshold", &threshold.to_string(), &format!("at least {least} of {holders}"), remedy))
    }

    /// The refusal for a value that is too lax. `rule` is the name of the command-line option that sets it.
    fn too_lax(&self, rule: &str, actual: &str, allowed: &str, remedy: &str) -> Refusal {
        let class = self.policy.class.map_or("", KeyClass::name);
        let message = format!("{rule} is {actual}, and class `{class}` of this cluster allows {allowed}: {remedy}");
        let text = |text: &str| Detail::Text(text.to_owned());
        Refusal::new(ErrorCode::InvalidArgument, message)
            .with("class", text(class))
            .with("rule", text(rule))
            .with("is", text(actual))
            .with("allowed", text(allowed))
    }
}

/// Lists every rule under the name of the command-line option that sets it.
impl fmt::Display for ClassRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { policy, quorum } = self;
        for value in values(policy).into_iter().filter(|value| value.number.is_some()) {
            write!(f, "{} {value}, ", value.name)?;
        }
        let rounds = if policy.takes_two_rounds() { 2 } else { 1 };
        write!(f, "rounds {rounds}, warn {}, quorum {quorum}", format_in_one_unit(policy.warn_ms))
    }
}

/// A policy value for which lower is stricter.
struct Value {
    /// The command-line option that sets the value.
    name: &'static str,
    /// The limit. `None` if unlimited.
    number: Option<u64>,
    /// Whether the value is a duration in milliseconds.
    is_time: bool,
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            None => f.write_str("unlimited"),
            Some(ms) if self.is_time => f.write_str(&format_in_one_unit(ms)),
            Some(number) => write!(f, "{number}"),
        }
    }
}

fn values(policy: &KeyPolicy) -> [Value; 7] {
    let time = |name, number| Value { name, number, is_time: true };
    let count = |name, number| Value { name, number, is_time: false };
    [
        time("max-age", policy.max_age_ms),
        time("rotate-every", policy.rotate_every_ms),
        time("refresh-every", policy.refresh_every_ms),
        count("uses", policy.uses),
        count("rate", policy.rate.map(u64::from)),
        time("max-staleness", Some(policy.max_staleness_ms.into())),
        time("grace", policy.grace_ms),
    ]
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::base::wire::{decode, encode};
    use crate::model::payload::{Pattern, Sshsig};

    /// Sets a value, or lifts the limit.
    type Change = fn(&mut KeyPolicy, Option<u64>);

    /// Which rule a policy breaks.
    fn broken(rules: &ClassRules, policy: &KeyPolicy) -> Option<String> {
        rules.admit(policy).err().and_then(|refusal| refusal.details.get("rule").map(ToString::to_string))
    }

    #[test]
    fn each_value_may_be_stricter_and_none_laxer() {
        let changes: [(&str, u64, Change); 7] = [
            ("max-age", 90_000, |policy, value| policy.max_age_ms = value),
            ("rotate-every", 60_000, |policy, value| policy.rotate_every_ms = value),
            ("refresh-every", 30_000, |policy, value| policy.refresh_every_ms = value),
            ("uses", 20, |policy, value| policy.uses = value),
            ("rate", 10, |policy, value| policy.rate = value.and_then(|rate| rate.try_into().ok())),
            ("grace", 70_000, |policy, value| policy.grace_ms = value),
            ("max-staleness", 500, |policy, value| {
                policy.max_staleness_ms = value.and_then(|ms| ms.try_into().ok()).unwrap_or(u32::MAX);
            }),
        ];
        let mut rules = ClassRules { policy: KeyClass::Tls.policy(), quorum: Quorum::Majority };
        changes.iter().for_each(|(_, most, change)| change(&mut rules.policy, Some(*most)));
        for (name, most, change) in changes {
            let with = |value| {
                let mut policy = rules.policy.clone();
                change(&mut policy, value);
                broken(&rules, &policy)
            };
            assert_eq!([with(Some(most - 1)), with(Some(most))], [None, None], "{name}");
            assert_eq!([with(Some(most + 1)), with(None)], [Some(name.to_owned()), Some(name.to_owned())]);
        }
        // What the class does not limit is up to the key.
        let policy = KeyPolicy { max_staleness_ms: 500, ..KeyPolicy::default() };
        let free = ClassRules { policy, quorum: Quorum::Majority };
        assert_eq!(broken(&free, &rules.policy), None);
        assert_eq!(broken(&free, &KeyPolicy { warn_ms: 0, ..free.policy.clone() }), None);
    }

    #[test]
    fn two_rounds_are_stricter_than_one() {
        let two = KeyPolicy { two_rounds: true, ..KeyClass::Tls.policy() };
        let rules = ClassRules { policy: two.clone(), quorum: Quorum::Majority };
        assert_eq!(broken(&rules, &KeyClass::Tls.policy()).as_deref(), Some("rounds"));
        assert_eq!(broken(&rules, &KeyPolicy { uses: Some(1), ..KeyClass::Tls.policy() }), None, "these take two");
        assert_eq!(broken(&ClassRules::built_in(KeyClass::Tls), &two), None);
    }

    #[test]
    fn a_quorum_is_a_part_of_the_holders() {
        let of = |quorum: Quorum| [2, 3, 4, 5, 6, 7, 9, 15].map(|holders| quorum.of(holders));
        assert_eq!(of(Quorum::Majority), [2, 2, 3, 3, 4, 4, 5, 8]);
        assert_eq!(of(Quorum::TwoThirds), [2, 2, 3, 4, 4, 5, 6, 10]);
        assert_eq!(of(Quorum::All), [2, 3, 4, 5, 6, 7, 9, 15]);
        let master = ClassRules::built_in(KeyClass::Master);
        let admits = |threshold| master.admit_threshold(Threshold::new(threshold, 5).unwrap(), 5).is_ok();
        assert_eq!([3, 4, 5].map(admits), [false, true, true]);
    }

    #[test]
    fn a_refusal_says_what_is_laxer_and_what_to_do() {
        let rules = ClassRules::built_in(KeyClass::Api);
        let refusal = rules.admit(&KeyPolicy { max_age_ms: None, ..rules.policy.clone() }).unwrap_err();
        let said = "max-age is unlimited, and class `api` of this cluster allows at most 120d: set that, or take all \
                    rules of the class with --class";
        assert_eq!((refusal.code, refusal.message.as_str()), (ErrorCode::InvalidArgument, said));
        let refusal = rules.admit_threshold(Threshold::new(2, 5).unwrap(), 5).unwrap_err();
        assert!(refusal.message.starts_with("threshold is 2, and class `api` of this cluster allows at least 3 of 5"));
    }

    #[test]
    fn rules_are_of_one_class_and_have_one_encoding() {
        let mut rules = ClassRules::built_in(KeyClass::Dek);
        assert_eq!(decode::<ClassRules>(&encode(&rules)).as_ref(), Ok(&rules));
        let said = "max-age 120d, rotate-every 90d, refresh-every 7d, uses 4294967296, max-staleness 1s, rounds 2, \
                    warn 7d, quorum majority";
        assert_eq!(rules.to_string(), said);
        assert!(rules.check(KeyClass::Dek).is_ok() && rules.check(KeyClass::Kek).is_err());
        rules.policy.content = ContentRule::Sshsig(Sshsig { namespaces: [Pattern::new("git").unwrap()].into() });
        assert!(rules.check(KeyClass::Dek).is_err());
        let endless = KeyPolicy { max_staleness_ms: u32::MAX, ..KeyClass::Dek.policy() };
        assert!(ClassRules { policy: endless, quorum: Quorum::All }.check(KeyClass::Dek).is_err());
    }
}
