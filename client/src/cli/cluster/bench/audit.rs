//! `symbolon bench audit`: how long a proof from the history takes, from the question to the checked answer, and what usage
//! logs cost signing.

use std::time::Instant;

use serde::Serialize;
use symbolon_client::Name;
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::audit::question::{Page, Target};
use symbolon_protocol::error::ErrorCode;

use super::bounds::{CLIENTS, KEYS, SECONDS};
use super::figures::Times;
use super::sign::{self, Sign};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::Done;
use crate::cli::common::parse;

/// Far more than a page of the history: those who ask are spread over it.
const STRIDE: u64 = 7_919_777;

#[derive(Debug, clap::Args)]
pub(crate) struct Audit {
    /// Number of entries to prove, spread over the history
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=KEYS))]
    proofs: u32,
    /// Also sign with this key and report the fraction of node CPU time spent on usage logs
    #[arg(long, value_parser = parse::name)]
    key: Option<Name>,
    /// Number of concurrent signing clients
    #[arg(long, default_value_t = 64, requires = "key", value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of the signing run
    #[arg(long, default_value_t = 10, requires = "key", value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
}

/// What was measured.
#[derive(Debug, Serialize)]
struct Report {
    /// Entries that the history has.
    entries: u64,
    proofs: u32,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    signing: Option<sign::Cost>,
    release: &'static str,
}

pub(crate) async fn run(context: &Context, args: Audit) -> Done {
    let client = context.client(DEADLINE).await?;
    let page = Page { from: 0, down: false, limit: 1 };
    let entries = client.audit_log(page, &Filter::default()).await?.size;
    let mut times = Vec::new();
    for number in 0..u64::from(args.proofs) {
        let index = number.wrapping_mul(STRIDE) % entries.max(1);
        let asked = Instant::now();
        client.prove(Target::Index(index)).await.map_err(|error| match error.code() {
            ErrorCode::NotFound => error.with_hint("proofs need a log key: run `symbolon audit init`"),
            _ => error,
        })?;
        times.push(asked.elapsed());
    }
    let times = Times::new(times);
    let Audit { clients, seconds, .. } = args;
    let signing = match args.key {
        Some(key) => Some(
            sign::cost(
                &client,
                &Sign { key: Some(key), prefix: None, clients, seconds, messages: 1, rate: None, also: Vec::new() },
            )
            .await?,
        ),
        None => None,
    };
    let report = Report {
        entries,
        proofs: args.proofs,
        p50_ms: times.percentile_ms(50),
        p99_ms: times.percentile_ms(99),
        max_ms: times.max_ms(),
        signing,
        release: env!("CARGO_PKG_VERSION"),
    };
    if context.out.is_json() {
        return context.out.json(&report);
    }
    let Report { proofs, p50_ms, p99_ms, max_ms, .. } = report;
    context.out.line(&format!("{proofs} proofs from a history of {entries} entries, one after the other"))?;
    context.out.line(&format!("p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, max {max_ms:.2} ms"))?;
    let Some(sign::Cost { signatures_per_second, node_cpu_us, usage_log_percent }) = signing else { return Ok(()) };
    let time = format!("{node_cpu_us:.0} us of processor time for each, {usage_log_percent:.1} % of it for usage logs");
    context.out.line(&format!("{signatures_per_second:.0} signatures per second, {time}"))
}
