//! Compares what a script reads from a fixture with what the release answered.

use std::collections::BTreeMap;

use serde_json::Value;
use symbolon_tests::workspace;

/// The JSON that each call gave, by the call's name.
pub(super) type Answers = BTreeMap<String, Value>;

/// Fields that differ from call to call, or are prose.
const VARYING: [&str; 6] = ["request_id", "index", "last_used", "message", "hint", "effect"];

/// The list that has a row for each setting of the release.
const GROWING: &str = "cluster settings.settings";

/// The chain of a cross-signed root. Release 0.4.0 ended it with that root, for which GnuTLS and Java refused it.
const CROSS_SIGNED: &str = "ca issuer/new.data.ca_chain";

/// Asserts that every value in `frozen` is in `now` too. Objects may have gained fields.
fn assert_kept(place: &str, frozen: &Value, now: &Value) {
    match (frozen, now) {
        (Value::Object(frozen), Value::Object(now)) => {
            for (name, value) in frozen.iter().filter(|(name, _)| !VARYING.contains(&name.as_str())) {
                let place = format!("{place}.{name}");
                assert_kept(&place, value, now.get(name).unwrap_or_else(|| panic!("{place} is gone")));
            }
        }
        (Value::Array(frozen), Value::Array(now)) if place == CROSS_SIGNED => {
            assert_eq!(now[..], frozen[..frozen.len() - 1], "{place}");
        }
        (Value::Array(frozen), Value::Array(now))
            if frozen.len() == now.len() || (place == GROWING && frozen.len() < now.len()) =>
        {
            for (position, (frozen, now)) in frozen.iter().zip(now).enumerate() {
                assert_kept(&format!("{place}[{position}]"), frozen, now);
            }
        }
        _ => assert_eq!(now, frozen, "{place}"),
    }
}

/// Asserts that each of today's answers has all that the release answered to that call.
pub(super) fn assert_all_kept(frozen: &Answers, now: &Answers) {
    assert!(!now.is_empty());
    now.iter().for_each(|(name, answer)| assert_kept(name, &frozen[name], answer));
}

/// Parses lines of a name, a tab and JSON.
pub(super) fn answers(lines: &str) -> Answers {
    let pairs = lines.lines().map(|line| line.split_once('\t').unwrap());
    pairs.map(|(name, json)| (name.to_owned(), serde_json::from_str(json).unwrap())).collect()
}

/// The shell command that reads a script of `tests/fixtures/released`.
pub(super) fn source(script: &str) -> String {
    format!(". '{}'", workspace().join("tests/fixtures/released").join(script).display())
}
