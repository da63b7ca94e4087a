//! The change of one object, such as a client or a policy, in the form of a diff.

use std::fmt;

/// What happens to an object, or to one of its lines, in a [`Difference`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// The object or line is new.
    Added,
    /// The object or line is removed.
    Removed,
    /// Some of the object's lines change.
    Changed,
    /// The line is unchanged, and is shown as context.
    Kept,
}
impl_name!(Mark { Added => "added", Removed => "removed", Changed => "changed", Kept => "kept" });
impl_fmt!(Display for Mark, |this| "{}", match this {
    Mark::Added => '+',
    Mark::Removed => '-',
    Mark::Changed => '~',
    Mark::Kept => ' ',
});

/// One line of a [`Difference`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// What happens to the line.
    pub mark: Mark,
    /// The line's text. It may come from a client, and so is escaped for display.
    pub text: String,
}

/// The change of a client, a policy, a key or the like.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// Whether the object is added, removed or changed.
    pub mark: Mark,
    /// The kind of object, such as `client`.
    pub kind: &'static str,
    /// The object's name; empty if the cluster has only one of this kind.
    pub name: String,
    /// The object's kept, removed and added lines.
    pub lines: Vec<Line>,
}

impl Difference {
    /// Compares two unordered lists of facts about an object. `None` means that the object does not exist.
    #[must_use]
    pub fn of_facts(
        kind: &'static str,
        name: &dyn fmt::Display,
        before: Option<Vec<String>>,
        after: Option<Vec<String>>,
    ) -> Self {
        let mark = mark_of(before.is_some(), after.is_some());
        let before = before.unwrap_or_default();
        let after = after.unwrap_or_default();
        let kept = lines(Mark::Kept, after.iter().filter(|fact| before.contains(fact)));
        let removed = lines(Mark::Removed, before.iter().filter(|fact| !after.contains(fact)));
        let added = lines(Mark::Added, after.iter().filter(|fact| !before.contains(fact)));
        Self { mark, kind, name: name.to_string(), lines: [kept, removed, added].concat() }
    }

    /// Compares two texts. Everything between their common first and last lines counts as replaced.
    #[must_use]
    pub fn of_text(kind: &'static str, name: &dyn fmt::Display, before: Option<&str>, after: Option<&str>) -> Self {
        let mut removed = Vec::from_iter(before.into_iter().flat_map(text_lines));
        let mut added = Vec::from_iter(after.into_iter().flat_map(text_lines));
        let common = removed.iter().zip(&added).take_while(|(old, new)| old == new).count();
        let head = Vec::from_iter(removed.drain(..common).zip(added.drain(..common)).map(|(line, _)| line));
        let common = removed.iter().rev().zip(added.iter().rev()).take_while(|(old, new)| old == new).count();
        let tail = removed.split_off(removed.len() - common);
        added.truncate(added.len() - common);
        let parts = [(Mark::Kept, head), (Mark::Removed, removed), (Mark::Added, added), (Mark::Kept, tail)];
        let lines = parts.into_iter().flat_map(|(mark, texts)| lines(mark, texts)).collect();
        Self { mark: mark_of(before.is_some(), after.is_some()), kind, name: name.to_string(), lines }
    }

    /// The mark, kind and name of the object, in one line.
    #[must_use]
    pub fn heading(&self) -> String {
        format!("{} {} {}", self.mark, self.kind, self.name).trim_end().to_owned()
    }

    /// The heading and the changed lines, in one line for the audit log.
    pub(super) fn in_one_line(&self) -> String {
        let changed = self.lines.iter().filter(|line| line.mark != Mark::Kept);
        match Vec::from_iter(changed.map(|line| format!("{} {}", line.mark, line.text.trim()))).join(", ") {
            changes if changes.is_empty() => self.heading(),
            changes => format!("{} ({changes})", self.heading()),
        }
    }
}

const fn mark_of(existed: bool, exists: bool) -> Mark {
    match (existed, exists) {
        (false, _) => Mark::Added,
        (true, false) => Mark::Removed,
        (true, true) => Mark::Changed,
    }
}

/// Splits a text into lines. A lone carriage return ends one too, as it does for Cedar and on a screen.
fn text_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r'))
}

fn lines(mark: Mark, texts: impl IntoIterator<Item = impl ToString>) -> Vec<Line> {
    let in_one_line = |text: String| text.replace('\n', "\\n").replace('\r', "\\r");
    texts.into_iter().map(|text| Line { mark, text: in_one_line(text.to_string()) }).collect()
}

/// Every line begins with its mark and is indented, so a client's text cannot pass for a heading.
impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.heading())?;
        self.lines.iter().try_for_each(|Line { mark, text }| write!(f, "\n{mark}     {text}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_shows_every_line_once_and_marks_what_changes() {
        let shown = |before, after| Difference::of_text("policy", &"p", before, after).to_string();
        assert_eq!(shown(Some("a\nb\nc\n"), Some("a\nx\nc")), "~ policy p\n      a\n-     b\n+     x\n      c");
        assert_eq!(shown(Some("a\na"), Some("a")), "~ policy p\n      a\n-     a");
        assert_eq!(shown(None, Some("a\n- client bob")), "+ policy p\n+     a\n+     - client bob");
        assert_eq!(shown(Some("a"), Some("a\r\n// b\r      c")), "~ policy p\n      a\n+     // b\n+           c");
        assert_eq!(shown(Some("a"), None), "- policy p\n-     a");
    }
}
