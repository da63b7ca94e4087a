//! Checks that every documented method of the library's `Client` stands under a heading, and that its index lists the headings in
//! the order of the page.
//!
//! rustdoc shows `impl` blocks in the order in which their modules are declared, those of a module's children first.

use std::fs;
use std::path::Path;

const SOURCE: &str = "../client/src";
/// The file with the index.
const CLIENT: &str = "transport/client.rs";

/// The headings in a module and its children, in the order of the page.
fn headings(file: &Path) -> Vec<String> {
    let source = fs::read_to_string(file).unwrap();
    let is_root = file.ends_with("mod.rs") || file.ends_with("lib.rs");
    let directory = if is_root { file.parent().unwrap().to_owned() } else { file.with_extension("") };
    let mut found = Vec::new();
    for line in source.lines().filter(|line| line.starts_with("mod ") || line.starts_with("pub")) {
        let Some((_, name)) = line.strip_suffix(';').and_then(|line| line.split_once("mod ")) else { continue };
        let plain = directory.join(name).with_extension("rs");
        found.extend(headings(&if plain.exists() { plain } else { directory.join(name).join("mod.rs") }));
    }
    let own = own_headings(&source);
    assert!(own.is_some(), "{}: put `/// # Task` above `impl Client`, and link to it in {CLIENT}", file.display());
    found.extend(own.unwrap());
    found
}

/// The headings of a file's blocks with documented methods; `None` if one has no heading.
fn own_headings(source: &str) -> Option<Vec<String>> {
    let is_client = |line: &str| line.starts_with("impl") && !line.contains(" for ") && line.ends_with("Client {");
    let lines = Vec::from_iter(source.lines());
    let mut found = Vec::new();
    for at in (1..lines.len()).filter(|at| is_client(lines[*at])) {
        let block = || lines[at..].iter().take_while(|line| **line != "}");
        let count = |start: &str| block().filter(|line| line.starts_with(start)).count();
        if count("    pub ") > count("    #[doc(hidden)]") {
            found.push(lines[at - 1].strip_prefix("/// # ")?.to_owned());
        }
    }
    Some(found)
}

/// The link to a heading, with the anchor that rustdoc gives it.
fn link_to(heading: &str) -> String {
    format!("[{heading}](#{})", heading.to_lowercase().replace(' ', "-").replace(',', ""))
}

#[test]
fn the_index_of_the_client_lists_every_block_of_methods_in_order() {
    let source = fs::read_to_string(Path::new(SOURCE).join(CLIENT)).unwrap();
    let links = source.match_indices("](#").map(|(at, _)| {
        let start = source[..at].rfind('[').unwrap();
        &source[start..=at + source[at..].find(')').unwrap()]
    });
    let expected = Vec::from_iter(headings(&Path::new(SOURCE).join("lib.rs")).iter().map(|heading| link_to(heading)));
    assert_eq!(Vec::from_iter(links), expected);
}

#[test]
fn only_a_block_with_documented_methods_needs_a_heading() {
    let block = |above: &str, method: &str| own_headings(&format!("{above}\nimpl Client {{\n{method}\n}}\n"));
    assert_eq!(block("/// # Signing", "    pub fn sign() {}"), Some(vec!["Signing".to_owned()]));
    assert_eq!(block("", "    pub fn sign() {}"), None);
    assert_eq!(block("", "    pub(crate) fn sign() {}"), Some(Vec::new()));
    assert_eq!(block("", "    #[doc(hidden)]\n    pub fn sign() {}"), Some(Vec::new()));
}
