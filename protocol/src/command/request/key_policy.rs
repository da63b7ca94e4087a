//! The policy of a single key.

use super::check::invalid;
use crate::base::error::{ErrorCode, Refusal};
use crate::base::limits;
use crate::format::v1::payload::ContentRule;
use crate::model::class::KeyClass;
use crate::model::kind::KeyKind;
use crate::model::purpose::KeyPurpose;
use crate::model::suite::KeySuite;

/// A key's lifecycle settings, limits and payload rule. Who may use the key is decided separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPolicy {
    /// How long a holder keeps signing without hearing from a majority of the voters, milliseconds. A longer time
    /// improves availability; a shorter one enforces withdrawals sooner.
    pub max_staleness_ms: u32,
    /// The interval between scheduled refreshes, milliseconds. `None` disables them.
    pub refresh_every_ms: Option<u64>,
    /// The payload rule.
    pub content: ContentRule,
    /// Whether signing takes two rounds, with nonces generated per request instead of in advance. This is slower, but
    /// no nonce outlives its request.
    pub two_rounds: bool,
    /// The age at which a version is rotated automatically, milliseconds. `None` disables this.
    pub rotate_every_ms: Option<u64>,
    /// The class that the policy was initialised from.
    pub class: Option<KeyClass>,
    /// The age at which a version expires, milliseconds. `None` for no limit.
    pub max_age_ms: Option<u64>,
    /// How long before an expiry or rotation a warning is raised, milliseconds.
    pub warn_ms: u64,
    /// The maximum number of signatures or encryptions per version. `None` for no limit.
    pub uses: Option<u64>,
    /// The uses per minute that each holder allows each client. `None` for no limit.
    pub rate: Option<u32>,
    /// How long after a rotation the previous version's signatures are still accepted, milliseconds. `None` for no
    /// limit.
    pub grace_ms: Option<u64>,
}
crate::wire_struct!(KeyPolicy {
    max_staleness_ms,
    refresh_every_ms,
    content,
    two_rounds,
    rotate_every_ms,
    class,
    max_age_ms,
    warn_ms,
    uses,
    rate,
    grace_ms,
});

impl Default for KeyPolicy {
    fn default() -> Self {
        Self {
            max_staleness_ms: limits::STALENESS_MS,
            refresh_every_ms: None,
            content: ContentRule::Raw,
            two_rounds: false,
            rotate_every_ms: None,
            class: None,
            max_age_ms: None,
            warn_ms: limits::WARN_MS,
            uses: None,
            rate: None,
            grace_ms: None,
        }
    }
}

impl KeyPolicy {
    /// The policy that a new key gets by default: [`KeyPolicy::default`], with a refresh every 30 days.
    #[must_use]
    pub fn for_new_key() -> Self {
        Self { refresh_every_ms: Some(limits::DEFAULT_REFRESH_MS), ..Self::default() }
    }

    /// This policy as a preset for a key of a suite: without a refresh interval if the suite has no refresh.
    #[must_use]
    pub fn preset_for(self, suite: KeySuite) -> Self {
        Self { refresh_every_ms: self.refresh_every_ms.filter(|_| suite.spec().is_refreshable), ..self }
    }

    /// Checks the limits.
    ///
    /// # Errors
    /// `invalid_argument` naming the limit.
    pub fn check(&self) -> Result<(), Refusal> {
        let staleness = limits::STALENESS_MIN_MS..=limits::STALENESS_MAX_MS;
        if !staleness.contains(&self.max_staleness_ms) {
            let low = limits::STALENESS_MIN_MS;
            let high = limits::STALENESS_MAX_MS / 1000;
            let message = format!("the maximum staleness must be between {low} ms and {high} s");
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        }
        if self.refresh_every_ms.is_some_and(|every| every < limits::REFRESH_EVERY_MS) {
            let message = format!("shares are refreshed at most every {} s", limits::REFRESH_EVERY_MS / 1000);
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        }
        if self.rotate_every_ms.is_some_and(|every| every < limits::ROTATE_EVERY_MS) {
            let message = format!("a key is rotated by schedule at most every {} s", limits::ROTATE_EVERY_MS / 1000);
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        }
        self.check_ages()?;
        if self.uses == Some(0) {
            return Err(Refusal::new(ErrorCode::InvalidArgument, "a use limit must be at least 1"));
        }
        if self.rate.is_some_and(|rate| !(1..=limits::RATE).contains(&rate)) {
            let message = format!("a rate is 1 to {} uses a minute", limits::RATE);
            return Err(Refusal::new(ErrorCode::InvalidArgument, message));
        }
        self.content.check()
    }

    /// Refuses rules that a key of this kind would not enforce.
    #[doc(hidden)] // shared with the command line
    pub fn check_for(&self, kind: KeyKind) -> Result<(), Refusal> {
        kind.suite().check_signs(self.content.name())?;
        if !kind.suite().spec().is_refreshable && self.refresh_every_ms.is_some() {
            return invalid(format!(
                "the shares of an {} key cannot be refreshed: give it no refresh interval, and rotate it",
                kind.suite()
            ));
        }
        let purpose = kind.purpose();
        let what = if purpose.protects_data() && self.content != ContentRule::Raw {
            "payload rule"
        } else if matches!(purpose, KeyPurpose::Derive | KeyPurpose::Agree) && self.uses.is_some() {
            "use limit, which would lock data away: limit its rate instead"
        } else {
            return Ok(());
        };
        Err(Refusal::new(ErrorCode::InvalidArgument, format!("a key with purpose `{purpose}` has no {what}")))
    }

    /// Whether signing takes two rounds. A use limit implies it: in one round, the coordinator alone would choose which
    /// serial number each signer sees.
    #[must_use]
    pub const fn takes_two_rounds(&self) -> bool {
        self.two_rounds || self.uses.is_some()
    }

    fn check_ages(&self) -> Result<(), Refusal> {
        if self.max_age_ms.is_some_and(|age| age < limits::ROTATE_EVERY_MS) {
            return invalid(format!("a version lives for at least {} s", limits::ROTATE_EVERY_MS / 1000));
        }
        if let (Some(age), Some(every)) = (self.max_age_ms, self.rotate_every_ms)
            && every >= age
        {
            return invalid("a version would expire before the next one is made: rotate earlier than the longest age");
        }
        if self.warn_ms > limits::WARN_MAX_MS {
            return invalid("a warning comes at most 365 days ahead");
        }
        Ok(())
    }
}
