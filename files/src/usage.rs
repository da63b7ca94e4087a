//! What the argument parser prints: help, and errors that repeat what was typed.

use std::any::TypeId;
use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};

use crate::escape::excerpt;
use crate::secret::SecretFile;

/// Where an error holds what was typed.
const REPEATED: [ContextKind; 3] = [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand];

/// Options that name a secret's file, and that the client library has released as plain paths.
const RELEASED_AS_PATHS: [&str; 2] = ["identity", "second-factor"];

/// A help template that shows these example lines before the options.
#[must_use]
pub fn with_example(lines: &[&str]) -> String {
    format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\nExample:\n  {}\n\n{{all-args}}", lines.join("\n  "))
}

/// Makes an error about this process's arguments safe to print: what it repeats is escaped and cut, or left out if it may be a secret.
#[must_use]
pub fn safe_error(mut error: clap::Error, program: &Command) -> clap::Error {
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    if let Some(reason) = reason_to_hide(&error, program, &words) {
        // In these errors that is the option as the program defines it, and not what was typed.
        let names_option = matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::ValueValidation);
        let option = error.get(ContextKind::InvalidArg).filter(|_| names_option).map(|option| format!(": {option}"));
        let message =
            format!("{}{} (value hidden in case it is a secret: {reason})\n", error.kind(), option.unwrap_or_default());
        return clap::Error::raw(error.kind(), message);
    }
    for kind in REPEATED {
        if let Some(ContextValue::String(given)) = error.get(kind)
            && excerpt(given) != *given
        {
            error.insert(kind, ContextValue::String(excerpt(given)));
            error.remove(ContextKind::Suggested);
        }
    }
    error
}

fn reason_to_hide(error: &clap::Error, program: &Command, words: &[OsString]) -> Option<String> {
    let repeated = |kind| error.get(kind).map(ContextValue::to_string).unwrap_or_default();
    let is_stray_word = match error.kind() {
        ErrorKind::UnknownArgument => !repeated(ContextKind::InvalidArg).starts_with('-'),
        ErrorKind::TooManyValues => true,
        ErrorKind::InvalidSubcommand => false,
        ErrorKind::InvalidValue | ErrorKind::ValueValidation if !repeated(ContextKind::InvalidValue).is_empty() => {
            false
        }
        _ => return None,
    };
    let mut command = program;
    let mut secret_options: Vec<&Arg> = program.get_arguments().filter(|option| names_secret(option)).collect();
    for (index, word) in words.iter().enumerate() {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            secret_options.extend(command.get_arguments().filter(|option| names_secret(option)));
        }
        let word = word.to_string_lossy();
        let Some(flag) = word.strip_prefix("--") else { continue };
        let (long, value) = match flag.split_once('=') {
            Some((long, value)) => (long, Some(value.into())),
            None => (flag, words.get(index + 1).cloned()),
        };
        // A secret that starts with a dash, or has blanks and no quotes, spills into other arguments.
        if secret_options.iter().any(|option| option.get_long() == Some(long))
            && value.is_some_and(|value| SecretFile::new(long, value).existing().is_err())
        {
            return Some(format!("--{long} names no file"));
        }
    }
    // As in `--passphrase SECRET`, or a token without its `--token-file`.
    (is_stray_word && secret_options.iter().any(|option| !option.is_global_set()))
        .then(|| "this command reads secrets from files, as --help shows".to_owned())
}

fn names_secret(option: &Arg) -> bool {
    option.get_value_parser().type_id() == TypeId::of::<SecretFile>()
        || option.get_long().is_some_and(|long| RELEASED_AS_PATHS.contains(&long))
}
