//! Checks `docs/reviewing.md` against the threat model and the source, and the list of values that become public.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use walkdir::{DirEntry, WalkDir};

use crate::layers::production_files;

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(Path::new("..").join(path)).unwrap()
}

/// The cells of the guide's rows that begin with a text.
fn rows(start: &str) -> Vec<Vec<String>> {
    let cells = |line: &str| line.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect();
    read("docs/reviewing.md").lines().filter(|line| line.starts_with(start)).map(cells).collect()
}

fn claims() -> Vec<Vec<String>> {
    rows("| [").into_iter().filter(|row| row[0].contains("](threat-model.md#")).collect()
}

fn in_backticks(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The names of the tests in a Rust or Python file.
fn tests_in(source: &str) -> impl Iterator<Item = String> {
    let rust = ["#[test]", "#[tokio::test"].into_iter().flat_map(|mark| source.split(mark).skip(1));
    let rust = rust.filter_map(|rest| Some(rest.split_once("fn ")?.1));
    let python = source.split("\ndef ").skip(1).filter(|rest| rest.starts_with("test_"));
    rust.chain(python).filter_map(|rest| Some(rest.split_once('(')?.0.to_owned()))
}

#[test]
fn every_guarantee_of_the_threat_model_has_a_row() {
    let model = read("docs/threat-model.md");
    let sections =
        model.split("\n#").filter(|section| section.contains("**Guaranteed") || section.contains("| Detection |"));
    let guaranteed =
        BTreeSet::from_iter(sections.map(|section| section.lines().next().unwrap().trim_start_matches(['#', ' '])));
    let claims = claims();
    let listed = BTreeSet::from_iter(claims.iter().map(|row| row[0][1..].split_once("](").unwrap().0));
    assert_eq!(listed, guaranteed);
}

#[test]
fn every_claim_names_an_assumption_and_code_and_tests_that_exist() {
    let is_source = |entry: &DirEntry| !["target", ".git", "fixtures"].map(Some).contains(&entry.file_name().to_str());
    let files = WalkDir::new("..").into_iter().filter_entry(is_source).map(|entry| entry.unwrap().into_path());
    let files = files.filter(|path| path.extension().is_some_and(|extension| extension == "rs" || extension == "py"));
    let tests =
        BTreeSet::from_iter(files.flat_map(|path| Vec::from_iter(tests_in(&fs::read_to_string(path).unwrap()))));
    for row in claims() {
        assert!(row.len() == 5 && !row[2].is_empty() && row[3..].iter().all(|cell| cell.contains('`')), "{row:?}");
        in_backticks(&row[4]).for_each(|test| assert!(tests.contains(test), "there is no test {test}"));
    }
    let guide = read("docs/reviewing.md");
    for path in in_backticks(&guide).filter(|text| text.contains('/')) {
        assert!(Path::new("..").join(path).exists(), "there is no {path}");
    }
}

#[test]
fn the_sizes_of_the_core_are_within_a_tenth() {
    let folders = rows("| `");
    assert!(!folders.is_empty());
    for row in folders {
        let lines = |file: &PathBuf| {
            fs::read_to_string(file).unwrap().lines().take_while(|line| *line != "mod tests {").count()
        };
        let actual: usize = production_files(&Path::new("..").join(row[0].trim_matches('`'))).iter().map(lines).sum();
        let stated: usize = row[1].replace(',', "").parse().unwrap();
        assert!(stated.abs_diff(actual) * 10 <= actual, "{} has {actual} lines", row[0]);
    }
}

#[test]
fn every_place_where_a_value_becomes_public_is_listed() {
    let mut calls = Vec::new();
    for file in production_files(Path::new("../protocol/src")) {
        let source = fs::read_to_string(&file).unwrap();
        let count = source.matches("declassify(").count() + source.matches("(declassify)").count();
        calls.extend(vec![file.strip_prefix("../protocol/src").unwrap().display().to_string(); count]);
    }
    let page = read("docs/spec/constant-time.md");
    let section = page.split("\n## ").find(|section| section.starts_with("Where values become public")).unwrap();
    let mut listed =
        Vec::from_iter(section.lines().filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0)));
    calls.sort();
    listed.sort_unstable();
    assert_eq!(listed, calls);
}
