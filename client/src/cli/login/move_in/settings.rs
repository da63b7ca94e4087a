//! Records of named settings, such as a role: choosing what is copied, and making the target agree.

use serde_json::{Value, json};

use super::api::{Called, Fields};
use super::mover::Mover;
use super::report::{Cause, Fault, KV_MOUNT, Outcome, SECRET};

/// Vault's earlier names, which it shows beside the present ones.
const FORMER_NAMES: [(&str, &str); 7] = [
    ("policies", "token_policies"),
    ("ttl", "token_ttl"),
    ("max_ttl", "token_max_ttl"),
    ("period", "token_period"),
    ("num_uses", "token_num_uses"),
    ("bound_cidrs", "token_bound_cidrs"),
    ("bound_cidr_list", "secret_id_bound_cidrs"),
];

/// The settings of one kind of record. Names are separated by white space.
pub(super) struct Schema {
    pub(super) copied: &'static [&'static str],
    /// The settings that can be dropped, because they restrict nothing.
    pub(super) dropped: &'static str,
    /// The one value, in JSON, that the agent supports for each of these.
    pub(super) fixed: &'static [(&'static str, &'static str)],
}

pub(super) fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(_) => *value != 0,
        Value::String(text) => !matches!(text.as_str(), "" | "0s"),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}

pub(super) fn has(fields: &Fields, name: &str) -> bool {
    fields.get(name).is_some_and(is_set)
}

pub(super) fn text<'a>(fields: &'a Fields, name: &str) -> &'a str {
    fields.get(name).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn texts<'a>(fields: &'a Fields, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    fields.get(name).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

fn is_among(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|one| one == name)
}

pub(super) fn only(fields: &Fields, names: &str) -> Fields {
    fields.clone().into_iter().filter(|(name, _)| is_among(names, name)).collect()
}

fn may_be_rounded(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(may_be_rounded),
        Value::Object(fields) => fields.values().any(may_be_rounded),
        _ => value.is_f64(),
    }
}

impl Schema {
    /// What is copied of a record. Any other setting may be a restriction. The agent would store the record without one that
    /// it does not know, so it is refused here.
    pub(super) fn select(&self, fields: &Fields) -> Called<Fields> {
        let copied = only(fields, &self.copied.join(" "));
        let is_lost = |(name, value): &(&String, &Value)| match self.fixed.iter().find(|(fixed, _)| fixed == name) {
            _ if copied.contains_key(*name) => may_be_rounded(value),
            Some((_, supported)) => {
                (value.is_boolean() || is_set(value))
                    && serde_json::from_str::<Value>(supported).ok().as_ref() != Some(*value)
            }
            None => {
                let is_repeated = FORMER_NAMES.iter().any(|(former, present)| former == name && has(fields, present));
                is_set(value) && !is_repeated && !is_among(self.dropped, name)
            }
        };
        match Vec::from_iter(fields.iter().filter(is_lost).map(|(name, _)| name.as_str())) {
            lost if lost.is_empty() => Ok(copied),
            lost => Err(Fault::new(Cause::Refused, format!("the agent does not support its {}", lost.join(", ")))),
        }
    }
}

/// The names of the wanted settings that have another value, if there are any.
fn differences(wanted: &Fields, present: &Fields) -> Option<String> {
    let differs =
        |(name, value): &(&String, &Value)| present.get(*name) != Some(*value) && (is_set(value) || has(present, name));
    let names = Vec::from_iter(wanted.iter().filter(differs).map(|(name, _)| name.as_str()));
    (!names.is_empty()).then(|| names.join(", "))
}

/// Vault keeps some settings that a write gives as null, so those are emptied.
fn body(wanted: &Fields, present: Option<&Fields>) -> String {
    let given = |(name, value): (&String, &Value)| match (value, present.and_then(|present| present.get(name))) {
        (Value::Null, Some(Value::Array(_))) => Some((name.clone(), json!([]))),
        (Value::Null, Some(Value::Object(_))) => Some((name.clone(), json!({}))),
        (Value::Null, _) => None,
        _ => Some((name.clone(), value.clone())),
    };
    Value::Object(wanted.iter().filter_map(given).collect()).to_string()
}

/// A record that the target should have.
pub(super) struct Record<'a> {
    /// As the report has them.
    pub(super) kind: &'static str,
    pub(super) name: &'a str,
    /// Where it is written.
    pub(super) path: &'a str,
    pub(super) wanted: &'a Fields,
}

impl Record<'_> {
    /// Writes it if the target has none, or only what `is_vacant` accepts. Then `read` must give it back.
    pub(super) async fn converge(
        &self,
        mover: &Mover<'_>,
        present: Option<&Fields>,
        is_vacant: bool,
        read: impl AsyncFn() -> Called<Option<Fields>>,
    ) -> Called<Outcome> {
        let replaces = match present.map(|present| differences(self.wanted, present)) {
            Some(None) if matches!(self.kind, KV_MOUNT | SECRET) => return Ok(Outcome::Unchanged),
            Some(None) => {
                mover.warn(self.kind, self.name, mover.target.warnings(self.path).await?);
                return Ok(Outcome::Unchanged);
            }
            Some(Some(names)) if !is_vacant => mover.may_replace(&format!("another {names}")).map(|()| true)?,
            _ => false,
        };
        if !mover.args.dry_run {
            mover.write(self.kind, self.name, self.path, body(self.wanted, present)).await?;
        }
        if replaces {
            mover.note_replaced(self.kind, self.name);
        }
        if mover.args.dry_run {
            return Ok(Outcome::Copied);
        }
        match differences(self.wanted, &read().await?.unwrap_or_default()) {
            None => Ok(Outcome::Copied),
            Some(names) => Err(Fault::new(Cause::Differs, format!("after the copy, the target has another {names}"))),
        }
    }

    /// Whether it only adds to what is set in `present`.
    pub(super) fn extends(&self, present: &Fields) -> bool {
        self.wanted.iter().all(|(name, wanted)| match present.get(name) {
            Some(Value::Object(part)) => part.iter().all(|(key, value)| wanted.get(key) == Some(value)),
            Some(value) => value == wanted || !is_set(value),
            None => true,
        })
    }

    /// Whether none of its settings is set in `present`.
    pub(super) fn is_unset_in(&self, present: &Fields) -> bool {
        !self.wanted.keys().any(|name| has(present, name))
    }
}
