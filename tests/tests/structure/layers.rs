//! Checks that each folder uses only the layers below it.
//!
//! It reads the paths in production code. It cannot see a call of a method that a higher layer adds to a lower layer's type.

use std::fs;
use std::path::{Path, PathBuf};

/// A directory whose folders are layers.
struct Stack {
    /// Relative to the package `tests`, in which cargo runs this.
    directory: &'static str,
    /// The path of the directory's module.
    module: &'static str,
    /// Its folders, lowest first.
    layers: &'static [&'static str],
    /// What else it holds. These may use any layer, and no layer uses them.
    top: &'static [&'static str],
}

const PROTOCOL: Stack = Stack {
    directory: "../protocol/src",
    module: "crate::",
    layers: &["base", "crypto", "model", "format", "sharing", "command", "state", "holder", "schemes", "api"],
    top: &["internal.rs", "lib.rs", "macros.rs", "testing.rs"],
};

const CLIENT: Stack = Stack {
    directory: "../client/src",
    module: "crate::",
    layers: &[
        "base",
        "format",
        "trust",
        "transport",
        "cluster",
        "access",
        "keys",
        "signing",
        "data",
        "audit",
        "backup",
        "describe",
    ],
    top: &["bin", "cli", "lib.rs", "main.rs"],
};

const COMMAND_LINE: Stack = Stack {
    directory: "../client/src/cli",
    module: "crate::cli::",
    layers: &[
        "common",
        "signing",
        "access",
        "login",
        "audit",
        "backup",
        "data",
        "keys",
        "certificates",
        "cluster",
        "config",
        "help",
    ],
    top: &["mod.rs", "tests.rs"],
};

const AGENT: Stack = Stack {
    directory: "../agent/src",
    module: "crate::",
    layers: &["base", "backend", "auth", "engines", "http", "api", "serve"],
    top: &["main.rs"],
};

impl Stack {
    /// The lines that reach above the layer of a file, whose path is relative to the directory.
    fn violations(&self, file: &Path, source: &str) -> Vec<String> {
        let layer = self.layers.iter().position(|layer| file.starts_with(layer)).unwrap();
        let depth = file.components().count() - usize::from(file.ends_with("mod.rs"));
        let to_root = "super::".repeat(depth);
        let is_allowed = |before: &str, path: &str| {
            // Exported macros live at the root, and expand to the public path of the codec.
            let is_macro = path.starts_with("wire_") || (before.ends_with('$') && path.starts_with("wire::"));
            is_macro || self.layers[..=layer].iter().any(|lower| path.strip_prefix(lower).is_some_and(is_path_end))
        };
        let reaches_up = |code: &str| {
            [self.module, &to_root]
                .into_iter()
                .any(|root| code.match_indices(root).any(|(at, _)| !is_allowed(&code[..at], &code[at + root.len()..])))
        };
        (source.lines().zip(1..))
            .take_while(|(line, _)| *line != "mod tests {")
            .filter(|(line, _)| !line.trim_start().starts_with("//") && reaches_up(line))
            .map(|(line, number)| format!("{}:{number}: {}", file.display(), line.trim()))
            .collect()
    }

    fn check(&self) {
        let directory = Path::new(self.directory);
        for entry in fs::read_dir(directory).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(self.layers.contains(&name.as_str()) || self.top.contains(&name.as_str()), "{name} is in no layer");
        }
        let mut found = Vec::new();
        for layer in self.layers {
            let files = production_files(&directory.join(layer));
            assert!(!files.is_empty(), "{layer} has no source");
            for file in files {
                found.extend(
                    self.violations(file.strip_prefix(directory).unwrap(), &fs::read_to_string(&file).unwrap()),
                );
            }
        }
        assert!(found.is_empty(), "name the item by its layer, or move it down:\n{}", found.join("\n"));
    }
}

pub(crate) fn production_files(path: &Path) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|stem| stem == "tests" || stem == "testing") {
        Vec::new()
    } else if path.is_dir() {
        fs::read_dir(path).unwrap().flat_map(|entry| production_files(&entry.unwrap().path())).collect()
    } else {
        Vec::from_iter(path.extension().filter(|extension| *extension == "rs").map(|_| path.to_owned()))
    }
}

fn is_path_end(rest: &str) -> bool {
    !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_')
}

#[test]
fn the_protocol_imports_from_no_higher_layer() {
    PROTOCOL.check();
}

#[test]
fn the_client_imports_from_no_higher_layer() {
    CLIENT.check();
}

#[test]
fn the_command_line_imports_from_no_higher_layer() {
    COMMAND_LINE.check();
}

#[test]
fn the_agent_imports_from_no_higher_layer() {
    AGENT.check();
}

#[test]
fn no_api_of_the_agent_uses_another() {
    const ENTRIES: &[&str] = &["aws", "console", "gcp", "kubernetes.rs", "mod.rs", "pkcs11", "ssh", "tls", "vault"];
    for api in ENTRIES.chunks(1).filter(|entry| *entry != ["mod.rs"]) {
        Stack { directory: "../agent/src/api", module: "crate::api::", layers: api, top: ENTRIES }.check();
    }
}

#[test]
fn every_way_to_reach_upward_is_found() {
    let is_found = |file: &str, line: &str| !PROTOCOL.violations(Path::new(file), line).is_empty();
    for line in [
        "use crate::state::records;",
        "let rules = crate::state::rules::NEWEST;",
        "use crate::{base::id, state};",
        "use crate::release::Gate;",
        "use crate::internal::Query;",
        "use super::super::state;",
        "$crate::state::apply",
    ] {
        assert!(is_found("model/kind.rs", line), "{line}");
    }
    assert!(is_found("model/mod.rs", "use super::state;"));
    for line in ["use crate::base::id;", "use super::suite;", "use crate::model;", "crate::wire_enum!(A {});"] {
        assert!(!is_found("model/kind.rs", line), "{line}");
    }
}
