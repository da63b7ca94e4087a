//! The type of every option, variable and configuration field that names a secret's file.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{escape, is_stdio};

/// The path of a file that holds a secret.
///
/// People pass the secret itself by mistake, and nothing tells a passphrase from a file's name. So the value is shown only if
/// such a file exists. It has no `AsRef<Path>`: [`SecretFile::existing`] gives a path that messages may repeat.
#[derive(Clone)]
pub struct SecretFile {
    /// What errors call it, such as `--token-file`.
    setting: String,
    path: PathBuf,
}

impl SecretFile {
    /// `setting` is the option or field that gave the path.
    pub fn new(setting: impl Into<String>, path: impl Into<PathBuf>) -> Self {
        Self { setting: setting.into(), path: path.into() }
    }

    /// Names a field that was read from a configuration file, and makes its path relative to that file's directory.
    pub fn locate(&mut self, setting: impl Into<String>, directory: &Path) {
        *self = Self::new(setting, directory.join(&self.path));
    }

    /// The path, if something has that name or it is `-`.
    ///
    /// # Errors
    /// [`Missing`], which does not hold the value.
    pub fn existing(&self) -> Result<&Path, Missing> {
        if is_stdio(&self.path) {
            return Ok(&self.path);
        }
        match self.path.symlink_metadata() {
            Ok(_) => Ok(&self.path),
            Err(cause) => Err(Missing { setting: self.setting.clone(), directory: self.directory(), cause }),
        }
    }

    /// The unchecked value, to create the file or to compare paths. It must not reach a message.
    #[must_use]
    pub fn expose(&self) -> &Path {
        &self.path
    }

    /// The longest start of the value that is a directory, and so no secret.
    fn directory(&self) -> Option<String> {
        let directory = self.path.ancestors().find(|part| part.file_name().is_some() && part.is_dir())?;
        Some(escape::line(&directory.to_string_lossy()))
    }
}

impl fmt::Display for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.existing() {
            Ok(path) => f.write_str(&escape::line(&path.to_string_lossy())),
            Err(Missing { directory: Some(directory), .. }) => write!(f, "{directory}/(no such file; value hidden)"),
            Err(_) => f.write_str("(no such file; value hidden)"),
        }
    }
}

impl fmt::Debug for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretFile({self})")
    }
}

impl PartialEq for SecretFile {
    fn eq(&self, other: &Self) -> bool {
        self.path == other.path
    }
}

impl Eq for SecretFile {}

impl Serialize for SecretFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.path.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SecretFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Serde's own error repeats a value of another type, such as a PIN without quotes.
        let path = PathBuf::deserialize(deserializer)
            .map_err(|_| serde::de::Error::custom("the path of a file is expected, in quotes (value hidden)"))?;
        Ok(Self::new("a secret's file", path))
    }
}

#[cfg(feature = "clap")]
mod parser {
    use std::ffi::OsStr;

    use clap::builder::{PathBufValueParser, TypedValueParser, ValueParserFactory};
    use clap::{Arg, Command};

    use super::SecretFile;

    /// Refuses only an empty value, because clap repeats a value that its parser refuses.
    #[derive(Debug, Clone, Copy)]
    pub struct Parser;

    impl TypedValueParser for Parser {
        type Value = SecretFile;

        fn parse_ref(
            &self,
            command: &Command,
            argument: Option<&Arg>,
            value: &OsStr,
        ) -> Result<SecretFile, clap::Error> {
            let path = PathBufValueParser::new().parse_ref(command, argument, value)?;
            let setting =
                argument.and_then(Arg::get_long).map_or_else(|| "FILE".to_owned(), |long| format!("--{long}"));
            Ok(SecretFile::new(setting, path))
        }
    }

    impl ValueParserFactory for SecretFile {
        type Parser = Parser;

        fn value_parser() -> Parser {
            Parser
        }
    }
}

/// A [`SecretFile`] names no file.
#[derive(Debug)]
pub struct Missing {
    setting: String,
    directory: Option<String>,
    cause: io::Error,
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self.cause.kind() {
            // A token is often too long for a file's name.
            ErrorKind::NotFound | ErrorKind::InvalidFilename | ErrorKind::InvalidInput => "no such file".to_owned(),
            _ => self.cause.to_string(),
        };
        let place = self.directory.as_ref().map(|directory| format!(" under {directory}")).unwrap_or_default();
        let setting = &self.setting;
        write!(f, "{setting}: {cause}{place} (value hidden in case it is the secret: the path of a file is expected)")
    }
}

impl std::error::Error for Missing {}

impl From<Missing> for String {
    fn from(missing: Missing) -> Self {
        missing.to_string()
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_shown_only_if_it_names_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let shown = directory.path().display().to_string();
        for secret in ["hunter2", "a.hunter2-_", "hunter2/x", "/hunter2", "hunter2\0", &"hunter2".repeat(1000)] {
            let mut file = SecretFile::new("--token-file", secret);
            for setting in ["--token-file", "token_file"] {
                let missing = file.existing().unwrap_err();
                assert!(missing.to_string().starts_with(&format!("{setting}: no such file")), "{missing}");
                let all = format!("{file} {file:?} {missing} {missing:?}");
                assert!(!all.contains("hunter2"), "{all}");
                file.locate("token_file", directory.path());
            }
        }
        let file = SecretFile::new("--token-file", directory.path().join("token"));
        assert_eq!(file.to_string(), format!("{shown}/(no such file; value hidden)"));
        std::fs::write(file.expose(), "").unwrap();
        assert_eq!(file.to_string(), format!("{shown}/token"));
        assert_eq!(SecretFile::new("--token-file", "-").existing().unwrap(), Path::new("-"));
    }
}
