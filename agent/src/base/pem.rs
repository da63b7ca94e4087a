//! The one reader of PEM in requests. It reads every block, and its errors repeat nothing but a block's label.

use pem::{EncodeConfig, LineEnding, Pem};
use serde_json::Value;
use symbolon_files::secret::IDENTITY_MARK;
use symbolon_files::text::tidy;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode as _, Tag, Tagged as _};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// Comments out a block.
const COMMENT: char = '#';
/// The shortest run of base64 that counts as encoded data. An Ed25519 private key takes 64 characters.
const ENCODED_CHARS: usize = 60;
/// SHA-256 in hexadecimal.
const FINGERPRINT_CHARS: usize = 64;
const FINGERPRINT_LABELS: [&str; 3] = ["fingerprint", "sha256", "sha-256"];
/// The longest label that an error repeats.
const LABEL_BYTES: usize = 32;

/// What each text form of a private key contains, whether it is encrypted or not.
const PRIVATE_MARKS: [&str; 8] = [
    // PKCS#8, PKCS#1, SEC1 and OpenSSH.
    "PRIVATE KEY-----",
    // OpenPGP.
    "PRIVATE KEY BLOCK-----",
    "SECRET KEY BLOCK-----",
    // ssh.com.
    "PRIVATE KEY ----",
    "PuTTY-User-Key-File-",
    // `openssl pkey -text`.
    "Private-Key:",
    "AGE-SECRET-KEY-",
    IDENTITY_MARK,
];

/// What a text in PEM is to hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// One or more.
    Certificates,
    /// Exactly one, which may come in a certificate.
    PublicKey,
    /// Exactly one.
    Request,
}

impl Content {
    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Certificates => "certificates in PEM",
            Self::PublicKey => "one public key or certificate in PEM",
            Self::Request => "one CERTIFICATE REQUEST in PEM",
        }
    }

    fn takes(self, label: &str) -> bool {
        match self {
            Self::Certificates => label.ends_with("CERTIFICATE"),
            Self::PublicKey => label.ends_with("PUBLIC KEY") || label == "CERTIFICATE",
            Self::Request => label.ends_with("CERTIFICATE REQUEST"),
        }
    }
}

/// Whether a text has a private key anywhere in it.
fn has_private_key(text: &str) -> bool {
    PRIVATE_MARKS.iter().any(|mark| text.contains(mark)) || (text.contains(r#""kty""#) && text.contains(r#""d""#))
}

/// Whether any text in a value has a private key.
pub(crate) fn holds_private_key(value: &Value) -> bool {
    match value {
        Value::String(text) => has_private_key(text),
        Value::Array(items) => items.iter().any(holds_private_key),
        Value::Object(fields) => fields.iter().any(|(name, value)| has_private_key(name) || holds_private_key(value)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

/// The types of the members of a DER sequence.
fn shape(block: &Pem) -> Vec<Tag> {
    Vec::<AnyRef<'_>>::from_der(block.contents()).unwrap_or_default().iter().map(AnyRef::tag).collect()
}

/// Whether it is built like a public key or a signed document, whatever its label says. No form of a private key is.
fn is_public(block: &Pem) -> bool {
    block.headers().iter().next().is_none()
        && matches!(shape(block)[..], [Tag::Sequence, Tag::BitString] | [Tag::Sequence, Tag::Sequence, Tag::BitString])
}

/// Whether a line has a run of base64 characters that may be a key. A raw key looks like a fingerprint, so that needs its label.
fn has_encoded_data(line: &str) -> bool {
    let is_labelled = FINGERPRINT_LABELS.iter().any(|label| line.to_ascii_lowercase().contains(label));
    line.split(|c: char| !c.is_ascii_alphanumeric() && !"+/".contains(c)).any(|run| {
        let is_digest = run.len() == FINGERPRINT_CHARS && run.bytes().all(|byte| byte.is_ascii_hexdigit());
        run.len() >= ENCODED_CHARS && !(is_digest && is_labelled) && run.bytes().any(|byte| byte.is_ascii_alphabetic())
    })
}

/// Comments may stand between blocks. Base64 or UTF-16 there may be a private key.
fn check_comment(text: &str) -> Result<(), String> {
    if text.contains(|c: char| c.is_ascii_control() && !c.is_whitespace()) {
        return Err("has control characters, as text in UTF-16 does".to_owned());
    }
    if text.contains(END) || text.lines().any(has_encoded_data) {
        return Err("has encoded data without a BEGIN line".to_owned());
    }
    Ok(())
}

/// A block in its text.
struct Part {
    block: Pem,
    is_commented_out: bool,
    /// What stands between it and the next one.
    comment: String,
}

impl Part {
    /// Takes the texts on both sides of a [`BEGIN`].
    fn parse((before, text): (&str, &str)) -> Result<Self, String> {
        let end = text.split_once(END).and_then(|(_, end)| end.split_once(DASHES));
        let (_, comment) = end.ok_or("is cut short: a block has no END line")?;
        let is_commented_out = before.trim_end_matches([' ', '\t']).ends_with(COMMENT);
        let text = if is_commented_out { &text.replace(COMMENT, "") } else { text };
        let block = pem::parse(format!("{BEGIN}{text}")).map_err(|_| "has a damaged PEM block")?;
        Ok(Self { block, is_commented_out, comment: comment.to_owned() })
    }

    fn all(text: &str) -> impl Iterator<Item = Result<Self, String>> {
        text.split(BEGIN).zip(text.split(BEGIN).skip(1)).map(Self::parse)
    }
}

/// The blocks that are not commented out, if the text has only public ones and comments.
fn public_parts(text: &str) -> Result<Vec<Part>, String> {
    if has_private_key(text) {
        return Err("holds a private key".to_owned());
    }
    let text = tidy(text);
    check_comment(text.split(BEGIN).next().unwrap_or_default())?;
    let mut parts = Vec::new();
    for (part, number) in Part::all(&text).zip(1_usize..) {
        let part = part?;
        check_comment(&part.comment)?;
        if shape(&part.block).first() == Some(&Tag::ObjectIdentifier) {
            return Err("is PKCS#7: convert it with `openssl pkcs7 -print_certs`".to_owned());
        }
        if !is_public(&part.block) {
            return Err(format!(
                "has a block, number {number}, that is not a certificate, request or public key in DER"
            ));
        }
        parts.extend(Some(part).filter(|part| !part.is_commented_out));
    }
    Ok(parts)
}

/// The blocks of a request's text. An error continues a sentence that begins with the parameter's name.
pub(crate) fn read(text: &str, content: Content) -> Result<Vec<Pem>, String> {
    let blocks = Vec::from_iter(public_parts(text)?.into_iter().map(|part| part.block));
    let is_shown = |label: &&str| {
        label.len() <= LABEL_BYTES && label.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == ' ')
    };
    let found = match blocks.iter().map(Pem::tag).find(|label| !content.takes(label)) {
        Some(label) => format!("a block of {}", Some(label).filter(is_shown).unwrap_or("another kind")),
        None if blocks.is_empty() => "no PEM block".to_owned(),
        None if blocks.len() > 1 && content != Content::Certificates => format!("{} blocks", blocks.len()),
        None => return Ok(blocks),
    };
    Err(format!("takes {}, and has {found}", content.describe()))
}

/// The public blocks of a stored text. Release 0.4.0 stored texts that [`read`] refuses, and they stay usable.
pub(crate) fn stored_blocks(text: &str) -> Vec<Pem> {
    let text = tidy(text);
    Part::all(&text).flatten().filter(|part| !part.is_commented_out).map(|part| part.block).filter(is_public).collect()
}

/// Cuts each PEM text in stored settings down to its public blocks if it has more. Returns whether one had.
pub(crate) fn withhold_private_keys(settings: &mut Value) -> bool {
    let withhold_all = |values: &mut dyn Iterator<Item = &mut Value>| {
        values.map(withhold_private_keys).filter(|is_withheld| *is_withheld).count() > 0
    };
    match settings {
        Value::String(text) if text.contains(BEGIN) && public_parts(text).is_err() => {
            *text = pem::encode_many_config(&stored_blocks(text), EncodeConfig::new().set_line_ending(LineEnding::LF));
            true
        }
        Value::Array(items) => withhold_all(&mut items.iter_mut()),
        Value::Object(fields) => withhold_all(&mut fields.values_mut()),
        _ => false,
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
pub(crate) mod tests {
    use rcgen::{CertificateParams, KeyPair, PublicKeyData as _};
    use serde_json::json;

    use super::*;

    /// A new block of that content.
    pub(crate) fn sample(content: Content) -> String {
        let key = KeyPair::generate().unwrap();
        let names = CertificateParams::new(["localhost".to_owned()]).unwrap();
        match content {
            Content::Certificates => names.self_signed(&key).unwrap().pem(),
            Content::PublicKey => pem::encode(&Pem::new("PUBLIC KEY", key.subject_public_key_info())),
            Content::Request => names.serialize_request(&key).unwrap().pem().unwrap(),
        }
    }

    fn commented_out(text: &str) -> String {
        text.lines().flat_map(|line| ["# ", line, "\n"]).collect()
    }

    /// A line of a private key, and texts that contain it.
    pub(crate) fn private_keys() -> (String, Vec<String>) {
        let key = KeyPair::generate().unwrap().serialize_pem();
        let line = key.lines().nth(1).unwrap().to_owned();
        let labels = ["RSA PRIVATE KEY", "ENCRYPTED PRIVATE KEY", "OPENSSH PRIVATE KEY", "PGP PRIVATE KEY BLOCK"];
        let wrong_labels = ["CERTIFICATE", "PUBLIC KEY", "CERTIFICATE REQUEST"];
        let mut texts = Vec::from_iter(labels.iter().chain(&wrong_labels).map(|own| key.replace("PRIVATE KEY", own)));
        texts.extend([
            key.replace('\n', r"\n"),
            key.split_once(END).unwrap().0.to_owned(),
            format!("{line}\n"),
            format!("CI_KEY={line}\n"),
            format!("client-key-data: {} # {line}\n", crate::base::fields::base64(&key)),
            key.chars().flat_map(|c| [c, '\0']).collect(),
            commented_out(&key),
            commented_out(&key.replace("PRIVATE KEY", "CERTIFICATE")),
            format!("---- BEGIN SSH2 ENCRYPTED PRIVATE KEY ---- {line}"),
            format!("PuTTY-User-Key-File-3: ssh-ed25519 {line}"),
            format!("Private-Key: (256 bit) {line}"),
            format!("AGE-SECRET-KEY-1{line}"),
            format!("symbolon-identity-v2\n{line}"),
            format!(r#"{{"kty": "EC", "d" : "{line}"}}"#),
            sample(Content::Certificates).replacen('\n', &format!("\nComment: {line}\n\n"), 1),
            key,
        ]);
        (line, texts)
    }

    #[test]
    fn comments_indentation_and_line_ends_change_nothing() {
        let text = sample(Content::Certificates) + &sample(Content::Certificates);
        let expected = read(&text, Content::Certificates).unwrap();
        assert_eq!(expected.len(), 2);
        for other in [
            format!("\u{feff}{}", text.replace('\n', " \r\n")),
            text.replace('\n', "\n    "),
            text.replace('\n', " "),
            format!(
                "# SHA256: {}\nsubject=/C=US/ST=California/L=Berkeley/O=Example/OU=Engineering/CN=Root\n{text}",
                "0a".repeat(32)
            ),
            commented_out(&sample(Content::Certificates)) + &text + &commented_out(&sample(Content::Certificates)),
            text.replace(BEGIN, &format!("Zürich's CA, 2024\n{}\n{BEGIN}", "=".repeat(70))),
        ] {
            assert_eq!(read(&other, Content::Certificates).unwrap(), expected, "{other}");
            assert_eq!(stored_blocks(&other), expected, "{other}");
            assert!(!withhold_private_keys(&mut json!(other)));
        }
    }

    #[test]
    fn an_error_names_what_the_text_has() {
        let certificate = sample(Content::Certificates);
        let pkcs7 = pem::encode(&Pem::new("CERTIFICATE", [0x30, 5, 6, 1, 42, 0xa0, 0]));
        for (text, cause) in [
            ("ca.pem".to_owned(), "has no PEM block"),
            (certificate.clone() + &sample(Content::PublicKey), "a block of PUBLIC KEY"),
            (certificate.replace("CERTIFICATE", "hunter2"), "a block of another kind"),
            (format!("{certificate}{BEGIN}CERTIFICATE{DASHES}\nMIIB"), "cut short"),
            (certificate.replacen("MII", "M!I", 1), "damaged"),
            (pkcs7, "PKCS#7"),
        ] {
            let error = read(&text, Content::Certificates).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_stored_private_key_is_neither_used_nor_shown() {
        let public = sample(Content::PublicKey);
        let (line, texts) = private_keys();
        for text in texts.iter().map(|private| format!("{public}{private}")) {
            assert_eq!(stored_blocks(&text), [pem::parse(&public).unwrap()]);
            let mut settings = json!({"ca": text, "keys": [public, text, text]});
            assert!(withhold_private_keys(&mut settings));
            assert!(!settings.to_string().contains(&line), "{settings}");
            assert_eq!(settings.to_string().matches("BEGIN PUBLIC KEY").count(), 4);
        }
    }
}
