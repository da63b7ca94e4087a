//! Checks that the protocol's functions name their parameters: no `fn f((a, b): (A, B))`. Closures and tests may.

use std::collections::BTreeSet;
use std::fs;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use walkdir::{DirEntry, WalkDir};

use crate::bindings::{ends_statement, is_list, is_punctuation};

/// The functions whose released signatures have a tuple, by their files in `protocol/src`.
const RELEASED: &[(&str, &[&str])] = &[
    ("api/backup/handover.rs", &["new", "handover"]),
    ("api/events/webhook.rs", &["sign"]),
    ("command/usage.rs", &["record"]),
    ("format/v1/anchor.rs", &["sign"]),
    ("holder/meter.rs", &["admits", "count"]),
    ("holder/release/mod.rs", &["prepare"]),
    ("holder/release/parties.rs", &["permit"]),
    ("schemes/evaluate/ciphertext.rs", &["wrap_seed"]),
    ("schemes/multiparty/holder.rs", &["authorise", "release_again"]),
    ("schemes/multiparty/session.rs", &["open", "sign"]),
    ("schemes/sign/holder/one_round.rs", &["begin_lot"]),
    ("schemes/sign/lot.rs", &["go_on", "lot"]),
    ("sharing/escrow/dealing.rs", &["new", "ready_vote"]),
    ("state/access/policy/mod.rs", &["case_with"]),
    ("state/backup/backups/view.rs", &["dealable"]),
];

fn is_word(token: &TokenTree, word: &str) -> bool {
    matches!(token, TokenTree::Ident(name) if name == word)
}

/// Whether the token is a list of parameters, one of whose patterns is a tuple.
fn has_tuple_pattern(token: &TokenTree) -> bool {
    let TokenTree::Group(parameters) = token else { return false };
    let is_tuple = |token: &TokenTree| {
        is_list(token) && matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Parenthesis)
    };
    Vec::from_iter(parameters.stream()).windows(2).any(|pair| is_tuple(&pair[0]) && is_punctuation(&pair[1], ':'))
}

/// The names of the functions outside `mod tests` that have a tuple pattern as a parameter.
fn functions_with_tuples(code: TokenStream) -> Vec<String> {
    let tokens = Vec::from_iter(code);
    let mut names = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        match (token, &tokens[..at]) {
            (TokenTree::Ident(name), [.., keyword]) if is_word(keyword, "fn") => {
                let mut signature = tokens[at..].iter().take_while(|token| !ends_statement(token));
                names.extend(signature.any(has_tuple_pattern).then(|| name.to_string()));
            }
            (_, [.., keyword, name]) if is_word(keyword, "mod") && is_word(name, "tests") => {}
            (TokenTree::Group(group), _) => names.extend(functions_with_tuples(group.stream())),
            _ => {}
        }
    }
    names
}

#[test]
fn only_released_functions_of_the_protocol_take_tuples_apart() {
    let is_production =
        |entry: &DirEntry| !entry.path().file_stem().is_some_and(|stem| stem == "tests" || stem == "testing");
    let mut found = BTreeSet::new();
    for directory in ["../protocol/src", "../protocol/dkls/src", "../protocol/mithril/src"] {
        for entry in WalkDir::new(directory).into_iter().filter_entry(is_production) {
            let path = entry.unwrap().into_path();
            if path.extension().is_some_and(|extension| extension == "rs") {
                let names = functions_with_tuples(fs::read_to_string(&path).unwrap().parse().unwrap());
                found.extend(names.iter().map(|name| format!("{}: {name}", path.display())));
            }
        }
    }
    let released = BTreeSet::from_iter(
        RELEASED
            .iter()
            .flat_map(|(file, names)| names.iter().map(move |name| format!("../protocol/src/{file}: {name}"))),
    );
    let new = Vec::from_iter(found.difference(&released));
    assert!(new.is_empty(), "name each parameter, or pass a struct: {new:#?}");
    let stale = Vec::from_iter(released.difference(&found));
    assert!(stale.is_empty(), "these need no exception: {stale:#?}");
}

#[test]
fn every_form_of_a_tuple_parameter_is_found() {
    let names = |code: &str| functions_with_tuples(code.parse().unwrap());
    for code in [
        "fn f((a, b): (A, B)) {}",
        "fn f(x: X, &(a, _): &Pair) {}",
        "impl T { pub(crate) fn f<G: Fn(A, B) -> C>(&self, (mut a, (b, c)): Triple) {} }",
        "fn outer() { fn f((a, b): (A, B)) {} }",
    ] {
        assert_eq!(names(code), ["f"], "{code}");
    }
    for code in [
        "fn f(a: A, b: B) -> (A, B) { (a, b) }",
        "fn f(id: (KeyId, KeyVersion), g: impl Fn((A, B)), (): ()) {}",
        "fn f() { g(|(a, b): (A, B)| a) }",
        "fn f([a, b]: [A; 2]) {}",
        "mod tests { fn f((a, b): (A, B)) {} }",
    ] {
        assert!(names(code).is_empty(), "{code}");
    }
}
