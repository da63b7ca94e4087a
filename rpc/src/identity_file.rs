//! Identities in their files, which say whether an identity commits to an ML-DSA key.

use std::io;
use std::path::Path;

use symbolon_files::identity::{self, Kind};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::strict::Strictness;

/// Writes a new file that only its owner can read.
///
/// # Errors
/// When the file exists or cannot be written.
pub fn create(path: &Path, identity: &Identity) -> io::Result<()> {
    let kind = match Strictness::of_identity(identity) {
        Strictness::Off => Kind::Plain,
        Strictness::Strict => Kind::Committing,
    };
    identity::create_as(path, kind, identity.expose_seed())
}

/// Reads an identity of either kind.
///
/// # Errors
/// When the file cannot be read, holds something else, or is open to other users.
pub fn read(path: &Path) -> Result<Identity, identity::Error> {
    let (kind, seed) = identity::read_any(path)?;
    Ok(Strictness::from_flag(kind == Kind::Committing).identity(&seed))
}
