//! Wildcard patterns for the names that a rule allows.

use std::collections::BTreeSet;

use super::{Checked, Violation, quoted};
use crate::base::limits;
use crate::base::wire::WireError;

/// Whether a pattern matches a text. `*` matches any sequence of characters, including the empty one.
#[must_use]
pub fn covers(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|head| text.strip_prefix(head)) else { return false };
    let mut middle: Vec<&str> = parts.collect();
    let Some(last) = middle.pop() else { return rest.is_empty() };
    for part in middle {
        match rest.find(part).and_then(|at| rest.get(at + part.len()..)) {
            Some(tail) => rest = tail,
            None => return false,
        }
    }
    rest.ends_with(last)
}

/// A wildcard pattern: 1 to 255 bytes without control characters or `?`. `*` matches any sequence of characters.
///
/// `?` is excluded because SSH treats it as a wildcard, so in a host name it would allow more than it matches here.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern(String);

impl Pattern {
    /// Validates a pattern.
    ///
    /// # Errors
    /// [`WireError::Invalid`] if it is empty, too long, or contains a control character or `?`.
    pub fn new(text: &str) -> Result<Self, WireError> {
        let allowed = |c: char| !c.is_control() && c != '?';
        if (1..=limits::PATTERN_BYTES).contains(&text.len()) && text.chars().all(allowed) {
            Ok(Self(text.to_owned()))
        } else {
            Err(WireError::Invalid("a pattern (1 to 255 bytes, without control characters and `?`)"))
        }
    }
    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
    /// Whether the pattern matches a name.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        covers(&self.0, name)
    }
}

impl_fmt!(Display for Pattern, |this| "{}", this.0);
impl_fmt!(Debug for Pattern, |this| "{:?}", this.0);
wire_newtype!(Pattern, |text: String| Self::new(&text));

/// The most patterns that an error message lists.
const MAX_LISTED: usize = 8;

/// An allowlist: a name must match one of the patterns. An empty set allows nothing.
pub type Patterns = BTreeSet<Pattern>;

/// Checks that a name matches one of the patterns and has no control characters. `what` describes the name in errors.
pub(super) fn allow(patterns: &Patterns, what: &str, name: &str) -> Checked {
    if !name.contains(char::is_control) && patterns.iter().any(|pattern| pattern.covers(name)) {
        return Ok(());
    }
    let mut allowed: Vec<&str> = patterns.iter().map(Pattern::as_str).take(MAX_LISTED).collect();
    match patterns.len() {
        0 => allowed.push("none"),
        count if count > MAX_LISTED => allowed.push("..."),
        _ => {}
    }
    let allowed = allowed.join(", ");
    Err(Violation::from(format!("the {what} {} is not allowed; allowed: {allowed}", quoted(name))))
}

/// Checks that a rule has at least one pattern.
pub(super) fn require_patterns(patterns: &Patterns, what: &str) -> Checked {
    if patterns.is_empty() {
        return Err(Violation::from(format!("name at least one {what} that is allowed; `*` allows every one")));
    }
    Ok(())
}
