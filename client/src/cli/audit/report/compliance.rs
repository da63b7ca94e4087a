//! `symbolon report compliance`.

use std::time::Duration;

use clap::value_parser;
use symbolon_client::STATE_VERSION_5;
use symbolon_client::describe::compliance::{Control, Periods, Report, Standard, Status, dual_control};
use symbolon_protocol::state::records::STATE_VERSION;

use super::document::Document;
use super::reporter::{Html, Reporter};
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;

/// How long `--print-policy`, which also works offline, waits for the cluster's state version.
const VERSION_DEADLINE: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Standard to check against
    #[arg(long, value_enum, required_unless_present = "print_policy")]
    standard: Option<Standard>,
    /// Maximum time that a key version may sign or encrypt, in days
    #[arg(long, value_name = "DAYS", default_value_t = Periods::DEFAULT.cryptoperiod_days, value_parser = value_parser!(u64).range(Periods::DAYS))]
    cryptoperiod_days: u64,
    /// How long audit records must be kept, in days
    #[arg(long, value_name = "DAYS", default_value_t = Periods::DEFAULT.retention_days, value_parser = value_parser!(u64).range(Periods::DAYS))]
    retention_days: u64,
    /// Also exit 5 if a control needs external evidence, unless that evidence is only a written procedure
    #[arg(long)]
    strict: bool,
    /// Print a policy that establishes dual control at the cluster's state version, and exit
    #[arg(long, conflicts_with_all = ["standard", "html"])]
    print_policy: bool,
    #[command(flatten)]
    html: Html,
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let Some(standard) = args.standard else { return print_policy(context).await };
    let reporter = Reporter::new(context, &mut context.outputs(), &args.html).await?;
    let periods = Periods { cryptoperiod_days: args.cryptoperiod_days, retention_days: args.retention_days };
    let report = Report::read(&reporter.client, &reporter.access, standard, periods).await?;
    let passed = report.status() <= if args.strict { Status::Met } else { Status::NeedsEvidence };
    reporter.publish(document(&report), report, passed)
}

async fn print_policy(context: &Context) -> Done {
    let asked = async { Done::Ok(context.client(VERSION_DEADLINE).await?.state_version().await?) };
    let state_version = asked.await.unwrap_or_else(|_| {
        context
            .out
            .note(&format!("cannot read the cluster's state version: this policy is for version {STATE_VERSION}"));
        STATE_VERSION
    });
    if state_version >= STATE_VERSION_5 {
        context
            .out
            .note("before you install this policy, make sure that `symbolon cluster settings` shows `client-suspension` as on");
    }
    context.out.raw(dual_control::policy(state_version).as_bytes())
}

fn document(report: &Report) -> Document {
    let mut document = Document::new(format!("Compliance report: {}", report.standard.title()));
    document.heading(&report.summary());
    document.text(report.notice);
    let row = |control: &Control| [control.clause, control.title, control.status.words()].map(str::to_owned);
    document.table(&["Clause", "Control", "Status"], report.controls.iter().map(row));
    let mut controls: Vec<&Control> = report.controls.iter().collect();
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
