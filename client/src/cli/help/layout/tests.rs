use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use clap::{Args as _, CommandFactory as _, FromArgMatches as _};

use super::*;
use crate::cli::common::context::Global;
use crate::cli::keys::payload::PayloadOptions;
use crate::cli::{Args, with_help};

/// The variables in examples, which stand for hexadecimal values.
const DIGESTS: [&str; 7] = ["$CHALLENGE", "$TPM1", "$TPM2", "$TPM3", "$DIGEST", "$CLUSTER_ID", "$CHECK_VALUE"];

/// Every command that needs no subcommand, by the words that invoke it.
fn runnable(command: &Command, path: &str) -> BTreeMap<String, Command> {
    let own = (!command.is_subcommand_required_set()).then(|| (path.to_owned(), command.clone()));
    let inner = command.get_subcommands().flat_map(|inner| runnable(inner, &format!("{path} {}", inner.get_name())));
    inner.chain(own).collect()
}

/// What a line that runs no command prints, on a terminal of 100 columns.
fn help_of(line: &str) -> String {
    with_help().term_width(100).try_get_matches_from(words(line)).unwrap_err().to_string()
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
    assert!(lines.contains(&"  status       Show one node's view of the members, leader and keys"), "{help}");
    assert_eq!(lines.iter().find(|line| line.len() > 80), None, "shorten the summary: this list is not wrapped");

    let root = Args::command();
    let mut listed: Vec<&str> = lines.iter().map(|line| line.split_whitespace().next().unwrap()).collect();
    let mut defined: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
    listed.sort_unstable();
    defined.sort_unstable();
    assert_eq!(listed, defined, "each command belongs in one of `GROUPS`");
}

#[test]
fn every_command_has_an_example_before_its_options_and_one_line_of_common_options() {
    let mut root = with_help().term_width(100);
    root.build();
    for (path, mut command) in runnable(&root, "symbolon") {
        let help = command.render_help().to_string();
        let (_, from_usage) = help.split_once("\n\nUsage: ").unwrap();
        let (_, after_usage) = from_usage.split_once("\n\n").unwrap();
        assert!(after_usage.starts_with("Examples:\n  # "), "add `{path}` to examples.txt: {help}");
        assert!(help.contains(&format!("\n\n{COMMON_OPTIONS}\n")) && !help.contains("\n\n\n"), "{path}: {help}");
        assert!(!help.contains("Common options:") && !help.contains("--endpoints <"), "{path}: {help}");
    }
}

#[test]
fn every_example_parses_and_runs_the_command_in_whose_help_it_is() {
    let root = Args::command();
    for (path, examples) in examples::by_command(&root) {
        for example in examples {
            let (comment, line) = example.split_once('\n').unwrap();
            assert!(comment.starts_with("# ") && example.lines().all(|line| line.len() <= 78), "{example}");
            let line = line.split(" >").next().unwrap().to_owned();
            let line = DIGESTS.iter().fold(line, |line, name| line.replace(name, &"ab".repeat(32)));
            let matches = root.clone().try_get_matches_from(words(&line));
            assert!(matches.is_ok(), "{line}: {}", matches.unwrap_err());
            let matches = matches.unwrap();
            assert!(Args::from_arg_matches(&matches).is_ok(), "{line}");

            let names = successors(matches.subcommand(), |(_, inner)| inner.subcommand());
            assert_eq!(names.fold("symbolon".to_owned(), |path, (name, _)| format!("{path} {name}")), path);
        }
    }
}

#[test]
fn the_help_of_key_create_has_every_flag_on_two_screens() {
    let help = help_of("symbolon key create --help");
    assert!(help.lines().count() <= 100, "{} lines: {help}", help.lines().count());
    assert_eq!(help, help_of("symbolon key create -h"));
    assert!(help.ends_with("\nMore about each option: see `symbolon help key create`\n"), "{help}");

    let mut root = with_help().term_width(1000);
    root.build();
    let create = runnable(&root, "symbolon").remove("symbolon key create").unwrap();
    let full = full_help(create.clone()).to_string();
    assert!(own_arguments(&create).count() > 40);
    for argument in own_arguments(&create) {
        assert!(help.contains(&format!("  {argument}  ")), "{argument}: {help}");
        let text = argument.get_long_help().or(argument.get_help()).unwrap().to_string();
        assert!(text.lines().all(|paragraph| full.contains(paragraph)), "{argument}: {full}");
    }
    assert!(full.contains(COMMON_OPTIONS) && !full.contains("--endpoints") && !full.contains("More about"), "{full}");
}

#[test]
fn compact_help_keeps_the_whole_description() {
    assert!(help_of("symbolon key refresh --help").contains("\n\nOld and new shares cannot be combined"));
    assert!(help_of("symbolon --help").contains("\n\nExit codes: "));
}

#[test]
fn the_common_options_are_in_the_overview_and_in_their_own_topic() {
    let topic = common_options_help(&with_help()).to_string();
    for help in [help_of("symbolon --help"), topic] {
        for option in Global::augment_args(Command::new("")).get_arguments() {
            assert!(help.contains(&format!(" --{}", option.get_long().unwrap())), "{}: {help}", option.get_id());
        }
        assert!(help.contains("SYMBOLON_GENESIS"), "{help}");
    }
}

/// The command line with its help is what reports wrong usage.
#[test]
fn hidden_options_are_still_parsed_and_suggested() {
    assert!(with_help().try_get_matches_from(words("symbolon key list --genesis g -o json")).is_ok());
    let error = help_of("symbolon key list --genesi g");
    assert!(error.contains("'--genesis'") && error.contains("try '--help'"), "{error}");
}

/// clap's `next_help_heading` also applies to whatever follows the struct that sets it.
#[test]
fn a_heading_lists_only_its_own_flags() {
    let flags_of = |command: Command| -> BTreeSet<String> {
        command.get_arguments().filter_map(clap::Arg::get_long).map(str::to_owned).collect()
    };
    let named = |flags: &str| -> BTreeSet<String> { flags.split(' ').map(str::to_owned).collect() };
    let expected = BTreeMap::from([
        ("Common options", &flags_of(Global::augment_args(Command::new(""))) | &named("help")),
        ("Allowed payloads", flags_of(PayloadOptions::augment_args(Command::new("")))),
        ("Rules and limits", named("refresh-every max-staleness rounds rotate-every max-age grace warn uses rate")),
        ("Deletion", named("deletion-lock min-deletion-wait")),
        ("HPKE", named("hpke info info-hex aad aad-hex")),
    ]);
    let mut root = with_help();
    root.build();
    let mut seen = BTreeSet::new();
    for (path, leaf) in runnable(&root, "symbolon") {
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
