//! What a URL asks for.

use std::collections::BTreeMap;

use symbolon_client::{Error, Name};
use symbolon_files::escape;
use symbolon_protocol::error::ErrorCode;

use super::cell::{Cell, text};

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

    /// A date or a time, in milliseconds since 1970.
    pub(super) fn time_ms(&self, parameter: &str) -> Result<Option<u64>, Error> {
        self.parsed(parameter, "a date, or a time such as 2027-01-31T12:00:00Z", |text| {
            let time: jiff::Timestamp = text.parse().or_else(|_| format!("{text}T00:00:00Z").parse()).ok()?;
            time.as_millisecond().try_into().ok()
        })
    }

    /// The parameter `name`, without which a page about one `what` has nothing to show.
    pub(super) fn subject(&self, what: &str) -> Result<Name, Error> {
        self.name("name")?.ok_or_else(|| Error::new(ErrorCode::InvalidArgument, format!("no {what} is named")))
    }

    /// A link to the same search, with one parameter changed.
    pub(super) fn link(&self, label: &str, path: &'static str, (name, value): (&str, &str)) -> Cell {
        let others =
            self.0.iter().map(|(name, value)| (name.as_str(), value.as_str())).filter(|(other, _)| *other != name);
        text(label).linked(path, others.chain([(name, value)]))
    }
}
