//! Parses the paths, prefixes and versions of secrets.

use symbolon_client::secret_names::{encode_typed_path, encode_typed_pattern};
use symbolon_client::secrets::SecretPath;

use crate::cli::common::parse;

const PATH_FORM: &str = "a path such as shop/db-password is expected: printable text with / between segments, \
    of at most 255 bytes, where a byte outside a-z A-Z 0-9 . _ - may count as three";

/// A path as it is stored, or as Vault's clients name it. One that ends in `*` is taken for a misplaced pattern.
pub(super) fn path(text: &str) -> Result<SecretPath, &'static str> {
    SecretPath::new(&encode_typed_path(text)).ok().filter(|_| !text.ends_with('*')).ok_or(PATH_FORM)
}

/// The start of a stored path. It may end in `*`, as the pattern of a grant does.
pub(super) fn prefix(text: &str) -> Result<String, &'static str> {
    let mut stored = encode_typed_pattern(&format!("{}*", text.strip_suffix('*').unwrap_or(text)));
    stored.pop();
    let is_start = SecretPath::new(&stored).is_ok() || SecretPath::new(&format!("{stored}x")).is_ok();
    is_start.then_some(stored).ok_or(PATH_FORM)
}

/// A prefix that ends in a slash. `shop` means `shop/`, so that it does not take in `shop-admin/`.
pub(super) fn folder(text: &str) -> Result<String, &'static str> {
    prefix(text)?;
    path(text.trim_end_matches('*').trim_end_matches('/')).map(|folder| format!("{folder}/"))
}

pub(super) fn version(text: &str) -> Result<u32, String> {
    parse::version(text).map(|version| version.get())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_the_start_of_a_path() {
        let longest = "a".repeat(255);
        for (text, meant) in [("", ""), ("*", ""), ("shop/", "shop/"), ("shop/*", "shop/"), (&longest, &longest)] {
            assert_eq!(prefix(text).as_deref(), Ok(meant));
        }
        assert_eq!(prefix("My App/a,").as_deref(), Ok("My+20App+@/a+2C"));
        assert_eq!(prefix("-a/").as_deref(), Ok("+2Da+@/"));
        assert_eq!(folder("My App").as_deref(), Ok("My+20App+@/"));
        for wrong in ["/", "/shop", "shop//", "*/db", "a\n", &"a".repeat(256)] {
            assert!(prefix(wrong).is_err(), "{wrong}");
        }
    }
}
