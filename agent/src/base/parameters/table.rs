//! A table of parameters, and how a request passes through it.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::base::fields::{Fields, Malformed, is_set};
use crate::base::pem::{self, Content};

/// The parameters that may hold a private key: those that are encrypted before they are stored, the proof at
/// `revoke-with-key`, which is never stored, and those that a ciphertext is bound to.
const UNSEARCHED: [&str; 6] =
    ["data", "password", "private_key", "EncryptionContext", "SourceEncryptionContext", "DestinationEncryptionContext"];

/// The parameters of one or more endpoints.
pub(crate) struct Table {
    /// An operation's name, or methods and a path such as `GET|POST pki/roles/{name}`. `{name}` matches one segment, and
    /// `{name..}` any number, which is at least one unless it comes last.
    pub(super) endpoints: &'static [&'static str],
    pub(super) rows: &'static [Row],
}

/// Names of parameters, separated by white space.
type Names = &'static str;

/// For people: a clause in lower case, without a full stop.
type Note = &'static str;

#[derive(Clone, Copy)]
pub(super) enum Row {
    /// The handler reads these in every call that succeeds.
    Applied(Names),
    /// Applied, and refused unless each text in it has this content and nothing else but comments.
    Pem(Names, Content),
    /// The handler reads these only in the case that the note names. Otherwise they have no meaning in the original either.
    AppliedWhen(Names, Note),
    /// Refused unless false, zero or empty. The note says what to do instead.
    Refused(Names, Note),
    /// Refused unless it is an empty text or list, or one of these values, which describe what the agent does anyway.
    Only(Names, &'static [&'static str], Note),
    /// Ignored. The note says why that cannot widen a right or weaken a protection.
    Inert(Names, Note),
    /// Inert too, but the handler sees it: to check it, to warn of it, or to store it for clients that read it back.
    Kept(Names, Note),
    /// An object, or a list of objects, with parameters of its own.
    Nested(Names, &'static [Row]),
    /// Rows that several tables have. An earlier row overrides a later one.
    Shared(&'static [Row]),
}

impl Row {
    const fn names(self) -> Names {
        match self {
            Self::Applied(names)
            | Self::Pem(names, _)
            | Self::AppliedWhen(names, _)
            | Self::Refused(names, _)
            | Self::Only(names, ..)
            | Self::Inert(names, _)
            | Self::Kept(names, _)
            | Self::Nested(names, _) => names,
            Self::Shared(_) => "",
        }
    }

    fn find(rows: &[Self], name: &str) -> Option<Self> {
        rows.iter().find_map(|row| match row {
            Self::Shared(rows) => Self::find(rows, name),
            _ => row.names().split_whitespace().any(|listed| listed == name).then_some(*row),
        })
    }
}

/// A request has a parameter that its table refuses.
#[derive(Debug)]
pub(crate) struct Refusal {
    /// As the table has it, so that it never repeats the caller's text.
    pub(crate) name: String,
    /// Continues a sentence that begins with the name.
    problem: String,
}

impl Refusal {
    fn unsupported(name: String, note: Note) -> Self {
        Self { name, problem: format!("is not supported: {note}") }
    }

    fn of_private_key(name: String, rows: &[Row]) -> Self {
        let advice = match Row::find(rows, "key_ref") {
            Some(_) => "run `symbolon key import`, and then send only its certificate, with its name as `key_ref`",
            None => "send only what is public",
        };
        Self { name, problem: format!("holds a private key, so nothing was stored: {advice}") }
    }
}

impl From<Refusal> for Malformed {
    fn from(Refusal { name, problem }: Refusal) -> Self {
        Self(format!("`{name}` {problem}"))
    }
}

/// A request that its table lets through.
pub(crate) struct Admitted {
    /// `None` if it has no table. Its handler should then only choose the error.
    pub(super) endpoint: Option<&'static str>,
    /// The parameters that the table applies.
    pub(crate) fields: Fields,
    /// The names at the top level that the table does not have, in order.
    pub(crate) unknown: Vec<String>,
    /// The settings that were given as `null`, and that it does not empty.
    pub(super) kept: Vec<String>,
}

impl Admitted {
    pub(crate) fn null_warning(&self) -> Option<String> {
        let names = self.kept.join(" ");
        (!names.is_empty()).then(|| format!("null counts as not given for [{names}]: to change one, give its value"))
    }

    /// To be called when the handler has succeeded. Logs and returns the parameters that were set and that it did not read.
    pub(crate) fn finish(&self) -> Vec<String> {
        let unread = self.fields.unread();
        // Tests fail on these lines of the log.
        match self.endpoint {
            None => tracing::error!("defect in the parameter tables: an endpoint has no table"),
            Some(_) if unread.is_empty() => {}
            Some(endpoint) => tracing::error!("defect in the parameter tables: {endpoint} did not read {unread:?}"),
        }
        unread
    }
}

impl Table {
    pub(crate) fn has(&self, name: &str) -> bool {
        Row::find(self.rows, name).is_some()
    }

    /// Whether the handler sees a parameter, and it is no object with parameters of its own.
    pub(super) fn passes_on(&self, name: &str) -> bool {
        matches!(
            Row::find(self.rows, name),
            Some(Row::Applied(_) | Row::Pem(..) | Row::AppliedWhen(..) | Row::Kept(..))
        )
    }

    pub(crate) fn admit(&self, fields: Fields) -> Result<Admitted, Refusal> {
        let mut values = fields.into_values();
        let mut expected = BTreeSet::new();
        let mut unknown = filter(self.rows, "", &mut values, &mut expected)?;
        unknown.sort_unstable();
        let endpoint = self.endpoints.first().copied();
        Ok(Admitted { endpoint, fields: Fields::expecting(values, expected), unknown, kept: Vec::new() })
    }
}

pub(super) fn matches(endpoint: &str, method: &str, path: &[&str]) -> bool {
    let (methods, pattern) = endpoint.split_once(' ').unwrap_or((endpoint, ""));
    methods.split('|').any(|listed| listed == method) && matches_path(pattern, path)
}

fn matches_path(pattern: &str, path: &[&str]) -> bool {
    let (part, rest) = pattern.split_once('/').unwrap_or((pattern, ""));
    match path {
        _ if pattern.is_empty() => path.is_empty(),
        _ if part.ends_with("..}") => {
            rest.is_empty() || (1..path.len()).any(|at| matches_path(rest, path.split_at(at).1))
        }
        [first, others @ ..] => (part.starts_with('{') || part == *first) && matches_path(rest, others),
        [] => false,
    }
}

/// Removes all but the applied parameters, and adds those that must be read to `expected`. Returns the unknown names.
fn filter(
    rows: &[Row],
    prefix: &str,
    values: &mut Map<String, Value>,
    expected: &mut BTreeSet<String>,
) -> Result<Vec<String>, Refusal> {
    let mut unknown = Vec::new();
    for (name, mut value) in std::mem::take(values).into_iter().filter(|(_, value)| !value.is_null()) {
        // Vault reads the fields of a mount's `config` in any case.
        let name = if prefix == "config." { name.to_ascii_lowercase() } else { name };
        // A form spells the items of a list as `Name.member.1`.
        let head = name.split('.').next().unwrap_or_default();
        let row = Row::find(rows, head).filter(|row| head == name || matches!(row, Row::Refused(..)));
        let full_name = || format!("{prefix}{head}");
        match row {
            Some(Row::Refused(_, note)) if is_set(&value) => return Err(Refusal::unsupported(full_name(), note)),
            Some(Row::Only(_, allowed, note)) if !is_among(&value, allowed) => {
                return Err(Refusal::unsupported(full_name(), note));
            }
            Some(Row::Refused(..) | Row::Only(..) | Row::Inert(..) | Row::Shared(_)) => continue,
            Some(Row::Applied(_) | Row::Pem(..) | Row::AppliedWhen(..) | Row::Kept(..))
                if !UNSEARCHED.contains(&head) && pem::holds_private_key(&value) =>
            {
                return Err(Refusal::of_private_key(full_name(), rows));
            }
            Some(Row::Pem(_, content)) => {
                check_pem(&value, content).map_err(|problem| Refusal { name: full_name(), problem })?;
                expected.extend(is_set(&value).then(full_name));
            }
            Some(Row::Applied(_)) => expected.extend(is_set(&value).then(full_name)),
            Some(Row::AppliedWhen(..) | Row::Kept(..)) => {}
            Some(Row::Nested(_, rows)) => {
                let prefix = full_name() + ".";
                let items = match &mut value {
                    Value::Array(items) => items.as_mut_slice(),
                    one => std::slice::from_mut(one),
                };
                // The handler refuses what is no object.
                for item in items.iter_mut().filter_map(Value::as_object_mut) {
                    filter(rows, &prefix, item, expected)?;
                }
            }
            None => {
                unknown.push(name);
                continue;
            }
        }
        values.insert(name, value);
    }
    Ok(unknown)
}

/// Public keys come as a list, or in one text with commas.
fn check_pem(value: &Value, content: Content) -> Result<(), String> {
    let check = |text: &str| if text.trim().is_empty() { Ok(()) } else { pem::read(text, content).map(drop) };
    let texts = match value {
        Value::String(text) if content == Content::PublicKey => Some(text.split(',').collect()),
        Value::Array(items) => items.iter().map(Value::as_str).collect(),
        _ => value.as_str().map(|text| vec![text]),
    };
    texts.ok_or_else(|| format!("must be a string with {}", content.describe()))?.into_iter().try_for_each(check)
}

fn is_among(value: &Value, allowed: &[&str]) -> bool {
    let is_listed = |text: &str| allowed.iter().any(|one| one.eq_ignore_ascii_case(text));
    match value {
        Value::String(text) => text.is_empty() || is_listed(text),
        Value::Array(items) => items.iter().all(|item| item != "" && is_among(item, allowed)),
        _ => is_listed(&value.to_string()),
    }
}

pub(super) fn describe_rows(rows: &[Row], prefix: &str, described: &mut Map<String, Value>) {
    for row in rows {
        let description = match *row {
            Row::Applied(_) | Row::Nested(..) => json!({"treatment": "applied"}),
            Row::Pem(_, content) => json!({"treatment": "applied", "pem": content.describe()}),
            Row::AppliedWhen(_, note) => json!({"treatment": "applied", "note": note}),
            Row::Refused(_, note) => json!({"treatment": "refused", "note": note}),
            Row::Only(_, allowed, note) => json!({"treatment": "refused", "except": allowed, "note": note}),
            Row::Inert(_, note) | Row::Kept(_, note) => json!({"treatment": "inert", "note": note}),
            Row::Shared(rows) => {
                describe_rows(rows, prefix, described);
                continue;
            }
        };
        for name in row.names().split_whitespace().map(|name| format!("{prefix}{name}")) {
            if described.contains_key(&name) {
                continue;
            }
            if let Row::Nested(_, rows) = row {
                describe_rows(rows, &format!("{name}."), described);
            }
            described.insert(name, description.clone());
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::Row::{Applied, AppliedWhen, Inert, Nested, Only, Refused, Shared};
    use super::*;

    const TABLE: Table = Table {
        endpoints: &["POST things/{name}"],
        rows: &[
            Applied("ttl size"),
            AppliedWhen("type", "when the call creates the thing"),
            Inert("comment", "it is only shown"),
            Only("enforce", &["true"], "names are always checked"),
            Nested("items", &[Applied("input"), Refused("nonce", "leave it out")]),
            Shared(&[Refused("ttl uses Arns", "use a role")]),
        ],
    };

    fn admit(body: Value) -> Result<Admitted, Refusal> {
        TABLE.admit(Fields::parse(body.to_string().as_bytes()).unwrap())
    }

    #[test]
    fn a_handler_sees_only_applied_parameters() {
        let body =
            json!({"ttl": 5, "type": "a", "comment": "b", "uses": 0, "enforce": true, "z": 1, "ttl.x": 1, "y": null});
        let admitted = admit(body).unwrap();
        assert_eq!(admitted.unknown, ["ttl.x", "z"]);
        assert_eq!(Value::from(admitted.fields.into_values()), json!({"ttl": 5, "type": "a"}));
    }

    #[test]
    fn a_refusal_names_the_parameter_and_the_alternative() {
        for (body, message) in [
            (json!({"uses": 1}), "`uses` is not supported: use a role"),
            (json!({"Arns.member.1.arn": "a"}), "`Arns` is not supported: use a role"),
            (json!({"enforce": false}), "`enforce` is not supported: names are always checked"),
            (json!({"items": [{}, {"nonce": "a"}]}), "`items.nonce` is not supported: leave it out"),
            (json!({"enforce": [""]}), "`enforce` is not supported: names are always checked"),
            (json!({"items": {"nonce": "a"}}), "`items.nonce` is not supported: leave it out"),
        ] {
            assert_eq!(Malformed::from(admit(body).err().unwrap()).0, message);
        }
    }

    #[test]
    fn an_applied_parameter_that_is_set_must_be_read() {
        let admitted = admit(json!({"ttl": 5, "size": 0, "type": "a", "items": [{"input": "a"}]})).unwrap();
        let items = admitted.fields.objects("items").unwrap().unwrap();
        assert_eq!(admitted.finish(), ["items.input", "ttl"]);
        assert_eq!(items.first().unwrap().text("input"), Ok(Some("a")));
        assert_eq!(admitted.fields.clone().integer("ttl"), Ok(Some(5)));
        assert_eq!(admitted.finish(), [""; 0]);
    }

    #[test]
    fn endpoints_match_by_method_and_path() {
        assert!(matches("GET|POST a/{name}", "POST", &["a", "b"]));
        assert!(matches("LIST a/{path..}", "LIST", &["a"]));
        assert!(matches("LIST a/{path..}", "LIST", &["a", "b", "c"]));
        assert!(matches("Encrypt", "Encrypt", &[]));
        assert!(matches("GET a/{path..}/tune", "GET", &["a", "b", "tune", "tune"]));
        assert!(!matches("GET a/{path..}/tune", "GET", &["a", "tune"]));
        assert!(!matches("GET|POST a/{name}", "DELETE", &["a", "b"]));
        assert!(!matches("GET a/{name}", "GET", &["a"]));
        assert!(!matches("GET a/{name}", "GET", &["a", "b", "c"]));
        assert!(!matches("GET a/{name}", "GET", &["b", "b"]));
    }
}
