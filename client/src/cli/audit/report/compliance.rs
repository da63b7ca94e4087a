//! `symbolon report compliance`.

use std::time::Duration;

use serde::Serialize;
use symbolon_protocol::state::records::STATE_VERSION;

use super::checks::{Check, Finding, PROCEDURE, Periods, Status};
use super::document::Document;
use super::dual_control;
use super::evidence::Evidence;
use super::reporter::{Html, Reporter};
use super::standards::Standard;
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;

const NOTICE: &str = "This report is evidence for an assessment, not a certification. Symbolon is not FIPS validated. It covers the \
                      cluster alone, as its nodes describe it.";
/// How long `--print-policy`, which also works offline, waits for the cluster's state version.
const VERSION_DEADLINE: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Standard to check against
    #[arg(long, value_enum, required_unless_present = "print_policy")]
    standard: Option<Standard>,
    #[command(flatten)]
    periods: Periods,
    /// Also exit 5 if a control needs external evidence, unless that evidence is only a written procedure
    #[arg(long)]
    strict: bool,
    /// Print a policy that establishes dual control at the cluster's state version, and exit
    #[arg(long, conflicts_with_all = ["standard", "html"])]
    print_policy: bool,
    #[command(flatten)]
    html: Html,
}

#[derive(Serialize)]
struct Report {
    standard: Standard,
    notice: &'static str,
    cryptoperiod_days: u64,
    retention_days: u64,
    controls: Vec<Control>,
}

#[derive(Serialize)]
struct Control {
    clause: &'static str,
    title: &'static str,
    check: &'static str,
    verifies: &'static str,
    status: Status,
    findings: Vec<Finding>,
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let Some(standard) = args.standard else { return print_policy(context).await };
    let reporter = Reporter::new(context, &mut context.outputs(), &args.html).await?;
    let evidence = Evidence::gather(&reporter.client, &reporter.access).await?;
    let judge = |&(clause, title, check): &(_, _, Check)| {
        let (name, verifies) = check.describe();
        let findings = check.run(&evidence, args.periods);
        let status = findings.iter().map(|finding| finding.status).max().unwrap_or(Status::Met);
        Control { clause, title, check: name, verifies, status, findings }
    };
    let Periods { cryptoperiod_days, retention_days } = args.periods;
    let report = Report {
        standard,
        notice: NOTICE,
        cryptoperiod_days,
        retention_days,
        controls: standard.controls().iter().map(judge).collect(),
    };
    let fails = |finding: &Finding| finding.status == Status::NotMet || args.strict;
    let is_checked = |control: &&Control| control.check != PROCEDURE;
    let passed = !report.controls.iter().filter(is_checked).flat_map(|control| &control.findings).any(fails);
    reporter.publish(report.document(), report, passed)
}

async fn print_policy(context: &Context) -> Done {
    let asked = async { Done::Ok(context.client(VERSION_DEADLINE).await?.state_version().await?) };
    let state_version = asked.await.unwrap_or_else(|_| {
        context
            .out
            .note(&format!("cannot read the cluster's state version: this policy is for version {STATE_VERSION}"));
        STATE_VERSION
    });
    if state_version >= 5 {
        context.out.note("before you store it, run `symbolon cluster settings --enable client-suspension`");
    }
    context.out.raw(dual_control::policy(state_version).as_bytes())
}

impl Report {
    fn document(&self) -> Document {
        let mut document = Document::new(format!("Compliance report: {}", self.standard.title()));
        let count = |status| self.controls.iter().filter(|control| control.status == status).count();
        let [met, not_met, open] = [Status::Met, Status::NotMet, Status::NeedsEvidence].map(count);
        document.heading(&format!("{met} met, {not_met} not met, {open} need outside evidence"));
        document.text(self.notice);
        let row = |control: &Control| [control.clause, control.title, control.status.words()].map(str::to_owned);
        document.table(&["Clause", "Control", "Status"], self.controls.iter().map(row));
        let mut controls: Vec<&Control> = self.controls.iter().collect();
        controls.sort_by_key(|control| std::cmp::Reverse(control.status));
        for control in controls {
            document.heading(&format!("{} {}: {}", control.clause, control.title, control.status.words()));
            if control.findings.is_empty() {
                document.text(control.verifies);
            }
            let mut last_fix = None;
            for finding in &control.findings {
                document.text(&finding.reason);
                document.names("Keys", &finding.keys);
                document.names("Nodes", &finding.nodes);
                if let Some(fix) = finding.fix.as_ref().filter(|fix| last_fix.replace(*fix) != Some(*fix)) {
                    document.command(fix);
                }
            }
        }
        document
    }
}
