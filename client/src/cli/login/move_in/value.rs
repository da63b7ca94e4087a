//! The value of a secret. It stays JSON text, so no number is rounded.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use symbolon_client::json_text::fit_secret;
use zeroize::Zeroizing;

use super::api::Called;
use super::report::{Cause, Fault};

/// Below this, the spelling is compared.
const DEPTH: usize = 64;

pub(super) struct Secret(Zeroizing<String>);

impl Secret {
    pub(super) fn json(&self) -> &str {
        &self.0
    }

    pub(super) fn check_size(&self) -> Called {
        fit_secret(&self.0).map(drop).map_err(|error| Fault::new(Cause::Refused, error.message()))
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text: Box<str> = Box::<RawValue>::deserialize(deserializer)?.into();
        let text = Zeroizing::new(String::from(text));
        // Vault's escapes may take it beyond the limit, which counts compact JSON.
        let compact = if let Ok(Cow::Owned(compact)) = fit_secret(&text) { Some(compact) } else { None };
        Ok(Self(compact.map_or(text, Zeroizing::new)))
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        is_same(&self.0, &other.0, DEPTH)
    }
}

fn both<'a, T: Deserialize<'a>>(left: &'a str, right: &'a str) -> Option<(T, T)> {
    serde_json::from_str(left).ok().zip(serde_json::from_str(right).ok())
}

/// Vault sorts the fields of an object and escapes some characters. Numbers must have the same digits.
fn is_same(left: &str, right: &str, depth: usize) -> bool {
    let are_same = |(left, right): (&&RawValue, &&RawValue)| is_same(left.get(), right.get(), depth - 1);
    if left == right || depth == 0 {
        left == right
    } else if let Some((left, right)) = both::<BTreeMap<String, &RawValue>>(left, right) {
        left.keys().eq(right.keys()) && left.values().zip(right.values()).all(are_same)
    } else if let Some((left, right)) = both::<Vec<&RawValue>>(left, right) {
        left.len() == right.len() && left.iter().zip(&right).all(are_same)
    } else {
        both::<String>(left, right).is_some_and(|(left, right)| left == right)
    }
}
