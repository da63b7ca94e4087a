//! The compliance report.

use std::time::Duration;

use symbolon_client::describe::compliance::{Access, Control, Finding, Periods, Report, Standard, Status};
use symbolon_client::describe::names::first_of;
use symbolon_client::{Client, Error};
use tokio::sync::Semaphore;

use super::cell::{Cell, Tone, lines, text};
use super::form::Field;
use super::page::{Page, Section, failure};
use super::query::Query;

/// As for the command line.
const DEADLINE: Duration = Duration::from_secs(10);

/// A report can take thousands of requests, so viewers take turns.
static READING: Semaphore = Semaphore::const_new(1);

pub(super) async fn page(client: &Client, query: &Query) -> Page {
    let sections = read(client, query).await.unwrap_or_else(|error| vec![Section::default().with([failure(&error)])]);
    let standards = Standard::ALL.map(|standard| (standard.name(), standard.title()));
    let form = vec![
        Field::select(query, "standard", "Standard", [("", "Choose one")].into_iter().chain(standards)),
        Field::text(query, "cryptoperiod", "Cryptoperiod (days)"),
        Field::text(query, "retention", "Retention (days)"),
    ];
    Page::new(client, "Compliance", sections).with_form("Check", form).without_updates()
}

async fn read(client: &Client, query: &Query) -> Result<Vec<Section>, Error> {
    let named = |name: &str| Standard::ALL.into_iter().find(|standard| standard.name() == name);
    let Some(standard) = query.parsed("standard", "a standard", named)? else {
        return Ok(vec![Section::default().with([text("Choose a standard to check the cluster against.")])]);
    };
    let periods = periods(query)?;
    let client = client.with_deadline(DEADLINE);
    let access = Access::read(&client).await?;
    let _turn = READING.acquire().await;
    let report = Report::read(&client, &access, standard, periods).await?;
    let facts = [
        ("Standard", text(standard.title())),
        ("Controls", text(report.summary()).toned(tone(report.status()))),
        ("Cryptoperiod", text(format!("{} days", report.cryptoperiod_days))),
        ("Retention", text(format!("{} days", report.retention_days))),
    ];
    let caveats = access.caveats().map(|caveat| text(format!("Warning: {caveat}.")).toned(Tone::Warning));
    let columns = &["Clause", "Control", "Status", "Findings", "Fix"];
    Ok(vec![
        Section::facts("Report", facts).with(caveats).with([
            text(report.notice),
            text("`symbolon report compliance --html FILE` saves it, with every key's name."),
        ]),
        Section::table("Controls", columns, report.controls.iter().map(row), ""),
    ])
}

fn periods(query: &Query) -> Result<Periods, Error> {
    let days = |name| {
        let parse = |text: &str| text.parse().ok().filter(|days| Periods::DAYS.contains(days));
        query.parsed(name, &format!("a number of days up to {}", Periods::DAYS.end()), parse)
    };
    Ok(Periods {
        cryptoperiod_days: days("cryptoperiod")?.unwrap_or(Periods::DEFAULT.cryptoperiod_days),
        retention_days: days("retention")?.unwrap_or(Periods::DEFAULT.retention_days),
    })
}

const fn tone(status: Status) -> Tone {
    match status {
        Status::Met => Tone::Good,
        Status::NeedsEvidence => Tone::Warning,
        Status::NotMet => Tone::Bad,
    }
}

fn row(control: &Control) -> [Cell; 5] {
    let findings = &control.findings;
    let mut fixes = Vec::from_iter(findings.iter().filter_map(|finding| finding.fix.as_deref()));
    fixes.dedup();
    [
        text(control.clause),
        text(control.title),
        text(control.status.words()).toned(tone(control.status)),
        if findings.is_empty() { text(control.verifies) } else { lines(findings.iter().flat_map(finding_lines)) },
        lines(fixes).toned(Tone::Code),
    ]
}

fn finding_lines(finding: &Finding) -> Vec<String> {
    let lists = [("Keys", &finding.keys), ("Nodes", &finding.nodes)].into_iter().filter(|(_, names)| !names.is_empty());
    let lists = lists.map(|(label, names)| format!("{label}: {}", first_of(names.iter())));
    [finding.reason.clone()].into_iter().chain(lists).collect()
}
