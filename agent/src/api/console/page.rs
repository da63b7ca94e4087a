//! What a page is made of. Every text passes through the template's escaping; no module here builds HTML.

use askama::Template;
use symbolon_client::{Client, Error, now_ms};
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;

use super::cell::{Cell, Tone, text};
use super::chart::Chart;
use super::form::Field;
use super::time::utc;

const NAVIGATION: [(&str, &str); 14] = [
    ("/", "Overview"),
    ("/approvals", "Approvals"),
    ("/keys", "Keys"),
    ("/secrets", "Secrets"),
    ("/clients", "Clients"),
    ("/policies", "Policies"),
    ("/sessions", "Sessions"),
    ("/owners", "Owners"),
    ("/backups", "Backups"),
    ("/events", "Events"),
    ("/uses", "Uses"),
    ("/audit", "Audit"),
    ("/compliance", "Compliance"),
    ("/settings", "Settings"),
];

/// The rows of a table that has pages, or a limit.
pub(super) const ROWS: usize = 100;

#[derive(Template)]
#[template(path = "console.html")]
pub(super) struct Page {
    title: String,
    cluster: String,
    time: String,
    /// A headline, and its reasons.
    pub(super) verdict: Option<(Cell, Vec<Cell>)>,
    pub(super) notice: Option<&'static str>,
    /// Who has signed in.
    pub(super) viewer: Option<String>,
    form: Vec<Field>,
    button: &'static str,
    sections: Vec<Section>,
    /// Whether the browser reads it again every few seconds.
    is_updated: bool,
}

impl Page {
    pub(super) fn new(client: &Client, title: &str, sections: Vec<Section>) -> Self {
        Self {
            title: escape::line(title),
            cluster: client.trust().genesis().name.to_string(),
            time: utc(now_ms()),
            verdict: None,
            notice: None,
            viewer: None,
            form: Vec::new(),
            button: "",
            sections,
            is_updated: true,
        }
    }

    /// A page that only says why it has nothing to show.
    pub(super) fn failed(client: &Client, title: &str, error: &Error) -> Self {
        Self::new(client, title, vec![Section::default().with([failure(error)])])
    }

    pub(super) fn with_form(self, button: &'static str, form: Vec<Field>) -> Self {
        Self { form, button, ..self }
    }

    /// For a page that costs the cluster much.
    pub(super) fn without_updates(self) -> Self {
        Self { is_updated: false, ..self }
    }
}

/// Why something is not shown.
pub(super) fn failure(error: &Error) -> Cell {
    let is_denied = error.code() == ErrorCode::PermissionDenied;
    let lead = if is_denied { "You lack the right to see this" } else { "Not available" };
    text(format!("{lead}: {}", error.message())).toned(Tone::Warning)
}

#[derive(Default)]
pub(super) struct Section {
    heading: &'static str,
    pub(super) chart: Option<Chart>,
    /// Lines of preformatted text.
    listing: Vec<String>,
    /// Values with their labels.
    facts: Vec<(&'static str, Cell)>,
    columns: &'static [&'static str],
    /// Each cell has its column, which a narrow screen shows beside it.
    rows: Vec<Vec<(&'static str, Cell)>>,
    notes: Vec<Cell>,
}

impl Section {
    pub(super) fn new(heading: &'static str) -> Self {
        Self { heading, ..Self::default() }
    }

    /// `empty` stands in for a table without rows.
    pub(super) fn table<const N: usize>(
        heading: &'static str,
        columns: &'static [&'static str; N],
        rows: impl IntoIterator<Item = [Cell; N]>,
        empty: &str,
    ) -> Self {
        let rows = rows.into_iter().map(|row| columns.iter().copied().zip(row).collect()).collect();
        let section = Self { columns, rows, ..Self::new(heading) };
        let note = section.rows.is_empty().then(|| text(empty));
        section.with(note)
    }

    pub(super) fn facts(heading: &'static str, facts: impl IntoIterator<Item = (&'static str, Cell)>) -> Self {
        Self { facts: facts.into_iter().collect(), ..Self::new(heading) }
    }

    /// Text that keeps its line breaks and indentation.
    pub(super) fn listing(heading: &'static str, text: &str) -> Self {
        Self { listing: escape::block(text).lines().map(|line| format!("{line}\n")).collect(), ..Self::new(heading) }
    }

    /// The section for what was read, or one that says why nothing was.
    pub(super) fn of<T>(
        heading: &'static str,
        read: Result<T, Error>,
        show: impl FnOnce(&'static str, T) -> Self,
    ) -> Self {
        match read {
            Ok(value) => show(heading, value),
            Err(error) => Self::new(heading).with([failure(&error)]),
        }
    }

    pub(super) fn with(mut self, notes: impl IntoIterator<Item = Cell>) -> Self {
        self.notes.extend(notes);
        self
    }

    /// Says so if the table has only the first [`ROWS`] of `count` items. `command` lists them all.
    pub(super) fn limited(self, count: usize, command: &str) -> Self {
        self.with((count > ROWS).then(|| text(format!("These are the first {ROWS} of {count}. `{command}` has all."))))
    }
}
