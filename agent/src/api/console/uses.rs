//! The search of all uses, and its exports.

use std::time::Duration;

use hyper::header::{CONTENT_DISPOSITION, HeaderValue};
use symbolon_client::audit::search::{Coverage, Use, UseFilter};
use symbolon_client::describe::uses::Export;
use symbolon_client::{Client, Error, now_ms};
use symbolon_protocol::date::{DAY_MS, rfc3339_ms};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::RequestId;

use super::cell::{Cell, Tone, code, date, key_link, optional, text};
use super::form::Field;
use super::page::{Page, ROWS, Section};
use super::query::Query;
use super::response::Failure;
use crate::http::{Response, respond};

const PARAMETERS: [&str; 9] = ["key", "secret", "client", "subject", "token", "request", "action", "since", "until"];
/// An export is built in memory.
const EXPORT_ROWS: usize = 10_000;
const SEARCH_TIME: Duration = Duration::from_secs(20);
const USE_COMMAND: &str = "narrow the search, or run `symbolon audit search`";

pub(super) async fn page(client: &Client, query: &Query) -> Page {
    let section = Section::of("Uses", search(client, query, ROWS).await, |heading, found| {
        let columns = &["Time", "Who", "Token", "Action", "Key", "What", "Outcome", "Request"];
        let period = is_blank(query).then(|| text("Without a filter, this is the last day, oldest first."));
        let later = found.next_ms.map(|next_ms| query.link("Later uses", "/uses", ("since", &rfc3339_ms(next_ms))));
        let exports = [("Download CSV", "csv"), ("Download JSON", "json")];
        Section::table(heading, columns, found.uses.iter().map(row), "Nothing here matches.")
            .with(period.into_iter().chain(later).chain(coverage_notes(&found.coverage)))
            .with(exports.map(|(label, format)| query.link(label, "/export-uses", ("format", format))))
    });
    let form = vec![
        Field::text(query, "key", "Key"),
        Field::text(query, "secret", "Secret"),
        Field::text(query, "client", "Client"),
        Field::text(query, "subject", "Subject"),
        Field::text(query, "token", "Token accessor"),
        Field::text(query, "request", "Request"),
        Field::one_of(query, "action", "Action", UseFilter::ACTIONS),
        Field::date(query, "since", "Since"),
        Field::date(query, "until", "Before"),
    ];
    Page::new(client, "Uses", vec![section]).with_form("Search", form).without_updates()
}

pub(super) async fn export(client: &Client, query: &Query) -> Result<Response, Failure> {
    let (export, content_type, extension) = match query.get("format") {
        Some("csv") => (Export::Csv, "text/csv; charset=utf-8", "csv"),
        Some("json") => (Export::Json, "application/json", "json"),
        _ => return Err(Failure::new(400, "the format must be csv or json")),
    };
    let found = search(client, query, EXPORT_ROWS).await.map_err(|error| match error.code() {
        ErrorCode::InvalidArgument | ErrorCode::NotFound => Failure::new(400, error.message()),
        _ => error.into(),
    })?;
    if found.next_ms.is_some() {
        return Err(Failure::new(400, format!("more than {EXPORT_ROWS} uses match: {USE_COMMAND}")));
    }
    let rows = String::from_iter(found.uses.iter().enumerate().map(|(index, one)| export.row(client, index, one)));
    let mut response = respond(200, content_type, export.start() + &rows + &export.end(&found.coverage));
    // CSV has no other place to say so.
    let name = if found.coverage.is_complete() { "uses" } else { "uses-incomplete" };
    let disposition = HeaderValue::try_from(format!("attachment; filename=\"{name}.{extension}\""));
    response.headers_mut().extend(disposition.ok().map(|value| (CONTENT_DISPOSITION, value)));
    Ok(response)
}

struct Found {
    uses: Vec<Use>,
    /// The time of the first use that was left out.
    next_ms: Option<u64>,
    coverage: Coverage,
}

/// The oldest `limit` uses, and any more of the same millisecond, so that a search from `next_ms` continues them.
async fn search(client: &Client, query: &Query, limit: usize) -> Result<Found, Error> {
    let run = async {
        let mut search = client.search_uses(&filter(query)?, &[]).await?;
        let mut uses: Vec<Use> = Vec::new();
        while let Some(batch) = search.next_batch().await? {
            for one in batch {
                if uses.len() >= limit && uses.last().is_some_and(|last| last.time_ms < one.time_ms) {
                    return Ok(Found { uses, next_ms: Some(one.time_ms), coverage: search.coverage() });
                }
                uses.push(one);
            }
        }
        Ok(Found { uses, next_ms: None, coverage: search.coverage() })
    };
    let too_slow = || format!("the search takes more than {} s: try again, {USE_COMMAND}", SEARCH_TIME.as_secs());
    let found = tokio::time::timeout(SEARCH_TIME, Box::pin(run)).await;
    found.unwrap_or_else(|_| Err(Error::new(ErrorCode::DeadlineExceeded, too_slow())))
}

fn is_blank(query: &Query) -> bool {
    PARAMETERS.iter().all(|name| query.get(name).is_none())
}

fn filter(query: &Query) -> Result<UseFilter, Error> {
    let mut filter = UseFilter::default();
    filter.key = query.name("key")?;
    filter.secret = query.get("secret").map(str::to_owned);
    filter.client = query.name("client")?;
    filter.subject = query.get("subject").map(str::to_owned);
    filter.token = query.parsed("token", "the accessor of a token", |text| text.parse().ok()).map_err(without_token)?;
    filter.requests.extend(query.parsed("request", "a request id", |text| text.parse::<RequestId>().ok())?);
    filter.action = query.get("action").map(str::to_owned);
    filter.since_ms = query.time_ms("since")?.or(is_blank(query).then(|| now_ms().saturating_sub(DAY_MS)));
    filter.until_ms = query.time_ms("until")?;
    Ok(filter)
}

/// What is no accessor may be the token itself, and errors are logged.
fn without_token(error: Error) -> Error {
    Error::new(error.code(), "an accessor has 64 hexadecimal digits")
}

fn coverage_notes(coverage: &Coverage) -> impl Iterator<Item = Cell> {
    let tone = match (coverage.is_complete(), coverage.gaps.is_empty()) {
        (true, true) => Tone::Good,
        (true, false) => Tone::Warning,
        (false, _) => Tone::Bad,
    };
    let warnings = coverage.warnings().into_iter().map(|warning| text(warning).toned(Tone::Warning));
    [text(format!("The search is {}.", coverage.verdict())).toned(tone)].into_iter().chain(warnings)
}

fn row(found: &Use) -> [Cell; 8] {
    let accessor = found.token.map(|token| token.to_string());
    let token =
        accessor.map(|accessor| code(format!("{accessor:.12}")).linked("/uses", [("token", accessor.as_str())]));
    [
        date(found.time_ms),
        text(found.who()),
        token.unwrap_or_else(|| optional(None::<&str>)),
        text(found.action),
        if found.key.is_some() { key_link(found.key.as_ref()) } else { optional(found.key_id) },
        text(&found.details),
        text(found.outcome()).toned(if found.is_granted() { Tone::Plain } else { Tone::Bad }),
        code(found.request),
    ]
}
