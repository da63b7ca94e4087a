//! Checks that each value is bound in a statement of its own: no `let (a, b) = (x, y);`.
//!
//! It reads tokens, so it sees into macros too. A pattern that can fail (`if let`, `let … else`) tests its values together,
//! and is allowed.

use std::fs;

use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree};
use walkdir::{DirEntry, WalkDir};

pub(crate) fn is_punctuation(token: &TokenTree, symbol: char) -> bool {
    matches!(token, TokenTree::Punct(punctuation) if punctuation.as_char() == symbol)
}

/// Whether the token is a tuple or an array with a comma.
pub(crate) fn is_list(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Group(group) if group.delimiter() != Delimiter::Brace
        && group.stream().into_iter().any(|token| is_punctuation(&token, ',')))
}

pub(crate) fn ends_statement(token: &TokenTree) -> bool {
    is_punctuation(token, ';') || matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Brace)
}

fn is_assignment(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Punct(sign) if sign.as_char() == '=' && sign.spacing() == Spacing::Alone)
}

/// Whether a pattern can follow the token: after `let`, or at the start of a statement, a closure's body or an arm.
fn precedes_pattern(token: &TokenTree) -> bool {
    let is_let = matches!(token, TokenTree::Ident(word) if word == "let");
    is_let || ends_statement(token) || is_punctuation(token, '|') || is_punctuation(token, '>')
}

/// Whether the tokens after a pattern assign a list to it, with or without a type.
fn assigns_list(rest: &[TokenTree]) -> bool {
    let has_type = rest.first().is_some_and(|token| is_punctuation(token, ':'));
    // A closure's parameter has a type too, but its body comes before any assignment.
    let end_of_type = rest.iter().position(|token| is_assignment(token) || is_punctuation(token, '|'));
    let start = end_of_type.filter(|_| has_type).unwrap_or(0);
    let [sign, values, after @ ..] = &rest[start..] else { return false };
    let is_whole_value = after.first().is_none_or(|end| is_punctuation(end, ';') || is_punctuation(end, ','));
    is_assignment(sign) && is_list(values) && is_whole_value
}

/// The lines of the statements that bind or assign several values at once.
fn joint_bindings(code: TokenStream) -> Vec<usize> {
    let tokens = Vec::from_iter(code);
    let mut lines = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };
        let is_target = tokens[..at].last().is_none_or(precedes_pattern);
        if is_target && is_list(token) && assigns_list(&tokens[at + 1..]) {
            lines.push(group.span().start().line);
        }
        lines.extend(joint_bindings(group.stream()));
    }
    lines
}

#[test]
fn every_value_is_bound_on_a_line_of_its_own() {
    // The fixtures' programs are frozen.
    let is_source = |entry: &DirEntry| !["target", ".git", "fixtures"].map(Some).contains(&entry.file_name().to_str());
    let mut files = 0;
    let mut found = Vec::new();
    for entry in WalkDir::new("..").into_iter().filter_entry(is_source) {
        let path = entry.unwrap().into_path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            files += 1;
            let code = fs::read_to_string(&path).unwrap().parse().unwrap();
            found.extend(joint_bindings(code).iter().map(|line| format!("{}:{line}", path.display())));
        }
    }
    assert!(files > 500, "only {files} source files were found");
    assert!(found.is_empty(), "give each value a statement of its own:\n{}", found.join("\n"));
}

#[test]
fn every_form_of_a_joint_binding_is_found() {
    let lines = |code: &str| joint_bindings(code.parse().unwrap());
    for code in [
        "let (a, b) = (x, y);",
        "let (mut a, (b, c)): (Vec<u8>, (u8, u8)) = (x, f(y));",
        "let [a, b] = [x, y];",
        "f(); (self.a, self.b) = (x, y);",
        "f(|body| (body.a, body.b) = (x, y))",
        "match c { 0 => (a, b) = (x, y), _ => {} }",
        "proptest! { fn f() { if a { g() } (a, b) = (x, y); } }",
    ] {
        assert_eq!(lines(code), [1], "{code}");
    }
    for code in [
        "let (a, b) = f(x, y);",
        "let f = |(a, b): (A, B)| a + b; let pair = (x, y);",
        "let pair: (u8, u8) = (x, y);",
        "let (a, b) = (x, y).into();",
        "let (Some(a), Some(b)) = (x, y) else { return };",
        "if let (Some(a), Some(b)) = (x, y) { f(a, b) };",
        "f(); (a, b) == (x, y);",
        r#"let text = "let (a, b) = (x, y);";"#,
    ] {
        assert!(lines(code).is_empty(), "{code}");
    }
}
