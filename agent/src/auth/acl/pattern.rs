//! The path of a rule. A final `*` stands for any text, and a segment `+` for any one segment.

use std::cmp::{Ordering, Reverse};
use std::fmt;

/// The path of a rule. Patterns sort by priority, the most specific last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pattern {
    /// The path without a final `*`.
    text: String,
    is_prefix: bool,
    /// Whether any segment starts with `+`. Vault then treats the pattern as having wildcards, and ranks it by its
    /// first `+`.
    has_plus: bool,
}

impl Pattern {
    pub(super) fn new(written: &str) -> Result<Self, &'static str> {
        if written.contains("+*") {
            return Err("invalid use of wildcards ('+*' is forbidden)");
        }
        Ok(Self::unchecked(written))
    }

    pub(super) fn unchecked(written: &str) -> Self {
        let path = written.strip_prefix('/').unwrap_or(written);
        let has_plus = path == "+" || path.starts_with("+/") || path.contains("/+");
        let text = path.strip_suffix('*').unwrap_or(path).to_owned();
        Self { text, is_prefix: path.ends_with('*'), has_plus }
    }

    pub(super) fn starts_with(&self, text: &str) -> bool {
        self.text.starts_with(text)
    }

    /// The one path that the pattern matches, if it has no wildcard.
    pub(super) fn exact(&self) -> Option<&str> {
        (!self.is_prefix && !self.has_plus).then_some(&self.text)
    }

    pub(super) fn matches(&self, path: &str) -> bool {
        if !self.has_plus {
            return if self.is_prefix { path.starts_with(&self.text) } else { path == self.text };
        }
        let mut segments = path.split('/');
        let mut wanted = self.text.split('/').peekable();
        while let Some(one) = wanted.next() {
            let is_open = self.is_prefix && wanted.peek().is_none();
            if !segments.next().is_some_and(|given| one == "+" || one == given || (is_open && given.starts_with(one))) {
                return false;
            }
        }
        self.is_prefix || segments.next().is_none()
    }

    /// Whether the pattern matches some path below a folder, which ends with a slash.
    pub(super) fn reaches(&self, folder: &str) -> bool {
        let mut wanted = self.text.split('/');
        let enters =
            folder.split_terminator('/').all(|given| wanted.next().is_some_and(|one| one == "+" || one == given));
        (enters && wanted.next().is_some()) || (self.is_prefix && self.matches(folder))
    }

    /// Whether some path matches both patterns.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let mut ours = self.text.split('/').peekable();
        let mut theirs = other.text.split('/').peekable();
        loop {
            let (one, another) = match (ours.next(), theirs.next()) {
                (Some(one), Some(another)) => (one, another),
                ends => return ends == (None, None),
            };
            let is_open = self.is_prefix && ours.peek().is_none();
            let is_other_open = other.is_prefix && theirs.peek().is_none();
            let meet = one == another
                || [(one, another), (another, one)].iter().any(|(wild, given)| *wild == "+" && !given.is_empty())
                || (is_open && another.starts_with(one))
                || (is_other_open && one.starts_with(another));
            if !meet || is_open || is_other_open {
                return meet;
            }
        }
    }

    /// The sort key, by Vault's five rules. A pattern wins if its first wildcard comes later, it has no final `*`, it
    /// has fewer `+`, it is longer, or it is later in the alphabet.
    fn priority(&self) -> impl Ord {
        let first_wildcard = self.text.find('+').filter(|_| self.has_plus).unwrap_or(self.text.len());
        let plus_segments = self.text.split('/').filter(|segment| *segment == "+").count();
        (first_wildcard, !self.is_prefix, Reverse(plus_segments), self.text.len(), self.text.as_str(), self.has_plus)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.text, if self.is_prefix { "*" } else { "" })
    }
}

impl Ord for Pattern {
    fn cmp(&self, other: &Self) -> Ordering {
        self.priority().cmp(&other.priority())
    }
}

impl PartialOrd for Pattern {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
