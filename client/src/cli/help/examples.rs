//! The examples in the help, from `examples.txt`.

use std::collections::BTreeMap;

use clap::Command;

/// Paragraphs of a comment and a command line. Each appears in the help of the command that it runs.
const TEXT: &str = include_str!("examples.txt");

/// The examples of each command, by the words that invoke it, such as `symbolon key create`.
pub(super) type Examples = BTreeMap<String, Vec<&'static str>>;

pub(super) fn by_command(root: &Command) -> Examples {
    let mut examples = Examples::new();
    for example in TEXT.trim_end().split("\n\n") {
        let line = example.lines().nth(1).unwrap_or_default();
        let mut command = root;
        let mut path = root.get_name().to_owned();
        for word in line.split(' ').skip(1) {
            let Some(inner) = command.find_subcommand(word) else { break };
            command = inner;
            path = format!("{path} {word}");
        }
        examples.entry(path).or_default().push(example);
    }
    examples
}
