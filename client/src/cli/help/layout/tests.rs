use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use clap::{Args as _, CommandFactory as _, FromArgMatches as _};

use super::*;
use crate::cli::common::context::Global;
use crate::cli::keys::payload::PayloadOptions;
use crate::cli::{Args, with_help};

/// Every command that has no subcommands, by the words that invoke it.
fn leaves(command: &Command, path: &str) -> BTreeMap<String, Command> {
    if !command.has_subcommands() {
        return BTreeMap::from([(path.to_owned(), command.clone())]);
    }
    command.get_subcommands().flat_map(|inner| leaves(inner, &format!("{path} {}", inner.get_name()))).collect()
}

/// The words that a shell makes of a line whose only special characters are single quotes and line continuations.
fn words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (index, piece) in line.split('\'').enumerate() {
        if index % 2 == 1 {
            words.push(piece);
        } else {
            assert!(!piece.contains(['*', '|', '<', '>', '$', ';', '&']), "the shell would interpret {line}");
            words.extend(piece.split_whitespace().filter(|word| *word != "\\"));
        }
    }
    words
}

#[test]
fn the_overview_lists_every_command_once() {
    let help = with_help().render_help().to_string();
    let groups = help.split("\n\n").filter_map(|section| section.split_once(" commands:\n"));
    let lines: Vec<&str> = groups.flat_map(|(_, list)| list.lines()).collect();
    assert_eq!(lines.first(), Some(&"  status       Show one node's view of the members, leader and keys"));
    assert_eq!(lines.iter().find(|line| line.len() > 80), None, "shorten the summary: this list is not wrapped");

    let root = Args::command();
    let mut listed: Vec<&str> = lines.iter().map(|line| line.split_whitespace().next().unwrap()).collect();
    let mut defined: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
    listed.sort_unstable();
    defined.sort_unstable();
    assert_eq!(listed, defined, "each command belongs in one of `GROUPS`");
}

#[test]
fn every_everyday_command_has_an_example() {
    let root = with_help();
    for name in GROUPS.first().unwrap().1 {
        for (path, mut leaf) in leaves(root.find_subcommand(name).unwrap(), &format!("symbolon {name}")) {
            let help = leaf.render_help().to_string();
            assert!(help.contains("\n\nExamples:\n  # ") && help.contains(&format!("\n  {path}")), "{path}: {help}");
        }
    }
}

#[test]
fn every_example_parses_and_is_in_the_help_of_its_command() {
    let leaves = leaves(&with_help(), "symbolon");
    for example in EXAMPLES.split("\n\n") {
        let (comment, line) = example.trim_end().split_once('\n').unwrap();
        assert!(comment.starts_with("# ") && example.lines().all(|line| line.len() <= 78), "{example}");
        // These variables stand for fingerprints.
        let line =
            ["$TPM1", "$TPM2", "$TPM3"].iter().fold(line.to_owned(), |line, name| line.replace(name, &"ab".repeat(32)));
        let matches = Args::command().try_get_matches_from(words(&line));
        assert!(matches.is_ok(), "{line}: {}", matches.unwrap_err());
        let matches = matches.unwrap();
        assert!(Args::from_arg_matches(&matches).is_ok(), "{line}");

        let names = successors(matches.subcommand(), |(_, inner)| inner.subcommand());
        let path = names.fold("symbolon".to_owned(), |path, (name, _)| format!("{path} {name}"));
        let shown = leaves.get(&path).and_then(Command::get_after_help).map(ToString::to_string);
        assert!(shown.is_some_and(|shown| shown.contains(comment)), "{example}");
    }
}

/// clap's `next_help_heading` also applies to whatever follows the struct that sets it.
#[test]
fn a_heading_lists_only_its_own_flags() {
    let flags_of = |command: Command| -> BTreeSet<String> {
        command.get_arguments().filter_map(clap::Arg::get_long).map(str::to_owned).collect()
    };
    let named = |flags: &str| -> BTreeSet<String> { flags.split(' ').map(str::to_owned).collect() };
    let expected = BTreeMap::from([
        ("Common options", flags_of(Global::augment_args(Command::new("")))),
        ("Allowed payloads", flags_of(PayloadOptions::augment_args(Command::new("")))),
        ("Rules and limits", named("refresh-every max-staleness rounds rotate-every max-age grace warn uses rate")),
        ("Deletion", named("deletion-lock min-deletion-wait")),
        ("HPKE", named("hpke info info-hex aad aad-hex")),
    ]);
    let mut root = with_help();
    root.build();
    let mut seen = BTreeSet::new();
    for (path, leaf) in leaves(&root, "symbolon") {
        let mut headings: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for argument in leaf.get_arguments() {
            if let Some(heading) = argument.get_help_heading() {
                let name = argument.get_long().unwrap_or(argument.get_id().as_str());
                headings.entry(heading).or_default().insert(name.to_owned());
            }
        }
        for (heading, flags) in headings {
            assert_eq!(Some(&flags), expected.get(heading), "\"{heading}\" in {path}");
            seen.insert(heading.to_owned());
        }
    }
    assert_eq!(seen.len(), expected.len());
}
