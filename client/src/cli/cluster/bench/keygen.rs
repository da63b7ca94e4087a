//! `symbolon bench keygen`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use rand_core::{OsRng, RngCore as _};
use serde::Serialize;
use symbolon_client::PlanOptions;

use super::bounds::KEYS;
use super::figures::{Times, rounded};
use super::keys::{clean_up, for_each, make};
use super::limit;
use super::sign::{Limit, measured};
use super::tally::Tally;
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::out::Done;
use crate::cli::keys::create::Holders;

/// Name of the way to measure the limit: generations in a loop with the frost crate, all holders' work counted.
const METHOD: &str = "frost-crate-dkg-v1";

#[derive(Debug, clap::Args)]
pub(crate) struct Keygen {
    /// Number of keys
    #[arg(long, alias = "count", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    keys: u32,
    /// Number of keys to generate concurrently
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1024))]
    parallel: u32,
    #[command(flatten)]
    holders: Holders,
    /// Keep the keys afterwards
    #[arg(long)]
    keep: bool,
}

/// What was measured.
#[derive(Debug, Serialize)]
struct Report {
    /// Keys that were made.
    count: usize,
    /// Keys that were made at the same time.
    parallel: u32,
    keys_per_second: f64,
    /// From the request to the checked certificate.
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    /// Keys by the upper bound of their time, microseconds.
    histogram: BTreeMap<u64, usize>,
    errors: u64,
    /// What the frost crate reaches, without signed messages, votes and certificates.
    #[serde(flatten)]
    limit: Limit,
    threshold: usize,
    /// Size of the roster.
    holders: usize,
    /// As measured, plans included.
    seconds: f64,
    /// What all keys begin with.
    prefix: String,
    /// Whether they are still there.
    kept: bool,
    release: &'static str,
}

pub(crate) async fn run(context: &Context, args: Keygen) -> Done {
    let client = context.client(KEY_DEADLINE).await?;
    let options = PlanOptions::from(args.holders);
    let prefix = format!("bench-{:08x}", OsRng.next_u32());
    let mut tally = Tally::default();
    let mut made = Vec::new();
    let mut shape = (0, 0);
    context.out.note(&format!("creating {} keys", args.keys));
    let started = Instant::now();
    let names: Vec<String> = (1..=args.keys).map(|number| format!("{prefix}-{number}")).collect();
    let options = Arc::new(options);
    let results = for_each(&client, names, args.parallel, |client, name| {
        let options = Arc::clone(&options);
        async move { make(&client, &name, &options).await }
    });
    for result in results.await {
        let result = result.inspect_err(|error| context.out.note(&format!("cannot create a key: {error}")));
        tally.note(result.map(|(name, time, plan)| {
            made.push(name);
            shape = plan;
            time
        }));
    }
    let seconds = started.elapsed().as_secs_f64();
    if !args.keep {
        clean_up(context, &client, &made).await;
    }
    let tally = tally.any_succeeded()?;
    let [t, n] = [shape.0, shape.1].map(|count| u16::try_from(count).unwrap_or(0));
    let limit =
        measured(move || limit::on_all_cores(|_| limit::generate(t, n)).map_err(|error| error.to_string())).await?;
    let rate = made.len() as f64 / seconds;
    let sorted = Times::new(tally.times);
    let report = Report {
        count: made.len(),
        parallel: args.parallel,
        keys_per_second: rounded(rate),
        p50_ms: sorted.percentile_ms(50),
        p99_ms: sorted.percentile_ms(99),
        max_ms: sorted.max_ms(),
        histogram: sorted.histogram(),
        errors: tally.errors.values().sum(),
        limit: Limit::new(METHOD, limit, rate),
        threshold: shape.0,
        holders: shape.1,
        seconds: rounded(seconds),
        prefix,
        kept: args.keep,
        release: env!("CARGO_PKG_VERSION"),
    };
    print(context, &report)
}

fn print(context: &Context, report: &Report) -> Done {
    if context.out.is_json() {
        return context.out.json(report);
    }
    let Report { count, parallel, keys_per_second, p50_ms, p99_ms, max_ms, errors, .. } = report;
    let shape = format!("{} of {}, {parallel} at a time", report.threshold, report.holders);
    context.out.line(&format!("{count} keys, {shape}: {keys_per_second:.1} per second, {errors} errors"))?;
    context.out.line(&format!("p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms, max {max_ms:.1} ms"))?;
    context.out.line(&report.limit.line(report.threshold, report.holders))
}
