//! `symbolon bench keygen`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt as _};
use rand_core::{OsRng, RngCore as _};
use serde::Serialize;
use symbolon_client::{Client, Error, Name, NewKey, PlanOptions, VerifiedKey};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::lifecycle::KeyState;

use super::figures::{Times, rounded};
use super::load::{Limit, measured};
use super::tally::Tally;
use super::{Keygen, limit};
use crate::cli::common::context::{Context, KEY_DEADLINE};
use crate::cli::common::keys;
use crate::cli::common::out::{Done, fail};

/// Name of the way to measure the limit: generations in a loop with the frost crate, all holders' work counted.
const METHOD: &str = "frost-crate-dkg-v1";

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

/// Makes one key; its time, and threshold and size of its roster.
pub(super) async fn make(
    client: &Client,
    name: &str,
    options: &PlanOptions,
) -> Result<(Name, Duration, (usize, usize)), Error> {
    let name = Name::new(name).map_err(symbolon_protocol::error::Refusal::from)?;
    // Who is reachable is asked before the clock starts: it is not part of the generation.
    let plan = client.plan(&name, options).await?;
    let shape = (plan.threshold.get(), plan.roster.len());
    let started = Instant::now();
    client.create_key(&name, NewKey::new(plan)).await?;
    Ok((name, started.elapsed(), shape))
}

/// Active keys whose names begin with a prefix, by name.
pub(super) async fn existing(
    client: &Client,
    prefix: &str,
    suits: impl Fn(&VerifiedKey) -> bool,
    most: usize,
) -> Done<Vec<Name>> {
    let is_wanted = |key: &VerifiedKey| {
        let state = key.view.current.and_then(|current| key.view.version(current)).map(|version| version.state);
        key.view.name.as_str().starts_with(prefix) && state == Some(KeyState::Active) && suits(key)
    };
    let found = keys::some(client, &BTreeMap::new(), is_wanted, (None, Some(most))).await?;
    if found.is_empty() {
        return fail(
            ErrorCode::NotFound,
            format!("there is no active key for this benchmark whose name begins with `{prefix}`"),
        );
    }
    Ok(found.into_iter().map(|key| key.view.name).collect())
}

/// Does something for each item, so many at a time, each time with a client that begins at another node. The results come as they are
/// done; whatever did not come to an end has none.
pub(super) async fn for_each<T, R, F>(
    client: &Client,
    items: Vec<T>,
    parallel: u32,
    work: impl Fn(Client, T) -> F,
) -> Vec<R>
where
    R: Send + 'static,
    F: Future<Output = R> + Send + 'static,
{
    let parallel = usize::try_from(parallel).unwrap_or(1).max(1);
    let begun =
        items.into_iter().enumerate().map(|(number, item)| tokio::spawn(work(client.starting_at(number), item)));
    stream::iter(begun).buffer_unordered(parallel).filter_map(|done| async { done.ok() }).collect().await
}

/// Keys that are taken out of the way at the same time.
const CLEANERS: u32 = 16;

/// Takes the keys out of the way; what fails is told and left.
pub(super) async fn clean_up(context: &Context, client: &Client, made: &[Name]) {
    let left = for_each(client, made.to_vec(), CLEANERS, |client, name| async move {
        let revoked = client.revoke_key(&name, None, "benchmark is over").await;
        let result = match revoked {
            Ok(_) => client.destroy_key(&name, None, &name, Duration::ZERO).await,
            Err(error) => Err(error),
        };
        result.err().map(|error| format!("cannot clean up key {name}: {error}"))
    });
    left.await.into_iter().flatten().for_each(|what| context.out.warn(&what));
}
