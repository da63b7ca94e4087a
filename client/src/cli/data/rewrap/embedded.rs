//! Finds ciphertexts inside other files, such as JSON documents and archives, where `symbolon rewrap` cannot replace them.

use std::collections::BTreeSet;
use std::io::{self, Read};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem;
use symbolon_client::Name;
use symbolon_client::wrapped::PREFIX;
use symbolon_protocol::limits::NAME_BYTES;

const CHUNK_BYTES: u64 = 1 << 20;
/// What precedes and follows the key's name in a wrapped data key, and in the header of an age file.
const MARKERS: [(&str, u8); 2] = [(PREFIX, b':'), ("\n-> symbolon ", b'\n')];
/// So much base64 must follow, so that a mention of the format in a manual is not taken for a ciphertext.
const BODY_BYTES: usize = 48;
const ARMOR: &str = "-----BEGIN AGE ENCRYPTED FILE-----";
/// How much of an armored file is searched for the stanza of a cluster's key.
const ARMOR_BYTES: usize = 8192;
/// Whatever begins earlier in a chunk has been seen whole.
const OVERLAP_BYTES: usize = ARMOR.len() + ARMOR_BYTES;

/// The names of the keys that the ciphertexts in a file are under.
pub(super) fn keys(mut file: impl Read) -> io::Result<BTreeSet<Name>> {
    let mut keys = BTreeSet::new();
    let mut window = Vec::new();
    let mut is_utf16 = None;
    while file.by_ref().take(CHUNK_BYTES).read_to_end(&mut window)? > 0 {
        if *is_utf16.get_or_insert_with(|| matches!(window.first_chunk(), Some([0xff, 0xfe] | [0xfe, 0xff]))) {
            window.retain(|byte| *byte != 0);
        }
        keys.extend(key_names(&window));
        for armored in after_each(&window, ARMOR) {
            keys.extend(key_names(&dearmor(armored)));
        }
        window.drain(..window.len().saturating_sub(OVERLAP_BYTES));
    }
    Ok(keys)
}

fn after_each<'a>(bytes: &'a [u8], marker: &'static str) -> impl Iterator<Item = &'a [u8]> {
    memmem::find_iter(bytes, marker.as_bytes()).filter_map(move |at| bytes.get(at + marker.len()..))
}

fn key_names(bytes: &[u8]) -> impl Iterator<Item = Name> {
    MARKERS.into_iter().flat_map(move |(marker, separator)| {
        after_each(bytes, marker).filter_map(move |rest| key_name(rest, separator))
    })
}

/// Decodes the start of an armored file, which may be indented, or be a JSON string with escaped line ends.
fn dearmor(armored: &[u8]) -> Vec<u8> {
    let text =
        String::from_utf8_lossy(armored.get(..ARMOR_BYTES).unwrap_or(armored)).replace("\\n", "").replace("\\r", "");
    let mut digits: Vec<u8> = text.bytes().take_while(|byte| !b"-=".contains(byte)).filter(is_base64).collect();
    digits.truncate(digits.len() / 4 * 4);
    STANDARD.decode(digits).unwrap_or_default()
}

fn is_base64(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/')
}

fn key_name(rest: &[u8], separator: u8) -> Option<Name> {
    // JSON may write a slash as `\/`.
    let rest: Vec<u8> = rest.iter().copied().filter(|byte| *byte != b'\\').take(NAME_BYTES + 1 + BODY_BYTES).collect();
    let (name, body) = rest.split_at(memchr::memchr(separator, &rest)?);
    Name::new(str::from_utf8(name).ok()?)
        .ok()
        .filter(|_| body.get(1..=BODY_BYTES).is_some_and(|body| body.iter().all(is_base64)))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn found(bytes: &[u8]) -> Vec<String> {
        keys(bytes).unwrap().iter().map(Name::to_string).collect()
    }

    #[test]
    fn a_ciphertext_is_found_wherever_it_lies() {
        let body = "q0Z/".repeat(40);
        let json = format!(r#"{{"key": "{PREFIX}team/a:{body}"}}"#);
        let utf16: Vec<u8> = format!("\u{feff}{json}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for text in [json.as_bytes(), json.replace('/', "\\/").as_bytes(), &utf16] {
            assert_eq!(found(text), ["team/a"]);
        }
        for before_end in [1, 15, 40, 80] {
            let padding = "\0".repeat(usize::try_from(CHUNK_BYTES).unwrap() - before_end);
            assert_eq!(found(format!("{padding}\n-> symbolon b\n{body}").as_bytes()), ["b"], "{before_end}");
        }
    }

    #[test]
    fn a_description_of_the_format_is_no_ciphertext() {
        let text = format!(
            "keys look like {PREFIX}KEY:BASE64, and headers have\n-> symbolon KEY-NAME\n{}",
            "and so on ".repeat(9)
        );
        assert!(found(text.as_bytes()).is_empty());
    }
}
