//! Local input and output shared by Symbolon's programs.
//!
//! - [`input`] reads files within a size limit, and [`text`] decodes them as people save them.
//! - [`config`], [`identity`] and [`public_key`] read the formats that several programs take.
//! - [`output`] writes files atomically, and never over an input or a private key.
//! - [`escape`] makes untrusted text safe to print, and [`secret`] keeps secrets out of messages.
//! - `account` lets a setup command under `sudo` write as a service's user.

#[cfg(feature = "account")]
pub mod account;
pub mod config;
pub mod escape;
pub mod identity;
pub mod input;
pub mod output;
pub mod public_key;
pub mod secret;
pub mod text;
#[cfg(feature = "clap")]
pub mod usage;

use std::path::Path;

/// Whether a path is `-`, which stands for standard input or output.
#[must_use]
pub fn is_stdio(path: &Path) -> bool {
    path.as_os_str() == "-"
}
