//! The pages of backups, events and the audit log.

use symbolon_client::backup::BackupStatus;
use symbolon_client::{Client, Error};
use symbolon_protocol::audit::event::{Event as Entry, Filter};
use symbolon_protocol::audit::question::{LogLine, Page as Cursor, UsageLine};
use symbolon_protocol::date::rfc3339;
use symbolon_protocol::events::question::Filter as EventFilter;
use symbolon_protocol::events::{Event, Severity};

use super::page::{Cell, Page, Query, Section, Tone, code, date, key_link, list, optional, text, version_ranges};

const ROWS: u32 = 100;
const KEYS_EXAMINED: usize = 1_024;

pub(super) async fn backups(client: &Client) -> Page {
    let sections = match client.backup_status(KEYS_EXAMINED).await {
        Ok(status) => vec![recent_backups(&status), unsaved_keys(&status)],
        Err(error) => vec![Section::of("Backups", Err(error), |_, section| section)],
    };
    Page::new(client, "Backups", sections)
}

fn recent_backups(BackupStatus { overview, backlog, .. }: &BackupStatus) -> Section {
    let rows = overview.backups.iter().rev().map(|backup| {
        let state =
            if backup.is_good() { text("good").toned(Tone::Good) } else { text("not verified").toned(Tone::Warning) };
        let awaited = backup.custody.numbered().filter(|(number, ..)| !backup.receipts.contains_key(number));
        [date(backup.begun_ms), state, list(awaited.map(|(_, name, _)| name)), code(backup.id)]
    });
    let custody = overview.custody.as_ref().map_or_else(
        || text("There are no custodians: `symbolon custodian set` is the first step.").toned(Tone::Warning),
        |custody| {
            let names: Vec<&str> = custody.current.custodians.iter().map(|(name, _)| name.as_str()).collect();
            text(format!("Custodians: any {} of {}.", custody.current.threshold.get(), names.join(", ")))
        },
    );
    let service = backlog.and_then(|backlog| {
        let line = format!("The backup service last wrote at {}.", rfc3339(backlog.written_ms?));
        Some(match backlog.changes {
            0 => text(line),
            changes => text(format!("{line} Changes since then: {changes}.")).toned(Tone::Warning),
        })
    });
    let restoring =
        overview.is_restoring.then(|| text("A restore is unfinished: `symbolon restore status`.").toned(Tone::Warning));
    Section::table("Recent backups", &["Begun", "State", "Awaits receipts of", "Id"], rows, "None has been made.")
        .with([custody])
        .with(service)
        .with(restoring)
}

fn unsaved_keys(BackupStatus { overview, exposures, .. }: &BackupStatus) -> Section {
    let unsaved: Vec<_> = overview.keys.iter().filter(|key| !key.unsaved.is_empty()).collect();
    let rows = unsaved.iter().take(ROWS as usize).map(|key| {
        let step = match exposures.get(&key.name) {
            Some(exposure) if exposure.unwritten.is_empty() => "symbolon backup verify DIR --key KEY".to_owned(),
            _ if key.inclusion.from_ms.is_some() => "symbolon backup run --dir DIR".to_owned(),
            _ => format!("symbolon backup include {}", key.name),
        };
        [key_link(&key.name), text(version_ranges(key.unsaved.iter().copied())), code(step)]
    });
    let is_partial = overview.next.is_some() || unsaved.len() > ROWS as usize;
    let empty =
        if is_partial { "None among the first keys." } else { "Every key that you may see is in a good backup." };
    Section::table("Keys without a good backup", &["Key", "Versions", "Next step"], rows, empty)
        .with(is_partial.then(|| text("`symbolon backup status` lists all keys.")))
}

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
        [date(event.time_ms), text(event.severity().name()).toned(tone), text(event.kind.name()), text(event.text())]
    };
    let section = Section::of("Newest events", read.await, |heading, page| {
        Section::table(
            heading,
            &["Time", "Severity", "Kind", "What"],
            page.events.iter().rev().map(row),
            "No event matches.",
        )
    });
    Page::new(client, "Events", vec![section])
        .with_form(query, &[("key", "Key"), ("kind", "Kind (such as key.*)"), ("severity", "Least severity")])
}

pub(super) async fn audit(client: &Client, query: &Query) -> Page {
    let fields = [
        ("key", "Key"),
        ("client", "Client"),
        ("action", "Action"),
        ("since", "Since (2027-01-31)"),
        ("until", "Before"),
        ("refused", "Only refused (yes)"),
        ("node", "Uses, as logged by node"),
    ];
    let section = Section::of("Records", search(client, query).await, |_, section| section);
    Page::new(client, "Audit", vec![section]).with_form(query, &fields)
}

async fn search(client: &Client, query: &Query) -> Result<Section, Error> {
    let time = |name| query.parsed(name, "a date, or a time such as 2027-01-31T12:00:00Z", time_ms);
    let filter = Filter {
        key: query.name("key")?,
        client: query.get("client").map(str::to_owned),
        action: query.get("action").map(str::to_owned),
        since_ms: time("since")?.unwrap_or(0),
        until_ms: time("until")?.unwrap_or(u64::MAX),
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
    Ok(section.with(next.map(|next| query.link("Older records", "/audit", ("from", &next.to_string())))))
}

fn time_ms(text: &str) -> Option<u64> {
    let time: jiff::Timestamp = text.parse().or_else(|_| format!("{text}T00:00:00Z").parse()).ok()?;
    time.as_millisecond().try_into().ok()
}

fn change_row(line: &LogLine) -> [Cell; 7] {
    let entry = Entry::of(&line.record);
    let who = line.client.as_ref().map(ToString::to_string).or(entry.client.map(|key| key.to_string()));
    let on = if line.key.is_some() { key_link(line.key.as_ref()) } else { optional(entry.named.as_ref()) };
    let outcome = text(entry.outcome()).toned(if entry.refused.is_some() { Tone::Bad } else { Tone::Plain });
    [text(line.record.index), date(entry.time_ms), optional(who), text(entry.action), on, text(&entry.detail), outcome]
}

fn use_row(UsageLine { sequence, view, key }: &UsageLine) -> [Cell; 7] {
    let outcome = if view.granted { text("granted") } else { text(&view.reason).toned(Tone::Bad) };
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
