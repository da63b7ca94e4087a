//! Keeps untrusted text from acting on a terminal, a log or a shell.

use std::ffi::OsStr;

/// Characters of foreign text that a message repeats.
const EXCERPT_CHARS: usize = 400;

/// Whether a character shows as itself: no control, bidirectional or other invisible formatting character.
fn is_visible(c: char) -> bool {
    match c {
        // The joiners are part of ordinary Persian, Indic and emoji text; the others are spaces.
        ' '..='~' | '\u{200c}' | '\u{200d}' | '\u{a0}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{3000}' => true,
        // After a letter, `escape_debug` leaves combining marks alone.
        _ => String::from_iter(['a', c]).escape_debug().count() == 2,
    }
}

fn replace_invisible(text: &str, keep: &[char], escape: fn(char) -> String) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if is_visible(c) || keep.contains(&c) { safe.push(c) } else { safe.push_str(&escape(c)) }
    }
    safe
}

/// Splits text at its backticks, and says of each part whether it stood between two. An unpaired one stays text.
pub fn code_spans(text: &str) -> impl Iterator<Item = (bool, &str)> {
    let parts = text.matches('`').count() / 2 * 2 + 1;
    [false, true].into_iter().cycle().zip(text.splitn(parts, '`'))
}

/// Text on one line, with invisible characters as escapes such as `\n` and `\u{202e}`.
#[must_use]
pub fn line(text: &str) -> String {
    replace_invisible(text, &[], |c| c.escape_default().collect())
}

/// As [`line()`], but tabs and line breaks stay. CRLF and CR become LF.
#[must_use]
pub fn block(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    replace_invisible(&text, &['\n', '\t'], |c| c.escape_default().collect())
}

/// Compact JSON with invisible characters as `\uXXXX`. It parses to the same value.
#[must_use]
pub fn json(text: &str) -> String {
    replace_invisible(text, &[], |c| c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect())
}

/// The start of a text that may be long, on one line.
#[must_use]
pub fn excerpt(text: &str) -> String {
    let start: String = text.chars().take(EXCERPT_CHARS).collect();
    line(&start) + if start.len() < text.len() { "..." } else { "" }
}

/// One word of a POSIX shell command, quoted if it needs to be.
#[must_use]
pub fn shell(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref().to_string_lossy();
    if !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:,@+".contains(c)) {
        return word.into_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_are_escaped_and_languages_are_not() {
        assert_eq!(line("a\u{1b}[31m\r\n\t\u{202e}\u{2028}\u{9b}"), r"a\u{1b}[31m\r\n\t\u{202e}\u{2028}\u{9b}");
        assert_eq!(block("a\r\n\tb\rc\u{7}"), "a\n\tb\nc\\u{7}");
        assert_eq!(json("\"\u{202e}\u{e0041}\""), r#""\u202e\udb40\udc41""#);
        let plain = "cafe\u{301} हिन्दी 鍵 👩\u{200d}💻 \"it's\" C:\\";
        assert_eq!(line(plain), plain);
    }

    #[test]
    fn shell_words_are_quoted() {
        assert_eq!(["a/b.key", "", "my $x", "it's"].map(shell), ["a/b.key", "''", "'my $x'", r"'it'\''s'"]);
    }
}
