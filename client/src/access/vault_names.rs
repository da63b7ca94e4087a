//! The names of ACL policies and auth roles, as Vault takes them and as the cluster stores them.
//!
//! Vault ignores their case, so a stored name needs no capital letters. `X` and two capital hexadecimal digits stand for a
//! byte that a [`Name`] cannot have in its place.

use std::fmt::Write as _;

use symbolon_protocol::id::Name;

/// A name in lower case. Each character maps to exactly one, as in Vault.
#[must_use]
pub fn folded_name(text: &str) -> String {
    text.chars().filter_map(|c| c.to_lowercase().next()).collect()
}

/// The stored form of a name, without surrounding white space. `None` if it is empty, too long, or has a control
/// character.
#[must_use]
pub fn stored_name(text: &str) -> Option<Name> {
    let folded = Some(folded_name(text.trim())).filter(|folded| !folded.contains(char::is_control))?;
    let mut stored = String::new();
    for byte in folded.bytes() {
        if byte.is_ascii_alphanumeric() || (b"._-/".contains(&byte) && !stored.is_empty()) {
            stored.push(byte.into());
        } else {
            write!(stored, "X{byte:02X}").ok()?;
        }
    }
    Name::new(&stored).ok()
}

/// The inverse of [`stored_name`]. A name that [`stored_name`] cannot produce is shown unchanged, so that no two look
/// the same.
#[must_use]
pub fn shown_name(name: &Name) -> String {
    let decode = || {
        let mut pieces = name.as_str().split('X');
        let mut bytes = pieces.next()?.as_bytes().to_vec();
        for piece in pieces {
            let (digits, rest) = piece.split_at_checked(2)?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            bytes.extend(rest.bytes());
        }
        String::from_utf8(bytes).ok().filter(|text| stored_name(text).as_ref() == Some(name))
    };
    decode().unwrap_or_else(|| name.to_string())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_name_comes_back_in_lower_case_and_a_plain_one_is_stored_as_before() {
        for (given, stored, shown) in [
            (" Shop/db_1.x ", "shop/db_1.x", "shop/db_1.x"),
            ("team:dev", "teamX3Adev", "team:dev"),
            ("teamX3Adev", "teamx3adev", "teamx3adev"),
            ("Jane@example.com", "janeX40example.com", "jane@example.com"),
            ("_a_", "X5Fa_", "_a_"),
            ("Ä b", "XC3XA4X20b", "ä b"),
        ] {
            let name = stored_name(given).unwrap();
            assert_eq!((name.as_str(), shown_name(&name).as_str()), (stored, shown));
        }
        assert_eq!([" ", "a\nb", &":".repeat(22)].map(stored_name), [None, None, None]);
    }

    #[test]
    fn a_name_that_was_stored_otherwise_looks_like_no_other() {
        for stored in ["X61", "aX", "aX3a", "XFF", "aX0Ab", "Shop"] {
            assert_eq!(shown_name(&Name::new(stored).unwrap()), stored);
        }
    }
}
