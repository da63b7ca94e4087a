//! The layout of the help: commands grouped by task, examples before options, and the common options in one place.
//!
//! `--help` is compact: it shows the first paragraph of each option. `symbolon help COMMAND` and the manual page show all.

use clap::builder::styling::Styles;
use clap::builder::{PossibleValue, StyledStr};
use clap::{Arg, ArgAction, Command};

use super::examples::{self, Examples};

/// Every top-level command under its heading, in the order of `symbolon --help`.
const GROUPS: &[(&str, &[&str])] = &[
    ("Getting started commands", &["connect", "identity", "profile"]),
    ("Everyday commands", &["status", "key", "sign", "verify", "encrypt", "decrypt", "secret"]),
    ("Certificate and token commands", &["ssh-cert", "x509", "jwt", "attest"]),
    ("Data protection commands", &["datakey", "rewrap", "age", "derive", "mac"]),
    ("Access commands", &["client", "group", "policy", "approval"]),
    ("Login and tenant commands", &["login", "login-role", "session", "tenant", "owner", "move-in"]),
    ("Key administration commands", &["class", "ceremony", "operation", "catalog"]),
    ("Backup commands", &["custodian", "backup", "restore"]),
    ("Cluster commands", &["config", "doctor", "member", "cluster", "blame", "bench"]),
    ("Audit and monitoring commands", &["audit", "events", "monitor", "report", "request", "revocations"]),
    ("Help commands", &["help", "completions", "man"]),
];

/// Stands for the common options in the help of each command.
const COMMON_OPTIONS: &str = "Common options (--profile, -o json and others): see `symbolon help options`";

/// Adds the full help to the command line, which parses exactly as before.
pub(crate) fn lay_out(root: Command) -> Command {
    let examples = examples::by_command(&root);
    let help = Arg::new("help").short('h').long("help").action(ArgAction::HelpShort).help("Print help");
    let root = root.disable_help_flag(true).arg(help.global(true).help_heading("Common options"));
    let common = common_options(&root);
    let root = root.mut_subcommands(|command| hiding(with_examples(command, "symbolon", &examples), &common));
    grouped(with_description(root))
}

/// Undoes the hiding of the common options, for the manual pages.
pub(super) fn with_common_options(root: Command) -> Command {
    let show = |option: Arg| if option.is_global_set() { option.hide(false) } else { option };
    root.mut_subcommands(|command| command.mut_args(show))
}

/// The text of `symbolon help options`.
pub(super) fn common_options_help(root: &Command) -> StyledStr {
    let options = Command::new("symbolon").disable_help_flag(true).args(common_options(root));
    options.help_template("{all-args}").render_help()
}

/// The text of `symbolon help COMMAND`, for a command that is built.
pub(super) fn full_help(mut command: Command) -> StyledStr {
    if !has_details(&command) {
        return command.render_help();
    }
    let template = template(&command);
    command.help_template(template).render_long_help()
}

fn common_options(root: &Command) -> Vec<Arg> {
    root.get_arguments().filter(|option| option.is_global_set()).cloned().collect()
}

/// Gives a command hidden copies of the common options. clap then passes these down, in place of the root's.
fn hiding(command: Command, common: &[Arg]) -> Command {
    let is_inherited = |option: &&Arg| command.get_arguments().all(|own| own.get_id() != option.get_id());
    let hidden: Vec<Arg> = common.iter().filter(is_inherited).map(|option| option.clone().hide(true)).collect();
    command.args(hidden)
}

/// Puts the whole description where compact help shows it: `{about}` would be its first paragraph only.
fn with_description(command: Command) -> Command {
    let description = command.get_long_about().or(command.get_about()).cloned().unwrap_or_default();
    command.before_help(description)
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
        "{{before-help}}{{usage-heading}} {{usage}}\n{commands}\n\n{header}Options:{header:#}\n{{options}}\n\n\
         See `symbolon COMMAND --help` for a command's examples and options."
    );
    root.help_template(template).mut_subcommands(|command| {
        let position = names().position(|name| *name == command.get_name());
        command.display_order(position.unwrap_or(usize::MAX))
    })
}

/// Lays out the help of `command` and of its subcommands. `parent` is the words that precede its name.
fn with_examples(mut command: Command, parent: &str, examples: &Examples) -> Command {
    let path = format!("{parent} {}", command.get_name());
    if let Some(own) = examples.get(&path) {
        let header = *Styles::default().get_header();
        let indented: Vec<String> = own.iter().map(|example| format!("  {}", example.replace('\n', "\n  "))).collect();
        command = command.after_help(format!("{header}Examples:{header:#}\n{}", indented.join("\n\n")));
    }
    let mut template = template(&command);
    if has_details(&command) {
        template += &format!("\nMore about each option: see `{}`", path.replacen(' ', " help ", 1));
    }
    with_description(command).help_template(template).mut_subcommands(|inner| with_examples(inner, &path, examples))
}

/// The description, the usage, the examples and then the options.
fn template(command: &Command) -> String {
    let has_lists = command.has_subcommands() || own_arguments(command).next().is_some();
    let lists = if has_lists { "{all-args}\n\n" } else { "" };
    format!("{{before-help}}{{usage-heading}} {{usage}}{{after-help}}\n\n{lists}{COMMON_OPTIONS}")
}

/// Whether compact help leaves something out.
fn has_details(command: &Command) -> bool {
    let is_described = |value: &PossibleValue| value.get_help().is_some();
    own_arguments(command)
        .any(|argument| argument.get_long_help().is_some() || argument.get_possible_values().iter().any(is_described))
}

fn own_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| !argument.is_global_set() && !argument.is_hide_set())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests;
