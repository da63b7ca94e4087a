//! `symbolon bench metadata`: reads that are confirmed current, and committed changes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Serialize;
use symbolon_client::{Client, Error, KeyPolicy, Name};
use tokio::task::JoinSet;

use super::bounds::{CLIENTS, SECONDS};
use super::figures::{Times, rounded};
use super::tally::Tally;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::Done;
use crate::cli::common::parse;

#[derive(Debug, clap::Args)]
pub(crate) struct Metadata {
    /// Name of the key; its policy is rewritten unchanged
    #[arg(long, value_parser = parse::name)]
    key: Name,
    /// Number of concurrent clients
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of each phase: reads, then writes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
}

/// What was measured.
#[derive(Debug, Serialize)]
struct Report {
    /// `show key`.
    reads: Calls,
    /// `key policy`: an entry in the log of every node, synced by a majority.
    writes: Calls,
    clients: u32,
    key: String,
    release: &'static str,
}

#[derive(Debug, Serialize)]
struct Calls {
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    /// Calls by the upper bound of their time, microseconds.
    histogram: BTreeMap<u64, usize>,
    errors: u64,
}

#[derive(Clone)]
enum What {
    Read,
    Write(KeyPolicy),
}

async fn one(client: &Client, key: &Name, what: &What) -> Result<(), Error> {
    match what {
        What::Read => client.show_key(key).await.map(drop),
        What::Write(policy) => client.set_key_policy(key, policy.clone()).await.map(drop),
    }
}

pub(crate) async fn run(context: &Context, args: Metadata) -> Done {
    let client = context.client(DEADLINE).await?;
    let policy = client.show_key(&args.key).await?.view.policy;
    let report = Report {
        reads: measure(&client, &args, What::Read).await?,
        writes: measure(&client, &args, What::Write(policy)).await?,
        clients: args.clients,
        key: args.key.to_string(),
        release: env!("CARGO_PKG_VERSION"),
    };
    if context.out.is_json() {
        return context.out.json(&report);
    }
    for (name, calls) in [("reads", &report.reads), ("writes", &report.writes)] {
        let Calls { per_second, p50_ms, p99_ms, max_ms, errors, .. } = calls;
        let times = format!("p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, max {max_ms:.2} ms");
        context.out.line(&format!("{per_second:.0} {name} per second, {times}, {errors} errors"))?;
    }
    Ok(())
}

async fn measure(client: &Client, args: &Metadata, what: What) -> Done<Calls> {
    let started = Instant::now();
    let end = started + Duration::from_secs(args.seconds.into());
    let mut tasks = JoinSet::new();
    for number in 0..args.clients {
        let client = client.starting_at(usize::try_from(number).unwrap_or(0));
        let key = args.key.clone();
        let what = what.clone();
        tasks.spawn(async move {
            let mut tally = Tally::default();
            while Instant::now() < end {
                tally.note_and_back_off(Instant::now(), one(&client, &key, &what).await).await;
            }
            tally
        });
    }
    let Tally { times, errors, .. } = Tally::sum(tasks).await?;
    let per_second = rounded(times.len() as f64 / started.elapsed().as_secs_f64());
    let times = Times::new(times);
    let p50_ms = times.percentile_ms(50);
    let p99_ms = times.percentile_ms(99);
    let max_ms = times.max_ms();
    Ok(Calls { per_second, p50_ms, p99_ms, max_ms, histogram: times.histogram(), errors: errors.values().sum() })
}
