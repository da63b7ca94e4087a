//! Keeps credentials out of the paths that the audit log shows.
//!
//! No call that the agent serves takes a credential in its path. Older Vault clients put one there, and so do mistaken scripts.

use crate::base::metrics::Outcome;

const HIDDEN: &str = "(hidden)";
/// Longer than the path of any secret in any mount.
const PATH_BYTES: usize = 1024;
/// Longer than any name. Hiding a longer segment by itself keeps it from pushing the names after it over the limit.
const SEGMENT_BYTES: usize = symbolon_protocol::limits::PATH_BYTES;
/// A segment of this length may be a secret id, or the token of another service.
const CREDENTIAL_BYTES: usize = 24;
/// A token is found behind so many punctuation marks, and before as many.
const MARKS: usize = 4;
/// Below `auth/`, Vault has or had calls in which a credential follows one of these.
const BEFORE_CREDENTIAL: [&str; 5] = ["lookup", "renew", "revoke", "login", "secret-id"];

/// The path, with `(hidden)` for each segment that has a token. If the call did not succeed, nothing shows that its segments are
/// names, so those that may be credentials are hidden too.
pub(super) fn redact(path: &str, outcome: Outcome, is_token: impl Fn(&str) -> bool) -> String {
    let mut shown = Vec::from_iter(path.starts_with('/').then_some(""));
    let mut bytes = 0;
    // Vault's API ignores further slashes, so they must not push the end of a path over the limit.
    let mut rest = path.trim_start_matches('/');
    while !rest.is_empty() {
        let (segment, after) = rest.split_once('/').unwrap_or((rest, ""));
        let is_hidden = segment.len() > SEGMENT_BYTES
            || (outcome != Outcome::Ok && segment.len() >= CREDENTIAL_BYTES)
            || pieces_of(segment).any(&is_token);
        let segment = if is_hidden { HIDDEN } else { segment };
        bytes += segment.len() + 1;
        // A token may contain slashes.
        let ends_with_token = rest.len() <= PATH_BYTES && is_token(rest);
        if bytes > PATH_BYTES || ends_with_token || (outcome != Outcome::Ok && takes_credential(&shown)) {
            shown.push(HIDDEN);
            break;
        }
        shown.push(segment);
        rest = after.trim_start_matches('/');
    }
    if shown == [""] { "/".to_owned() } else { shown.join("/") }
}

/// An operation that the caller has named. A word of letters is taken for the name of a method, however long.
pub(super) fn redact_operation(operation: &str, outcome: Outcome, is_token: impl Fn(&str) -> bool) -> String {
    let is_word = operation.bytes().all(|byte| byte.is_ascii_alphabetic());
    redact(operation, if is_word { Outcome::Ok } else { outcome }, is_token)
}

/// A text, and its pieces that begin at one of its first punctuation marks or blanks, or end at one of its last.
fn pieces_of(text: &str) -> impl Iterator<Item = &str> {
    let marks = move || text.match_indices(|c: char| !c.is_alphanumeric());
    let starts = marks().map(|(at, mark)| at + mark.len()).take(MARKS).chain([0]);
    let ends = move || marks().rev().map(|(at, _)| at).take(MARKS).chain([text.len()]);
    starts.flat_map(move |start| ends().filter_map(move |end| text.get(start..end)))
}

fn takes_credential(before: &[&str]) -> bool {
    before.contains(&"auth")
        && before.last().is_some_and(|last| BEFORE_CREDENTIAL.iter().any(|word| last.contains(word)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(path: &str, outcome: Outcome) -> String {
        redact(path, outcome, |text| ["TOKEN", "WITH/SLASH"].contains(&text))
    }

    #[test]
    fn a_successful_call_shows_all_but_tokens() {
        for path in ["/v1/secret/data/auth/login/a", "/v1/transit/sign/0b0e7c1c-6a52-4f0c-9d3b-5f3f6f0c2a11", "/", ""] {
            assert_eq!(shown(path, Outcome::Ok), path);
        }
        assert_eq!(shown(&format!("/v1{}secret/a", "/".repeat(PATH_BYTES)), Outcome::Ok), "/v1/secret/a");
        assert_eq!(shown("/v1/secret/data/TOKEN/a", Outcome::Ok), "/v1/secret/data/(hidden)/a");
        assert_eq!(shown("/v1/x-TOKEN.a/TOKEN.bak/Bearer TOKEN/a", Outcome::Ok), "/v1/(hidden)/(hidden)/(hidden)/a");
        let padded = format!("/v1/projects/{}/cryptoKeys/orders", "p".repeat(PATH_BYTES));
        assert_eq!(shown(&padded, Outcome::Ok), "/v1/projects/(hidden)/cryptoKeys/orders");
        assert_eq!(shown("/v1/secret/data/WITH/SLASH", Outcome::Ok), "/v1/secret/data/(hidden)");
    }

    #[test]
    fn a_failed_call_hides_as_much_and_keeps_its_method() {
        assert_eq!(shown("/v1/secret/0b0e7c1c-6a52-4f0c-9d3b-5f3f6f0c2a11", Outcome::Failed), "/v1/secret/(hidden)");
        assert_eq!(shown("/v1/auth/token/lookup/a", Outcome::Failed), "/v1/auth/token/lookup/(hidden)");
        let operation = |text| redact_operation(text, Outcome::Refused, |_| false);
        assert_eq!(operation("GenerateDataKeyWithoutPlaintext"), "GenerateDataKeyWithoutPlaintext");
        assert_eq!(operation("0b0e7c1c-6a52-4f0c-9d3b-5f3f6f0c2a11"), HIDDEN);
    }

    #[test]
    fn a_refused_call_hides_what_may_be_a_credential() {
        for (path, expected) in [
            ("/v1/secret/data/shop/db", "/v1/secret/data/shop/db"),
            ("/v1/auth/approle/login", "/v1/auth/approle/login"),
            ("/v1/auth/token/lookup/a/b", "/v1/auth/token/lookup/(hidden)"),
            ("/v1/team/auth/token/revoke-orphan/a", "/v1/team/auth/token/revoke-orphan/(hidden)"),
            ("/v1/auth/approle/role/web/secret-id/a", "/v1/auth/approle/role/web/secret-id/(hidden)"),
            ("/v1/secret/0b0e7c1c-6a52-4f0c-9d3b-5f3f6f0c2a11/a", "/v1/secret/(hidden)/a"),
            (&"a".repeat(PATH_BYTES), "(hidden)"),
        ] {
            assert_eq!(shown(path, Outcome::Refused), expected);
        }
    }
}
