//! The facts about a key that policies see. The released type has no fields for the real purpose, suite and origin, so
//! they are encoded in others.

use std::collections::BTreeMap;

use super::key::{Purpose, Suite};
use crate::base::id::Name;
use crate::model::class::KeyClass;
use crate::model::kind::KeyKind;
use crate::model::lifecycle::KeyState;
use crate::model::origin::KeyOrigin;
use crate::model::purpose::KeyPurpose;
use crate::model::suite::KeySuite;

/// [`KeyFacts`] is released and gains no field, so it holds a later suite under this name, which no tag can have.
const SUITE_TAG: &str = "";
/// The tag that marks an imported key in [`KeyFacts`]. Its name is too long for a real tag.
const IMPORTED_TAG: &str = "symbolon: this key was imported, so its first version was once whole";
const _: () = assert!(IMPORTED_TAG.len() > crate::base::limits::TAG_BYTES);

/// The attributes of a key that policies can test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyFacts {
    /// The key's name.
    pub name: Name,
    /// Whether the key is the log key. [`KeyFacts::purpose_name`] gives the real purpose.
    pub purpose: Purpose,
    /// Always `Ed25519`: see [`KeyFacts::key_suite`].
    pub suite: Suite,
    /// Tags.
    pub tags: BTreeMap<String, String>,
    /// The state of the signing version, or else of the newest. `None` if the key does not exist.
    pub state: Option<KeyState>,
    /// The threshold of the signing version, or else of the newest.
    pub threshold: usize,
    /// The key's class, if it has one.
    pub class: Option<KeyClass>,
    /// The key's payload type, one of [`crate::payload::TYPES`]. A key that protects data has the name of its
    /// [`KeyPurpose`] here.
    pub signs: &'static str,
}

impl KeyFacts {
    /// Sets the key's purpose and suite from its kind.
    pub(crate) fn with_kind(self, kind: KeyKind) -> Self {
        self.for_purpose(kind.purpose()).with_suite(kind.suite())
    }

    /// Sets the key's purpose.
    #[must_use]
    pub fn for_purpose(self, purpose: KeyPurpose) -> Self {
        Self { signs: if purpose.protects_data() { purpose.name() } else { self.signs }, ..self }
    }

    /// Sets the key's suite.
    #[must_use]
    pub fn with_suite(mut self, suite: KeySuite) -> Self {
        if suite != KeySuite::Ed25519 {
            self.tags.insert(SUITE_TAG.to_owned(), suite.name().to_owned());
        }
        self
    }

    /// What policies see as `resource.suite`.
    #[must_use]
    pub fn key_suite(&self) -> KeySuite {
        self.tags.get(SUITE_TAG).and_then(|name| name.parse().ok()).unwrap_or_default()
    }

    /// Sets the key's origin.
    #[must_use]
    pub fn with_origin(mut self, origin: KeyOrigin) -> Self {
        match origin {
            KeyOrigin::Generated => self.tags.remove(IMPORTED_TAG),
            KeyOrigin::Imported => self.tags.insert(IMPORTED_TAG.to_owned(), String::new()),
        };
        self
    }

    /// What policies see as `resource.origin`.
    #[must_use]
    pub fn origin(&self) -> KeyOrigin {
        if self.tags.contains_key(IMPORTED_TAG) { KeyOrigin::Imported } else { KeyOrigin::Generated }
    }

    /// The tags that policies see.
    pub(crate) fn own_tags(&self) -> impl Iterator<Item = (&String, &String)> {
        self.tags.iter().filter(|(name, _)| ![SUITE_TAG, IMPORTED_TAG].contains(&name.as_str()))
    }

    /// What policies see as `resource.purpose`.
    #[must_use]
    pub fn purpose_name(&self) -> &'static str {
        self.signs.parse().map_or(self.purpose.name(), KeyPurpose::name)
    }
}
