//! The file of a client's identity: a line that says what it is, and the 32-byte seed of an Ed25519 key in hexadecimal.
//!
//! ```text
//! symbolon-identity-v1
//! 9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60
//! ```
//!
//! Only its owner may read it: it is made with mode 0600, and refused when others can read it. Beside it stands a file with
//! the public key, which is for everybody. [`load`] also reads OpenSSH and PKCS#8 Ed25519 private keys.
//! The file of an identity for a strict cluster begins with `symbolon-identity-v2`.

use std::ffi::OsString;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use symbolon_files::secret::{IDENTITY_HEADER, is_secret, show_path};
use symbolon_files::{input, is_stdio, output, public_key};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::Identity;
use symbolon_protocol::internal::strict::{CommittingKey, opening_text};
use symbolon_rpc::identity_file;
use zeroize::Zeroizing;

use crate::base::directories::config_file;
use crate::base::error::Error;
pub use crate::base::key_form::unsupported_form;

/// The first line of an identity file.
pub const HEAD: &str = IDENTITY_HEADER;

/// Writes a new file for an identity and one for its public key ([`public_path`]); neither may exist.
///
/// # Errors
/// `local_file` when either exists or cannot be written.
pub fn create(path: &Path, identity: &Identity) -> Result<(), Error> {
    if is_secret(path) || is_stdio(path) {
        return Err(Error::file("create", path, &io::ErrorKind::InvalidFilename.into()));
    }
    let public = public_path(path);
    if public.try_exists().map_err(|error| Error::file("look at", &public, &error))? {
        return Err(not_created(&public, &io::ErrorKind::AlreadyExists.into()));
    }
    if let Some(directory) = path.parent().filter(|d| !d.as_os_str().is_empty()) {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        made.map_err(|error| Error::file("make the directory", directory, &error))?;
    }
    identity_file::create(path, identity).map_err(|error| not_created(path, &error))?;
    let text = public_lines(identity).join("\n") + "\n";
    output::create_new(&public, 0o644, text.as_bytes()).map_err(|error| not_created(&public, &error))
}

/// The lines of a public key file: the key, and the opening of a committing identity.
#[doc(hidden)]
#[must_use]
pub fn public_lines(identity: &Identity) -> Vec<String> {
    let opening =
        CommittingKey::of(identity).map(|key| format!("{} {}", public_key::OPENING, opening_text(key.opening())));
    std::iter::once(identity.public().to_string()).chain(opening).collect()
}

/// The file with the public key of the identity in `path`: its name with `.pub` appended.
#[must_use]
pub fn public_path(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".pub");
    name.into()
}

fn not_created(path: &Path, error: &io::Error) -> Error {
    if error.kind() != io::ErrorKind::AlreadyExists {
        return Error::file("create", path, error);
    }
    let message = format!("{} exists: nothing was created", path.display());
    Error::new(ErrorCode::LocalFile, message).with_hint("choose another path with --file")
}

/// Reads an identity. The passphrase of an encrypted OpenSSH key is asked for if standard input or error is a terminal.
///
/// # Errors
/// `local_file` when the file cannot be read, can be read by others, or holds something else.
pub fn load(path: &Path) -> Result<Identity, Error> {
    const HINT: &str =
        "name your identity with --identity, SYMBOLON_IDENTITY or a profile, or create one: `symbolon identity new`";
    // Nobody typed the default path, so it is no secret.
    if config_file("identity").is_ok_and(|default| default == path)
        && let Err(error) = path.metadata()
    {
        return Err(Error::file("read the identity", path, &error).with_hint(HINT));
    }
    identity_file::read(path).map_err(|error| {
        explain_form(path).unwrap_or_else(|| {
            Error::new(ErrorCode::LocalFile, error.message).with_hint(error.hint.as_deref().unwrap_or(HINT))
        })
    })
}

/// The error for an identity's file that could not be loaded, if [`unsupported_form`] knows why.
#[must_use]
pub fn explain_form(path: &Path) -> Option<Error> {
    // A pipe cannot be read again.
    let bytes = path.is_file().then(|| input::read(path, input::SMALL_BYTES))?.ok().map(Zeroizing::new)?;
    let form = unsupported_form(&bytes)?;
    let message = format!("{} is not a usable identity: {}", show_path(path), form.message());
    Some(Error::new(ErrorCode::LocalFile, message).with_hint(form.hint()))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// RFC 8032 section 7.1, test 1.
    const SEED: &str = "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60";
    const PUBLIC: &str = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";

    fn identity() -> Identity {
        let mut seed = [0; 32];
        hex::decode_to_slice(SEED, &mut seed).unwrap();
        Identity::from_seed(&seed)
    }

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn a_file_is_for_its_owner_and_comes_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("new/identity");
        create(&path, &identity()).unwrap();
        assert_eq!(mode(&path), 0o600);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("{HEAD}\n{SEED}\n"));
        assert_eq!(std::fs::read_to_string(public_path(&path)).unwrap(), format!("{PUBLIC}\n"));
        assert_eq!(load(&path).unwrap().public().to_string(), PUBLIC);
        assert_eq!(create(&path, &identity()).unwrap_err().code(), ErrorCode::LocalFile);
        std::fs::remove_file(public_path(&path)).unwrap();
        let error = create(&path, &Identity::from_seed(&[1; 32])).unwrap_err();
        assert!(error.message().contains("exists"), "{error}");
        assert_eq!(load(&path).unwrap().public().to_string(), PUBLIC);
    }

    #[test]
    fn a_file_that_others_can_read_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("identity");
        create(&path, &identity()).unwrap();
        for open in [0o640, 0o604, 0o644, 0o620] {
            std::fs::set_permissions(&path, Permissions::from_mode(open)).unwrap();
            let error = load(&path).unwrap_err();
            assert_eq!(error.code(), ErrorCode::LocalFile);
            assert!(error.hint().starts_with("chmod 600 "), "{}", error.hint());
        }
    }

    #[test]
    fn something_else_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let parse = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            load(file.path()).ok()
        };
        assert!(parse(format!("{HEAD}\n\n{SEED}\n").as_bytes()).is_some(), "as nodes read theirs");
        let whole = format!("{HEAD}\n{SEED}\n");
        assert!(parse(whole.as_bytes()).is_some() && parse(whole.trim_end().as_bytes()).is_some());
        for text in [
            "",
            HEAD,
            SEED,
            &format!("{HEAD}\n{SEED}\n{SEED}\n"),
            &format!("{HEAD}\n{SEED}00\n"),
            &format!("{HEAD}\n{}\n", SEED.replace('9', "g")),
            &format!("symbolon-identity-v3\n{SEED}\n"),
            &format!("{HEAD}\n{SEED}{}", " ".repeat(symbolon_files::input::SMALL_BYTES)),
        ] {
            assert!(parse(text.as_bytes()).is_none(), "{text}");
        }
    }
}
