//! The pre-authentication encoding (PAE) of a DSSE v1 envelope: the payload type and the payload, each prefixed by its
//! length. A payload that is an in-toto statement is parsed too.

use super::json::{self, Json, Object};
use super::pattern::{allow, require_patterns};
use super::{Checked, Patterns, Signer, Typed, Violation};

/// The payload type of in-toto statements.
const STATEMENT: &str = "application/vnd.in-toto+json";
/// The prefix and suffix of the payload types of statements. Since in-toto attestation 1.2 a predicate's name may stand
/// between them, as in `application/vnd.in-toto.provenance+json`.
const STATEMENT_PARTS: (&str, &str) = ("application/vnd.in-toto", "+json");
/// The accepted values of a statement's `_type`.
const STATEMENT_VERSIONS: [&str; 2] = ["https://in-toto.io/Statement/v1", "https://in-toto.io/Statement/v0.1"];

/// Constraints of DSSE envelopes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dsse {
    /// Allowed payload types.
    pub payload_types: Patterns,
    /// Allowed predicate types of in-toto statements. An empty set allows none.
    pub predicate_types: Patterns,
}
crate::wire_struct!(Dsse { payload_types, predicate_types });

/// Reads a decimal length, a space, and that many bytes.
fn length_prefixed<'a>(rest: &mut &'a [u8], what: &str) -> Checked<&'a [u8]> {
    let wrong = || Violation::from(format!("the length of {what} is wrong"));
    let end = rest.iter().position(|byte| *byte == b' ').ok_or_else(wrong)?;
    let (digits, tail) = rest.split_at_checked(end).ok_or_else(wrong)?;
    let length = decimal(digits).and_then(|length| usize::try_from(length).ok()).ok_or_else(wrong)?;
    let (bytes, tail) = tail.get(1..).and_then(|tail| tail.split_at_checked(length)).ok_or_else(wrong)?;
    *rest = tail;
    Ok(bytes)
}

/// A decimal number without leading zeros.
pub(super) fn decimal(digits: &[u8]) -> Option<u64> {
    let plain = digits.iter().all(u8::is_ascii_digit) && (digits == b"0" || !digits.starts_with(b"0"));
    std::str::from_utf8(digits).ok().filter(|_| plain)?.parse().ok()
}

/// Whether a value is an in-toto subject: an object with at least one digest.
fn is_subject(value: &Json) -> bool {
    let Json::Object(subject) = value else { return false };
    let Ok(Some(Json::Object(digests))) = json::member(subject, "digest") else { return false };
    !digests.is_empty() && digests.values().all(|digest| matches!(digest, Json::Text(_)))
}

/// Whether a verifier may read this media type as an in-toto statement. Media types ignore case and take parameters.
fn is_statement_type(media_type: &str) -> bool {
    let essence = media_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    essence.starts_with(STATEMENT_PARTS.0) && essence.ends_with(STATEMENT_PARTS.1)
}

impl Dsse {
    /// Whether any allowed payload type can be an in-toto statement. If not, `predicate_types` restricts nothing.
    #[must_use]
    pub fn allows_statements(&self) -> bool {
        let (prefix, suffix) = STATEMENT_PARTS;
        self.payload_types.iter().any(|pattern| {
            let Some((head, rest)) = pattern.as_str().split_once('*') else {
                return is_statement_type(pattern.as_str());
            };
            let tail = rest.rsplit('*').next().unwrap_or_default();
            let head = if prefix.starts_with(head) { prefix } else { head };
            is_statement_type(&format!("{head}{}", if suffix.ends_with(tail) { suffix } else { tail }))
        })
    }

    fn admit_statement(&self, statement: &Object) -> Checked {
        if !STATEMENT_VERSIONS.contains(&json::text(statement, "_type")?) {
            return Err(Violation::from("its `_type` is not a version of in-toto statements"));
        }
        match json::member(statement, "subject")? {
            Some(Json::List(subjects)) if !subjects.is_empty() && subjects.iter().all(is_subject) => {}
            _ => return Err(Violation::from("`subject` is not a list of subjects with their digests")),
        }
        if !matches!(json::member(statement, "predicate")?, None | Some(Json::Object(_))) {
            return Err(Violation::from("`predicate` is not an object"));
        }
        allow(&self.predicate_types, "predicate type", json::text(statement, "predicateType")?)
    }
}

impl Typed for Dsse {
    fn name(&self) -> &'static str {
        "dsse"
    }
    fn check(&self) -> Checked {
        require_patterns(&self.payload_types, "payload type")?;
        if self.payload_types.iter().any(|pattern| pattern.covers(STATEMENT)) {
            return require_patterns(&self.predicate_types, "predicate type of in-toto statements");
        }
        Ok(())
    }
    fn admit(&self, _: &Signer<'_>, payload: &[u8]) -> Checked {
        let mut rest = payload.strip_prefix(b"DSSEv1 ").ok_or("it does not begin with DSSEv1")?;
        let kind =
            std::str::from_utf8(length_prefixed(&mut rest, "the payload type")?).map_err(|_| "its type is not text")?;
        rest = rest.strip_prefix(b" ").ok_or("the length of the payload type is wrong")?;
        let body = length_prefixed(&mut rest, "the payload")?;
        if !rest.is_empty() {
            return Err(Violation::from("the length of the payload is wrong"));
        }
        allow(&self.payload_types, "payload type", kind)?;
        let is_constrained = kind == STATEMENT || (is_statement_type(kind) && !self.predicate_types.is_empty());
        if is_constrained { self.admit_statement(&json::object(body, "the statement")?) } else { Ok(()) }
    }
}
