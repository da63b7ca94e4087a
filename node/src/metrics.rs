//! What a node counts, and the text in which Prometheus reads it (text exposition format 0.0.4).
//!
//! Counters are fields of one struct that the core owns; everything else is read when it is asked for. Nothing secret and no
//! name of a client is in it. The number of series is bounded: by the calls there are, the table of errors, the members, and
//! for keys by the configuration.
//!
//! [`Counters`] counts, `Exposition` writes; the series are defined in `core/health/series.rs`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::NodeId;
use symbolon_protocol::internal::CollectMap as _;
use symbolon_protocol::outcome::Outcome;
use symbolon_rpc::http::{Histogram, LATENCY_MICROS};

use crate::core::lock;

/// Everything that a node counts since its start.
#[derive(Debug)]
pub struct Counters {
    /// When the node started, milliseconds since 1970.
    pub(crate) started_ms: u64,
    /// Times of the requests of clients that were worked on to their end: by call, and by the refusal if there was one.
    pub(crate) requests: Histograms<(&'static str, Option<ErrorCode>)>,
    /// Requests that were turned away because too many are worked on.
    pub(crate) turned_away: AtomicU64,
    /// Processor time of making usage records, in nanoseconds, estimated from a sample.
    pub(crate) usage_ns: AtomicU64,
    /// Requests that are worked on now.
    pub(crate) requests_open: Gauge,
    /// Signatures for clients, and shares for peers, that are under way.
    pub(crate) signing_open: Gauge,
    /// Contributions and signatures so far. Background work slows down while it rises.
    pub(crate) uses: AtomicU64,
    /// Sets of holders that were tried for a signature that came about.
    pub(crate) sign_sessions: Histogram,
    /// Shares asked of this node as a holder: given, or why not.
    pub(crate) shares: Tally<Option<ErrorCode>>,
    /// Nodes that were found to break the protocol.
    pub(crate) blame: Tally<NodeId>,
    /// Attempts of share operations that ended, by how.
    pub(crate) attempts: Tally<&'static str>,
    /// Events for webhooks, by the name of the webhook and what became of them.
    pub(crate) webhooks: Tally<(String, &'static str)>,
    /// Calls to peers on the work lane that wait for their answer.
    pub(crate) calls_open: Gauge,
    /// Calls of peers on the work lane that are worked on.
    pub(crate) answers_open: Gauge,
}

/// How an attempt of a share operation ends, for [`Counters::attempts`].
pub(crate) const ATTEMPT_ENDS: [&str; 3] = ["committed", "repeated", "failed"];

/// Upper bounds of the sets of holders for a signature.
const SIGN_SESSIONS: &[u64] = &[1, 2, 3, 5, 9];

impl Counters {
    /// The nodes that this one has blamed for a protocol violation. Each raises a critical alert.
    pub fn blamed(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.blame.counts([]).into_keys()
    }

    /// Nothing counted yet.
    #[must_use]
    pub fn new(started_ms: u64) -> Self {
        Self {
            started_ms,
            requests: Histograms::new(LATENCY_MICROS, 1_000_000),
            turned_away: AtomicU64::new(0),
            usage_ns: AtomicU64::new(0),
            requests_open: Gauge::default(),
            signing_open: Gauge::default(),
            uses: AtomicU64::new(0),
            sign_sessions: Histogram::new(SIGN_SESSIONS, 1),
            shares: Tally::default(),
            blame: Tally::default(),
            attempts: Tally::default(),
            webhooks: Tally::default(),
            calls_open: Gauge::default(),
            answers_open: Gauge::default(),
        }
    }

    /// A request of a client came to its end.
    pub fn request<R>(&self, call: &'static str, result: &Result<R, Refusal>, time: Duration) {
        self.requests.observe((call, code_of(result)), u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    /// A signature came about, coordinated here.
    pub fn signed(&self, sessions: u32) {
        self.uses.fetch_add(1, Ordering::Relaxed);
        self.sign_sessions.observe(sessions.into());
    }

    /// There is a webhook: what is counted of it can be seen from the first time on.
    pub(crate) fn webhook_begins(&self, name: &str) {
        ["delivered", "failed", "dropped"]
            .into_iter()
            .for_each(|outcome| self.webhooks.know((name.to_owned(), outcome)));
    }

    /// An event for a webhook arrived or was given up, or an attempt failed.
    pub(crate) fn webhook(&self, name: &str, outcome: &'static str) {
        self.webhooks.count((name.to_owned(), outcome));
    }

    /// A holder was asked for a share.
    pub(crate) fn share<R>(&self, result: &Result<R, Refusal>) {
        self.uses.fetch_add(result.is_ok().into(), Ordering::Relaxed);
        self.shares.count(code_of(result));
    }

    /// An entry was applied here.
    pub(crate) fn applied(&self, outcome: &Outcome) {
        match outcome {
            Outcome::Activated { .. } => self.attempts.count("committed"),
            Outcome::AttemptEnded { next: Some(_), .. } => self.attempts.count("repeated"),
            Outcome::AttemptEnded { next: None, .. } => self.attempts.count("failed"),
            _ => {}
        }
    }
}

fn code_of<R>(result: &Result<R, Refusal>) -> Option<ErrorCode> {
    result.as_ref().err().map(|refusal| refusal.code)
}

/// The label for an end: `ok`, or the name of the error.
pub(crate) fn code_name(code: Option<ErrorCode>) -> &'static str {
    code.map_or("ok", |code| code.row().name)
}

/// Counters by a label that takes few values.
#[derive(Debug)]
pub struct Tally<K>(Mutex<BTreeMap<K, u64>>);

impl<K> Default for Tally<K> {
    fn default() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }
}

impl<K: Ord + Clone> Tally<K> {
    /// Shows a label from now on, also while nothing was counted.
    pub(crate) fn know(&self, label: K) {
        lock(&self.0).entry(label).or_insert(0);
    }
    /// Counts one.
    pub fn count(&self, label: K) {
        *lock(&self.0).entry(label).or_insert(0) += 1;
    }
    /// All counts; those of `known` are there even if they are zero, so that their first increase can be seen.
    pub(crate) fn counts(&self, known: impl IntoIterator<Item = K>) -> BTreeMap<K, u64> {
        let mut counts: BTreeMap<K, u64> = known.into_iter().map(|label| (label, 0)).collect_map();
        counts.extend(lock(&self.0).iter().map(|(label, count)| (label.clone(), *count)));
        counts
    }
}

/// How many there are at the moment.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

/// One of them, until it is dropped.
#[derive(Debug)]
#[must_use = "it counts only while it lives"]
pub struct Entered<'a>(&'a Gauge);

impl Gauge {
    /// One more, for as long as the result lives.
    pub fn enter(&self) -> Entered<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Entered(self)
    }
    /// How many.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Histograms by a label that takes few values; each is there from its first value on.
#[derive(Debug)]
pub struct Histograms<K> {
    bounds: &'static [u64],
    unit: u32,
    all: Mutex<BTreeMap<K, Arc<Histogram>>>,
}

impl<K: Ord + Clone> Histograms<K> {
    const fn new(bounds: &'static [u64], unit: u32) -> Self {
        Self { bounds, unit, all: Mutex::new(BTreeMap::new()) }
    }
    /// Counts a value.
    pub fn observe(&self, label: K, value: u64) {
        let new = || Arc::new(Histogram::new(self.bounds, self.unit));
        lock(&self.all).entry(label).or_insert_with(new).observe(value);
    }
    /// All of them.
    pub(crate) fn all(&self) -> BTreeMap<K, Arc<Histogram>> {
        lock(&self.all).clone()
    }
}

#[cfg(test)]
mod tests {
    use symbolon_rpc::http::Exposition;

    use super::*;

    #[test]
    fn values_fall_into_the_first_bucket_that_holds_them() {
        let counters = Counters::new(0);
        let good = Ok(());
        let bad = Err::<(), _>(Refusal::new(ErrorCode::NoQuorum, "x"));
        for micros in [1, 1_000, 1_001, 60_000_001] {
            counters.request("sign", &good, Duration::from_micros(micros));
        }
        counters.request("sign", &bad, Duration::from_secs(4));
        let mut text = Exposition::default();
        let all = counters.requests.all();
        let series =
            all.iter().map(|((call, code), times)| (vec![(*call).to_owned(), code_name(*code).to_owned()], &**times));
        text.histograms(("t_seconds", "Time."), &["call", "code"], series);
        let text = text.finish();
        for line in [
            "# TYPE t_seconds histogram",
            "t_seconds_bucket{call=\"sign\",code=\"ok\",le=\"0.001\"} 2",
            "t_seconds_bucket{call=\"sign\",code=\"ok\",le=\"0.0025\"} 3",
            "t_seconds_bucket{call=\"sign\",code=\"ok\",le=\"60\"} 3",
            "t_seconds_bucket{call=\"sign\",code=\"ok\",le=\"+Inf\"} 4",
            "t_seconds_sum{call=\"sign\",code=\"ok\"} 60.002003",
            "t_seconds_count{call=\"sign\",code=\"ok\"} 4",
            "t_seconds_bucket{call=\"sign\",code=\"no_quorum\",le=\"2.5\"} 0",
            "t_seconds_bucket{call=\"sign\",code=\"no_quorum\",le=\"5\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "no line {line} in:\n{text}");
        }
    }

    #[test]
    fn what_is_known_is_there_before_it_happens() {
        let tally = Tally::default();
        tally.count("failed");
        tally.count("new");
        let counts = tally.counts(ATTEMPT_ENDS);
        assert_eq!(counts, BTreeMap::from([("committed", 0), ("failed", 1), ("new", 1), ("repeated", 0)]));
    }

    #[test]
    fn a_gauge_falls_when_somebody_goes() {
        let gauge = Gauge::default();
        let first = gauge.enter();
        {
            let _second = gauge.enter();
            assert_eq!(gauge.get(), 2);
        }
        drop(first);
        assert_eq!(gauge.get(), 0);
    }
}
