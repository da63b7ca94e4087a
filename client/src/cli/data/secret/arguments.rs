//! Parses the paths, prefixes and versions of secrets.

use symbolon_client::secrets::SecretPath;

use crate::cli::common::parse;

const PATH_FORM: &str = "a path such as shop/db-password is expected: at most 255 of a-z A-Z 0-9 . _ - + @, with / \
                         between segments";

pub(super) fn path(text: &str) -> Result<SecretPath, &'static str> {
    SecretPath::new(text).map_err(|_| PATH_FORM)
}

/// The start of a path. It may end in `*`, as the pattern of a grant does.
pub(super) fn prefix(text: &str) -> Result<String, &'static str> {
    let text = text.strip_suffix('*').unwrap_or(text);
    path(text).or_else(|_| path(&format!("{text}x"))).map(|_| text.to_owned())
}

/// A prefix that ends in a slash. `shop` means `shop/`, so that it does not take in `shop-admin/`.
pub(super) fn folder(text: &str) -> Result<String, &'static str> {
    path(prefix(text)?.trim_end_matches('/')).map(|folder| format!("{folder}/"))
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
        for wrong in ["/", "/shop", "shop//", "*/db", "a b", "a\n", &"a".repeat(256)] {
            assert!(prefix(wrong).is_err(), "{wrong}");
        }
    }
}
