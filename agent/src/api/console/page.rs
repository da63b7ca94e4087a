//! What a page is made of. Every text passes through the template's escaping; no module here builds HTML.

use std::collections::BTreeMap;
use std::fmt::Display;

use askama::Template;
use symbolon_client::{Client, Error, Name, now_ms};
use symbolon_files::escape;
use symbolon_protocol::date::rfc3339;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyVersion, NodeId};

use super::chart::Chart;

const NAVIGATION: [(&str, &str); 5] =
    [("/", "Overview"), ("/keys", "Keys"), ("/backups", "Backups"), ("/events", "Events"), ("/audit", "Audit")];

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
    /// The names, labels and values of a search form's fields.
    form: Vec<(&'static str, &'static str, String)>,
    sections: Vec<Section>,
}

impl Page {
    pub(super) fn new(client: &Client, title: &str, sections: Vec<Section>) -> Self {
        let cluster = client.trust().genesis().name.to_string();
        let time = rfc3339(now_ms());
        Self {
            title: escape::line(title),
            cluster,
            time,
            verdict: None,
            notice: None,
            viewer: None,
            form: Vec::new(),
            sections,
        }
    }

    pub(super) fn with_form(self, query: &Query, fields: &[(&'static str, &'static str)]) -> Self {
        let field = |&(name, label): &(_, _)| (name, label, query.get(name).unwrap_or_default().to_owned());
        Self { form: fields.iter().map(field).collect(), ..self }
    }
}

#[derive(Default)]
pub(super) struct Section {
    heading: &'static str,
    pub(super) chart: Option<Chart>,
    columns: &'static [&'static str],
    rows: Vec<Vec<Cell>>,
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
        let section = Self { columns, rows: rows.into_iter().map(Vec::from).collect(), ..Self::new(heading) };
        let note = section.rows.is_empty().then(|| text(empty));
        section.with(note)
    }

    /// The section for what was read, or one that says why nothing was.
    pub(super) fn of<T>(
        heading: &'static str,
        read: Result<T, Error>,
        show: impl FnOnce(&'static str, T) -> Self,
    ) -> Self {
        match read {
            Ok(value) => show(heading, value),
            Err(error) => {
                Self::new(heading).with([text(format!("Not available: {}", error.message())).toned(Tone::Warning)])
            }
        }
    }

    pub(super) fn with(mut self, notes: impl IntoIterator<Item = Cell>) -> Self {
        self.notes.extend(notes);
        self
    }
}

/// Worst last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tone {
    Plain,
    Code,
    Good,
    Warning,
    Bad,
}

impl Tone {
    const fn class(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Code => "code",
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }
}

pub(super) struct Cell {
    text: String,
    pub(super) tone: Tone,
    link: Option<String>,
}

impl Cell {
    pub(super) fn toned(self, tone: Tone) -> Self {
        Self { tone, ..self }
    }

    pub(super) fn linked<'a>(self, path: &'static str, query: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
        Self { link: Some(if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }), ..self }
    }
}

/// Control and bidirectional characters are made visible.
pub(super) fn text(text: impl Display) -> Cell {
    Cell { text: escape::line(&text.to_string()), tone: Tone::Plain, link: None }
}

pub(super) fn code(code: impl Display) -> Cell {
    text(code).toned(Tone::Code)
}

pub(super) fn optional(value: Option<impl Display>) -> Cell {
    value.map_or_else(|| text("-"), text)
}

pub(super) fn date(ms: impl Into<Option<u64>>) -> Cell {
    optional(ms.into().map(rfc3339))
}

pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> Cell {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    optional((!items.is_empty()).then(|| items.join(", ")))
}

/// Ascending versions, with consecutive ones as a range.
pub(super) fn version_ranges(versions: impl IntoIterator<Item = KeyVersion>) -> String {
    let numbers = Vec::from_iter(versions.into_iter().map(KeyVersion::get));
    let ranges = numbers.chunk_by(|before, after| before.checked_add(1) == Some(*after)).map(|run| match run {
        [first, .., last] => format!("{first}–{last}"),
        _ => run.iter().map(u32::to_string).collect(),
    });
    Vec::from_iter(ranges).join(", ")
}

pub(super) fn nodes(client: &Client, nodes: &[NodeId]) -> Cell {
    list(nodes.iter().map(|node| client.node_name(*node)))
}

pub(super) fn key_link<'a>(name: impl Into<Option<&'a Name>>) -> Cell {
    name.into().map_or_else(|| text("-"), |name| text(name).linked("/key", [("name", name.as_str())]))
}

/// How many more holders a key can lose.
pub(super) fn margin(usable: usize, threshold: usize) -> Cell {
    match usable.checked_sub(threshold) {
        Some(0) => text("0").toned(Tone::Warning),
        Some(spare) => text(format!("+{spare}")).toned(Tone::Good),
        None => text(format!("-{}", threshold - usable)).toned(Tone::Bad),
    }
}

/// The parameters of a URL that are not empty.
pub(super) struct Query(BTreeMap<String, String>);

impl Query {
    pub(super) fn parse(query: &str) -> Self {
        let pairs =
            form_urlencoded::parse(query.as_bytes()).map(|(name, value)| (name.into_owned(), value.trim().to_owned()));
        Self(pairs.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// A parameter that must be `what`, if it is given.
    pub(super) fn parsed<T>(
        &self,
        name: &str,
        what: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let invalid =
            |value| Error::new(ErrorCode::InvalidArgument, format!("`{}` is not {what}", escape::excerpt(value)));
        self.get(name).map(|value| parse(value).ok_or_else(|| invalid(value))).transpose()
    }

    pub(super) fn name(&self, parameter: &str) -> Result<Option<Name>, Error> {
        self.parsed(parameter, "a name", |value| Name::new(value).ok())
    }

    /// A link to the same search, with one parameter changed.
    pub(super) fn link(&self, label: &str, path: &'static str, (name, value): (&str, &str)) -> Cell {
        let others =
            self.0.iter().map(|(name, value)| (name.as_str(), value.as_str())).filter(|(other, _)| *other != name);
        text(label).linked(path, others.chain([(name, value)]))
    }
}
