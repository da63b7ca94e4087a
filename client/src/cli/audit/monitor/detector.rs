//! The rules that tell an unusual use of a key from a usual one (`docs/operating/anomalies.md`). It has no clock and does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use symbolon_client::describe::time::format_rounded;
use symbolon_protocol::date::{HOUR_MS, MINUTE_MS};

use crate::cli::common::parse;

/// A key's baseline halves in this many hours without traffic.
const HALF_LIFE_HOURS: f64 = 7.0 * 24.0;
/// A client's refusals are reported at most once in this time.
const REFUSAL_PAUSE_MS: u64 = 10 * MINUTE_MS;
/// The most keys, clients and pairs of them that are tracked.
pub(super) const CAPACITY: usize = 1_000_000;

/// What counts as unusual.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct Thresholds {
    /// Report a key whose requests in one minute exceed its baseline by this factor
    #[arg(long, value_name = "FACTOR", default_value_t = 5, value_parser = clap::value_parser!(u32).range(2..))]
    pub(super) rate_factor: u32,
    /// Ignore rates of up to this many requests a minute
    #[arg(long, value_name = "COUNT", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) min_rate: u32,
    /// Report a client with this many refused requests in one minute
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) refusals: u32,
    /// Report the use of a key that was unused for this long
    #[arg(long, value_name = "TIME", default_value = "14d", value_parser = parse::duration)]
    pub(super) dormant: std::time::Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    NewClient,
    RateSpike,
    RefusalBurst,
    DormantKey,
}

impl Kind {
    pub(super) const ALL: [Self; 4] = [Self::NewClient, Self::RateSpike, Self::RefusalBurst, Self::DormantKey];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::NewClient => "new_client",
            Self::RateSpike => "rate_spike",
            Self::RefusalBurst => "refusal_burst",
            Self::DormantKey => "dormant_key",
        }
    }
}

/// One request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Use<'a> {
    pub(super) time_ms: u64,
    pub(super) client: &'a str,
    pub(super) key: Option<&'a str>,
    /// Why it was refused, if it was.
    pub(super) refusal: Option<&'a str>,
}

/// Counts events in minutes, each of which begins with an event.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Minute {
    start_ms: u64,
    count: u32,
}

impl Minute {
    /// Records from long before it, which a node delivers after an outage, do not count.
    fn add(&mut self, time_ms: u64) -> u32 {
        if time_ms.saturating_sub(self.start_ms) >= MINUTE_MS {
            *self = Self { start_ms: time_ms, count: 0 };
        }
        self.count = self.count.saturating_add(u32::from(self.start_ms.saturating_sub(time_ms) < MINUTE_MS));
        self.count
    }
}

/// A key's request rate against its baseline: its busiest minute before the current hour, fading with age.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Rate {
    minute: Minute,
    /// None during the key's first hour.
    baseline: Option<f64>,
    hour_start_ms: u64,
    hour_peak: u32,
}

impl Rate {
    fn limit(&self, thresholds: &Thresholds) -> f64 {
        (self.baseline.unwrap_or(0.0) * f64::from(thresholds.rate_factor)).max(thresholds.min_rate.into())
    }

    /// Returns the reason when the limit is first passed in an hour.
    fn add(&mut self, time_ms: u64, thresholds: &Thresholds) -> Option<String> {
        let hours = time_ms.saturating_sub(self.hour_start_ms) / HOUR_MS;
        if hours > 0 {
            // A spike raises the baseline only to the limit that it broke, so a much larger one is reported again.
            let peak = f64::from(self.hour_peak);
            let learned = self.baseline.map_or(peak, |baseline| baseline.max(peak.min(self.limit(thresholds))));
            self.baseline = (self.hour_peak > 0).then(|| learned * (-(hours as f64) / HALF_LIFE_HOURS).exp2());
            self.hour_start_ms = time_ms;
            self.hour_peak = 0;
        }
        let count = self.minute.add(time_ms);
        let limit = self.limit(thresholds);
        let is_news = f64::from(count) > limit && f64::from(self.hour_peak) <= limit;
        self.hour_peak = self.hour_peak.max(count);
        is_news.then(|| match self.baseline {
            Some(baseline) => format!("{count} requests within a minute, against a baseline of {baseline:.0}"),
            None => format!("{count} requests within a minute, in the key's first hour of use"),
        })
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Key {
    last_used_ms: u64,
    clients: BTreeSet<String>,
    rate: Rate,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Refusals {
    minute: Minute,
    reported_ms: u64,
}

/// What has been learned from the requests so far.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Detector {
    keys: BTreeMap<String, Key>,
    refusals: BTreeMap<String, Refusals>,
    entries: usize,
    /// The time of the first request.
    since_ms: Option<u64>,
}

impl Detector {
    pub(super) fn knows(&self, key: &str) -> bool {
        self.keys.contains_key(key)
    }

    pub(super) const fn is_full(&self) -> bool {
        self.entries >= CAPACITY
    }

    /// Introduces a key before its first observed use, so that the use can be told from that of a new key.
    pub(super) fn introduce(&mut self, key: &str, created_ms: u64) {
        if let Some(since_ms) = self.since_ms.filter(|_| !self.knows(key) && !self.is_full()) {
            self.entries += 1;
            self.keys.insert(key.to_owned(), Key { last_used_ms: created_ms.max(since_ms), ..Key::default() });
        }
    }

    /// Learns from a request, and returns what is unusual about it, with the reason.
    pub(super) fn observe(&mut self, used: Use<'_>, thresholds: &Thresholds) -> Vec<(Kind, String)> {
        self.since_ms.get_or_insert(used.time_ms);
        match (used.refusal, used.key) {
            (Some(why), _) => self.refused(used, why, thresholds).into_iter().collect(),
            (None, Some(key)) => self.granted(used, key, thresholds),
            (None, None) => Vec::new(),
        }
    }

    fn granted(
        &mut self,
        Use { time_ms, client, .. }: Use<'_>,
        name: &str,
        thresholds: &Thresholds,
    ) -> Vec<(Kind, String)> {
        self.introduce(name, time_ms);
        let has_room = !self.is_full();
        let Some(key) = self.keys.get_mut(name) else { return Vec::new() };
        let mut found = Vec::new();
        if has_room && !key.clients.contains(client) {
            let others: Vec<&str> = key.clients.iter().take(3).map(String::as_str).collect();
            if !others.is_empty() {
                let more = if key.clients.len() > others.len() { " and others" } else { "" };
                found.push((
                    Kind::NewClient,
                    format!("first use by this client of a key used by {}{more}", others.join(", ")),
                ));
            }
            key.clients.insert(client.to_owned());
            self.entries += 1;
        }
        let idle_ms = time_ms.saturating_sub(key.last_used_ms);
        if u128::from(idle_ms) >= thresholds.dormant.as_millis().max(1) {
            found.push((Kind::DormantKey, format!("first use of the key in {}", format_rounded(idle_ms))));
        }
        key.last_used_ms = key.last_used_ms.max(time_ms);
        found.extend(key.rate.add(time_ms, thresholds).map(|reason| (Kind::RateSpike, reason)));
        found
    }

    fn refused(
        &mut self,
        Use { time_ms, client, .. }: Use<'_>,
        why: &str,
        thresholds: &Thresholds,
    ) -> Option<(Kind, String)> {
        if !self.refusals.contains_key(client) && !self.is_full() {
            self.entries += 1;
            self.refusals.insert(client.to_owned(), Refusals::default());
        }
        let refusals = self.refusals.get_mut(client)?;
        let count = refusals.minute.add(time_ms);
        (count >= thresholds.refusals && time_ms.saturating_sub(refusals.reported_ms) >= REFUSAL_PAUSE_MS).then(|| {
            refusals.reported_ms = time_ms;
            (Kind::RefusalBurst, format!("{count} requests refused within a minute; the last with {why}"))
        })
    }
}
