//! The pages of events and the audit log.

use std::collections::BTreeSet;

use symbolon_client::{Client, Error};
use symbolon_protocol::audit::event::{Event as Entry, Filter};
use symbolon_protocol::audit::question::{LogLine, Page as Cursor, UsageLine};
use symbolon_protocol::events::question::Filter as EventFilter;
use symbolon_protocol::events::{Event, KINDS, Severity};

use super::cell::{Cell, Tone, code, date, key_link, optional, text};
use super::form::{COMMON_ACTIONS, Field};
use super::page::{Page, Section};
use super::query::Query;
use super::time::with_readable_spans;

const ROWS: u32 = 100;

pub(super) async fn events(client: &Client, query: &Query) -> Page {
    let read = async {
        let severity =
            query.parsed("severity", "info, warning or critical", |text| text.parse().ok())?.unwrap_or(Severity::Info);
        let filter = EventFilter {
            kinds: query.get("kind").map(str::to_owned).into_iter().collect(),
            key: query.name("key")?,
            severity,
        };
        filter.check()?;
        client.events(None, ROWS, &filter).await
    };
    let row = |event: &Event| {
        let tone = match event.severity() {
            Severity::Info => Tone::Plain,
            Severity::Warning => Tone::Warning,
            Severity::Critical => Tone::Bad,
        };
        // A reason is somebody's own text, and has no quotes around it.
        let what = if event.details.contains_key("reason") { event.text() } else { with_readable_spans(&event.text()) };
        [date(event.time_ms), text(event.severity().name()).toned(tone), text(event.kind.name()), text(what)]
    };
    let section = Section::of("The newest 100", read.await, |heading, page| {
        Section::table(
            heading,
            &["Time", "Severity", "Kind", "What"],
            page.events.iter().rev().map(row),
            "No event matches.",
        )
    });
    let families = KINDS.iter().filter_map(|kind| Some(format!("{}.*", kind.name().split_once('.')?.0)));
    let kinds = BTreeSet::from_iter(families.chain(KINDS.iter().map(|kind| kind.name().to_owned())));
    let form = vec![
        Field::text(query, "key", "Key"),
        Field::one_of(query, "kind", "Kind", kinds),
        Field::select(
            query,
            "severity",
            "Severity",
            [("", "Any"), ("warning", "Warning or critical"), ("critical", "Critical")],
        ),
    ];
    Page::new(client, "Events", vec![section]).with_form("Search", form)
}

pub(super) async fn audit(client: &Client, query: &Query) -> Page {
    let section = Section::of("Records", search(client, query).await, |_, section| section);
    let membership = client.members();
    let uses = membership.members.values().map(|node| (node.name.to_string(), format!("Uses, on {}", node.name)));
    let form = vec![
        Field::select(query, "node", "Log", [(String::new(), "Changes".to_owned())].into_iter().chain(uses)),
        Field::text(query, "key", "Key"),
        Field::text(query, "client", "Client"),
        Field::text(query, "action", "Action").suggesting(COMMON_ACTIONS),
        Field::date(query, "since", "Since"),
        Field::date(query, "until", "Before"),
        Field::select(query, "refused", "Outcome", [("", "Any"), ("yes", "Refused")]),
    ];
    Page::new(client, "Audit", vec![section]).with_form("Search", form)
}

async fn search(client: &Client, query: &Query) -> Result<Section, Error> {
    let filter = Filter {
        key: query.name("key")?,
        client: query.get("client").map(str::to_owned),
        action: query.get("action").map(str::to_owned),
        since_ms: query.time_ms("since")?.unwrap_or(0),
        until_ms: query.time_ms("until")?.unwrap_or(u64::MAX),
        nodes: false,
        refused: query.get("refused").is_some_and(|answer| answer != "no"),
    };
    let from = query.parsed("from", "a number", |text| text.parse().ok())?.unwrap_or(u64::MAX);
    let cursor = Cursor { from, down: true, limit: ROWS };
    let empty = "Nothing here matches.";
    let (section, next) = if let Some(node) = query.name("node")? {
        let page = client.usage_log(&node, cursor, &filter).await?;
        let columns = &["Number", "Time", "Client", "Action", "Key", "Outcome", "Request"];
        (Section::table("Uses", columns, page.lines.iter().map(use_row), empty), page.next)
    } else {
        let page = client.audit_log(cursor, &filter).await?;
        let columns = &["Index", "Time", "Client", "Action", "On", "Detail", "Outcome"];
        (Section::table("Changes", columns, page.lines.iter().map(change_row), empty), page.next)
    };
    let older = next.map(|next| query.link("Older records", "/audit", ("from", &next.to_string())));
    let same_search = ["key", "client", "since", "until"].map(|name| Some((name, query.get(name)?)));
    let uses =
        text("Search the uses of keys and secrets on all nodes").linked("/uses", same_search.into_iter().flatten());
    Ok(section.with(older).with([uses]))
}

fn change_row(line: &LogLine) -> [Cell; 7] {
    let entry = Entry::of(&line.record);
    let who = line.client.as_ref().map(ToString::to_string).or(entry.client.map(|key| key.to_string()));
    let on = if line.key.is_some() { key_link(line.key.as_ref()) } else { optional(entry.named.as_ref()) };
    let outcome = text(entry.outcome()).toned(if entry.refused.is_some() { Tone::Bad } else { Tone::Plain });
    // The detail of a revocation is somebody's own text.
    let detail = if entry.action == "revoke key" { entry.detail } else { with_readable_spans(&entry.detail) };
    [text(line.record.index), date(entry.time_ms), optional(who), text(entry.action), on, text(detail), outcome]
}

fn use_row(UsageLine { sequence, view, key }: &UsageLine) -> [Cell; 7] {
    let outcome = text(&view.reason).toned(if view.granted { Tone::Plain } else { Tone::Bad });
    [
        text(sequence),
        date(view.time_ms),
        text(&view.client),
        text(&view.action),
        key_link(key.as_ref()),
        outcome,
        code(view.request),
    ]
}
