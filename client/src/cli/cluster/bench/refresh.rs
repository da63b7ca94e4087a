//! `symbolon bench refresh`: how many share refreshes a second, and what they cost those who sign meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rand_core::{OsRng, RngCore as _};
use serde::Serialize;
use symbolon_client::{Client, Error, Name, PlanOptions};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits;
use tokio::task::JoinSet;

use super::bounds::{CLIENTS, KEYS, SECONDS};
use super::figures::{Times, rounded};
use super::keys::{clean_up, existing, for_each, make};
use super::sign::{random_message, warm_up};
use super::tally::Tally;
use crate::cli::common::context::{Context, DEADLINE, KEY_DEADLINE};
use crate::cli::common::out::{Done, fail};
use crate::cli::keys::create::Holders;

#[derive(Debug, clap::Args)]
pub(crate) struct Refresh {
    /// Number of keys; each is refreshed once
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    keys: u32,
    /// Number of concurrent refreshes
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=limits::REDISTRIBUTIONS_AT_ONCE as i64))]
    parallel: u32,
    /// Number of concurrent signing clients
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of the baseline signing run before the refreshes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
    /// Use existing active keys with this name prefix instead of creating keys
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["threshold", "roster", "keep"])]
    prefix: Option<String>,
    #[command(flatten)]
    holders: Holders,
    /// Keep the keys afterwards
    #[arg(long)]
    keep: bool,
}

/// What was measured.
#[derive(Debug, Serialize)]
struct Report {
    /// Keys that were signed with, and refreshed once each.
    keys: usize,
    /// Refreshes that ran at the same time.
    parallel: u32,
    refreshes: usize,
    refreshes_per_second: f64,
    /// From the request to the checked certificate.
    refresh_p50_ms: f64,
    refresh_p99_ms: f64,
    /// Refreshes by the upper bound of their time, microseconds.
    refresh_histogram: BTreeMap<u64, usize>,
    refresh_errors: BTreeMap<&'static str, u64>,
    /// Signing before the refreshes.
    without: Signing,
    /// Signing during them.
    with: Signing,
    /// Clients that signed.
    clients: u32,
    threshold: usize,
    /// Size of the roster.
    holders: usize,
    prefix: String,
    /// Whether the keys are still there.
    kept: bool,
    release: &'static str,
}

/// What those saw who signed.
#[derive(Debug, Serialize)]
struct Signing {
    signatures: usize,
    signatures_per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    /// Requests that failed, by code.
    errors: BTreeMap<&'static str, u64>,
    seconds: f64,
}

pub(crate) async fn run(context: &Context, args: Refresh) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let wanted = usize::try_from(args.keys).unwrap_or(usize::MAX);
    let prefix = args.prefix.clone().unwrap_or_else(|| format!("bench-{:08x}", OsRng.next_u32()));
    let made = if args.prefix.is_some() {
        existing(&client, &prefix, |_| true, wanted).await?
    } else {
        context.out.note(&format!("creating {wanted} keys"));
        new_keys(&client, &prefix, &args, wanted).await?
    };
    let report = measure(context, &client, &args, made.clone(), prefix).await;
    if args.prefix.is_none() && !args.keep {
        clean_up(context, &client, &made).await;
    }
    print(context, &report?)
}

async fn measure(context: &Context, client: &Client, args: &Refresh, made: Vec<Name>, prefix: String) -> Done<Report> {
    let shape = shape(client, &made).await?;
    let keys = Arc::new(made);
    context.out.note(&format!("signing with {} clients for {} s, without refreshes", args.clients, args.seconds));
    warm_up(client, &keys).await?;
    let started = Signers::start(client, &keys, args.clients);
    tokio::time::sleep(Duration::from_secs(args.seconds.into())).await;
    let without = started.stop().await?;

    context.out.note(&format!("the same, with {} refreshes at a time", args.parallel));
    let started = Signers::start(client, &keys, args.clients);
    let begin = Instant::now();
    let refreshed = refresh_all(client, &keys, args.parallel).await?;
    let seconds = begin.elapsed().as_secs_f64();
    let with = started.stop().await?;
    let refreshed = refreshed.any_succeeded()?;
    let refreshes = refreshed.times.len();
    let times = Times::new(refreshed.times);
    Ok(Report {
        keys: keys.len(),
        parallel: args.parallel,
        refreshes,
        refreshes_per_second: rounded(refreshes as f64 / seconds),
        refresh_p50_ms: times.percentile_ms(50),
        refresh_p99_ms: times.percentile_ms(99),
        refresh_histogram: times.histogram(),
        refresh_errors: refreshed.errors,
        without,
        with,
        clients: args.clients,
        threshold: shape.0,
        holders: shape.1,
        prefix,
        kept: args.prefix.is_some() || args.keep,
        release: env!("CARGO_PKG_VERSION"),
    })
}

async fn new_keys(client: &Client, prefix: &str, args: &Refresh, count: usize) -> Done<Vec<Name>> {
    let options = Arc::new(PlanOptions::from(args.holders.clone()));
    let names: Vec<String> = (1..=count).map(|number| format!("{prefix}-{number}")).collect();
    let made = for_each(client, names, args.parallel, |client, name| {
        let options = Arc::clone(&options);
        async move { make(&client, &name, &options).await }
    });
    made.await.into_iter().map(|made| Ok(made?.0)).collect()
}

/// Threshold and size of the roster of the first key.
async fn shape(client: &Client, made: &[Name]) -> Done<(usize, usize)> {
    let Some(first) = made.first() else { return fail(ErrorCode::InvalidArgument, "there is no key to refresh") };
    let key = client.show_key(first).await?;
    Ok(key.any_current().map_or((0, 0), |certified| (certified.core.threshold.get(), certified.core.roster.len())))
}

/// Clients that sign until they are stopped, with one key after the other.
struct Signers {
    tasks: JoinSet<Tally>,
    stop: Arc<AtomicBool>,
    started: Instant,
}

impl Signers {
    fn start(client: &Client, keys: &Arc<Vec<Name>>, clients: u32) -> Self {
        let mut tasks = JoinSet::new();
        let stop = Arc::new(AtomicBool::new(false));
        for number in 0..usize::try_from(clients).unwrap_or(usize::MAX) {
            let client = client.starting_at(number).with_deadline(client.deadline().min(DEADLINE));
            let keys = Arc::clone(keys);
            let stop = Arc::clone(&stop);
            tasks.spawn(async move {
                let mut tally = Tally::default();
                for key in keys.iter().cycle().skip(number) {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    tally.note_and_back_off(Instant::now(), client.sign(key, &random_message()).await).await;
                }
                tally
            });
        }
        Self { tasks, stop, started: Instant::now() }
    }

    async fn stop(self) -> Done<Signing> {
        let seconds = self.started.elapsed().as_secs_f64();
        self.stop.store(true, Ordering::Relaxed);
        let tally = Tally::sum(self.tasks).await?.any_succeeded()?;
        let signatures = tally.times.len();
        let times = Times::new(tally.times);
        Ok(Signing {
            signatures,
            signatures_per_second: rounded(signatures as f64 / seconds),
            p50_ms: times.percentile_ms(50),
            p99_ms: times.percentile_ms(99),
            max_ms: times.max_ms(),
            errors: tally.errors,
            seconds: rounded(seconds),
        })
    }
}

/// Refreshes every key once, so many at a time.
async fn refresh_all(client: &Client, keys: &Arc<Vec<Name>>, parallel: u32) -> Done<Tally> {
    let mut tasks = JoinSet::new();
    let next = Arc::new(AtomicUsize::new(0));
    for number in 0..usize::try_from(parallel).unwrap_or(usize::MAX).min(keys.len()) {
        let client = client.starting_at(number);
        let keys = Arc::clone(keys);
        let next = Arc::clone(&next);
        tasks.spawn(async move {
            let mut tally = Tally::default();
            while let Some(key) = keys.get(next.fetch_add(1, Ordering::Relaxed)) {
                let asked = Instant::now();
                tally.note(refresh(&client, key).await.map(|()| asked.elapsed()));
            }
            tally
        });
    }
    Tally::sum(tasks).await
}

/// Everybody takes part: a member that is down ends up in the errors, not in the figures.
async fn refresh(client: &Client, key: &Name) -> Result<(), Error> {
    let begun = client.refresh_key(key, None, Some(&[])).await?;
    client.await_any_shares(&begun, |_| {}).await.map(drop)
}

fn print(context: &Context, report: &Report) -> Done {
    let out = &context.out;
    if out.is_json() {
        return out.json(report);
    }
    let Report { refreshes, parallel, refreshes_per_second, without, with, .. } = report;
    out.line(&format!(
        "{refreshes_per_second:.1} refreshes per second, {parallel} at a time: {refreshes} keys, {} of {}",
        report.threshold, report.holders
    ))?;
    let p50 = report.refresh_p50_ms;
    let p99 = report.refresh_p99_ms;
    out.line(&format!("one refresh: p50 {p50:.1} ms, p99 {p99:.1} ms"))?;
    for (what, Signing { p50_ms, p99_ms, max_ms, signatures_per_second, .. }) in
        [("without refreshes", without), ("with refreshes", with)]
    {
        let rate = format!("{signatures_per_second:.0} signatures per second with {} clients", report.clients);
        out.line(&format!("signing {what}: p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, max {max_ms:.2} ms, {rate}"))?;
    }
    let failed = [("refresh", &report.refresh_errors), ("sign", &without.errors), ("sign", &with.errors)];
    for (what, errors) in failed {
        for (code, count) in errors {
            out.line(&format!("  {what}: {count} times {code}"))?;
        }
    }
    Ok(())
}
