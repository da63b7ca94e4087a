//! Reads `.env` files. Programs disagree about their syntax, so a line that could mean two values is refused.
//!
//! Errors name a line and never show it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use zeroize::Zeroizing;

use super::run::is_name;

const BLANKS: [char; 2] = [' ', '\t'];
const EXPANSION: &str = "has a `$` that some programs would expand: put the value in single quotes";

pub(super) struct Variable {
    pub(super) line: usize,
    pub(super) value: Zeroizing<String>,
}

/// `text` has Unix line endings.
pub(super) fn parse(text: &str) -> Result<BTreeMap<&str, Variable>, String> {
    let (mut variables, mut rest, mut line) = (BTreeMap::new(), text, 1);
    while !rest.is_empty() {
        let (assignment, after) = statement(rest).map_err(|problem| format!("line {line} {problem}"))?;
        match assignment.map(|(name, value)| (variables.entry(name), value)) {
            Some((Entry::Vacant(new), value)) => drop(new.insert(Variable { line, value })),
            Some((Entry::Occupied(first), _)) => {
                return Err(format!("lines {} and {line} set the same variable: remove one", first.get().line));
            }
            None => {}
        }
        line += rest.strip_suffix(after).unwrap_or_default().matches('\n').count();
        rest = after;
    }
    Ok(variables)
}

/// What was read, and the text after it.
type Parsed<'a, T> = Result<(T, &'a str), &'static str>;

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn is_blank_or_comment(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}

/// An assignment, a comment or a blank line.
fn statement(text: &str) -> Parsed<'_, Option<(&str, Zeroizing<String>)>> {
    let (line, next_line) = split_line(text);
    if is_blank_or_comment(line) {
        return Ok((None, next_line));
    }
    let (name, after) = text.split_once('=').filter(|_| line.contains('=')).ok_or("is not NAME=VALUE")?;
    let name = name.trim();
    let name = name.split_once(BLANKS).filter(|(word, _)| *word == "export").map_or(name, |(_, name)| name.trim());
    if !is_name(name) {
        return Err("has an invalid name: use letters, digits and _, and no digit at the start");
    }
    let mut start = after.trim_start_matches(BLANKS).chars();
    let (value, rest) = match start.next() {
        Some(quote @ ('\'' | '"')) => quoted(start.as_str(), quote)?,
        _ => unquoted(after)?,
    };
    Ok((Some((name, value)), rest))
}

fn starts_expansion(after_dollar: &str) -> bool {
    after_dollar.starts_with(|next: char| next.is_ascii_alphanumeric() || "_{($".contains(next))
}

/// The last line of wrapped base64 could pass for `NAME=`, and would then become a path, which is not secret.
fn is_wrapped_base64(value: &str, next_line: &str) -> bool {
    let is_base64 = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte));
    let end = next_line.trim_end();
    let is_end = end.ends_with('=') && end.len().is_multiple_of(4) && is_base64(end.trim_end_matches('='));
    matches!(value.len(), 64 | 76) && is_base64(value) && is_end
}

/// A `#` after a blank starts a comment.
fn unquoted(text: &str) -> Parsed<'_, Zeroizing<String>> {
    let (line, next_line) = split_line(text);
    let before_comment =
        line.match_indices('#').filter_map(|(at, _)| line.get(..at)).find(|before| before.ends_with(BLANKS));
    let value = before_comment.unwrap_or(line).trim_matches(BLANKS);
    if value.split('$').skip(1).any(starts_expansion) || value.contains("$$") {
        return Err(EXPANSION);
    }
    if is_wrapped_base64(value, split_line(next_line).0) {
        return Err("seems to be base64 that continues on the next line: join the lines, or put the value in quotes");
    }
    if value.starts_with(['`', '\u{2018}', '\u{201c}']) {
        return Err("starts its value with a backtick or a typographic quote: use single quotes");
    }
    Ok((Zeroizing::new(value.to_owned()), next_line))
}

/// `text` follows the opening quote. Only double quotes have escapes.
fn quoted(text: &str, quote: char) -> Parsed<'_, Zeroizing<String>> {
    const UNCLOSED: &str = "has a quote that is never closed";
    let (mut value, mut rest) = (Zeroizing::new(String::new()), text.chars());
    loop {
        value.push(match (rest.next().ok_or(UNCLOSED)?, quote) {
            (next, _) if next == quote => break,
            ('$', '"') if starts_expansion(rest.as_str()) => return Err(EXPANSION),
            ('\\', '"') => match rest.next().ok_or(UNCLOSED)? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                literal @ ('\\' | '"' | '$') => literal,
                _ => return Err("has an unknown escape: double the backslash, or use single quotes"),
            },
            (next, _) => next,
        });
    }
    let (trailing, next_line) = split_line(rest.as_str());
    if is_blank_or_comment(trailing) { Ok((value, next_line)) } else { Err("has text after its closing quote") }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_exactly() {
        for (text, expected) in [
            ("A=b", "b"),
            ("# note\n\n  export\tA = b c  # note\n", "b c"),
            ("A=", ""),
            ("A= # note", ""),
            ("A=#b#c==", "#b#c=="),
            (r"A=C:\new 5$", r"C:\new 5$"),
            (r#"A={"b": "c"}"#, r#"{"b": "c"}"#),
            (r#"A=' $b \n # " ' # note"#, r#" $b \n # " "#),
            (r#"A="\n\\ \" \$b 5$""#, "\n\\ \" $b 5$"),
            ("A='one\n# two\nB=c'\n", "one\n# two\nB=c"),
        ] {
            let read: Vec<_> =
                parse(text).unwrap().into_iter().map(|(name, one)| (name, one.value.to_string())).collect();
            assert_eq!(read, [("A", expected.to_owned())], "{text}");
        }
    }

    #[test]
    fn an_ambiguous_line_is_named_and_not_shown() {
        for (line, problem) in [
            ("hunter2", "is not NAME=VALUE"),
            ("hunter2+x==", "has an invalid name"),
            ("B=$hunter2", "expand"),
            ("B=hunter2$$", "expand"),
            (r#"B="${hunter2}""#, "expand"),
            (r#"B="\hunter2""#, "unknown escape"),
            ("B='hunter2", "never closed"),
            ("B='a'hunter2", "after its closing quote"),
            ("B=`hunter2`", "backtick"),
            (&format!("B={}\nhunter2=", "x".repeat(64)), "base64"),
            ("A=hunter2", "lines 1 and 3"),
        ] {
            let error = parse(&format!("A='\n'\n{line}\nC=d\n")).err().unwrap();
            assert!(error.contains(problem) && error.contains(" 3 ") && !error.contains("hunter2"), "{error}");
        }
    }
}
