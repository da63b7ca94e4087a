//! The accessors of auth mounts and the ids of groups, which policies name, and which every server draws anew.

use std::collections::BTreeMap;

pub(super) const OF_ALIAS: &str = "identity.entity.aliases.";
const OF_GROUP: &str = "identity.groups.ids.";
/// What stands before an id in a policy. Elsewhere the same text may be part of a secret's path, which does not change.
const PREFIXES: [&str; 6] =
    [OF_ALIAS, OF_GROUP, "identity/group/id/", "identity/+/id/", "identity/group/+/", "identity/+/+/"];

/// The target's id for each of the source's. What a dry run only pretends to copy keeps its own.
pub(super) struct NewIds(pub(super) BTreeMap<String, String>);

/// The id that a text begins with, and the rest.
fn split_id(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '-')).unwrap_or(text.len()))
}

/// The lines of a policy that are not comments.
pub(super) fn code_lines(policy: &str) -> impl Iterator<Item = &str> {
    policy.lines().map(str::trim_start).filter(|line| !line.starts_with('#') && !line.starts_with("//"))
}

/// What stands between each `{{` and `}}` of a policy.
pub(super) fn variables(policy: &str) -> impl Iterator<Item = &str> {
    let opened = code_lines(policy).flat_map(|line| line.split("{{").skip(1));
    opened.filter_map(|rest| Some(rest.split_once("}}")?.0.trim()))
}

impl NewIds {
    /// A policy with the target's ids. Any other stays as it is.
    pub(super) fn rewrite(&self, policy: &str) -> String {
        PREFIXES.iter().fold(policy.to_owned(), |text, prefix| self.rewrite_after(prefix, &text))
    }

    fn rewrite_after(&self, prefix: &str, text: &str) -> String {
        let mut pieces = text.split(prefix);
        let mut rewritten = pieces.next().unwrap_or_default().to_owned();
        for (id, rest) in pieces.map(split_id) {
            rewritten.extend([prefix, self.0.get(id).map_or(id, String::as_str), rest]);
        }
        rewritten
    }

    /// The ids in a policy's templates whose mount or group the target lacks.
    pub(super) fn lacking<'p>(&self, policy: &'p str) -> Vec<&'p str> {
        let selectors = variables(policy).filter_map(|one| one.strip_prefix(OF_ALIAS).or(one.strip_prefix(OF_GROUP)));
        selectors.map(|rest| split_id(rest).0).filter(|id| !self.0.contains_key(*id)).collect()
    }

    /// Whether the target has given this id to something that was copied.
    pub(super) fn is_taken(&self, id: &str) -> bool {
        self.0.values().any(|new| new == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids() -> NewIds {
        NewIds(
            [("a_1", "a_2"), ("a_2", "a_1"), ("g-1", "g-9")].map(|(old, new)| (old.to_owned(), new.to_owned())).into(),
        )
    }

    #[test]
    fn only_whole_ids_are_rewritten_and_each_once() {
        for (policy, rewritten) in [
            ("{{identity.entity.aliases.a_1.name}}", "{{identity.entity.aliases.a_2.name}}"),
            (
                "a_2/{{ identity.entity.aliases.a_2.metadata.a_2 }}",
                "a_2/{{ identity.entity.aliases.a_1.metadata.a_2 }}",
            ),
            ("{{identity.entity.aliases.a_12.name}}", "{{identity.entity.aliases.a_12.name}}"),
            ("g-1/{{identity.groups.ids.g-1.name}}", "g-1/{{identity.groups.ids.g-9.name}}"),
            ("identity/group/id/g-1", "identity/group/id/g-9"),
            ("identity/+/id/g-1 identity/+/+/g-1", "identity/+/id/g-9 identity/+/+/g-9"),
        ] {
            assert_eq!(ids().rewrite(policy), rewritten);
        }
    }

    #[test]
    fn an_id_in_a_comment_is_not_missed() {
        let policy =
            "# {{identity.groups.ids.old.name}}\n{{identity.entity.aliases.a_1.name}}{{identity.groups.ids.x.name}}";
        assert_eq!(ids().lacking(policy), ["x"]);
    }
}
