//! The path of a rule with `{{identity...}}` in it. Whoever logs in may choose the values, so each value must be
//! literal text within one segment.

use symbolon_client::delegation::{Entity, ExternalGroup, GroupSettings};
use symbolon_files::escape::excerpt;

use super::pattern::Pattern;

const UNBALANCED: &str = "unbalanced templating characters";
const NO_STORE: &str = "there is no identity store: use `identity.entity.aliases.ACCESSOR.name` or \
                        `identity.entity.aliases.ACCESSOR.metadata.KEY`, with an accessor from `vault auth list`";

/// An entity alias: the identity that a login at one auth mount has established.
#[derive(Debug)]
pub(crate) struct Alias {
    pub(crate) accessor: String,
    pub(crate) entity: Entity,
}

/// The values that fill the templates of one token. The token's own metadata is excluded, because its creator chooses
/// it.
#[derive(Default)]
pub(crate) struct Facts<'a> {
    pub(crate) alias: Option<&'a Alias>,
    /// The groups of which the token's entity is a member.
    pub(crate) groups: Vec<&'a ExternalGroup>,
}

#[derive(Debug)]
enum Field {
    Id,
    Name,
    Metadata(String),
}

#[derive(Debug)]
enum Variable {
    OfAlias {
        accessor: String,
        field: Field,
    },
    OfGroupWithId(String, Field),
    OfGroupNamed(String, Field),
    /// A variable for which no token has a value.
    Unknown,
}

impl Variable {
    fn parse(written: &str) -> Option<Self> {
        let selected = |prefix: &str| {
            let (which, field) = written.strip_prefix(prefix)?.split_once('.')?;
            let field = match field {
                "id" => Field::Id,
                "name" => Field::Name,
                _ => Field::Metadata(field.strip_prefix("metadata.")?.to_owned()),
            };
            Some((which.to_owned(), field))
        };
        if let Some((accessor, field)) = selected("identity.entity.aliases.") {
            return (!matches!(field, Field::Id)).then_some(Self::OfAlias { accessor, field });
        }
        let by_id = selected("identity.groups.ids.").map(|(id, field)| Self::OfGroupWithId(id, field));
        by_id.or_else(|| selected("identity.groups.names.").map(|(name, field)| Self::OfGroupNamed(name, field)))
    }

    fn value(&self, facts: &Facts<'_>) -> Option<String> {
        let mut groups = facts.groups.iter().filter_map(|group| Some((&group.id, GroupSettings::of(group)?)));
        let ((id, mut settings), field) = match self {
            Self::OfAlias { accessor, field } => {
                let entity = &facts.alias.filter(|alias| alias.accessor == *accessor)?.entity;
                return match field {
                    Field::Id => None,
                    Field::Name => Some(entity.name.clone()),
                    Field::Metadata(key) => entity.metadata.get(key).cloned(),
                };
            }
            Self::OfGroupWithId(wanted, field) => (groups.find(|(id, _)| id.as_str() == wanted)?, field),
            Self::OfGroupNamed(name, field) => (groups.find(|(_, settings)| settings.name == *name)?, field),
            Self::Unknown => return None,
        };
        match field {
            Field::Id => Some(id.to_string()),
            Field::Name => Some(settings.name),
            Field::Metadata(key) => settings.metadata.remove(key),
        }
    }
}

/// The result of filling a template for one token.
pub(super) enum Filled {
    Literally(Pattern),
    /// A value is not literal text within one segment. Some Vault releases would fill it in, and get this pattern.
    OnlyInVault(Pattern),
    /// A value is missing.
    Not,
}

/// Whether a value is literal text within one segment. Vault 2 also refuses values that contain a wildcard.
fn is_literal(value: &str) -> bool {
    !matches!(value, "" | "." | "..") && !value.contains(['/', '*', '+'])
}

#[derive(Debug)]
pub(super) struct Template {
    /// The text before the first variable.
    start: String,
    /// Each variable, and the text after it.
    rest: Vec<(Variable, String)>,
}

impl Template {
    pub(super) fn parse(path: &str) -> Result<Self, String> {
        let mut pieces = path.split("{{");
        let start = pieces.next().unwrap_or_default().to_owned();
        let mut rest = Vec::new();
        for piece in pieces {
            let (written, after) =
                piece.split_once("}}").filter(|(_, after)| !after.contains("}}")).ok_or(UNBALANCED)?;
            let variable = Variable::parse(written.trim())
                .ok_or_else(|| format!("the template `{}` is not supported, since {NO_STORE}", excerpt(written)))?;
            rest.push((variable, after.to_owned()));
        }
        if start.contains("}}") {
            return Err(UNBALANCED.to_owned());
        }
        let template = Self { start, rest };
        Pattern::new(&template.with("x"))?;
        Ok(template)
    }

    /// A template that no token fills.
    pub(super) fn unknown(path: &str) -> Self {
        let start = path.split("{{").next().unwrap_or_default().to_owned();
        Self { start, rest: vec![(Variable::Unknown, String::new())] }
    }

    /// The path with one text in place of every variable.
    pub(super) fn with(&self, value: &str) -> String {
        self.rest.iter().fold(self.start.clone(), |path, (_, after)| path + value + after)
    }

    pub(super) fn fill(&self, facts: &Facts<'_>) -> Filled {
        let mut path = self.start.clone();
        let mut are_literal = true;
        for (variable, after) in &self.rest {
            let Some(value) = variable.value(facts) else { return Filled::Not };
            are_literal &= is_literal(&value);
            path.extend([value.as_str(), after]);
        }
        let pattern = Pattern::unchecked(&path);
        if are_literal { Filled::Literally(pattern) } else { Filled::OnlyInVault(pattern) }
    }

    /// A pattern that matches every path that the template could match, with any values.
    pub(super) fn all_it_might_cover(&self) -> Pattern {
        Pattern::unchecked(&format!("{}*", self.start.trim_end_matches('+')))
    }

    /// A pattern that matches every path that the template could match with literal values.
    pub(super) fn widest(&self) -> Pattern {
        let path = self.with("{{");
        let mut segments = Vec::from_iter(path.split('/').map(|one| if one.contains("{{") { "+" } else { one }));
        if let Some(last @ &mut "+") = segments.last_mut().filter(|_| path.ends_with('*')) {
            *last = "*";
        }
        Pattern::unchecked(&segments.join("/"))
    }

    /// The auth mount accessors that the template names.
    pub(super) fn accessors(&self) -> impl Iterator<Item = &str> {
        self.rest.iter().filter_map(|(variable, _)| match variable {
            Variable::OfAlias { accessor, .. } => Some(accessor.as_str()),
            _ => None,
        })
    }

    /// The group names and ids in the template that match none of `groups`.
    pub(super) fn unknown_groups(&self, groups: &[ExternalGroup]) -> Vec<&str> {
        let named = self.rest.iter().filter_map(|(variable, _)| match variable {
            Variable::OfGroupWithId(id, _) if groups.iter().all(|group| group.id.as_str() != id) => Some(id),
            Variable::OfGroupNamed(name, _) if groups.iter().all(|group| GroupSettings::name_of(group) != *name) => {
                Some(name)
            }
            _ => None,
        });
        named.map(String::as_str).collect()
    }

    pub(super) fn has_known_variable(&self) -> bool {
        self.rest.iter().any(|(variable, _)| !matches!(variable, Variable::Unknown))
    }
}
