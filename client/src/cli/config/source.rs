//! Reads a configuration file and the files that it names, and finds the line that a problem is about.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use symbolon_client::Error;
use symbolon_files::secret::show_path;
use symbolon_files::{config, escape, input};
use symbolon_protocol::error::{Detail, ErrorCode, Refusal};
use toml::de::DeTable;

use super::file::{EDITION, File};
use crate::cli::backup::custodian::{PublicFile, load_public};
use crate::cli::common::files;
use crate::cli::common::out::{Done, Stop};

/// The size limit of the file, in bytes.
const FILE_BYTES: usize = 32 << 20;

/// A table or field of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Place(Vec<String>);

/// What is wrong at a place.
#[derive(Debug)]
pub(super) struct Problem {
    pub(super) place: Place,
    pub(super) message: String,
}

pub(super) type Checked<T> = Result<T, Problem>;

impl Place {
    pub(super) fn of(field: &str) -> Self {
        Self(vec![field.to_owned()])
    }

    pub(super) fn at(&self, field: impl Display) -> Self {
        Self(self.0.iter().cloned().chain([field.to_string()]).collect())
    }

    pub(super) fn problem(&self, message: impl Display) -> Problem {
        Problem { place: self.clone(), message: message.to_string() }
    }

    pub(super) fn refuse<T>(&self, message: impl Display) -> Checked<T> {
        Err(self.problem(message))
    }

    pub(super) fn check<T>(&self, result: Result<T, impl Display>) -> Checked<T> {
        result.map_err(|error| self.problem(error))
    }

    /// Like [`Place::check`], without the code that a refusal displays.
    pub(super) fn admit<T>(&self, result: Result<T, Refusal>) -> Checked<T> {
        result.map_err(|refusal| self.problem(refusal.message))
    }

    /// Like [`Place::check`], for a check of the command line.
    pub(super) fn finish<T>(&self, result: Done<T>) -> Checked<T> {
        result.map_err(|stop| match stop {
            Stop::Error(error) => self.problem(error.message()),
            Stop::Gone | Stop::Told(_) => self.problem("it cannot be used"),
        })
    }

    /// Parses a field of this table, if it is stated.
    pub(super) fn parse<T, E: Display>(
        &self,
        field: &str,
        text: Option<&String>,
        parser: impl Fn(&str) -> Result<T, E>,
    ) -> Checked<Option<T>> {
        text.map(|text| self.at(field).check(parser(text))).transpose()
    }

    /// Parses each item of a list in this table.
    pub(super) fn parse_all<T, E: Display, C: FromIterator<T>>(
        &self,
        field: &str,
        texts: &[String],
        parser: impl Fn(&str) -> Result<T, E>,
    ) -> Checked<C> {
        let place = self.at(field);
        let item = |text: &String| parser(text).map_err(|error| format!("{:?}: {error}", escape::excerpt(text)));
        texts.iter().map(|text| place.check(item(text))).collect()
    }

    /// The line of the innermost part of this place that the text has.
    fn line_in(&self, text: &str) -> Option<usize> {
        let document = DeTable::parse(text).ok()?;
        let mut table = Some(document.get_ref());
        let mut offset = None;
        for field in &self.0 {
            let Some((key, value)) = table.into_iter().flatten().find(|(key, _)| key.get_ref() == field) else { break };
            offset = Some(key.span().start);
            table = value.get_ref().as_table();
        }
        Some(text.get(..offset?)?.matches('\n').count() + 1)
    }
}

/// A file with the content of the files that it names.
#[derive(Debug)]
pub(super) struct Stated {
    /// Every policy has its `text`.
    pub(super) file: File,
    /// The public files of custodians, by the name in the file.
    pub(super) custodians: BTreeMap<String, PublicFile>,
}

/// The usual remedy for a message of the TOML parser.
fn syntax_hint(message: &str) -> &'static str {
    if message.contains("duplicate key") {
        "an earlier line already has this table or field: merge the two"
    } else if message.contains("unquoted key") {
        r#"quote a name that has a dot or a slash: [keys."shop/orders"]"#
    } else {
        "`symbolon config schema` describes every field; `edition`, `cluster`, `tenants` and `prune_needs_plan` go above the first table"
    }
}

/// The tables whose keys are names. `*` stands for any name.
const WITH_NAMES: [&str; 10] = [
    "clients",
    "groups",
    "policies",
    "login_roles",
    "classes",
    "mounts",
    "keys",
    "custodians.members",
    "login_roles.*.claims",
    "keys.*.tags",
];

/// The tables at a path of [`WITH_NAMES`].
fn tables_at<'a>(root: &'a DeTable<'a>, path: &str) -> Vec<&'a DeTable<'a>> {
    path.split('.').fold(vec![root], |tables, part| {
        let entries = tables.into_iter().flatten().filter(|(key, _)| part == "*" || key.get_ref() == part);
        entries.filter_map(|(_, value)| value.get_ref().as_table()).collect()
    })
}

/// The remedy if the parser has stumbled over a dot that follows a name, and so took the rest for a field.
fn quoting_hint(text: &str, message: &str) -> Option<String> {
    let line = message.strip_prefix("line ")?.split([',', ':']).next()?.parse::<usize>().ok()?;
    let document = DeTable::parse(text).ok()?;
    let tables = WITH_NAMES.into_iter().flat_map(|path| tables_at(document.get_ref(), path));
    let mut fields = tables.flatten().flat_map(|(name, value)| {
        value.get_ref().as_table().into_iter().flatten().map(move |(field, _)| (name.get_ref(), field))
    });
    let (name, rest) = fields.find(|(_, field)| {
        let before = text.get(..field.span().start).unwrap_or_default();
        let is_blamed =
            message.contains(&format!("unknown field `{}`", field.get_ref())) || message.contains("type: map");
        is_blamed && before.ends_with('.') && before.matches('\n').count() + 1 == line
    })?;
    let quoted = escape::excerpt(&format!("{name}.{}", rest.get_ref()));
    Some(format!(r#"quote a name that has a dot, such as "{quoted}"; `symbolon config schema` describes every field"#))
}

/// The text of a file, and where it is from.
pub(super) struct Source {
    path: PathBuf,
    text: String,
}

impl Source {
    pub(super) fn read(path: &Path) -> Done<Self> {
        let text = input::read_text(path, FILE_BYTES).map_err(files::refused(ErrorCode::InvalidArgument, path))?;
        Ok(Self::new(path, text))
    }

    pub(super) fn new(path: &Path, text: String) -> Self {
        Self { path: path.to_owned(), text }
    }

    pub(super) fn parse(&self) -> Done<Stated> {
        let file = config::parse_toml(&self.text).map_err(|error| {
            let message = error.to_string();
            let hint = quoting_hint(&self.text, &message).unwrap_or_else(|| syntax_hint(&message).to_owned());
            files::refused(ErrorCode::InvalidArgument, &self.path)(error).with_hint(&hint)
        })?;
        self.with_named_files(file).map_err(|problem| self.locate(problem))
    }

    fn with_named_files(&self, mut file: File) -> Checked<Stated> {
        if file.edition != EDITION {
            return Place::of("edition").refuse(format!("this release knows edition {EDITION}"));
        }
        let beside = |name: &str| self.path.parent().unwrap_or(Path::new("")).join(name);
        for (name, policy) in &mut file.policies {
            let place = Place::of("policies").at(name);
            match (policy.file.take(), policy.text.is_some()) {
                (None, true) => {}
                (Some(path), false) => {
                    let path = beside(&path);
                    let text = input::read_text(&path, input::SMALL_BYTES);
                    policy.text =
                        Some(place.at("file").check(text.map_err(|error| Error::file("read", &path, &error)))?);
                }
                _ => return place.refuse("a policy needs exactly one of `text` and `file`"),
            }
        }
        let mut custodians = BTreeMap::new();
        for (name, member) in file.custodians.iter().flat_map(|custodians| &custodians.members) {
            if let Some(path) = &member.file {
                let place = Place::of("custodians").at("members").at(name);
                custodians.insert(name.clone(), place.finish(load_public(&beside(path)))?);
            }
        }
        Ok(Stated { file, custodians })
    }

    /// The error for a problem, with its file and line.
    pub(super) fn locate(&self, Problem { place, message }: Problem) -> Stop {
        let line = place.line_in(&self.text);
        let line_text = line.map(|line| format!(", line {line}")).unwrap_or_default();
        let field = escape::excerpt(&place.0.join("."));
        let message = format!("{}{line_text}, `{field}`: {message}", show_path(&self.path));
        let mut refusal = Refusal::new(ErrorCode::InvalidArgument, message);
        if let Some(line) = line.and_then(|line| u64::try_from(line).ok()) {
            refusal = refusal.with("line", Detail::Number(line));
        }
        Error::from(refusal).with_hint("nothing was changed; `symbolon config schema` describes every field").into()
    }
}
