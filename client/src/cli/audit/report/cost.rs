//! `symbolon report cost`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use symbolon_client::describe::compliance::inventory::{self, Key};
use symbolon_client::describe::time::format_rounded;
use symbolon_client::{Client, Error, now_ms};
use symbolon_files::config::read_toml;
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::date::HOUR_MS;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::state::log_key::LOG_KEY;

use super::document::Document;
use super::reporter::{Html, Reporter};
use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, Out, fail, usage};

const PRICES: &str = include_str!("../../../../templates/prices.toml");
const MONTH_MS: u64 = 730 * HOUR_MS;
const MONTHS: f64 = 36.0;
/// Pages of each node's usage log that are read.
const PAGES: usize = 100;
const FEWEST_NODES: usize = 3;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Price file in the format of --print-prices [default: the example prices]
    #[arg(long, value_name = "FILE")]
    prices: Option<PathBuf>,
    /// Print a price file to edit, and exit
    #[arg(long, conflicts_with_all = ["prices", "html"])]
    print_prices: bool,
    /// Exit 5 if Symbolon costs more than this over three years
    #[arg(long, value_name = "AMOUNT")]
    budget: Option<u32>,
    #[command(flatten)]
    html: Html,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Prices {
    currency: String,
    requests_per_month: Amount,
    symbolon: Own,
    cloud_kms: Cloud,
    hsm: Hsm,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Own {
    node_per_month: Amount,
    requests_per_second: Amount,
    operations_per_month: Amount,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cloud {
    key_version_per_month: Amount,
    per_10000_signatures: Amount,
    per_10000_other_requests: Amount,
    operations_per_month: Amount,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Hsm {
    units: u16,
    purchase_per_unit: Amount,
    unit_per_month: Amount,
    operations_per_month: Amount,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "f64")]
struct Amount(f64);

impl TryFrom<f64> for Amount {
    type Error = &'static str;

    fn try_from(amount: f64) -> Result<Self, Self::Error> {
        if (0.0..=1e12).contains(&amount) { Ok(Self(amount)) } else { Err("an amount from 0 to 1e12 is expected") }
    }
}

#[derive(Debug, Clone, Copy, Serialize)]
struct Usage {
    key_versions: usize,
    /// The most holders that a key has.
    holders: usize,
    measured_seconds: u64,
    signatures: usize,
    other_requests: usize,
    peak_per_second: usize,
}

#[derive(Serialize)]
struct Report {
    currency: String,
    usage: Usage,
    requests_per_month: f64,
    nodes: f64,
    /// Over three years.
    symbolon: f64,
    cloud_kms: f64,
    hsm: f64,
    /// The prices that were used, in words.
    prices: String,
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    if args.print_prices {
        return context.out.raw(PRICES.as_bytes());
    }
    let prices: Prices = match &args.prices {
        Some(path) => read_toml(path)
            .map_err(|error| Error::file("read", path, &error).with_hint("--print-prices shows the form"))?,
        None => toml::from_str(PRICES).or_else(|error| fail(ErrorCode::Internal, error.to_string()))?,
    };
    if prices.symbolon.requests_per_second.0 < 1.0 {
        return usage("`requests_per_second` is below 1", "`symbolon bench sign` measures it");
    }
    let reporter = Reporter::new(context, &mut context.outputs().reading(&args.prices), &args.html).await?;
    let report = Report::new(Usage::measure(&reporter.client, &context.out).await?, prices);
    let passed = args.budget.is_none_or(|budget| report.symbolon <= budget.into());
    reporter.publish(report.document(), report, passed)
}

impl Usage {
    async fn measure(client: &Client, out: &Out) -> Done<Self> {
        let keys: Vec<Key> = inventory::read(client).await?.into_iter().filter(|key| !key.is_log_key()).collect();
        let versions = || keys.iter().flat_map(Key::in_use);
        let now_ms = now_ms();
        let month = Filter { since_ms: now_ms.saturating_sub(MONTH_MS), ..Filter::default() };
        let mut uses = client.recent_uses(&month, PAGES).await?;
        uses.unread.iter().for_each(|(node, error)| {
            out.warn(&format!("the usage log of {node} is not counted: {}", error.message()))
        });
        uses.lines.retain(|line| line.view.granted && line.key.as_ref().is_some_and(|key| key.as_str() != LOG_KEY));
        // A young cluster's first minutes say little, so they count as an hour.
        let first_ms =
            keys.iter().flat_map(|key| &key.versions).map(|version| version.created_ms).min().unwrap_or(now_ms);
        let since_ms = uses.truncated_at_ms.unwrap_or(first_ms.max(month.since_ms).min(now_ms.saturating_sub(HOUR_MS)));
        let mut seconds = BTreeMap::<u64, usize>::new();
        uses.lines.iter().for_each(|line| *seconds.entry(line.view.time_ms / 1000).or_default() += 1);
        let signatures = uses.lines.iter().filter(|line| line.view.action == "sign").count();
        Ok(Self {
            key_versions: versions().count(),
            holders: versions().map(|version| version.holders.len()).max().unwrap_or(0),
            measured_seconds: (now_ms.saturating_sub(since_ms) / 1000).max(1),
            signatures,
            other_requests: uses.lines.len() - signatures,
            peak_per_second: seconds.into_values().max().unwrap_or(0),
        })
    }
}

impl Report {
    fn new(
        usage: Usage,
        Prices { currency, requests_per_month, symbolon: own, cloud_kms: cloud, hsm }: Prices,
    ) -> Self {
        let requests = (usage.signatures + usage.other_requests) as f64;
        let month_s = (MONTH_MS / 1000) as f64;
        let monthly = if requests_per_month.0 > 0.0 {
            requests_per_month.0
        } else {
            requests * month_s / usage.measured_seconds as f64
        };
        let other_share = usage.other_requests as f64 / requests.max(1.0);
        let per_10000 =
            cloud.per_10000_signatures.0 * (1.0 - other_share) + cloud.per_10000_other_requests.0 * other_share;
        // Capacity grows only by putting keys on further sets of holders.
        let sets = ((usage.peak_per_second as f64).max(monthly / month_s) / own.requests_per_second.0).ceil().max(1.0);
        let nodes = sets * usage.holders.max(FEWEST_NODES) as f64;
        let cloud_monthly = usage.key_versions as f64 * cloud.key_version_per_month.0 + monthly / 10_000.0 * per_10000;
        let hsm_unit = hsm.purchase_per_unit.0 + MONTHS * hsm.unit_per_month.0;
        let prices = format!(
            "Monthly prices, which --prices changes: {} a node; {} a cloud key version, and {per_10000:.3} for 10,000 requests; {} for each \
             of {} HSMs, bought for {}; staff time {} for Symbolon, {} for the cloud and {} for the HSMs.",
            own.node_per_month.0,
            cloud.key_version_per_month.0,
            hsm.unit_per_month.0,
            hsm.units,
            hsm.purchase_per_unit.0,
            own.operations_per_month.0,
            cloud.operations_per_month.0,
            hsm.operations_per_month.0
        );
        Self {
            prices,
            currency,
            usage,
            requests_per_month: monthly.round(),
            nodes,
            symbolon: (MONTHS * (nodes * own.node_per_month.0 + own.operations_per_month.0)).round(),
            cloud_kms: (MONTHS * (cloud_monthly + cloud.operations_per_month.0)).round(),
            hsm: (f64::from(hsm.units) * hsm_unit + MONTHS * hsm.operations_per_month.0).round(),
        }
    }

    fn document(&self) -> Document {
        let mut document = Document::new("Cost report");
        let usage = &self.usage;
        document.heading(&format!(
            "{} nodes for {} key versions and {} requests a month",
            self.nodes, usage.key_versions, self.requests_per_month
        ));
        let requests = usage.signatures + usage.other_requests;
        let time = format_rounded(usage.measured_seconds * 1000);
        document.text(&format!(
            "Requests in the last {time}: {requests}, and at most {} in one second. A batch is one request.",
            usage.peak_per_second
        ));
        document.text(&self.prices);
        let rows = [("Symbolon", self.symbolon), ("Cloud KMS", self.cloud_kms), ("HSMs", self.hsm)];
        document.table(
            &["Option", "Three years"],
            rows.map(|(name, cost)| [name.to_owned(), format!("{cost} {}", self.currency)]),
        );
        document
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn costs_follow_the_usage() {
        let usage = Usage {
            key_versions: 100,
            holders: 5,
            measured_seconds: 3_600,
            signatures: 1_000,
            other_requests: 3_000,
            peak_per_second: 1_500,
        };
        let report = Report::new(usage, toml::from_str(PRICES).unwrap());
        // 2.92 million requests at 0.06 for 10,000; two sets of five nodes.
        let expected = [2_920_000.0, 10.0, 36.0 * 700.0, (36.0_f64 * 117.52).round(), 72.0 * 1168.0];
        assert_eq!([report.requests_per_month, report.nodes, report.symbolon, report.cloud_kms, report.hsm], expected);
        for amount in ["-1.0", "nan", "inf"] {
            assert!(toml::from_str::<Prices>(&PRICES.replace("70.0", amount)).is_err(), "{amount}");
        }
    }
}
