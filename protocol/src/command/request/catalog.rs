//! Commands about the catalog: labels and aliases that clients keep in the cluster. Policies never see them.

use std::collections::BTreeMap;

use super::properties::{About, Access, Effect, Enforcers, Properties, row};
use super::{Area, Description, Path, Role};
use crate::base::error::{ErrorCode, Refusal};
use crate::base::id::Name;
use crate::base::limits;
use crate::model::event_kind::Kind;

/// A change to an entry, which creates it if need be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryChange {
    /// If set, the change is refused unless the entry exists (`true`), or does not exist (`false`).
    pub if_exists: Option<bool>,
    /// The key that the entry becomes an alias of.
    pub target: Option<Name>,
    /// Labels to set. A value of `None` removes the label.
    pub labels: BTreeMap<String, Option<String>>,
}
crate::wire_struct!(EntryChange { if_exists, target, labels });

impl EntryChange {
    /// Requires that the entry exists, or that it does not.
    #[must_use]
    pub fn if_exists(self, exists: bool) -> Self {
        Self { if_exists: Some(exists), ..self }
    }

    /// Points the entry to a key.
    #[must_use]
    pub fn with_target(self, key: Name) -> Self {
        Self { target: Some(key), ..self }
    }

    /// Sets a label.
    #[must_use]
    pub fn with_label(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(name.into(), Some(value.into()));
        self
    }

    /// Checks the limits that do not depend on the existing entry.
    ///
    /// # Errors
    /// `too_large`.
    pub fn check(&self) -> Result<(), Refusal> {
        check_labels(self.labels.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, String::len)))
    }
}

/// Checks the labels of one entry, by their sizes.
pub(crate) fn check_labels(sizes: impl ExactSizeIterator<Item = usize>) -> Result<(), Refusal> {
    if sizes.len() <= limits::LABELS && sizes.sum::<usize>() <= limits::LABELS_BYTES {
        return Ok(());
    }
    let message = format!("an entry has at most {} labels, of {} bytes together", limits::LABELS, limits::LABELS_BYTES);
    Err(Refusal::new(ErrorCode::TooLarge, message))
}

/// Reads or changes the catalog. An entry is named like a key, and needs the same permissions as the key of that name,
/// whether or not that key exists.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CatalogCommand {
    /// Asks for an optional [`crate::state::catalog::Entry`].
    Show(Name),
    /// Asks for a [`crate::state::catalog::Page`].
    List {
        /// List the entries whose names start with this prefix.
        prefix: String,
        /// List the entries whose names sort after this one.
        after: String,
    },
    /// Creates or changes an entry.
    Change(Name, EntryChange),
    /// Removes an entry.
    Remove(Name),
}
crate::wire_enum!(CatalogCommand { 1 => Show(name), 2 => List { prefix, after }, 3 => Change(name, change), 4 => Remove(name) });

impl CatalogCommand {
    /// The entry that the command changes.
    pub(crate) const fn changes(&self) -> Option<&Name> {
        match self {
            Self::Show(_) | Self::List { .. } => None,
            Self::Change(name, _) | Self::Remove(name) => Some(name),
        }
    }
}

impl Area for CatalogCommand {
    fn properties(&self) -> Properties {
        let read = |name| row(name, Path::Read, About::Cluster, Effect::Neutral, Access::Always);
        let change = |name| {
            row(
                name,
                Path::Ordered,
                About::KeyName,
                Effect::Restricts(Enforcers::Readers),
                Access::Roles(&[Role::KeyAdmin]),
            )
            .decided_as("set key policy")
        };
        match self {
            Self::Show(_) => read("show catalog entry"),
            Self::List { .. } => read("list catalog"),
            Self::Change(..) => change("change catalog entry"),
            Self::Remove(_) => change("remove catalog entry"),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::List { prefix, after } if prefix.len().max(after.len()) > limits::NAME_BYTES => Err(Refusal::new(
                ErrorCode::InvalidArgument,
                format!("a name has at most {} bytes", limits::NAME_BYTES),
            )),
            Self::Change(_, change) => change.check(),
            Self::Show(_) | Self::List { .. } | Self::Remove(_) => Ok(()),
        }
    }

    fn describe(&self) -> Description {
        Description::new(match self {
            Self::Show(name) | Self::Remove(name) => format!("entry `{name}`"),
            Self::List { prefix, .. } => format!("under {prefix:?}"),
            Self::Change(name, EntryChange { target, labels, .. }) => {
                let target = target.iter().map(|key| format!("alias of key `{key}`"));
                let labels = labels.iter().map(|(name, value)| match value {
                    Some(value) => format!("{name:?}={value:?}"),
                    None => format!("without {name:?}"),
                });
                [format!("entry `{name}`")].into_iter().chain(target).chain(labels).collect::<Vec<_>>().join(", ")
            }
        })
    }

    fn event(&self) -> Option<Kind> {
        self.changes().map(|_| Kind::KeyChanged)
    }
}
