//! Text as editors, Windows and mail programs save it.
//!
//! Each result is allocated once, so a caller that wipes it leaves no copy of a secret.

use std::io;

/// Decodes UTF-8 or UTF-16, drops a byte order mark, and turns CRLF and CR into LF.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] naming the first line in another encoding.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => u16::from_be_bytes,
        _ => {
            let characters = bytes
                .utf8_chunks()
                .flat_map(|chunk| chunk.valid().chars().map(Some).chain(chunk.invalid().first().map(|_| None)));
            return collect(characters, bytes.len());
        }
    };
    let (pairs, odd) = bytes.as_chunks();
    let characters = char::decode_utf16(pairs.iter().copied().map(unit)).map(Result::ok);
    collect(characters.chain(odd.first().map(|_| None)), pairs.len() * 3)
}

/// As [`decode`], for a file with PEM blocks. What stands around them may be in any encoding, as OpenSSL's PKCS#12 attributes are.
///
/// A file that is neither text nor has such a block gives an empty text.
#[must_use]
pub fn decode_pem(bytes: &[u8]) -> String {
    const BEGIN: &[u8] = b"-----BEGIN ";
    let ascii = || {
        let characters = bytes.iter().map(|byte| if (1..=0x7f).contains(byte) { char::from(*byte) } else { '?' });
        let has_block = bytes.windows(BEGIN.len()).any(|window| window == BEGIN);
        has_block.then(|| collect(characters.map(Some), bytes.len()).ok())?
    };
    decode(bytes).ok().or_else(ascii).unwrap_or_default()
}

/// `None` stands for bytes that encode no character.
fn collect(characters: impl Iterator<Item = Option<char>>, capacity: usize) -> io::Result<String> {
    let mut text = String::with_capacity(capacity);
    let mut after_cr = false;
    for character in characters {
        match character {
            None | Some('\0') => {
                let line = text.matches('\n').count() + 1;
                let message = format!("line {line} is not UTF-8 or UTF-16 text; save the file as UTF-8");
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            Some('\u{feff}') if text.is_empty() => {}
            Some('\n') if after_cr => {}
            Some('\r') => text.push('\n'),
            Some(other) => text.push(other),
        }
        after_cr = character == Some('\r');
    }
    Ok(text)
}

/// Drops blanks around each line and blank lines around the text. Every line ends with a newline.
#[must_use]
pub fn tidy(text: &str) -> String {
    let mut tidy = String::with_capacity(text.len() + 1);
    tidy.extend(text.trim().lines().flat_map(|line| [line.trim(), "\n"]));
    tidy
}

/// Whether every byte is printable ASCII or white space.
#[must_use]
pub fn is_ascii_text(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_text() {
        for mark in ["", "\u{feff}"] {
            for end in ["\n", "\r\n", "\r"] {
                let text = format!("{mark}aé{end}{end}🔑{end}");
                let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Vec<u8>>();
                for bytes in [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                    assert_eq!(decode(&bytes).unwrap(), "aé\n\n🔑\n");
                }
            }
        }
        assert_eq!(tidy("\n \n  a \n\t\nb"), "a\n\nb\n");
    }

    #[test]
    fn any_encoding_may_stand_around_a_pem_block() {
        assert_eq!(decode_pem(b"M\xfcller\r\n-----BEGIN A-----\n"), "M?ller\n-----BEGIN A-----\n");
        assert_eq!(decode_pem(b"M\xfcller"), "");
    }

    #[test]
    fn another_encoding_is_refused_with_its_line() {
        for bytes in [&b"a\ncaf\xe9\n"[..], b"\xff\xfe\n\0a", b"\xff\xfe\n\0\0\xd8"] {
            assert!(decode(bytes).unwrap_err().to_string().starts_with("line 2 is not UTF-8"), "{bytes:?}");
        }
    }
}
