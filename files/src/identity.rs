//! Identity files: an Ed25519 private key in Symbolon's own format, OpenSSH's, or PKCS#8.

use std::io::{self, ErrorKind, IsTerminal as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::SigningKey;
use ed25519_dalek::pkcs8::DecodePrivateKey as _;
use ssh_key::Algorithm;
use zeroize::Zeroizing;

use crate::secret::{COMMITTING_IDENTITY_HEADER, IDENTITY_HEADER, SecretFile, is_private, show_path};
use crate::{escape, input, output, public_key, text};

/// The private key of RFC 8032.
pub type Seed = Zeroizing<[u8; 32]>;

/// How the seed in an identity file is expanded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// As RFC 8032 does.
    Plain,
    /// To a public key that commits to an ML-DSA key, as a strict cluster needs.
    Committing,
}

impl Kind {
    const fn header(self) -> &'static str {
        match self {
            Self::Plain => IDENTITY_HEADER,
            Self::Committing => COMMITTING_IDENTITY_HEADER,
        }
    }
}

/// Why an identity was not read.
#[derive(Debug)]
#[non_exhaustive]
pub struct Error {
    /// The cause, with the path.
    pub message: String,
    /// What to do about it, where the cause tells.
    pub hint: Option<String>,
    /// Whether the file is a valid identity whose only fault is that other users may read it.
    pub is_exposed: bool,
}

/// Writes a new identity that only its owner can read.
///
/// # Errors
/// As [`output::create_new`].
pub fn create(path: &Path, seed: &[u8; 32]) -> io::Result<()> {
    create_as(path, Kind::Plain, seed)
}

/// Like [`create`], for an identity of either kind.
///
/// # Errors
/// As [`output::create_new`].
pub fn create_as(path: &Path, kind: Kind, seed: &[u8; 32]) -> io::Result<()> {
    let digits = Zeroizing::new(hex::encode(seed));
    output::create_new(path, output::PRIVATE, Zeroizing::new([kind.header(), "\n", &digits, "\n"].concat()).as_bytes())
}

/// Reads a plain identity. The passphrase of an encrypted OpenSSH key is asked for if standard input or error is a terminal.
///
/// # Errors
/// When the file cannot be read, holds something else, or is open to other users.
pub fn read(path: &Path) -> Result<Seed, Error> {
    match read_any(path)? {
        (Kind::Plain, seed) => Ok(seed),
        (Kind::Committing, _) => {
            let message = format!("{} is not usable here: it is an identity for a strict cluster", show_path(path));
            Err(Error { message, hint: None, is_exposed: false })
        }
    }
}

/// Like [`read`], for an identity of either kind.
///
/// # Errors
/// As [`read`].
pub fn read_any(path: &Path) -> Result<(Kind, Seed), Error> {
    if let Err(missing) = SecretFile::new("cannot read the identity", path).existing() {
        return Err(Error { message: missing.to_string(), hint: None, is_exposed: false });
    }
    let shown = show_path(path);
    let unreadable =
        |error| Error { message: format!("cannot read the identity {shown}: {error}"), hint: None, is_exposed: false };
    let file = input::open(path).map_err(unreadable)?;
    let bytes = Zeroizing::new(input::read_open(&file, input::SMALL_BYTES).map_err(unreadable)?);
    let seed = parse_any(&bytes, || ask_passphrase(&shown)).map_err(|(found, hint)| Error {
        message: format!("{shown} is not a usable identity: {found}"),
        hint: Some(hint.to_owned()),
        is_exposed: false,
    })?;
    // After parsing: a file that is no private key needs no other mode.
    let mode = file.metadata().map_err(unreadable)?.mode() & 0o7777;
    if !is_private(path, mode) {
        let message = format!("others may read the identity {shown} (mode {mode:04o})");
        return Err(Error { message, hint: Some(format!("chmod 600 {}", escape::shell(path))), is_exposed: true });
    }
    Ok(seed)
}

/// Asks for the passphrase of a file at the terminal.
///
/// # Errors
/// [`ErrorKind::Unsupported`] unless standard input or error is a terminal.
pub fn ask_passphrase(file: &str) -> io::Result<String> {
    if !io::stdin().is_terminal() && !io::stderr().is_terminal() {
        return Err(ErrorKind::Unsupported.into());
    }
    rpassword::prompt_password(format!("Passphrase for {file}: "))
}

/// What a file is instead of an identity, and what to do.
type Problem = (&'static str, &'static str);

const CREATE: &str = "create one with `symbolon identity new`";
const NOT_ED25519: Problem = ("it is damaged, or not a plain Ed25519 key", CREATE);

fn parse_any(bytes: &[u8], passphrase: impl FnOnce() -> io::Result<String>) -> Result<(Kind, Seed), Problem> {
    let decoded = Zeroizing::new(text::decode_pem(bytes));
    match Zeroizing::new(text::tidy(&decoded)).strip_prefix(COMMITTING_IDENTITY_HEADER) {
        Some(digits) => Ok((Kind::Committing, parse_digits(digits)?)),
        None => Ok((Kind::Plain, parse(bytes, passphrase)?)),
    }
}

fn parse_digits(digits: &str) -> Result<Seed, Problem> {
    let mut seed = Seed::default();
    let decoded = hex::decode_to_slice(digits.trim(), seed.as_mut_slice());
    decoded.map(|()| seed).map_err(|_| ("64 hexadecimal digits must follow its first line", CREATE))
}

fn parse(bytes: &[u8], passphrase: impl FnOnce() -> io::Result<String>) -> Result<Seed, Problem> {
    if let Ok(key) = SigningKey::from_pkcs8_der(bytes) {
        return Ok(key.to_bytes().into());
    }
    let decoded = Zeroizing::new(text::decode_pem(bytes));
    let text = Zeroizing::new(text::tidy(&decoded));
    if let Some(digits) = text.strip_prefix(IDENTITY_HEADER) {
        return parse_digits(digits);
    }
    if let Some(block) = up_to_footer(&text, "OPENSSH PRIVATE KEY") {
        return parse_openssh(block, passphrase);
    }
    if let Some(block) = up_to_footer(&text, "PRIVATE KEY") {
        return SigningKey::from_pkcs8_pem(block).map(|key| key.to_bytes().into()).map_err(|_| NOT_ED25519);
    }
    Err(if text.contains("ENCRYPTED PRIVATE KEY") {
        ("it is encrypted PKCS#8", "decrypt a copy with `openssl pkey -in FILE -out COPY`")
    } else if text.contains("PRIVATE KEY") {
        NOT_ED25519
    } else if public_key::parse(bytes).is_ok() {
        ("it is a public key", "name the private half, usually the same file name without .pub")
    } else {
        ("a Symbolon identity or an OpenSSH or PKCS#8 Ed25519 private key is expected", CREATE)
    })
}

/// `openssl pkey -text` prints more after the PEM block.
fn up_to_footer<'a>(text: &'a str, label: &str) -> Option<&'a str> {
    let footer = format!("-----END {label}-----\n");
    text.get(..text.find(&footer)? + footer.len())
}

fn parse_openssh(block: &str, passphrase: impl FnOnce() -> io::Result<String>) -> Result<Seed, Problem> {
    // ssh-key reads PEM only at OpenSSH's own line width.
    let lines = block.lines().skip_while(|line| !line.starts_with("-----")).filter(|line| !line.starts_with("-----"));
    let digits = Zeroizing::new(lines.collect::<Vec<_>>().concat());
    let blob = Zeroizing::new(STANDARD.decode(&digits).unwrap_or_default());
    let unreadable =
        ("it is damaged, or not a standard Ed25519 key", "`ssh-keygen -p -f COPY` rewrites a key of another tool");
    let mut key = ssh_key::PrivateKey::from_bytes(&blob).map_err(|_| unreadable)?;
    match key.algorithm() {
        Algorithm::Ed25519 => {}
        Algorithm::SkEd25519 => {
            return Err(("it is a security key", "use it as --second-factor, with its .pub file beside it"));
        }
        _ => return Err(NOT_ED25519),
    }
    if key.is_encrypted() {
        let hint = "run this at a terminal, or remove the passphrase from a copy with `ssh-keygen -p -N '' -f COPY`";
        let passphrase = Zeroizing::new(passphrase().map_err(|_| ("it is encrypted with a passphrase", hint))?);
        key = key.decrypt(&passphrase).map_err(|_| ("the passphrase is wrong", "try again"))?;
    }
    Ok(key.key_data().ed25519().ok_or(NOT_ED25519)?.private.to_bytes().into())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn an_encrypted_openssh_key_opens_with_its_passphrase() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        let mut keygen = std::process::Command::new("ssh-keygen");
        assert!(keygen.args(["-qt", "ed25519", "-a1", "-N", "sesame", "-f"]).arg(&path).status().unwrap().success());
        let open = |passphrase: &str| parse(&std::fs::read(&path).unwrap(), || Ok(passphrase.to_owned()));
        let public = public_key::parse(&std::fs::read(path.with_extension("pub")).unwrap()).unwrap();
        assert_eq!(SigningKey::from_bytes(&open("sesame").unwrap()).verifying_key().to_bytes(), public);
        assert_eq!(open("barley").unwrap_err().0, "the passphrase is wrong");
    }

    /// Also in each encoding that editors save.
    #[test]
    fn fuzz_identity() {
        let text = format!("{IDENTITY_HEADER}\n{}\n", hex::encode([7; 32]));
        let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let pkcs8 = [&b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20"[..], &[7; 32]].concat();
        let openssh = ssh_key::PrivateKey::from(ssh_key::private::Ed25519Keypair::from_seed(&[7; 32]));
        let openssh = openssh.to_openssh(ssh_key::LineEnding::CRLF).unwrap().as_bytes().to_vec();
        symbolon_fuzz::run([text.into_bytes(), utf16, pkcs8, openssh], |bytes| {
            if let Ok(text) = text::decode(bytes) {
                assert!(!escape::line(&text).contains(char::is_control));
            }
            parse(bytes, || Err(ErrorKind::Unsupported.into())).is_ok()
        });
    }
}
