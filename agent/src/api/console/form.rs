//! The fields of a page's form. Each starts with the value that the URL has for it.

use std::fmt::Display;

use symbolon_files::escape;

use super::query::Query;

/// Actions that policies and the logs have under the same name. Any other can be typed.
pub(super) const COMMON_ACTIONS: [&str; 16] = [
    "sign",
    "encrypt",
    "decrypt",
    "derive",
    "mac",
    "read secret",
    "write secret",
    "delete secret",
    "create key",
    "rotate key",
    "suspend key",
    "revoke key",
    "destroy key",
    "add client",
    "remove client",
    "put policy",
];

pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) label: &'static str,
    pub(super) value: String,
    /// The `type` of its `input`.
    pub(super) input: &'static str,
    /// With any, it is a `select`.
    pub(super) choices: Vec<Choice>,
    pub(super) suggestions: Vec<String>,
}

pub(super) struct Choice {
    pub(super) value: String,
    pub(super) label: String,
    pub(super) is_selected: bool,
}

impl Field {
    pub(super) fn text(query: &Query, name: &'static str, label: &'static str) -> Self {
        let value = query.get(name).unwrap_or_default().to_owned();
        Self { name, label, value, input: "text", choices: Vec::new(), suggestions: Vec::new() }
    }

    /// Carries a parameter over to the next request.
    pub(super) fn hidden(query: &Query, name: &'static str) -> Self {
        Self { input: "hidden", ..Self::text(query, name, "") }
    }

    /// A date picker, unless the URL has something that it cannot show, such as a time of day.
    pub(super) fn date(query: &Query, name: &'static str, label: &'static str) -> Self {
        let is_date = |value: &str| value.parse::<jiff::civil::Date>().is_ok_and(|date| date.to_string() == value);
        Self {
            input: if query.get(name).is_none_or(is_date) { "date" } else { "text" },
            ..Self::text(query, name, label)
        }
    }

    /// A choice of values, each with its label. Another value in the URL is added, so that the form shows what was searched.
    pub(super) fn select(
        query: &Query,
        name: &'static str,
        label: &'static str,
        choices: impl IntoIterator<Item = (impl Display, impl Display)>,
    ) -> Self {
        let field = Self::text(query, name, label);
        let choice = |value: String, label: &str| Choice {
            is_selected: value == field.value,
            label: escape::line(label),
            value,
        };
        let mut choices =
            Vec::from_iter(choices.into_iter().map(|(value, label)| choice(value.to_string(), &label.to_string())));
        if !choices.iter().any(|choice| choice.is_selected) {
            choices.push(choice(field.value.clone(), &field.value));
        }
        Self { choices, ..field }
    }

    /// A choice of one of these values, or any.
    pub(super) fn one_of(
        query: &Query,
        name: &'static str,
        label: &'static str,
        values: impl IntoIterator<Item = impl Display>,
    ) -> Self {
        let values = values.into_iter().map(|value| (value.to_string(), value.to_string()));
        Self::select(query, name, label, [(String::new(), "Any".to_owned())].into_iter().chain(values))
    }

    pub(super) fn suggesting(self, values: impl IntoIterator<Item = impl Display>) -> Self {
        Self { suggestions: values.into_iter().map(|value| value.to_string()).collect(), ..self }
    }
}
