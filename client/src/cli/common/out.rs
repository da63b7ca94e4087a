//! Everything that is printed: results on standard output, everything else on standard error.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use clap::ValueEnum;
use clap::builder::styling::AnsiColor;
use comfy_table::{ContentArrangement, Table, presets};
use serde::Serialize;
use symbolon_client::Error;
pub(crate) use symbolon_client::describe::names::{NAMED, first_of};
use symbolon_files::escape;
use symbolon_files::secret::{Missing, redact};
use symbolon_protocol::error::{ErrorCode, Refusal};

use super::json;

/// Form of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Style {
    /// Human-readable text
    Table,
    /// One JSON document on standard output; errors as JSON on standard error
    Json,
}

/// How a command ends when it does not end well.
#[derive(Debug)]
pub(crate) enum Stop {
    /// With an error that is told.
    Error(Box<Error>),
    /// Silently: whoever read the output has gone.
    Gone,
    /// With an exit code: what was printed says why.
    Told(u8),
}

impl Stop {
    /// Replaces the hint of an error with this code.
    pub(crate) fn with_hint_for(self, code: ErrorCode, hint: &str) -> Self {
        match self {
            Self::Error(error) if error.code() == code => error.with_hint(hint).into(),
            other => other,
        }
    }
}

impl Stop {
    /// A failed write to standard output.
    pub(crate) fn stdout(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::Gone,
            _ => Error::new(ErrorCode::LocalFile, format!("cannot write to standard output: {error}")).into(),
        }
    }

    /// With a hint of its own, where it has one.
    pub(crate) fn with_hint(self, hint: &str) -> Self {
        match self {
            Self::Error(error) => error.with_hint(hint).into(),
            other => other,
        }
    }
}

/// What commands return.
pub(crate) type Done<T = ()> = Result<T, Stop>;

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Error(Box::new(error))
    }
}

impl From<Missing> for Stop {
    fn from(missing: Missing) -> Self {
        Error::from(missing).into()
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Error::from(refusal).into()
    }
}

/// An error that only this program can make.
pub(crate) fn fail<T>(code: ErrorCode, message: impl Into<String>) -> Done<T> {
    Err(Error::new(code, message).into())
}

/// An argument that makes no sense.
pub(crate) fn usage<T>(message: impl Into<String>, hint: &str) -> Done<T> {
    Err(Error::new(ErrorCode::InvalidArgument, message).with_hint(hint).into())
}

/// The two streams.
#[derive(Debug)]
pub(crate) struct Out {
    style: Style,
    /// In JSON warnings wait for the end, so that an error is one document.
    warnings: Mutex<Vec<String>>,
    stdout_released: AtomicBool,
}

impl Out {
    pub(crate) fn new(style: Style) -> Self {
        Self { style, warnings: Mutex::default(), stdout_released: AtomicBool::new(false) }
    }

    /// Leaves standard output to an output file: results are printed on standard error from now on.
    pub(crate) fn release_stdout(&self) {
        self.stdout_released.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_json(&self) -> bool {
        self.style == Style::Json
    }

    /// Prints bytes as they are.
    pub(crate) fn raw(&self, bytes: &[u8]) -> Done {
        let stream: &mut dyn io::Write =
            if self.stdout_released.load(Ordering::Relaxed) { &mut io::stderr() } else { &mut io::stdout() };
        stream.write_all(bytes).and_then(|()| stream.flush()).map_err(|error| Stop::stdout(&error))
    }

    /// Prints one line, whatever the text holds.
    pub(crate) fn line(&self, text: &str) -> Done {
        self.raw(format!("{}\n", escape::line(text)).as_bytes())
    }

    /// Prints several lines. Untrusted parts that must stay on one line are escaped by the caller.
    pub(crate) fn block(&self, text: &str) -> Done {
        self.raw(format!("{}\n", escape::block(text)).as_bytes())
    }

    /// Like [`Self::block`], with the lines of a difference in colour.
    pub(crate) fn difference(&self, text: &str) -> Done {
        if !has_colour() {
            return self.block(text);
        }
        self.raw(String::from_iter(escape::block(text).lines().map(coloured)).as_bytes())
    }

    /// Prints a document. Only a terminal gets it escaped: signed events must keep their exact bytes.
    pub(crate) fn json(&self, document: &impl Serialize) -> Done {
        let mut text = if is_terminal() { escape::json(&to_json(document)) } else { to_json(document) };
        text.push('\n');
        self.raw(text.as_bytes())
    }

    /// Prints columns under their headings.
    pub(crate) fn table(&self, headings: &[&str], rows: Vec<Vec<String>>) -> Done {
        let mut table = Table::new();
        table.load_preset(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        table.set_header(headings.iter().copied());
        for row in rows {
            table.add_row(row.iter().map(|cell| escape::line(cell)).collect::<Vec<_>>());
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        self.block(&table.trim_fmt())
    }

    /// Says something beside the result; only to people.
    pub(crate) fn note(&self, text: &str) {
        if !self.is_json() {
            say(&escape::line(text));
        }
    }

    /// Says what a person must do for the command to go on.
    pub(crate) fn prompt(&self, text: &str) {
        if self.is_json() { self.warn_now(text) } else { self.note(text) }
    }

    /// Says what somebody should know, though the command goes on.
    pub(crate) fn warn(&self, text: &str) {
        if self.is_json() {
            self.waiting().push(text.to_owned());
        } else {
            say(&format!("warning: {}", escape::line(text)));
        }
    }

    /// Prints a warning at once, for a command that runs until it is stopped.
    pub(crate) fn warn_now(&self, text: &str) {
        self.warn(text);
        say_warnings(std::mem::take(&mut *self.waiting()));
    }

    fn waiting(&self) -> std::sync::MutexGuard<'_, Vec<String>> {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells how the command ended, and gives the exit code for it.
    pub(crate) fn finish(&self, stop: Option<Stop>) -> ExitCode {
        let warnings = std::mem::take(&mut *self.waiting());
        match stop {
            None => {
                say_warnings(warnings);
                ExitCode::SUCCESS
            }
            Some(Stop::Told(exit)) => {
                say_warnings(warnings);
                ExitCode::from(exit)
            }
            Some(Stop::Gone) => ExitCode::FAILURE,
            Some(Stop::Error(error)) => {
                if self.is_json() {
                    say(&escape::json(&to_json(&json::ErrorDocument::new(&error, warnings))));
                } else {
                    let [message, hint] = [error.message(), error.hint()].map(|text| escape::line(&redact(text)));
                    say(&format!("error: {message}\nhint: {hint}"));
                }
                ExitCode::from(error.code().row().exit)
            }
        }
    }
}

/// Whether a person looks at standard output.
pub(crate) fn is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Follows the conventions of `NO_COLOR` and `CLICOLOR_FORCE`.
fn has_colour() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    !is_set("NO_COLOR") && (is_set("CLICOLOR_FORCE") || (is_terminal() && !is_dumb))
}

/// A line with its end, in the colour of its mark.
fn coloured(line: &str) -> String {
    let colour = match line.get(..2) {
        Some("+ ") => AnsiColor::Green,
        Some("- ") => AnsiColor::Red,
        Some("~ ") => AnsiColor::Yellow,
        _ => return format!("{line}\n"),
    };
    let style = colour.on_default();
    format!("{style}{line}{style:#}\n")
}

/// A line on standard error; nobody is left to tell when that fails.
fn say(text: &str) {
    let mut stderr = io::stderr().lock();
    let _ = writeln!(stderr, "{}", redact(text));
}

/// Warnings that waited for the end, beside a document.
fn say_warnings(warnings: Vec<String>) {
    for warning in warnings {
        say(&escape::json(&to_json(&BTreeMap::from([("warning", warning)]))));
    }
}

fn to_json(document: &impl Serialize) -> String {
    // Documents are structs of texts, numbers and lists: serialisation cannot fail.
    serde_json::to_string(document).unwrap_or_default()
}
