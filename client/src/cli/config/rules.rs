//! The rules of a key or class: from the file to a [`KeyPolicy`], and back.

use std::str::FromStr;

use symbolon_client::{KeyPolicy, millis};

use super::file::{Limit, Rules};
use super::source::{Checked, Place};
use crate::cli::common::parse::{self, format_duration};

/// A time span in milliseconds.
pub(super) fn duration_ms(text: &str) -> Result<u64, String> {
    parse::duration(text).map(millis)
}

/// Parses a time span into milliseconds, or "never" into `None`.
pub(super) fn interval_ms(text: &str) -> Result<Option<u64>, String> {
    parse::every(text).map(parse::Every::milliseconds)
}

/// The inverse of [`interval_ms`].
pub(super) fn interval(ms: Option<u64>) -> String {
    ms.map_or_else(|| "never".to_owned(), format_duration)
}

impl Limit {
    fn of(limit: Option<u64>) -> Self {
        let Some(limit) = limit else { return Self::Text("unlimited".to_owned()) };
        i64::try_from(limit).map_or_else(|_| Self::Text(limit.to_string()), Self::Number)
    }
}

/// Parses a limit, if it is stated.
fn limit<N: FromStr>(place: &Place, field: &str, stated: Option<&Limit>) -> Checked<Option<Option<N>>> {
    let text = stated.map(|limit| match limit {
        Limit::Number(number) => number.to_string(),
        Limit::Text(text) => text.clone(),
    });
    place.parse(field, text.as_ref(), |text| parse::most(text).map(parse::Most::number))
}

impl Rules {
    /// Every value, so that any later change is drift. `signs` adds those that only matter to a signing key.
    pub(super) fn of(policy: &KeyPolicy, signs: bool) -> Self {
        Self {
            refresh_every: Some(interval(policy.refresh_every_ms)),
            rotate_every: Some(interval(policy.rotate_every_ms)),
            max_age: Some(interval(policy.max_age_ms)),
            grace: signs.then(|| interval(policy.grace_ms)),
            warn: Some(format_duration(policy.warn_ms)),
            max_staleness: Some(format_duration(policy.max_staleness_ms.into())),
            rounds: signs.then_some(1 + u8::from(policy.two_rounds)),
            uses: Some(Limit::of(policy.uses)),
            rate: Some(Limit::of(policy.rate.map(u64::from))),
        }
    }

    /// A policy with the stated values in place of its own.
    pub(super) fn over(&self, place: &Place, before: KeyPolicy) -> Checked<KeyPolicy> {
        let interval = |field, text: &Option<String>, before| -> Checked<Option<u64>> {
            Ok(place.parse(field, text.as_ref(), interval_ms)?.unwrap_or(before))
        };
        let staleness_ms = place.parse("max_staleness", self.max_staleness.as_ref(), duration_ms)?;
        let two_rounds = match self.rounds {
            None => before.two_rounds,
            Some(rounds @ (1 | 2)) => rounds == 2,
            Some(_) => return place.at("rounds").refuse("1 or 2 is expected"),
        };
        Ok(KeyPolicy {
            refresh_every_ms: interval("refresh_every", &self.refresh_every, before.refresh_every_ms)?,
            rotate_every_ms: interval("rotate_every", &self.rotate_every, before.rotate_every_ms)?,
            max_age_ms: interval("max_age", &self.max_age, before.max_age_ms)?,
            grace_ms: interval("grace", &self.grace, before.grace_ms)?,
            warn_ms: place.parse("warn", self.warn.as_ref(), duration_ms)?.unwrap_or(before.warn_ms),
            max_staleness_ms: staleness_ms.map_or(before.max_staleness_ms, |ms| u32::try_from(ms).unwrap_or(u32::MAX)),
            two_rounds,
            uses: limit(place, "uses", self.uses.as_ref())?.unwrap_or(before.uses),
            rate: limit(place, "rate", self.rate.as_ref())?.unwrap_or(before.rate),
            ..before
        })
    }
}
