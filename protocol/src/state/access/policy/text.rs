//! Positions in the text of a policy, and limits on its depth.
//!
//! Cedar parses and evaluates recursively. These limits keep it far from a stack overflow, so that every node gets the
//! same result from the same text.

use super::cedar::ANNOTATIONS;
use crate::base::error::{ErrorCode, Refusal};

/// The maximum nesting depth of brackets.
const MAX_NESTING: usize = 16;
/// The maximum number of `&&`, `||`, `+`, `-`, `*` and `if` in one policy. A chain of them is a nested expression too.
const MAX_OPERATORS: usize = 128;
/// The maximum number of `.` and `[` in one policy. The type checker recurses on each, and silently gives up when a
/// node's stack runs low.
const MAX_ACCESSES: usize = 128;

/// An error in the text of a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Line, from 1.
    pub line: usize,
    /// Column in characters, from 1.
    pub column: usize,
    /// What is wrong with the policy.
    pub reason: String,
}

impl Fault {
    /// A fault at a byte offset in `text`.
    pub(super) fn at(text: &str, place: usize, reason: impl Into<String>) -> Self {
        let before = text.char_indices().take_while(|(at, _)| *at < place).map(|(_, c)| c);
        let mut line = 1;
        let mut column = 1;
        for c in before {
            (line, column) = if c == '\n' { (line + 1, 1) } else { (line, column + 1) };
        }
        Self { line, column, reason: reason.into() }
    }
}

impl_fmt!(Display for Fault, |this| "line {}, column {}: {}", this.line, this.column, this.reason);

impl From<Fault> for Refusal {
    fn from(fault: Fault) -> Self {
        Self::new(ErrorCode::InvalidArgument, format!("the policy is not valid: {fault}"))
    }
}

/// Checks that a policy is not nested too deeply and has no unknown annotation. A misspelt `@approval` would leave a
/// `forbid` that nothing can override.
pub(super) fn check_shape(text: &str) -> Result<(), Fault> {
    let mut depth = 0_usize;
    let mut operators = 0;
    let mut accesses = 0;
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let place = text.len() - rest.len();
        let token_len = match next {
            '"' => string_literal_len(rest),
            '/' if rest.starts_with("//") => rest.find(['\n', '\r']).unwrap_or(rest.len()),
            _ if next.is_alphanumeric() || next == '_' => {
                let word = word(rest);
                operators += usize::from(word == "if");
                word.len()
            }
            '(' | '[' | '{' => {
                depth += 1;
                accesses += usize::from(next == '[');
                1
            }
            '.' => {
                accesses += 1;
                1
            }
            ')' | ']' | '}' => {
                depth = depth.saturating_sub(1);
                1
            }
            '+' | '-' | '*' => {
                operators += 1;
                1
            }
            _ if rest.starts_with("&&") || rest.starts_with("||") => {
                operators += 1;
                2
            }
            _ => next.len_utf8(),
        };
        if depth > MAX_NESTING {
            return Err(Fault::at(text, place, format!("more than {MAX_NESTING} levels of nested brackets")));
        }
        if accesses > MAX_ACCESSES {
            return Err(Fault::at(text, place, format!("more than {MAX_ACCESSES} attributes: use another policy")));
        }
        if operators > MAX_OPERATORS {
            let reason = format!(
                "more than {MAX_OPERATORS} of `&&`, `||`, `+`, `-`, `*` and `if`: use a set with `contains`, or another policy"
            );
            return Err(Fault::at(text, place, reason));
        }
        if let Some(name) =
            rest.strip_prefix('@').map(|rest| word(rest.trim_start())).filter(|name| !ANNOTATIONS.contains(name))
        {
            let known = ANNOTATIONS.map(|known| format!("`@{known}`")).join(", ");
            return Err(Fault::at(text, place, format!("there is no annotation `@{name}`; there are {known}")));
        }
        rest = rest.get(token_len..).unwrap_or_default();
    }
    Ok(())
}

/// The identifier at the start of `rest`.
fn word(rest: &str) -> &str {
    let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
    rest.get(..end).unwrap_or_default()
}

/// The length in bytes of the string literal at the start of `rest`, including its quotes.
fn string_literal_len(rest: &str) -> usize {
    let mut escaped = true;
    for (at, c) in rest.char_indices() {
        if c == '"' && !escaped {
            return at + 1;
        }
        escaped = c == '\\' && !escaped;
    }
    rest.len()
}
