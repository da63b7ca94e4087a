//! A secret's `custom_metadata`: its limits, and the requests that a large change takes.

use std::collections::BTreeMap;

use serde_json::Value;
use symbolon_files::escape::excerpt;
use symbolon_protocol::limits;

use crate::api::vault::error::{Result, bad};
use crate::base::fields::Fields;

pub(super) const LABELS: &str = "custom_metadata";
const VAULT_KEYS: usize = 64;
const VAULT_KEY_BYTES: usize = 128;
const VAULT_VALUE_BYTES: usize = 512;
/// What a label takes in a request beside its text: two lengths and a tag.
const FRAMING_BYTES: usize = 9;

pub(super) type Labels = BTreeMap<String, String>;
/// `None` removes a label.
pub(super) type Changes = BTreeMap<String, Option<String>>;

pub(super) fn given(fields: &Fields) -> Result<Changes> {
    let label = |(name, value): (&String, &Value)| match value {
        Value::Null => Some((name.clone(), None)),
        Value::String(text) => Some((name.clone(), Some(text.clone()))),
        Value::Bool(_) | Value::Number(_) => Some((name.clone(), Some(value.to_string()))),
        Value::Array(_) | Value::Object(_) => None,
    };
    match fields
        .get(LABELS)
        .filter(|labels| *labels != "")
        .map(|labels| labels.as_object()?.iter().map(label).collect())
    {
        None => Ok(BTreeMap::new()),
        Some(Some(labels)) => Ok(labels),
        Some(None) => bad(format!("`{LABELS}` must be an object of strings")),
    }
}

/// The requests that make a change, at least one. What shrinks comes first, so the cluster's limits hold after each.
pub(super) fn requests(present: &Labels, changes: Changes) -> Result<Vec<Changes>> {
    check_limits(present, &changes)?;
    let size =
        |name: &String, value: Option<&String>| value.map_or(0, |value| FRAMING_BYTES + name.len() + value.len());
    let mut changes = Vec::from_iter(changes);
    changes.sort_by_key(|(name, value)| (value.is_some(), size(name, value.as_ref()) > size(name, present.get(name))));
    let mut requests = Vec::new();
    let mut request = Changes::new();
    let mut bytes = 0;
    for (name, value) in changes {
        let own = FRAMING_BYTES + name.len() + value.as_ref().map_or(0, String::len);
        if bytes + own > limits::LABELS_BYTES {
            requests.push(std::mem::take(&mut request));
            bytes = 0;
        }
        bytes += own;
        request.insert(name, value);
    }
    requests.push(request);
    Ok(requests)
}

/// Vault's limits bind only a change that is too large for an ordinary request, since programs rely on smaller ones.
fn check_limits(present: &Labels, changes: &Changes) -> Result<()> {
    let set = || changes.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    let after = || present.iter().filter(|(name, _)| !changes.contains_key(*name)).chain(set());
    let size = |(name, value): (&String, &String)| name.len() + value.len();
    let count = after().count();
    let bytes: usize = after().map(size).sum();
    if set().map(size).sum::<usize>() > limits::REQUEST_BODY_BYTES {
        let too_long = set().find(|(name, value)| name.len() > VAULT_KEY_BYTES || value.len() > VAULT_VALUE_BYTES);
        if let Some((name, _)) = too_long {
            return bad(format!(
                "`{LABELS}` has keys of at most {VAULT_KEY_BYTES} bytes and values of at most {VAULT_VALUE_BYTES}: \
                 {:?} is too long",
                excerpt(name)
            ));
        }
        if set().count() > VAULT_KEYS {
            return bad(format!("`{LABELS}` has at most {VAULT_KEYS} keys"));
        }
    }
    if count > limits::LABELS || bytes > limits::SECRET_LABELS_BYTES {
        return bad(format!(
            "`{LABELS}` would have {count} keys and {bytes} bytes: a secret keeps at most {} and {}",
            limits::LABELS,
            limits::SECRET_LABELS_BYTES
        ));
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn largest(letter: char) -> Labels {
        (0..VAULT_KEYS).map(|number| (format!("{letter}{number:0127}"), "v".repeat(VAULT_VALUE_BYTES))).collect()
    }

    #[test]
    fn every_step_of_a_large_change_is_within_the_limits() {
        let mut labels = largest('z');
        let wanted = largest('a');
        let removals = labels.keys().map(|name| (name.clone(), None));
        let changes = removals.chain(wanted.iter().map(|(name, value)| (name.clone(), Some(value.clone())))).collect();
        for request in requests(&labels, changes).unwrap() {
            assert!(symbolon_protocol::wire::encode(&request).len() <= limits::LABELS_BYTES + 4);
            labels.retain(|name, _| !request.contains_key(name));
            labels.extend(request.into_iter().filter_map(|(name, value)| Some((name, value?))));
            let bytes: usize = labels.iter().map(|(name, value)| name.len() + value.len()).sum();
            assert!(bytes <= limits::SECRET_LABELS_BYTES);
        }
        assert_eq!(labels, wanted);
    }
}
