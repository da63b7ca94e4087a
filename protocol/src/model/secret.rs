//! The names of secrets and of their versions.

use std::str::FromStr;

use crate::base::error::{ErrorCode, Refusal};
use crate::base::limits;
use crate::base::wire::WireError;

/// The path of a secret: segments separated by `/`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretPath(String);

impl SecretPath {
    /// Validates a path.
    ///
    /// # Errors
    /// [`WireError::Invalid`] if it is too long, starts with `-`, has a character that is not allowed, or has a segment
    /// that is empty, `.` or `..`.
    pub fn new(text: &str) -> Result<Self, WireError> {
        if text.len() <= limits::PATH_BYTES && !text.starts_with('-') && text.split('/').all(is_path_segment) {
            return Ok(Self(text.to_owned()));
        }
        Err(WireError::Invalid(
            "a secret's path (such as app/db-password: at most 255 of a-z A-Z 0-9 . _ - + @, with / between segments)",
        ))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether a text may stand between the slashes of a secret's path.
fn is_path_segment(segment: &str) -> bool {
    !matches!(segment, "" | "." | "..")
        && segment.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '+' | '@'))
}

impl_fmt!(Display for SecretPath, |this| "{}", this.0);
impl_fmt!(Debug for SecretPath, |this| "{:?}", this.0);
wire_newtype!(SecretPath, |text: String| Self::new(&text));

impl FromStr for SecretPath {
    type Err = WireError;
    fn from_str(text: &str) -> Result<Self, WireError> {
        Self::new(text)
    }
}

/// Identifies one version of one secret. An id is never reused, and a ciphertext decrypts only under its own id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretId {
    /// The path.
    pub path: SecretPath,
    /// Distinguishes the secret from deleted ones that had the same path.
    pub generation: u64,
    /// The version number, counted from 1.
    pub version: u32,
}
crate::wire_struct!(SecretId { path, generation, version });
impl_fmt!(Display for SecretId, |this| "version {} of secret `{}`", this.version, this.path);

/// Rules for writing a secret, or every secret of a mount. They apply to later writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretRules {
    /// The number of versions that are kept; by default [`limits::SECRET_VERSIONS`], which is also the maximum.
    pub max_versions: Option<u32>,
    /// Whether a write must name the version that it replaces.
    pub requires_check_and_set: bool,
    /// How long a version can be read after it was written, in milliseconds.
    pub lifetime_ms: Option<u64>,
}
crate::wire_struct!(SecretRules { max_versions, requires_check_and_set, lifetime_ms });

impl SecretRules {
    /// Combines the rules of a secret with those of its mount: the larger number of versions, and the shorter lifetime.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            max_versions: self.max_versions.max(other.max_versions),
            requires_check_and_set: self.requires_check_and_set || other.requires_check_and_set,
            lifetime_ms: self.lifetime_ms.into_iter().chain(other.lifetime_ms).min(),
        }
    }

    pub(crate) fn check(&self) -> Result<(), Refusal> {
        let problem = if self.max_versions.is_some_and(|kept| !(1..=limits::SECRET_VERSIONS).contains(&(kept as usize)))
        {
            format!("a secret keeps 1 to {} versions", limits::SECRET_VERSIONS)
        } else if self.lifetime_ms.is_some_and(|ms| !(1_000..=MAX_LIFETIME_MS).contains(&ms)) {
            "the lifetime of a secret's version is from a second to 100 years".to_owned()
        } else {
            return Ok(());
        };
        Err(Refusal::new(ErrorCode::InvalidArgument, problem))
    }

    /// The rules in words.
    pub(crate) fn describe(&self) -> String {
        let versions = self.max_versions.map_or(limits::SECRET_VERSIONS, |kept| kept as usize);
        let lifetime = self.lifetime_ms.map(|ms| format!(", each for {} s", ms / 1_000)).unwrap_or_default();
        let checked = if self.requires_check_and_set { ", check-and-set required" } else { "" };
        format!("keeps {versions} versions{lifetime}{checked}")
    }
}

const MAX_LIFETIME_MS: u64 = 100 * 366 * 24 * 3_600_000;
