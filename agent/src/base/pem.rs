//! The one reader of PEM in requests. It reads every block, and its errors repeat nothing but a block's label.

use pem::{EncodeConfig, LineEnding, Pem};
use serde_json::Value;
use symbolon_files::secret::IDENTITY_HEADER;
use symbolon_files::text::tidy;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode as _, Tag, Tagged as _};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// The shortest line that counts as encoded data. An Ed25519 private key takes 64 characters.
const ENCODED_CHARS: usize = 60;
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
    IDENTITY_HEADER,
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

/// Comments may stand between blocks. Base64 there is a block that has lost a line, and may be a private key.
fn check_comment(text: &str) -> Result<(), String> {
    let is_encoded = |line: &str| {
        line.len() >= ENCODED_CHARS
            && line.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
            && line.bytes().any(|byte| byte.is_ascii_alphabetic())
    };
    match text.contains(END) || text.lines().any(is_encoded) {
        true => Err("has encoded data without a BEGIN line".to_owned()),
        false => Ok(()),
    }
}

/// The block that follows a [`BEGIN`], and the text after it.
fn block(part: &str) -> Result<(Pem, &str), String> {
    let end = part.split_once(END).and_then(|(_, end)| end.split_once(DASHES));
    let (_, comment) = end.ok_or("is cut short: a block has no END line")?;
    let block = pem::parse(format!("{BEGIN}{part}")).map_err(|_| "has a damaged PEM block")?;
    Ok((block, comment))
}

/// All blocks, if the text has only public ones and comments.
fn public_blocks(text: &str) -> Result<Vec<Pem>, String> {
    if has_private_key(text) {
        return Err("holds a private key".to_owned());
    }
    let text = tidy(text);
    let mut parts = text.split(BEGIN);
    check_comment(parts.next().unwrap_or_default())?;
    let mut blocks = Vec::new();
    for (part, number) in parts.zip(1_usize..) {
        let (block, comment) = block(part)?;
        check_comment(comment)?;
        if shape(&block).first() == Some(&Tag::ObjectIdentifier) {
            return Err("is PKCS#7: convert it with `openssl pkcs7 -print_certs`".to_owned());
        }
        if !is_public(&block) {
            return Err(format!("has a block, number {number}, that is no certificate, request or public key in DER"));
        }
        blocks.push(block);
    }
    Ok(blocks)
}

/// The blocks of a request's text. An error continues a sentence that begins with the parameter's name.
pub(crate) fn read(text: &str, content: Content) -> Result<Vec<Pem>, String> {
    let blocks = public_blocks(text)?;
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
    tidy(text).split(BEGIN).skip(1).filter_map(|part| Some(block(part).ok()?.0)).filter(is_public).collect()
}

/// Cuts each PEM text in stored settings down to its public blocks if it has more. Returns whether one had.
pub(crate) fn withhold_private_keys(settings: &mut Value) -> bool {
    let withhold_all = |values: &mut dyn Iterator<Item = &mut Value>| {
        values.map(withhold_private_keys).filter(|is_withheld| *is_withheld).count() > 0
    };
    match settings {
        Value::String(text) if text.contains(BEGIN) && public_blocks(text).is_err() => {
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
            format!("---- BEGIN SSH2 ENCRYPTED PRIVATE KEY ---- {line}"),
            format!("PuTTY-User-Key-File-3: ssh-ed25519 {line}"),
            format!("Private-Key: (256 bit) {line}"),
            format!("AGE-SECRET-KEY-1{line}"),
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
            text.replace(BEGIN, &format!("Zürich's CA, 2024\n{}\n{BEGIN}", "=".repeat(70))),
        ] {
            assert_eq!(read(&other, Content::Certificates).unwrap(), expected, "{other}");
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
