//! `symbolon bench sign`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::TryStreamExt as _;
use rand_core::{OsRng, RngCore as _};
use serde::Serialize;
use symbolon_client::{Client, Name};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;
use symbolon_protocol::suite::KeySuite;

use super::bounds::{CLIENTS, SECONDS};
use super::figures::{Times, rounded};
use super::keys::existing;
use super::limit::{self, cores};
use super::tally::Tally;
use super::{arithmetic, rsa};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::names::node_names;
use crate::cli::common::out::{Done, fail};
use crate::cli::common::parse;

/// Bytes of each message.
const MESSAGE_BYTES: usize = 32;
/// Concurrent calls while warming up.
const WARM_UP_CALLS: usize = 32;

#[derive(Debug, clap::Args)]
pub(crate) struct Sign {
    /// Name of the key; required without --prefix
    #[arg(long, value_parser = parse::name, required_unless_present = "prefix")]
    pub(super) key: Option<Name>,
    /// Cycle through all active Ed25519 signing keys with this name prefix
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new(), conflicts_with_all = ["key", "also"])]
    pub(super) prefix: Option<String>,
    /// Additional keys, comma-separated; each client signs with one key. Baselines are measured for the first key
    #[arg(long, value_name = "KEYS", value_delimiter = ',', value_parser = parse::name)]
    pub(super) also: Vec<Name>,
    /// Number of concurrent signing clients
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    pub(super) clients: u32,
    /// Duration of the signing run
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    pub(super) seconds: u32,
    /// Messages per request
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=limits::MESSAGES_PER_REQUEST as i64))]
    pub(super) messages: u32,
    /// Start this many requests per second regardless of latency; waiting for a free client counts as latency
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(super) rate: Option<u32>,
}

/// What was measured.
#[derive(Debug, Serialize)]
struct Report {
    /// Verified signatures, by wall clock.
    signatures_per_second: f64,
    /// Of requests that succeeded, from the call to the verified signatures.
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    /// Requests by the upper bound of their time, microseconds.
    histogram: BTreeMap<u64, usize>,
    /// Requests that failed.
    errors: u64,
    /// The number of failed requests, by error code.
    error_codes: BTreeMap<&'static str, u64>,
    /// What the frost crate reaches, or for RSA the bare exponentiations.
    #[serde(flatten)]
    limit: Option<Limit>,
    /// What arithmetic leaves room for, in its fastest form; for Ed25519 and RSA.
    arithmetic: Option<Limit>,
    suite: &'static str,
    /// The first key.
    key: String,
    /// The number of keys.
    keys: usize,
    clients: u32,
    /// As measured.
    seconds: f64,
    threshold: usize,
    holders: Vec<String>,
    messages_per_request: u32,
    /// Requests a second that were to begin; none where each client began the next one after the last.
    rate: Option<u32>,
    signatures: u64,
    cores: usize,
    release: &'static str,
}

/// What this machine reaches without a cluster, everybody's work counted.
#[derive(Debug, Serialize)]
pub(super) struct Limit {
    limit_per_second: f64,
    limit_method: &'static str,
    /// What the cluster reaches, by `limit_per_second`.
    ratio: f64,
}

impl Limit {
    pub(super) fn new(limit_method: &'static str, per_second: f64, rate: f64) -> Self {
        Self { limit_per_second: rounded(per_second), limit_method, ratio: rounded(rate / per_second) }
    }

    pub(super) fn line(&self, t: usize, n: usize) -> String {
        let Self { limit_per_second, limit_method, ratio } = self;
        let cores = cores();
        let percent = ratio * 100.0;
        format!(
            "limit of this machine {limit_per_second:.0} ({limit_method}, {t} of {n}, {cores} cores): {percent:.0} % of it"
        )
    }
}

pub(crate) async fn run(context: &Context, args: Sign) -> Done {
    let client = context.client(DEADLINE).await?;
    let keys = keys_of(&client, &args).await?;
    let Some(name) = keys.first() else { return fail(ErrorCode::InvalidArgument, "there is no key to sign with") };
    let key = client.show_key(name).await?;
    let Some(core) = key.any_current().map(|certified| certified.core.clone()) else {
        return fail(ErrorCode::WrongState, format!("key `{name}` has no active version"));
    };
    let t = u16::try_from(core.threshold.get());
    let n = u16::try_from(core.roster.len());
    let (Ok(t), Ok(n)) = (t, n) else { return fail(ErrorCode::Internal, "the roster is too large") };
    warm_up(&client, &keys).await?;
    let (limit, arithmetic) = match core.verifying_key() {
        Some(public) if public.suite() == KeySuite::Rsa => {
            let (limit, arithmetic) = measured(move || rsa::per_second(public.as_bytes(), t)).await?;
            (Some((rsa::EXPONENTIATIONS, limit)), Some((rsa::ARITHMETIC, arithmetic)))
        }
        _ if key.suite() == KeySuite::Ed25519 => {
            let (limit, arithmetic) = ed25519_limits(context, t, n).await?;
            (Some((limit::METHOD, limit)), Some((arithmetic::METHOD, arithmetic)))
        }
        _ => (None, None),
    };
    context.out.note(&format!("signing with {} clients for {} s", args.clients, args.seconds));
    let (tally, seconds) = load(&client, &keys, &args).await?;
    let signatures = signatures_in(&tally, &args);
    let times = Times::new(tally.times);
    let rate = signatures as f64 / seconds;
    let report = Report {
        signatures_per_second: rounded(rate),
        p50_ms: times.percentile_ms(50),
        p99_ms: times.percentile_ms(99),
        max_ms: times.max_ms(),
        histogram: times.histogram(),
        errors: tally.errors.values().sum(),
        error_codes: tally.errors,
        limit: limit.map(|(method, limit)| Limit::new(method, limit, rate)),
        arithmetic: arithmetic.map(|(method, limit)| Limit::new(method, limit, rate)),
        suite: key.suite().name(),
        key: name.to_string(),
        keys: keys.len(),
        clients: args.clients,
        seconds: rounded(seconds),
        threshold: core.threshold.get(),
        holders: node_names(&client, &core.roster),
        messages_per_request: args.messages,
        rate: args.rate,
        signatures,
        cores: cores(),
        release: env!("CARGO_PKG_VERSION"),
    };
    print(context, &report)
}

/// Signatures a second without a cluster: with the frost crate, and with the fastest arithmetic.
async fn ed25519_limits(context: &Context, t: u16, n: u16) -> Done<(f64, f64)> {
    let methods = (limit::METHOD, arithmetic::METHOD);
    context.out.note(&format!("measuring the limits ({}, {}; {t} of {n}, {} cores)", methods.0, methods.1, cores()));
    let limit = measured(move || limit::per_second(t, n).map_err(|error| error.to_string())).await?;
    Ok((limit, measured(move || arithmetic::per_second(t, n).map_err(|error| error.to_string())).await?))
}

pub(super) async fn measured<T: Send + 'static>(limit: impl FnOnce() -> Result<T, String> + Send + 'static) -> Done<T> {
    let why = match tokio::task::spawn_blocking(limit).await {
        Ok(Ok(limit)) => return Ok(limit),
        Ok(Err(error)) => error,
        Err(error) => error.to_string(),
    };
    fail(ErrorCode::Internal, format!("the limit cannot be measured: {why}"))
}

/// What signing costs.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Cost {
    pub(super) signatures_per_second: f64,
    /// Processor time of the nodes behind the endpoints for a signature, by their word.
    pub(super) node_cpu_us: f64,
    /// How much of that is for their usage logs.
    pub(super) usage_log_percent: f64,
}

/// Signs, and asks the nodes what it cost them.
pub(super) async fn cost(client: &Client, args: &Sign) -> Done<Cost> {
    let keys = keys_of(client, args).await?;
    warm_up(client, &keys).await?;
    let before = spent(client).await?;
    let (tally, seconds) = load(client, &keys, args).await?;
    let after = spent(client).await?;
    let signatures = signatures_in(&tally, args) as f64;
    let all_us = after.0 - before.0;
    let records_us = after.1 - before.1;
    Ok(Cost {
        signatures_per_second: rounded(signatures / seconds),
        node_cpu_us: rounded(all_us / signatures),
        usage_log_percent: rounded(100.0 * records_us / all_us),
    })
}

/// Processor time of the nodes so far, and of it for records, microseconds.
async fn spent(client: &Client) -> Done<(f64, f64)> {
    let mut sum = (0.0, 0.0);
    for examined in client.doctor().await? {
        let spent = examined.result?.spent;
        sum = (sum.0 + spent.all_us as f64, sum.1 + spent.records_us as f64);
    }
    Ok(sum)
}

fn signatures_in(tally: &Tally, args: &Sign) -> u64 {
    tally.times.len() as u64 * u64::from(args.messages)
}

async fn keys_of(client: &Client, args: &Sign) -> Done<Vec<Name>> {
    match &args.prefix {
        Some(prefix) => existing(client, prefix, |key| !key.purpose().protects_data(), usize::MAX).await,
        None => Ok(args.key.iter().chain(&args.also).cloned().collect()),
    }
}

/// Signs once with each key through each node, so that connections and caches are not what is measured.
pub(super) async fn warm_up(client: &Client, keys: &[Name]) -> Done {
    let nodes = client.trust().membership().members.len();
    let sign = |key| async move {
        for node in 0..nodes {
            client.starting_at(node).sign_any(key, vec![random_message()]).await?;
        }
        Ok::<(), symbolon_client::Error>(())
    };
    Ok(futures::stream::iter(keys.iter().map(Ok)).try_for_each_concurrent(WARM_UP_CALLS, sign).await?)
}

/// Runs all clients; each begins at another node, over the same connections.
async fn load(client: &Client, keys: &[Name], args: &Sign) -> Done<(Tally, f64)> {
    let started = Instant::now();
    let schedule = Arc::new(Schedule {
        started,
        end: started + Duration::from_secs(u64::from(args.seconds)),
        rate: args.rate,
        begun: AtomicU32::new(0),
    });
    let mut tasks = tokio::task::JoinSet::new();
    let all = Arc::new(Keys::new(keys));
    for (number, key) in (0..args.clients).zip(keys.iter().cycle()) {
        let keys =
            if args.prefix.is_some() { Arc::clone(&all) } else { Arc::new(Keys::new(std::slice::from_ref(key))) };
        let client = client.starting_at(usize::try_from(number).unwrap_or(0));
        tasks.spawn(one_client(client, keys, args.messages, Arc::clone(&schedule)));
    }
    let all = Tally::sum(tasks).await?.any_succeeded()?;
    // At a low rate the last request ends before its part of the time does.
    Ok((all, started.elapsed().as_secs_f64().max(args.seconds.into())))
}

/// When requests begin.
struct Schedule {
    started: Instant,
    end: Instant,
    /// So many a second; without that a client begins the next one when it has the last.
    rate: Option<u32>,
    begun: AtomicU32,
}

impl Schedule {
    /// Waits until the next request is due, and gives when that was; none when it is over.
    async fn next(&self) -> Option<Instant> {
        let due = match self.rate {
            Some(rate) => {
                let number = self.begun.fetch_add(1, Ordering::Relaxed);
                self.started + Duration::from_secs_f64(f64::from(number) / f64::from(rate))
            }
            None => Instant::now(),
        };
        if due >= self.end || Instant::now() >= self.end {
            return None;
        }
        // A timer waits for its next millisecond, also for a time that is over.
        if due > Instant::now() {
            tokio::time::sleep_until(due.into()).await;
        }
        Some(due)
    }
}

/// Keys that are used in turn.
struct Keys {
    names: Vec<Name>,
    used: AtomicUsize,
}

impl Keys {
    fn new(names: &[Name]) -> Self {
        Self { names: names.to_vec(), used: AtomicUsize::new(0) }
    }

    fn next(&self) -> Option<&Name> {
        self.names.get(self.used.fetch_add(1, Ordering::Relaxed).checked_rem(self.names.len())?)
    }
}

async fn one_client(client: Client, keys: Arc<Keys>, messages: u32, schedule: Arc<Schedule>) -> Tally {
    let mut tally = Tally::default();
    while let Some(asked) = schedule.next().await
        && let Some(key) = keys.next()
    {
        let batch = (0..messages).map(|_| random_message()).collect();
        tally.note_and_back_off(asked, client.sign_any(key, batch).await).await;
    }
    tally
}

pub(super) fn random_message() -> Vec<u8> {
    let mut message = vec![0; MESSAGE_BYTES];
    OsRng.fill_bytes(&mut message);
    message
}

fn print(context: &Context, report: &Report) -> Done {
    let out = &context.out;
    if out.is_json() {
        return out.json(report);
    }
    let Report { signatures_per_second, p50_ms, p99_ms, max_ms, errors, .. } = report;
    out.line(&format!("{signatures_per_second:.0} signatures per second with {} clients", report.clients))?;
    out.line(&format!("p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, max {max_ms:.2} ms, {errors} errors"))?;
    for limit in report.limit.iter().chain(&report.arithmetic) {
        out.line(&limit.line(report.threshold, report.holders.len()))?;
    }
    for (code, count) in &report.error_codes {
        out.line(&format!("  {count} times {code}"))?;
    }
    Ok(())
}
