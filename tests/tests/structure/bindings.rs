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

/// Whether the tokens after a pattern assign a list to it, with or without a type.
fn assigns_list(rest: &[TokenTree]) -> bool {
    let is_assignment = |token: &TokenTree| matches!(token, TokenTree::Punct(sign) if sign.as_char() == '=' && sign.spacing() == Spacing::Alone);
    let has_type = rest.first().is_some_and(|token| is_punctuation(token, ':'));
    let start = if has_type { rest.iter().position(is_assignment).unwrap_or(0) } else { 0 };
    matches!(&rest[start..], [sign, values, end, ..] if is_assignment(sign) && is_list(values) && is_punctuation(end, ';'))
}

/// The lines of the statements that bind or assign several values at once.
fn joint_bindings(code: TokenStream) -> Vec<usize> {
    let tokens = Vec::from_iter(code);
    let mut lines = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };
        let is_target = tokens[..at]
            .last()
            .is_none_or(|before| matches!(before, TokenTree::Ident(word) if word == "let") || ends_statement(before));
        if is_target && is_list(token) && assigns_list(&tokens[at + 1..]) {
            lines.push(group.span().start().line);
        }
        lines.extend(joint_bindings(group.stream()));
    }
    lines
}

#[test]
fn every_value_is_bound_on_a_line_of_its_own() {
    let is_source =
        |entry: &DirEntry| entry.depth() == 0 || !["target", ".git"].map(Some).contains(&entry.file_name().to_str());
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
        "proptest! { fn f() { if a { g() } (a, b) = (x, y); } }",
    ] {
        assert_eq!(lines(code), [1], "{code}");
    }
    for code in [
        "let (a, b) = f(x, y);",
        "let pair = (x, y);",
        "let (a, b) = (x, y).into();",
        "let (Some(a), Some(b)) = (x, y) else { return };",
        "if let (Some(a), Some(b)) = (x, y) { f(a, b) };",
        "f(); (a, b) == (x, y);",
        r#"let text = "let (a, b) = (x, y);";"#,
    ] {
        assert!(lines(code).is_empty(), "{code}");
    }
}
