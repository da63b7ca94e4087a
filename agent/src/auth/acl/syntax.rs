//! The text of a policy as a tree, from HCL or JSON. A repeated key is kept, because dropping it could drop a `deny`.
//!
//! Vault reads HCL 1, where line breaks and commas mean nothing, and the parser reads HCL 2. So [`Layout`] first
//! normalises those. It also refuses expressions and deep nesting, which no policy needs and which could exhaust the
//! parser's stack.

use std::fmt;

use hcl_edit::expr::Expression;
use hcl_edit::structure::{Body, Structure};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use symbolon_files::escape::excerpt;

const MAX_DEPTH: usize = 6;

#[derive(Debug)]
pub(super) enum Node {
    Text(String),
    List(Vec<Node>),
    Object(Vec<(String, Node)>),
    /// A number, a boolean, or a word without quotes.
    Other,
}

impl Node {
    /// The members of an object, or of a list of objects, which is how JSON writes blocks.
    pub(super) fn members(self) -> Result<Vec<(String, Self)>, String> {
        match self {
            Self::Object(members) => Ok(members),
            Self::List(items) => items.into_iter().try_fold(Vec::new(), |mut all, item| {
                all.extend(item.members()?);
                Ok(all)
            }),
            other => Err(format!("a block is expected in place of {other}")),
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(f, "{:?}", excerpt(text)),
            Self::List(_) => f.write_str("(a list)"),
            Self::Object(_) => f.write_str("(a block)"),
            Self::Other => f.write_str("(a value without quotes)"),
        }
    }
}

pub(super) fn parse(text: &str) -> Result<Node, String> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if text.trim_start().starts_with('{') {
        return serde_json::from_str(text).map_err(|error| error.to_string());
    }
    let layout = Layout::of(text)?;
    let body = hcl_edit::parser::parse_body(&layout.text).map_err(|error| {
        let line = layout.source_lines.get(error.location().line().saturating_sub(1)).or(layout.source_lines.last());
        format!("line {}: {}", line.unwrap_or(&1), error.message())
    })?;
    Ok(of_body(&body))
}

fn of_body(body: &Body) -> Node {
    let member = |structure: &Structure| match structure {
        Structure::Attribute(attribute) => (attribute.key.as_str().to_owned(), of_expression(&attribute.value)),
        Structure::Block(block) => {
            let labels = block.labels.iter().rev().map(|label| label.as_str().to_owned());
            let value = labels.fold(of_body(&block.body), |inner, label| Node::Object(vec![(label, inner)]));
            (block.ident.as_str().to_owned(), value)
        }
    };
    Node::Object(body.iter().map(member).collect())
}

fn of_expression(expression: &Expression) -> Node {
    match expression {
        Expression::String(text) => Node::Text(text.to_string()),
        Expression::Array(items) => Node::List(items.iter().map(of_expression).collect()),
        // Also an object after `=`, of whose repeated keys the parser keeps only one.
        _ => Node::Other,
    }
}

/// A policy with one attribute or brace on each line, and without comments.
#[derive(Default)]
struct Layout {
    text: String,
    /// For each line of the normalised text, the line of the original policy on which it began.
    source_lines: Vec<usize>,
    /// The brackets that are open.
    open: Vec<char>,
    /// Whether the last token was `=`.
    awaits_value: bool,
    /// The keys and labels on the current line.
    labels: usize,
}

impl Layout {
    fn of(source: &str) -> Result<Self, String> {
        let mut layout = Self::default();
        let mut rest = source;
        let mut line = 1;
        while !rest.is_empty() {
            let located = |problem: &str| format!("line {line}: {problem}");
            let (token, after) = rest.split_at(token_length(rest).map_err(located)?);
            if !token.starts_with(|c: char| c.is_whitespace() || matches!(c, '#' | '/')) {
                layout.push(token, after.trim_start().starts_with('='), line).map_err(located)?;
            }
            line += token.matches('\n').count();
            rest = after;
        }
        Ok(layout)
    }

    fn is_in_list(&self) -> bool {
        self.open.last() == Some(&'[')
    }

    fn push(&mut self, token: &str, is_key: bool, line: usize) -> Result<(), &'static str> {
        let is_value = std::mem::replace(&mut self.awaits_value, token == "=");
        let ends_line = match token {
            "," if !self.is_in_list() => return Ok(()),
            "[" if !is_value && !self.is_in_list() => return Err("`=` is expected before a list"),
            "{" | "[" if self.open.len() == MAX_DEPTH => return Err("it is nested too deeply"),
            "{" | "[" => {
                self.open.extend(token.chars());
                token == "{"
            }
            "}" | "]" => self.open.pop().is_some() && !self.is_in_list(),
            _ => is_value,
        };
        self.labels = if token.starts_with(['{', '}', '[', ']', ',', '=']) { 0 } else { self.labels + 1 };
        if self.labels > MAX_DEPTH {
            return Err("`=`, `{` or `,` is expected");
        }
        if self.text.is_empty() || self.text.ends_with('\n') {
            self.source_lines.push(line);
        }
        // HCL 2 has no quotes around the name of an attribute or the type of a block.
        let is_key = is_key || (self.labels == 1 && self.open.is_empty() && !is_value);
        let word = token.strip_prefix('"').and_then(|token| token.strip_suffix('"'));
        let word = word.filter(|word| is_key && word.starts_with(char::is_alphabetic) && word.chars().all(is_word));
        self.text.push_str(word.unwrap_or(token));
        self.text.push(if ends_line { '\n' } else { ' ' });
        Ok(())
    }
}

const fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// The length of the white space, comment, string, word or punctuation that a text starts with.
fn token_length(text: &str) -> Result<usize, &'static str> {
    let until = |is_end: fn(char) -> bool| text.find(is_end).unwrap_or(text.len());
    match text.chars().next() {
        Some('{' | '}' | '[' | ']' | ',' | '=') if !text.starts_with("==") => Ok(1),
        Some(c) if c.is_whitespace() => Ok(until(|c| !c.is_whitespace())),
        Some(c) if is_word(c) => Ok(until(|c| !is_word(c))),
        // An editor may show what follows a carriage return as rules.
        _ if text.starts_with('#') || text.starts_with("//") => match text.split_at(until(|c| c == '\n')).0 {
            comment if comment.trim_end().contains('\r') => Err("a comment has a carriage return: end lines with LF"),
            comment => Ok(comment.len()),
        },
        _ if let Some(comment) = text.strip_prefix("/*") => {
            comment.find("*/").map(|end| end + "/**/".len()).ok_or("the comment is not closed")
        }
        Some('"') => string_length(text),
        Some(':') => Err("HCL has no `:`, and a policy in JSON starts with `{` and has no comments"),
        _ => Err("a character is not expected here: a policy is UTF-8, with straight double quotes"),
    }
}

fn string_length(text: &str) -> Result<usize, &'static str> {
    let mut chars = text.char_indices().skip(1).peekable();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Ok(at + 1),
            '\\' => _ = chars.next(),
            '$' | '%' if chars.peek().is_some_and(|(_, next)| *next == '{') => {
                return Err("a string has an interpolation that nothing has filled in");
            }
            '\n' => break,
            _ => {}
        }
    }
    Err("the string is not closed")
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object, a list or a string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Node, E> {
        Ok(Node::Text(text.to_owned()))
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Node, E> {
        Ok(Node::Other)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Node::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| members.next_entry().transpose()).collect::<Result<_, _>>().map(Node::Object)
    }
}
