//! How Vault's names of secrets are stored (`docs/spec/secrets.md`). Any release may change this module, but never the paths
//! that it returns.
//!
//! A segment that a [`SecretPath`] may have is stored as it is. Any other is escaped: `application,prod` becomes
//! `application+2Cprod+@`. A name that is itself such a result is escaped again, so two names never meet.

use symbolon_files::escape::excerpt;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::limits::PATH_BYTES;
use symbolon_protocol::request::SecretPath;

use crate::base::error::Error;

/// Ends an escaped segment. At the start it would hide the name from patterns such as `application*`.
const MARKER: &str = "+@";

/// Where a name stands in a stored path, which decides what it may begin with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// After a slash.
    Inner,
    /// At the start, where neither `-` nor `@` can be stored.
    Start,
    /// At the start, for a caller to whom `@shop/` is the mount `shop`.
    StartOrMount,
}

impl Position {
    const fn forbidden_starts(self) -> &'static [char] {
        match self {
            Self::Inner => &[],
            Self::Start => &['-', '@'],
            Self::StartOrMount => &['-'],
        }
    }
}

/// The path of the secret that is called `name` in the mount with this prefix. `position` is that of the name.
///
/// # Errors
/// `invalid_argument` if Vault does not take the name either, or if the path is too long.
pub fn stored_path(prefix: &str, name: &str, position: Position) -> Result<SecretPath, Error> {
    let stored = format!("{prefix}{}", encode(name, position));
    let why = if !name.chars().all(is_printable) {
        "it is not UTF-8, or has a character that is not printable".to_owned()
    } else if stored.len() > PATH_BYTES {
        format!(
            "with its mount it has {} bytes, and the limit is {PATH_BYTES}; a byte outside a-z A-Z 0-9 . _ - may \
             count as three",
            stored.len()
        )
    } else if let Ok(path) = SecretPath::new(&stored) {
        return Ok(path);
    } else {
        "a segment is empty, `.` or `..`, or its mount has a character outside a-z A-Z 0-9 . _ - + @".to_owned()
    };
    Err(Error::new(ErrorCode::InvalidArgument, format!("no secret can have the path {:?}: {why}", excerpt(name))))
}

/// The stored form of a name with any number of segments. [`decode`] reverses it.
#[must_use]
pub fn encode(name: &str, position: Position) -> String {
    map_segments(name, position, |segment, position| match is_escaped_when_stored(segment, position) {
        true => escape(segment, position) + MARKER,
        false => segment.to_owned(),
    })
}

/// The name that a stored path, or a part of one, stands for.
#[must_use]
pub fn decode(stored: &str, position: Position) -> String {
    map_segments(stored, position, |segment, position| {
        unescape(segment, position)
            .filter(|name| is_escaped_when_stored(name, position))
            .unwrap_or_else(|| segment.to_owned())
    })
}

/// `shop` for a name whose first segment is `@shop`, escaped any number of times. Only for such a name does it matter whether
/// it stands at [`Position::Start`] or [`Position::StartOrMount`].
#[must_use]
pub fn named_mount(name: &str) -> Option<String> {
    let first = name.split('/').next().map(str::to_owned);
    let plain = std::iter::successors(first, |outer| unescape(outer, Position::Start)).last()?;
    plain.strip_prefix('@').filter(|_| !is_unstorable(&plain, Position::StartOrMount)).map(str::to_owned)
}

/// The stored form of a path in which each segment is either stored already, or a name that cannot be.
#[must_use]
pub fn encode_typed_path(text: &str) -> String {
    map_segments(text, Position::StartOrMount, |segment, position| match is_unstorable(segment, position) {
        true => escape(segment, position) + MARKER,
        false => segment.to_owned(),
    })
}

/// Like [`encode_typed_path`], for a pattern in which `*` stands for any text.
#[must_use]
pub fn encode_typed_pattern(text: &str) -> String {
    let first = if text.starts_with('*') { Position::Inner } else { Position::StartOrMount };
    map_segments(text, first, |segment, position| {
        if !is_unstorable(&segment.replace('*', ""), position) {
            return segment.to_owned();
        }
        let pieces = Vec::from_iter(segment.split('*').zip(positions(position)).map(|(piece, at)| escape(piece, at)));
        pieces.join("*") + if segment.ends_with('*') { "" } else { MARKER }
    })
}

fn positions(first: Position) -> impl Iterator<Item = Position> {
    std::iter::once(first).chain(std::iter::repeat(Position::Inner))
}

fn map_segments(path: &str, first: Position, map: impl Fn(&str, Position) -> String) -> String {
    Vec::from_iter(path.split('/').zip(positions(first)).map(|(segment, position)| map(segment, position))).join("/")
}

/// As in Vault, the only blank is the space. The replacement character stands for bytes that were not UTF-8.
fn is_printable(character: char) -> bool {
    // After a letter, `escape_debug` leaves every printable character alone, combining marks too.
    let is_shown = || String::from_iter(['a', character]).escape_debug().count() == 2;
    matches!(character, ' '..='~') || (character != char::REPLACEMENT_CHARACTER && is_shown())
}

const fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')
}

/// Whether a segment is a name in Vault, but no segment of a [`SecretPath`].
fn is_unstorable(segment: &str, position: Position) -> bool {
    let is_stored = |byte| is_plain(byte) || matches!(byte, b'+' | b'@');
    (segment.starts_with(position.forbidden_starts()) || !segment.bytes().all(is_stored))
        && segment.chars().all(is_printable)
}

/// Whether a segment is unstorable, or the result of escaping one that is, any number of times.
fn is_escaped_when_stored(segment: &str, position: Position) -> bool {
    std::iter::successors(Some(segment.to_owned()), |outer| unescape(outer, position))
        .any(|name| is_unstorable(&name, position))
}

fn escape(text: &str, position: Position) -> String {
    let is_kept = |at: usize, byte: u8| is_plain(byte) && (at > 0 || !text.starts_with(position.forbidden_starts()));
    let spell = |(at, byte)| if is_kept(at, byte) { char::from(byte).to_string() } else { format!("+{byte:02X}") };
    text.bytes().enumerate().map(spell).collect()
}

/// The segment that gives exactly this one when it is escaped.
fn unescape(segment: &str, position: Position) -> Option<String> {
    let escaped = segment.strip_suffix(MARKER).filter(|_| segment.len() <= PATH_BYTES)?;
    let mut pieces = escaped.split('+');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok().filter(|name| !name.contains('/') && escape(name, position) == escaped)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{RngCore as _, SeedableRng as _};

    use super::Position::{Inner, Start, StartOrMount};
    use super::*;

    /// Secrets are found by these paths, so they never change.
    #[test]
    fn only_what_cannot_be_stored_is_escaped() {
        for (name, position, stored) in [
            ("application,prod", Start, "application+2Cprod+@"),
            ("My App/db:5432/a+b@c", Inner, "My+20App+@/db+3A5432+@/a+b@c"),
            ("é/*", Inner, "+C3+A9+@/+2A+@"),
            ("-a/-b/@c", Start, "+2Da+@/-b/@c"),
            ("-a", Inner, "-a"),
            ("@shop/db", Start, "+40shop+@/db"),
            ("@shop/db", StartOrMount, "@shop/db"),
            ("a+2Cb+@", Inner, "a+2B2Cb+2B+40+@"),
            ("a+2Cb/a+2cb+@/a+@/+41+@/a+2Fb+@/a+0A+@/+@", Inner, "a+2Cb/a+2cb+@/a+@/+41+@/a+2Fb+@/a+0A+@/+@"),
        ] {
            assert_eq!(encode(name, position), stored);
            assert_eq!(decode(stored, position), name);
        }
    }

    #[test]
    fn a_path_that_cannot_be_stored_is_refused_with_its_cause() {
        let longest = ",".repeat(83);
        let too_long = ",".repeat(84);
        assert!(stored_path("@kv/", &longest, Inner).is_ok() && stored_path("", "e\u{301}", Start).is_ok());
        for (name, cause) in [
            (too_long.as_str(), "258 bytes"),
            ("a\nb", "not printable"),
            ("a\u{a0}b", "not printable"),
            ("a\u{200b}b", "not printable"),
            ("a\u{fffd}", "not UTF-8"),
            ("a/../b", "a segment"),
            ("", "a segment"),
        ] {
            assert!(stored_path("@kv/", name, Inner).unwrap_err().message().contains(cause), "{name:?}");
        }
    }

    /// Each direction undoes the other, so two names never meet, and every stored path has a name that reaches it.
    #[test]
    fn names_and_stored_paths_correspond_one_to_one() {
        const PIECES: [&str; 16] =
            ["a", "-", "@", "+", "+@", "+2C", "+2c", "+2B", "+40", "+2D", "2C", ",", " ", "é", "/", "+C3"];
        let mut chance = ChaCha8Rng::seed_from_u64(0);
        let mut below = |end: usize| chance.next_u32() as usize % end;
        for _ in 0..20_000 {
            let position = [Inner, Start, StartOrMount][below(3)];
            let mut name: String = (0..=below(5)).map(|_| PIECES[below(PIECES.len())]).collect();
            for _ in 0..3 {
                let prefix = if position == Inner { "@kv/" } else { "" };
                let stored = encode(&name, position);
                assert_eq!(decode(&stored, position), name);
                assert_eq!(stored_path(prefix, &name, position).is_ok(), !name.split('/').any(str::is_empty), "{name}");
                assert_eq!(named_mount(&name).is_some(), encode(&name, Start) != encode(&name, StartOrMount), "{name}");
                assert!(position != Start || !stored.starts_with('@'), "{name}");
                if SecretPath::new(&format!("{prefix}{name}")).is_ok() && !(position == Start && name.starts_with('@'))
                {
                    assert_eq!(encode(&decode(&name, position), position), name);
                    assert_eq!(encode_typed_path(&format!("{prefix}{name}")), format!("{prefix}{name}"));
                }
                name = stored;
            }
        }
    }

    #[test]
    fn a_typed_pattern_covers_the_stored_paths() {
        for (typed, stored) in [
            ("@kv/My App/*", "@kv/My+20App+@/*"),
            ("application,*", "application+2C*"),
            ("*,prod", "*+2Cprod+@"),
            ("-a/-b*", "+2Da+@/-b*"),
            ("-a*-b", "+2Da*-b+@"),
            ("*-a", "*-a"),
            ("a+2Cb+@/c@*", "a+2Cb+@/c@*"),
        ] {
            assert_eq!(encode_typed_pattern(typed), stored);
        }
    }
}
