//! The layout of the help: commands grouped by task, and examples.

use clap::Command;
use clap::builder::StyledStr;
use clap::builder::styling::Styles;

/// Every top-level command under its heading, in the order of `symbolon --help`. The everyday commands come first.
const GROUPS: &[(&str, &[&str])] = &[
    ("Everyday commands", &["status", "key", "sign", "verify", "encrypt", "decrypt", "secret"]),
    ("Certificate and token commands", &["ssh-cert", "x509", "jwt", "attest"]),
    ("Data protection commands", &["datakey", "rewrap", "age", "derive", "mac"]),
    ("Access commands", &["identity", "profile", "client", "group", "policy", "approval"]),
    ("Login and tenant commands", &["login", "login-role", "session", "tenant"]),
    ("Key administration commands", &["class", "ceremony", "operation", "catalog"]),
    ("Backup commands", &["custodian", "backup", "restore"]),
    ("Cluster commands", &["doctor", "member", "cluster", "blame", "bench"]),
    ("Audit and monitoring commands", &["audit", "events", "monitor", "report", "request", "revocations"]),
    ("Help commands", &["help", "completions", "man"]),
];

/// Paragraphs of a comment and a command line. Each appears in the help of the command that it runs.
const EXAMPLES: &str = include_str!("examples.txt");

/// Adds the full help to the command line, which parses exactly as before.
pub(crate) fn lay_out(root: Command) -> Command {
    with_examples(grouped(root), "symbolon")
}

/// Replaces clap's single list of commands with one list per group. The manual page follows the same order.
fn grouped(root: Command) -> Command {
    let styles = Styles::default();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let names = || GROUPS.iter().flat_map(|(_, names)| names.iter());
    let width = names().map(|name| name.len()).max().unwrap_or_default();
    let mut lines = Vec::new();
    for (heading, names) in GROUPS {
        lines.push(format!("\n{header}{heading}:{header:#}"));
        for name in *names {
            let about = root.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
            lines.push(format!("  {literal}{name:width$}{literal:#}  {about}"));
        }
    }
    let commands = lines.join("\n");
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{commands}\n\n{header}Options:{header:#}\n{{options}}\n\n\
         See `symbolon help COMMAND` for a command's options and examples."
    );
    root.help_template(template).mut_subcommands(|command| {
        let position = names().position(|name| *name == command.get_name());
        command.display_order(position.unwrap_or(usize::MAX))
    })
}

/// Appends the examples to the help of `command`, which is invoked as `path`, or to that of its subcommands.
fn with_examples(command: Command, path: &str) -> Command {
    if command.has_subcommands() {
        return command.mut_subcommands(|inner| {
            let path = format!("{path} {}", inner.get_name());
            with_examples(inner, &path)
        });
    }
    let runs_it = |line: &str| line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let examples: Vec<String> = EXAMPLES
        .split("\n\n")
        .filter(|example| example.lines().any(runs_it))
        .map(|example| format!("  {}", example.trim_end().replace('\n', "\n  ")))
        .collect();
    if examples.is_empty() {
        return command;
    }
    let header = *Styles::default().get_header();
    command.after_help(StyledStr::from(format!("{header}Examples:{header:#}\n{}", examples.join("\n\n"))))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
