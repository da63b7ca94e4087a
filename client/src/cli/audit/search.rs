//! `symbolon audit search`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use symbolon_client::audit::search::{Coverage, GapCause, Use, UseFilter};
use symbolon_client::describe::uses::Export;
use symbolon_client::{Client, Name, now_ms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::RequestId;
use symbolon_protocol::identity::PublicKey;

use crate::cli::common::accessor::Accessor;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::meter::Meter;
use crate::cli::common::out::{Done, Out, Stop, usage};
use crate::cli::common::parse::{self, When, rfc3339};

/// A table is printed in parts of this many rows, since aligning it takes all of them.
const TABLE_ROWS: usize = 1_000;
/// A search of fewer records shows no progress.
const MANY_RECORDS: u64 = 50_000;
/// A node is named when the search has waited so long for it alone.
const STALL: Duration = Duration::from_secs(30);
const ACCESSOR: Accessor = Accessor { for_file_token: "give --request the ids in its audit log" };

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only uses of this key
    #[arg(long, value_name = "KEY", value_parser = parse::name)]
    key: Option<Name>,
    /// Only this secret; end the path with * to match a prefix
    #[arg(long, value_name = "SECRET")]
    secret: Option<String>,
    /// Only the client that had this name at the time, with its sessions and tokens
    #[arg(long, value_name = "CLIENT", value_parser = parse::name)]
    client: Option<Name>,
    /// Only this login: ROLE:SUBJECT, ROLE: for all of a role, or SUBJECT under any role
    #[arg(long, value_name = "SUBJECT")]
    subject: Option<String>,
    /// Only the token with this accessor, or this public key, and the tokens that it created
    #[arg(long, visible_alias = "accessor", value_name = "ACCESSOR", value_parser = ACCESSOR)]
    token: Option<PublicKey>,
    /// Only these requests, such as those in an agent's audit log
    #[arg(long, value_name = "ID,...", value_delimiter = ',', value_parser = parse::request_id)]
    request: Vec<RequestId>,
    /// Only this action, such as sign, decrypt or read-secret
    #[arg(long, value_name = "ACTION")]
    action: Option<String>,
    /// Start time: 2027-01-31, 2027-01-31T12:00:00Z or a duration before now such as 7d
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    since: Option<When>,
    /// End time (exclusive)
    #[arg(long, value_name = "DATE", value_parser = parse::when)]
    until: Option<When>,
    /// Also search these files, written by `audit archive create`
    #[arg(long, value_name = "FILE", num_args = 1..)]
    archive: Vec<PathBuf>,
    /// Do not ask these nodes, such as one that stalls the search
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse::name)]
    without: Vec<Name>,
    /// Print CSV that is safe to open in a spreadsheet
    #[arg(long)]
    csv: bool,
}

impl Args {
    fn filter(&self) -> UseFilter {
        let now = now_ms();
        let mut filter = UseFilter::default();
        filter.key = self.key.clone();
        filter.secret = self.secret.as_deref().map(symbolon_client::secret_names::encode_typed_pattern);
        filter.action = self.action.clone();
        filter.subject = self.subject.clone();
        filter.requests = self.request.iter().copied().collect();
        filter.since_ms = self.since.map(|when| when.before_ms(now));
        filter.until_ms = self.until.map(|when| when.before_ms(now));
        filter.client = self.client.clone();
        filter.token = self.token;
        filter.without = self.without.clone();
        filter
    }
}

pub(crate) async fn run(context: &Context, args: Args) -> Done {
    let export = match (args.csv, context.out.is_json()) {
        (true, true) => return usage("the output is either CSV or JSON", "leave out --csv or --output json"),
        (true, false) => Some(Export::Csv),
        (false, true) => Some(Export::Json),
        (false, false) => None,
    };
    let client = context.client(DEADLINE).await?;
    let mut search = client.search_uses(&args.filter(), &args.archive).await?;
    let mut printer = Printer::begin(&context.out, &client, export)?;
    let meter = Meter::new(context);
    let mut awaited = (None, Instant::now());
    while let Some(uses) = search.next_batch().await? {
        match search.waits_for() {
            node if node != awaited.0 => awaited = (node, Instant::now()),
            Some(node) if awaited.1.elapsed() > STALL => {
                let node = client.node_name(node);
                meter.suspend(|| {
                    context.out.warn_now(&format!("only {node} is still read; `--without {node}` leaves it out"))
                });
                awaited.1 = Instant::now();
            }
            Some(_) | None => {}
        }
        if !uses.is_empty() {
            meter.suspend(|| uses.iter().try_for_each(|found| printer.print(found)))?;
        }
        let (done, all) = search.progress();
        if all >= MANY_RECORDS {
            let count = |records| usize::try_from(records).unwrap_or(usize::MAX);
            meter.show("records searched", count(done), count(all));
        }
    }
    drop(meter);
    let coverage = search.coverage();
    if printer.count == 0 && args.subject.is_some() {
        context
            .out
            .warn("a mistyped subject finds nothing too: `symbolon session list` shows how subjects are written");
    }
    printer.finish(&coverage)?;
    if coverage.gaps.iter().any(|gap| matches!(gap.cause, GapCause::Unverified(_))) {
        return Err(Stop::Told(ErrorCode::VerificationFailed.row().exit));
    }
    if coverage.is_complete() { Ok(()) } else { Err(Stop::Told(ErrorCode::Unreachable.row().exit)) }
}

struct Printer<'a> {
    out: &'a Out,
    client: &'a Client,
    /// Without one, it prints a table.
    export: Option<Export>,
    count: usize,
    table: Vec<Vec<String>>,
}

impl<'a> Printer<'a> {
    fn begin(out: &'a Out, client: &'a Client, export: Option<Export>) -> Done<Self> {
        export.map_or(Ok(()), |export| out.raw(export.start().as_bytes()))?;
        Ok(Self { out, client, export, count: 0, table: Vec::new() })
    }

    fn print(&mut self, found: &Use) -> Done {
        match self.export {
            Some(export) => self.out.raw(export.row(self.client, self.count, found).as_bytes())?,
            None => self.table.push(table_row(found)),
        }
        self.count += 1;
        if self.table.len() == TABLE_ROWS { self.print_table() } else { Ok(()) }
    }

    fn print_table(&mut self) -> Done {
        let headings = ["TIME", "WHO", "TOKEN", "ACTION", "KEY", "WHAT", "REQUEST", "OUTCOME"];
        self.out.table(&headings, std::mem::take(&mut self.table))
    }

    fn finish(mut self, coverage: &Coverage) -> Done {
        match self.export {
            Some(export) => self.out.raw(export.end(coverage).as_bytes())?,
            None if self.table.is_empty() => {}
            None => self.print_table()?,
        }
        coverage.warnings().iter().for_each(|warning| self.out.warn(warning));
        let noun = if self.count == 1 { "request" } else { "requests" };
        self.out.note(&format!("found {} {noun}; the search is {}", self.count, coverage.verdict()));
        Ok(())
    }
}

fn table_row(found: &Use) -> Vec<String> {
    let dash = || "-".to_owned();
    let key = found.key.as_ref().map(Name::to_string).or(found.key_id.map(|id| id.to_string()));
    vec![
        rfc3339(found.time_ms),
        found.who(),
        found.token.map_or_else(dash, |token| format!("{:.12}", token.to_string())),
        found.action.to_owned(),
        key.unwrap_or_else(dash),
        Some(found.details.to_string()).filter(|what| !what.is_empty()).unwrap_or_else(dash),
        found.request.to_string(),
        found.outcome(),
    ]
}
