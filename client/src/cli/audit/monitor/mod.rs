//! `symbolon monitor`: feeds the nodes' usage logs to a detector, and its findings to standard output, metrics and a webhook.

mod detector;
mod metrics;
mod requests;
mod state;
mod webhook;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::Serialize;
use symbolon_client::{Client, now_ms};
use symbolon_protocol::audit::question::UsageLine;
use symbolon_protocol::error::{ErrorCode, Fault};
use symbolon_protocol::state::log_key::LOG_KEY;

use self::detector::{CAPACITY, Kind, Thresholds, Use};
use self::metrics::Metrics;
use self::requests::Requests;
use self::state::State;
use self::webhook::{Queued, Webhook};
use super::usage_logs::{DEADLINE, Item, Logs, POLL_INTERVAL};
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, Out, Stop};
use crate::cli::common::outputs::Output;
use crate::cli::common::parse::{self, When};

const SAVE_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("start").args(["since", "state"]).multiple(true))]
pub(crate) struct Args {
    /// Start time for reports; earlier requests only build the baseline: 2027-01-31 or a duration before now [default:
    /// now]
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    since: Option<When>,
    /// Stop at the end of the logs; exit 5 if anything was reported, and 4 if a node could not be read
    #[arg(long, requires = "start")]
    once: bool,
    /// Save the baseline and the webhook's queue in this file, and resume where the last run stopped
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Number of past records to read from each node at the start
    #[arg(long, value_name = "COUNT", default_value_t = 100_000)]
    history: u64,
    /// Serve /metrics and /readyz on this HOST:PORT, without TLS or authentication
    #[arg(long, value_name = "ADDR", conflicts_with = "once")]
    metrics: Option<String>,
    #[command(flatten)]
    thresholds: Thresholds,
    #[command(flatten)]
    webhook: webhook::Args,
}

/// A line of output, and the body of a webhook.
#[derive(Debug, Serialize)]
struct Anomaly<'a> {
    id: String,
    kind: &'static str,
    time: String,
    cluster: &'a str,
    client: &'a str,
    key: Option<&'a str>,
    action: &'a str,
    reason: String,
    /// The request that showed it, for `request explain`.
    request_id: String,
}

struct Monitor<'a> {
    out: &'a Out,
    client: Client,
    thresholds: &'a Thresholds,
    state: State,
    metrics: Metrics,
    webhook: Option<Webhook>,
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let file = args
        .state
        .as_deref()
        .map(|path| context.outputs().reading(args.webhook.files()).state("--state", path))
        .transpose()?;
    let client = context.client(DEADLINE).await?;
    let metrics = Metrics::default();
    let from_ms = args.since.map_or_else(now_ms, |since| since.before_ms(now_ms()));
    let state = State::load(args.state.as_deref(), client.trust().cluster().to_string(), from_ms)?;
    if args.since.is_some() && !state.cursors.is_empty() {
        context.out.note("--since applies to the first run only; resuming from --state");
    }
    let webhook = args.webhook.start(&context.out, &metrics, &state.undelivered)?;
    if let Some(address) = &args.metrics {
        metrics.listen(address).await?;
    }
    let mut logs = Logs::new(state.cursors.clone(), Some(args.history));
    let mut monitor = Monitor { out: &context.out, client, thresholds: &args.thresholds, state, metrics, webhook };
    let mut requests = Requests::default();
    let mut saved = None::<Instant>;
    loop {
        let mut has_news = false;
        for item in logs.next(&monitor.client, monitor.out).await? {
            match item {
                Item::Record(line, _) if requests.is_new(&line) => has_news |= monitor.examine(&line).await?,
                Item::Record(..) => {}
                Item::Gap(gap) => monitor.out.warn_now(&gap.to_string()),
            }
        }
        monitor.note_health(&logs);
        let is_done = args.once && logs.is_caught_up();
        has_news |= monitor.webhook.as_ref().is_some_and(|webhook| webhook.undelivered() != monitor.state.undelivered);
        if has_news || is_done || saved.is_none_or(|at| at.elapsed() >= SAVE_INTERVAL) {
            monitor.state.cursors = logs.cursors();
            monitor.save(file.as_ref())?;
            saved = Some(Instant::now());
        }
        if is_done {
            return monitor.finish(file.as_ref()).await;
        }
        if logs.is_caught_up() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// A refusal's reason begins with its code.
fn is_nodes_fault(reason: &str) -> bool {
    reason
        .split_once(':')
        .and_then(|(code, _)| ErrorCode::from_name(code))
        .is_some_and(|code| code.row().fault != Fault::Caller)
}

impl Monitor<'_> {
    /// Returns whether anything was reported.
    async fn examine(&mut self, line: &UsageLine) -> Done<bool> {
        let view = &line.view;
        let key = line.key.as_ref().map(|key| key.as_str());
        // The nodes themselves sign with the log key, and a node in trouble refuses everybody.
        if (key == Some(LOG_KEY) && view.granted) || is_nodes_fault(&view.reason) {
            return Ok(false);
        }
        self.metrics.counts().records += 1;
        let detector = &mut self.state.detector;
        let is_reported = view.time_ms >= self.state.report_from_ms;
        let was_full = detector.is_full();
        if let Some(name) =
            line.key.as_ref().filter(|name| is_reported && view.granted && !was_full && !detector.knows(name.as_str()))
            && let Ok(key) = self.client.peek_key(name).await
        {
            detector.introduce(name.as_str(), key.view.created_ms);
        }
        let refusal = (!view.granted).then_some(view.reason.as_str());
        let mut found = detector
            .observe(Use { time_ms: view.time_ms.min(now_ms()), client: &view.client, key, refusal }, self.thresholds);
        if detector.is_full() && !was_full {
            self.out.warn_now(&format!("{CAPACITY} keys and clients are tracked; further ones are not"));
        }
        found.retain(|_| is_reported);
        found.iter().try_for_each(|(kind, reason)| self.report(line, *kind, reason))?;
        Ok(!found.is_empty())
    }

    fn report(&self, UsageLine { view, key, .. }: &UsageLine, kind: Kind, reason: &str) -> Done {
        let anomaly = Anomaly {
            id: format!("{}-{}", kind.name(), view.request),
            kind: kind.name(),
            time: parse::rfc3339(view.time_ms),
            cluster: self.client.trust().genesis().name.as_str(),
            client: &view.client,
            key: key.as_ref().map(|key| key.as_str()),
            action: &view.action,
            reason: reason.to_owned(),
            request_id: view.request.to_string(),
        };
        *self.metrics.counts().anomalies.entry(kind).or_default() += 1;
        if let Some(webhook) = &self.webhook
            && !webhook
                .send(Queued { id: anomaly.id.clone(), body: serde_json::to_string(&anomaly).unwrap_or_default() })
        {
            self.out.warn_now(&format!("anomaly {} was not delivered: the webhook's queue is full", anomaly.id));
        }
        if self.out.is_json() {
            return self.out.json(&anomaly);
        }
        let Anomaly { time, kind, client, key, .. } = anomaly;
        self.out.line(&format!("{time}  {kind}  client {client}  key {}  {reason}", key.unwrap_or("-")))
    }

    fn save(&mut self, file: Option<&Output>) -> Done {
        if let Some(webhook) = &self.webhook {
            self.state.undelivered = webhook.undelivered();
        }
        file.map_or(Ok(()), |file| file.write_private(&self.state.to_bytes()))
    }

    fn note_health(&self, logs: &Logs) {
        let mut counts = self.metrics.counts();
        counts.is_readable = logs.health().map(|(node, error)| (node.to_string(), error.is_none())).collect();
        if !counts.is_following && logs.is_caught_up() && logs.health().any(|(_, error)| error.is_none()) {
            counts.is_following = true;
            self.out.note(&format!("read the usage logs to their end: {} requests", counts.records));
        }
    }

    async fn finish(mut self, file: Option<&Output>) -> Done {
        if let Some(webhook) = &self.webhook {
            webhook.drain().await;
            self.save(file)?;
        }
        let counts = self.metrics.counts();
        match (counts.anomalies.is_empty(), counts.is_readable.values().all(|is| *is)) {
            (true, true) => Ok(()),
            (true, false) => Err(Stop::Told(ErrorCode::Unreachable.row().exit)),
            (false, _) => Err(Stop::Told(ErrorCode::WrongState.row().exit)),
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
