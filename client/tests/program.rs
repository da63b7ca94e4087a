//! The program itself, as it is built for these tests; what it does with a cluster is tested end to end.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

#[test]
fn the_program_says_its_release() {
    let said = Command::new(env!("CARGO_BIN_EXE_symbolon")).arg("--version").output().unwrap();
    assert!(said.status.success(), "{said:?}");
    let said = String::from_utf8(said.stdout).unwrap();
    assert!(said.starts_with("symbolon ") && said.contains(env!("CARGO_PKG_VERSION")), "{said}");
}

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("docs")
}

fn policy_test(file: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_symbolon")).args(["policy", "test", "-o", "json"]).arg(file).output().unwrap()
}

#[test]
fn the_policies_in_the_guide_decide_what_it_says() {
    let guide = ["policies.md", "approvals.md"]
        .map(|page| fs::read_to_string(docs().join("operating").join(page)).unwrap())
        .concat();
    let policies = docs().join("policies");
    for file in fs::read_dir(&policies).unwrap().map(|file| file.unwrap().path()) {
        if file.extension().is_some_and(|extension| extension == "cedar") {
            assert!(
                guide.contains(&fs::read_to_string(&file).unwrap()),
                "{} is another one in the guide",
                file.display()
            );
        }
    }
    let said = policy_test(&policies.join("expected.toml"));
    assert!(said.status.success(), "{said:?}");
}

#[test]
fn an_expectation_that_is_not_met_is_told_and_fails() {
    let directory = tempfile::tempdir().unwrap();
    for file in fs::read_dir(docs().join("policies")).unwrap().map(|file| file.unwrap().path()) {
        fs::copy(&file, directory.path().join(file.file_name().unwrap())).unwrap();
    }
    fs::write(directory.path().join("members.cedar"), "permit (principal, action, resource);").unwrap();
    let said = policy_test(&directory.path().join("expected.toml"));
    assert_eq!(said.status.code(), Some(1), "{said:?}");
    let told: serde_json::Value = serde_json::from_slice(&said.stdout).unwrap();
    let failed = told["failed"].as_array().unwrap();
    let root = failed.iter().find(|missed| missed["question"] == "root replace member").unwrap();
    assert_eq!((&root["permitted"], &root["expected"]), (&true.into(), &"denied by members".into()), "{told}");

    fs::write(directory.path().join("members.cedar"), "permit (principal, action, resource)\nwhen { principal.size };")
        .unwrap();
    let said = policy_test(&directory.path().join("expected.toml"));
    assert_eq!(said.status.code(), Some(2), "{said:?}");
    let told: serde_json::Value = serde_json::from_slice(&said.stderr).unwrap();
    let details = &told["error"]["details"];
    assert_eq!((&details["line"], &details["column"]), (&2.into(), &8.into()), "{told}");
}
