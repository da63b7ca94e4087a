//! What an attacker who breaks 256-bit curves could do to the running cluster, key by key.

use serde::Serialize;
use symbolon_client::KeyPurpose;
use symbolon_client::describe::compliance::inventory::Key;
use symbolon_protocol::internal::strict::Strictness;

use super::algorithms::group;
use super::document::Document;
use super::exposure::Algorithm;
use crate::cli::common::out::first_of;
use crate::cli::common::post_quantum::broken_curve_summary;

/// What the attacker can do with a key, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Harm {
    ComputesKey,
    ControlsKey,
    UsesLostSeats,
    NeedsOneHolder,
    NeedsSeveralHolders,
    None,
}

impl Harm {
    fn of(key: &Key, strictness: Strictness) -> Self {
        match (Algorithm::of(key).curve, strictness) {
            (Some(_), _) => Self::ComputesKey,
            (None, Strictness::Off) => Self::ControlsKey,
            (None, Strictness::Strict) if key.has_lost_ml_dsa_seats() => Self::UsesLostSeats,
            (None, Strictness::Strict) if key.purpose() == KeyPurpose::Sign => Self::None,
            (None, Strictness::Strict) if key.in_use().all(|version| version.quantum_margin > 1) => {
                Self::NeedsSeveralHolders
            }
            (None, Strictness::Strict) => Self::NeedsOneHolder,
        }
    }

    const fn words(self) -> &'static str {
        match self {
            Self::ComputesKey => "The attacker computes these keys, or earlier versions in use, from public values",
            Self::ControlsKey => {
                "The attacker uses these keys as an administrator, and can take those that are not hybrid"
            }
            Self::UsesLostSeats => "The curve does not help, but lost nodes have given away seats of these keys",
            Self::NeedsOneHolder => "The attacker also needs one node that holds these keys, or once did",
            Self::NeedsSeveralHolders => "The attacker also needs several nodes that hold these keys, or once did",
            Self::None => "The attacker cannot sign with these keys",
        }
    }

    const fn next_step(self) -> Option<&'static str> {
        match self {
            Self::ComputesKey => Some(
                "take each key's step in the plan of `symbolon report algorithms`: migrate signing keys where a suite fits; \
                 move data, derived keys and MACs to post-quantum versions, then delete the earlier versions",
            ),
            Self::ControlsKey => Some("run `symbolon cluster strict status`, and take its steps"),
            Self::UsesLostSeats => Some("run `symbolon key rotate --all --exposed`, and revoke the earlier versions"),
            Self::NeedsOneHolder => {
                Some("rotate them whenever a holder is lost; with four nodes or more, add --quantum-threshold")
            }
            Self::NeedsSeveralHolders => Some("run `symbolon key rotate --all --exposed` whenever a holder is lost"),
            Self::None => None,
        }
    }
}

#[derive(Debug, Serialize)]
struct Affected {
    harm: Harm,
    next_step: Option<&'static str>,
    keys: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct BrokenCurve {
    strict: bool,
    keys: Vec<Affected>,
}

impl BrokenCurve {
    pub(crate) fn new(keys: &[Key], strictness: Strictness) -> Self {
        let by_harm = group(keys, |key| Some(Harm::of(key, strictness)));
        let affected = by_harm.map(|(harm, keys)| Affected { harm, next_step: harm.next_step(), keys });
        Self { strict: strictness.is_strict(), keys: affected.collect() }
    }

    pub(super) fn write(&self, document: &mut Document) {
        document.heading("If 256-bit curves are broken");
        document.text(&format!("Today, {}.", broken_curve_summary(Strictness::from_flag(self.strict))));
        for Affected { harm, next_step, keys } in &self.keys {
            document.names(harm.words(), keys);
            next_step.iter().for_each(|step| document.text(&format!("Next, {step}.")));
        }
    }

    /// The same in a few lines.
    pub(crate) fn lines(&self) -> Vec<String> {
        let line = |Affected { harm, next_step, keys }: &Affected| {
            let step = next_step.map(|step| format!("; {step}")).unwrap_or_default();
            format!("  {}: {}{step}", harm.words(), first_of(keys.iter()))
        };
        let summary = broken_curve_summary(Strictness::from_flag(self.strict)).to_owned();
        std::iter::once(summary).chain(self.keys.iter().map(line)).collect()
    }
}
