//! A piece of text on a page, and the ways to make one.

use std::fmt::Display;

use symbolon_client::{Client, Name, now_ms};
use symbolon_files::escape;
use symbolon_protocol::id::{KeyVersion, NodeId};

use super::time;

/// Stands for a missing value.
const NOTHING: &str = "-";

/// Worst last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tone {
    Plain,
    Code,
    Time,
    Good,
    Warning,
    Bad,
}

impl Tone {
    pub(super) const fn class(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Code => "code",
            Self::Time => "time",
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }
}

pub(super) struct Cell {
    pub(super) text: String,
    pub(super) tone: Tone,
    pub(super) link: Option<String>,
    /// A remark in small print.
    pub(super) aside: Option<String>,
}

impl Cell {
    pub(super) fn is_nothing(&self) -> bool {
        self.text.is_empty() || self.text == NOTHING
    }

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
    Cell { text: escape::line(&text.to_string()), tone: Tone::Plain, link: None, aside: None }
}

pub(super) fn code(code: impl Display) -> Cell {
    text(code).toned(Tone::Code)
}

pub(super) fn optional(value: Option<impl Display>) -> Cell {
    value.map_or_else(|| text(NOTHING), text)
}

pub(super) fn date(ms: impl Into<Option<u64>>) -> Cell {
    optional(ms.into().map(time::utc)).toned(Tone::Time)
}

/// A date, and how far it is from now.
pub(super) fn moment(ms: impl Into<Option<u64>>) -> Cell {
    let ms: Option<u64> = ms.into();
    Cell { aside: ms.map(|ms| time::relative(ms, now_ms())), ..date(ms) }
}

pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> Cell {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    optional((!items.is_empty()).then(|| items.join(", ")))
}

/// One item a line. An item cannot add a line of its own.
pub(super) fn lines(items: impl IntoIterator<Item = impl Display>) -> Cell {
    let items: Vec<String> = items.into_iter().map(|item| escape::line(&item.to_string())).collect();
    if items.is_empty() { text(NOTHING) } else { Cell { text: items.join("\n"), ..text("") } }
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
    name.into().map_or_else(|| text(NOTHING), |name| text(name).linked("/key", [("name", name.as_str())]))
}

pub(super) fn client_link(name: &Name) -> Cell {
    text(name).linked("/client", [("name", name.as_str())])
}

pub(super) fn owner_link(label: impl Display, owner: &Name) -> Cell {
    text(label).linked("/owner", [("name", owner.as_str())])
}

/// How many more holders a key can lose.
pub(super) fn margin(usable: usize, threshold: usize) -> Cell {
    match usable.checked_sub(threshold) {
        Some(0) => text("0").toned(Tone::Warning),
        Some(spare) => text(format!("+{spare}")).toned(Tone::Good),
        None => text(format!("-{}", threshold - usable)).toned(Tone::Bad),
    }
}
