//! What an attacker who breaks 256-bit curves could do to the running cluster, key by key.

use serde::Serialize;
use symbolon_client::KeyPurpose;
use symbolon_client::describe::compliance::inventory::Key;
use symbolon_protocol::internal::strict::Strictness;

use super::algorithms::group;
use super::document::Document;
use super::exposure::Algorithm;
use crate::cli::common::post_quantum::broken_curve_summary;

/// What the attacker can do with a key, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Harm {
    ComputesKey,
    ControlsKey,
    NeedsOneHolder,
    None,
}

impl Harm {
    fn of(key: &Key, strictness: Strictness) -> Self {
        match (Algorithm::of(key).curve, strictness) {
            (Some(_), _) => Self::ComputesKey,
            (None, Strictness::Off) => Self::ControlsKey,
            (None, Strictness::Strict) if key.purpose() == KeyPurpose::Sign => Self::None,
            (None, Strictness::Strict) => Self::NeedsOneHolder,
        }
    }

    const fn words(self) -> &'static str {
        match self {
            Self::ComputesKey => "The attacker computes these keys from public values",
            Self::ControlsKey => "The attacker uses these keys as an administrator, and can move them to its own nodes",
            Self::NeedsOneHolder => "The attacker also needs one node that holds these keys, or once did",
            Self::None => "The attacker cannot sign with these keys",
        }
    }
}

#[derive(Serialize)]
struct Affected {
    harm: Harm,
    keys: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct BrokenCurve {
    strict: bool,
    keys: Vec<Affected>,
}

impl BrokenCurve {
    pub(super) fn new(keys: &[Key], strictness: Strictness) -> Self {
        let affected = group(keys, |key| Some(Harm::of(key, strictness))).map(|(harm, keys)| Affected { harm, keys });
        Self { strict: strictness.is_strict(), keys: affected.collect() }
    }

    pub(super) fn write(&self, document: &mut Document) {
        document.heading("If 256-bit curves are broken");
        document.text(&format!("Today, {}.", broken_curve_summary(Strictness::from_flag(self.strict))));
        self.keys.iter().for_each(|affected| document.names(affected.harm.words(), &affected.keys));
    }
}
