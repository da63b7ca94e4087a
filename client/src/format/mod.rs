//! How public keys and signatures are written for, and read from, the rest of the world.
//!
//! The cluster speaks in plain Ed25519 values: 32 bytes of public key, 64 bytes of signature
//! (RFC 8032). This module turns them into the files that `openssl`, `ssh-keygen`, `git` and JOSE
//! libraries take, and back:
//!
//! * [`public`]: a public key as PEM, DER, an OpenSSH line, a JWK, raw bytes or hex;
//! * [`any`]: the same, and signatures, for keys of every suite;
//! * [`kem`]: the X25519 and X-Wing keys that HPKE and age encrypt to;
//! * [`sshsig`]: the signature file of `ssh-keygen -Y sign` and `git commit -S`;
//! * [`security_key`]: OpenSSH security keys, and what they sign;
//! * [`parse_signature`]: a signature file in any form read here, told apart by its contents.
//!
//! Nothing here does arithmetic on the curve: a parsed key has the right shape, and whether it is
//! a valid point is settled by whoever verifies with it. The parsers take a whole file, in any encoding
//! and line ending that editors save; a caller should refuse to load a large one.

// Not documented here: `x509` and `ssh_certificate` build certificates, and `private_key` reads keys to import.

pub mod any;
mod error;
pub mod kem;
pub(crate) mod private_key;
pub mod public;
pub mod security_key;
mod ssh;
#[doc(hidden)] // shared by the command line and the agent; its types are those of ssh-key
pub mod ssh_certificate;
pub mod sshsig;
#[doc(hidden)] // shared by the command line and the agent; its types are those of x509-cert
pub mod x509;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod testing;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
pub use error::FormatError;
pub use public::{PublicFormat, parse_public};
pub use security_key::SecurityKey;
pub use sshsig::Sshsig;
use symbolon_files::text;

/// Digits of 64 bytes in base64, with its padding.
const SIGNATURE_BASE64: usize = 88;
/// The length of 64 bytes in base64 without padding, as in a JWT.
const SIGNATURE_UNPADDED: usize = 86;
/// Digits of 64 bytes in hex.
const SIGNATURE_HEX: usize = 128;

/// The form a signature is written in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum SignatureFormat {
    /// The signature in base64, and a newline. ECDSA is in DER.
    Base64,
    /// The raw bytes of the signature. ECDSA is in DER.
    Raw,
    /// The armored file that `ssh-keygen -Y verify` and git read.
    Sshsig,
}

/// A signature as read from a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ParsedSignature {
    /// An Ed25519 signature over the message itself (it was raw, base64 or hex).
    Plain([u8; 64]),
    /// An SSHSIG file: the signature is over [`Sshsig::signed_data`], not over the message.
    Sshsig(Sshsig),
}

impl ParsedSignature {
    /// The 64 bytes of the Ed25519 signature, whatever it is over.
    #[must_use]
    pub fn bytes(&self) -> &[u8; 64] {
        match self {
            Self::Plain(signature) => signature,
            Self::Sshsig(sshsig) => &sshsig.signature,
        }
    }
}

/// Reads a signature, recognising its form: armored SSHSIG, 64 raw bytes, base64, base64url or hex.
///
/// White space around text and line breaks within it are allowed (`openssl base64` and `base64`
/// break the line). Bytes that are all printable ASCII are always taken for text, so that a
/// signature in text that was cut at 64 characters is refused rather than taken for a raw one; a
/// real raw signature looks like that with a probability under 2^-80.
///
/// # Errors
///
/// [`FormatError`] when the input is in none of these forms, or is in one but is not whole.
pub fn parse_signature(input: &[u8]) -> Result<ParsedSignature, FormatError> {
    if let Some(raw) = input.try_into().ok().filter(|_| !text::is_ascii_text(input)) {
        return Ok(ParsedSignature::Plain(raw));
    }
    let text = text::tidy(&text::decode(input).unwrap_or_default());
    if text.starts_with("-----BEGIN ") {
        return sshsig::decode(text).map(ParsedSignature::Sshsig);
    }
    signature_from_text(&text).map(ParsedSignature::Plain).ok_or(FormatError::UnknownSignature { length: input.len() })
}

fn signature_from_text(text: &str) -> Option<[u8; 64]> {
    let digits = text.replace('\n', "").replace('-', "+").replace('_', "/");
    let bytes = match digits.len() {
        SIGNATURE_BASE64 => STANDARD.decode(&digits).ok()?,
        SIGNATURE_UNPADDED => STANDARD_NO_PAD.decode(&digits).ok()?,
        SIGNATURE_HEX => hex::decode(&digits).ok()?,
        _ => return None,
    };
    bytes.try_into().ok()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    mod fuzz;

    use super::testing::{self, Scratch};
    use super::*;

    /// RFC 8032 section 7.1, test 1 (the message is empty).
    const RFC8032_TEST1: &str = "e5564300c360ac729086e2cc806e828a84877f1eb8e5d974d873e06522490155\
                                 5fb8821590a33bacc61e39701cf9b46bd25bf5f0595bbe24655141438e7a100b";

    fn rfc8032() -> [u8; 64] {
        testing::hex_array(RFC8032_TEST1)
    }

    #[test]
    fn raw_and_hex_are_recognised() {
        let expected = ParsedSignature::Plain(rfc8032());
        assert_eq!(parse_signature(&rfc8032()).unwrap(), expected);
        assert_eq!(parse_signature(RFC8032_TEST1.as_bytes()).unwrap(), expected);
        let upper = format!("{}\n", RFC8032_TEST1.to_uppercase());
        assert_eq!(parse_signature(upper.as_bytes()).unwrap(), expected);
        assert_eq!(expected.bytes(), &rfc8032());
    }

    #[test]
    fn base64_of_openssl_is_recognised() {
        let scratch = Scratch::new("base64");
        scratch.write("raw", &rfc8032());
        let ways: [&[&str]; 2] = [&["base64", "-A", "-in", "raw"], &["base64", "-in", "raw"]];
        for arguments in ways {
            let text = scratch.run("openssl", arguments, None);
            let expected = ParsedSignature::Plain(rfc8032());
            assert_eq!(parse_signature(&text).unwrap(), expected);
            assert_eq!(parse_signature(text.trim_ascii()).unwrap(), expected);
        }
    }

    #[test]
    fn sshsig_is_recognised() {
        let scratch = Scratch::new("recognise");
        scratch.ssh_key("key");
        scratch.write("message", b"a message");
        let sign = ["-Y", "sign", "-f", "key", "-n", "file", "message"];
        scratch.run("ssh-keygen", &sign, None);
        let file = scratch.read("message.sig");
        let decoded = sshsig::decode(&file).unwrap();
        assert_eq!(parse_signature(&file).unwrap(), ParsedSignature::Sshsig(decoded));
        testing::assert_prefixes_refused(file.trim_ascii(), parse_signature);
    }

    #[test]
    fn truncated_and_overlong_signatures_are_refused() {
        let base64 = STANDARD_NO_PAD.encode(rfc8032());
        for padding in ["=", "==A"] {
            assert!(parse_signature(format!("{base64}{padding}").as_bytes()).is_err());
        }
        let forms = [rfc8032().to_vec(), base64.into_bytes(), RFC8032_TEST1.into()];
        for form in forms {
            testing::assert_prefixes_refused(&form, parse_signature);
            let overlong = [form.as_slice(), b"A"].concat();
            assert!(parse_signature(&overlong).is_err());
        }
        // As long as base64, but without its padding it would be 66 bytes.
        let unpadded = "A".repeat(SIGNATURE_BASE64);
        assert!(parse_signature(unpadded.as_bytes()).is_err());
    }

    #[test]
    fn errors_say_what_to_do() {
        let unknown = parse_signature(b"nonsense").unwrap_err();
        assert_eq!(unknown, FormatError::UnknownSignature { length: 8 });
        assert!(unknown.to_string().contains("8 bytes"));
        assert!(unknown.to_string().contains("raw, in base64 or in hex"));
        assert!(unknown.to_string().contains("one of Ed25519 has 64 bytes"));
    }
}
