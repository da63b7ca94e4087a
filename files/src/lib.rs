//! Local input and output shared by Symbolon's programs.
//!
//! - [`output`] writes files atomically, and never over an input or a private key.
//! - [`secret`] keeps secrets that were passed in place of a path out of messages.

pub mod output;
pub mod secret;

use std::path::Path;

/// Whether a path is `-`, which stands for standard input or output.
#[must_use]
pub fn is_stdio(path: &Path) -> bool {
    path.as_os_str() == "-"
}
