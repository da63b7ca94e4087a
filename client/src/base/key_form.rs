//! Names the form of a key file that a reader could not use, so that nobody looks for a wrong passphrase or text encoding.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ssh_encoding::Decode as _;
use symbolon_files::escape::excerpt;
use symbolon_files::text;
use symbolon_protocol::error::ErrorCode;
use zeroize::Zeroizing;

use crate::base::error::Error;

pub(crate) const OPENSSH_MAGIC: &[u8] = b"openssh-key-v1\0";
const OPENSSH_CIPHERS: &str = "none aes128-cbc aes192-cbc aes256-cbc aes128-ctr aes192-ctr aes256-ctr \
                               aes128-gcm@openssh.com aes256-gcm@openssh.com chacha20-poly1305@openssh.com";
/// The DER that starts the object identifiers of the encryption schemes of PKCS#5 and of PKCS#12.
const SCHEMES: [&[u8]; 2] =
    [b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x05", b"\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01"];
/// How base64 begins that encodes PEM, or a key in DER.
const BASE64_STARTS: [&str; 5] = ["LS0tLS1CRUdJTi", "MI", "MH", "MC4CAQ", "MEECAQ"];

fn unsupported(what: &str, hint: &str) -> Error {
    Error::new(ErrorCode::Unsupported, format!("it is {what}")).with_hint(hint)
}

/// Whether DER begins like an `EncryptedPrivateKeyInfo`, whatever its cipher.
pub(crate) fn is_encrypted_pkcs8(der: &[u8]) -> bool {
    let starts_with = |scheme: &[u8]| der.windows(scheme.len()).take(10).any(|window| window == scheme);
    der.first() == Some(&0x30) && SCHEMES.into_iter().any(starts_with)
}

/// The error for the decoded block of an OpenSSH key, if its cipher is not supported.
pub(crate) fn openssh_cipher(block: &[u8]) -> Option<Error> {
    let cipher = String::decode(&mut block.strip_prefix(OPENSSH_MAGIC)?).ok()?;
    let what = format!("encrypted with {}, which is not supported", excerpt(&cipher));
    let is_supported = OPENSSH_CIPHERS.split_whitespace().any(|known| known == cipher);
    (!is_supported).then(|| unsupported(&what, "rewrite a copy: ssh-keygen -p -Z aes256-ctr -f COPY"))
}

/// The error for a form that no command reads.
pub(crate) fn foreign(file: &[u8]) -> Option<Error> {
    let text = Zeroizing::new(text::decode_pem(file));
    let digits = Zeroizing::new(String::from_iter(text.split_whitespace()));
    let is_base64 = STANDARD.decode(&digits).map(Zeroizing::new).is_ok();
    let (what, command) = match file {
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => {
            ("a PKCS#12 file", "openssl pkcs12 -in FILE -nocerts -out COPY")
        }
        [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => (
            "a Java key store",
            "keytool -importkeystore -srckeystore FILE -destkeystore P12; openssl pkcs12 -in P12 -nocerts -out COPY",
        ),
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => ("text in UTF-32", "iconv -f UTF-32 -t UTF-8 FILE >COPY"),
        [0x1f, 0x8b, ..] => ("compressed with gzip", "gunzip <FILE >COPY"),
        _ if file.starts_with(b"Salted__") => {
            ("encrypted with `openssl enc`", "openssl enc -d -CIPHER -in FILE -out COPY")
        }
        _ if file.starts_with(b"age-encryption.org/") || text.contains("BEGIN AGE ENCRYPTED FILE") => {
            ("encrypted with age", "age -d -o COPY FILE")
        }
        _ if text.contains("BEGIN PGP PRIVATE KEY BLOCK") => {
            return Some(unsupported("an OpenPGP key", "export the key as PKCS#8 with another tool, or use a new one"));
        }
        _ if text.trim_start().starts_with("PuTTY-User-Key-File") => {
            ("a PuTTY file", "puttygen FILE -O private-openssh -o COPY")
        }
        _ if text.contains("BEGIN SSH2 ENCRYPTED PRIVATE KEY") => ("an ssh.com file", "ssh-keygen -i -f FILE >COPY"),
        _ if is_base64 && BASE64_STARTS.iter().any(|start| digits.starts_with(start)) => {
            ("base64 without PEM's BEGIN and END lines", "base64 -d FILE >COPY")
        }
        _ => {
            let blocks = pem::parse_many(&*Zeroizing::new(text::tidy(&text))).ok()?;
            return blocks.into_iter().find_map(|block| openssh_cipher(&Zeroizing::new(block.into_contents())));
        }
    };
    Some(unsupported(what, &format!("convert a copy: {command}")))
}

/// Says what a key file is, if its container, encoding or encryption is why a reader of plain keys refused it.
///
/// The message begins with "it is", and the hint says how to convert the file.
#[must_use]
pub fn unsupported_form(file: &[u8]) -> Option<Error> {
    const DECRYPT: &str = "decrypt a copy with `openssl pkey -in FILE -out COPY`";
    let text = Zeroizing::new(text::decode_pem(file));
    if is_encrypted_pkcs8(file) || text.contains("BEGIN ENCRYPTED PRIVATE KEY") {
        Some(unsupported("encrypted PKCS#8", DECRYPT))
    } else if text.contains("DEK-Info:") {
        Some(unsupported("encrypted PEM", DECRYPT))
    } else {
        foreign(file)
    }
}
