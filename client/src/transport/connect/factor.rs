//! A client's second credential, which co-signs its requests: a key file that is kept apart from the identity, or an
//! OpenSSH security key that a person touches.

use std::fmt;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use symbolon_files::input;
use symbolon_files::secret::SecretFile;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::ClusterId;
use symbolon_protocol::identity::{Identity, PublicKey, Signature};
use symbolon_protocol::request::{
    CredentialKind, NAMESPACE, RequestSignature, SignedRequest, Touch, application_digest,
};
use zeroize::Zeroizing;

use crate::base::error::Error;
use crate::base::keyfile;
use crate::format::security_key::Touched;
use crate::format::sshsig::HashAlgorithm;
use crate::format::{SecurityKey, parse_public};

const TOOL: &str = "ssh-keygen";

/// A second credential that co-signs a client's requests.
pub enum SecondFactor {
    /// A key file in the same format as an identity.
    File(Identity),
    /// A security key, used through `ssh-keygen`.
    SecurityKey {
        /// The security key's public key.
        key: SecurityKey,
        /// The file to pass to `ssh-keygen`: the private key file, or the public one if an SSH agent holds the key.
        path: PathBuf,
    },
}

impl fmt::Debug for SecondFactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(identity) => write!(f, "File({})", identity.public()),
            Self::SecurityKey { path, .. } => write!(f, "SecurityKey({})", path.display()),
        }
    }
}

impl SecondFactor {
    /// Reads a key file as [`keyfile::load`] does, or the file of an OpenSSH security key: `id_ed25519_sk`, or
    /// `id_ed25519_sk.pub` if an SSH agent holds the key.
    ///
    /// # Errors
    /// `local_file` when the file cannot be read or holds something else.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let start = read_key(SecretFile::new("cannot read the second factor", path).existing()?)?;
        if SecurityKey::is_line(&start) {
            let private = path.with_extension("");
            let is_there = path.extension().is_some_and(|extension| extension == "pub") && private.is_file();
            return Self::security_key(path, &start, if is_there { private } else { path.to_owned() });
        }
        let public = keyfile::public_path(path);
        if start.starts_with(b"-----BEGIN OPENSSH")
            && let Some(line) = read_key(&public).ok().filter(|line| SecurityKey::is_line(line))
        {
            return Self::security_key(&public, &line, path.to_owned());
        }
        keyfile::load(path).map(Self::File)
    }

    fn security_key(public: &Path, line: &[u8], path: PathBuf) -> Result<Self, Error> {
        let key = SecurityKey::parse(line).map_err(|error| {
            let message = format!("{} is not a security key: {error}", public.display());
            Error::new(ErrorCode::LocalFile, message).with_hint("make one with `ssh-keygen -t ed25519-sk`")
        })?;
        Ok(Self::SecurityKey { key, path })
    }

    /// Whether each signature needs an action by a person, and may therefore be slow.
    pub(crate) fn is_interactive(&self) -> bool {
        matches!(self, Self::SecurityKey { .. })
    }

    /// Signs a request. With a security key, this blocks until the key is touched.
    pub(crate) fn sign(&self, cluster: &ClusterId, request: &SignedRequest) -> Result<RequestSignature, Error> {
        match self {
            Self::File(identity) => Ok(RequestSignature::confirm(identity, cluster, &request.body.0)),
            Self::SecurityKey { key, path } => {
                let armored = touch(path, &request.digest().to_string())?;
                signature_of(key, &armored).map_err(|why| {
                    Error::new(
                        ErrorCode::LocalFile,
                        format!("{TOOL} with {} gave no usable signature: {why}", path.display()),
                    )
                })
            }
        }
    }
}

/// Runs `ssh-keygen` to sign a text with a security key. `ssh-keygen` prompts for the touch.
fn touch(path: &Path, text: &str) -> Result<Vec<u8>, Error> {
    let failed = |why: String| {
        let hint =
            "check that OpenSSH is installed, the security key is plugged in and `ssh-keygen -Y sign` works with it";
        Error::new(ErrorCode::LocalFile, format!("cannot sign with the second factor {}: {why}", path.display()))
            .with_hint(hint)
    };
    let mut command = Command::new(TOOL);
    command.args(["-q", "-Y", "sign", "-n", NAMESPACE, "-f"]).arg(path).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(|error| failed(format!("{TOOL} does not start: {error}")))?;
    // If the tool exited before reading its input, its exit status says why.
    let _ = child.stdin.take().map(|mut pipe| pipe.write_all(text.as_bytes()));
    let output = child.wait_with_output().map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(failed(format!("{TOOL} ended with {}", output.status)))
    }
}

/// Converts an armoured SSH signature by `key` into a request signature.
fn signature_of(key: &SecurityKey, armored: &[u8]) -> Result<RequestSignature, String> {
    let touched = Touched::decode(armored).map_err(|error| error.to_string())?;
    if touched.key != *key || touched.namespace != NAMESPACE || touched.hash_algorithm != HashAlgorithm::Sha512 {
        return Err("it has the wrong key, namespace or hash algorithm".to_owned());
    }
    let signer = PublicKey::from_bytes(&key.public).map_err(|error| error.to_string())?;
    let flags = touched.flags;
    let counter = touched.counter;
    let touch = Touch { application: application_digest(&key.application), flags, counter };
    Ok(RequestSignature::touched(signer, touch, Signature::from_bytes(touched.signature)))
}

fn read_key(path: &Path) -> Result<Zeroizing<Vec<u8>>, Error> {
    input::read(path, input::SMALL_BYTES).map(Zeroizing::new).map_err(|error| {
        let error = Error::file("read the second factor", path, &error);
        error.with_hint("name a key file or the file of an OpenSSH security key with --second-factor")
    })
}

/// Parses a second credential for registration: any public key, or the `.pub` line of a security key.
///
/// # Errors
/// `invalid_argument` if the text is neither.
pub fn parse_credential(text: &[u8]) -> Result<(PublicKey, CredentialKind), Error> {
    let wrong = |why: String| {
        let hint = "give 64 hexadecimal digits, or the path of a public key: for a security key its .pub file";
        Error::new(ErrorCode::InvalidArgument, format!("this is not a public key: {why}")).with_hint(hint)
    };
    let (public, kind) = if SecurityKey::is_line(text) {
        let key = SecurityKey::parse(text).map_err(|error| wrong(error.to_string()))?;
        (key.public, CredentialKind::SecurityKey { application: key.application })
    } else {
        (parse_public(text).map_err(|error| wrong(error.to_string()))?, CredentialKind::File)
    };
    Ok((PublicKey::from_bytes(&public).map_err(|error| wrong(error.to_string()))?, kind))
}
