//! What keeps the cluster from rotating a key by itself, which it does on the holders of the current version.

use super::degraded::Placement;
use super::{current, generation, post_quantum};
use crate::base::error::ErrorCode;
use crate::base::table::{StoreFault, Tables};
use crate::model::roster::RosterPlan;
use crate::model::settings::Setting;
use crate::model::suite::{KeySuite, RsaSize, ml_dsa};
use crate::state::cluster::settings;
use crate::state::records::{self, KeyRecord, VersionRecord};
use crate::state::rules::Rules;
use crate::state::{Stop, refuse};

/// Why a key's next version cannot be generated without a client's help.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RotationObstacle {
    /// The key has as many versions as automatic rotation makes.
    TooManyVersions,
    /// An RSA key has too few holders for its threshold.
    RsaShape,
    /// The setting `ml-dsa` is off.
    MlDsaSetting,
    /// An ML-DSA key has fewer holders than seats, as after a restore into a smaller cluster.
    MlDsaShape,
    /// The holders are too few for the quantum threshold that the next version inherits.
    QuantumThreshold,
    /// The next version needs its whole roster, of which a node has left or has no share yet.
    EmptySeat,
}

/// What people are told about a [`RotationObstacle`].
#[derive(Debug, Clone, Copy)]
pub struct Explanation {
    /// The end of its alarm's name.
    pub alarm: &'static str,
    /// What is wrong.
    pub cause: &'static str,
    /// The way out, with `KEY` for the key's name.
    pub advice: &'static str,
}

impl RotationObstacle {
    /// Its cause and the way out.
    #[must_use]
    pub const fn explanation(self) -> Explanation {
        match self {
            Self::TooManyVersions => Explanation {
                alarm: "",
                cause: "it has too many versions",
                advice: "move to a new key, or rotate by hand with `symbolon key rotate KEY`",
            },
            Self::RsaShape => Explanation {
                alarm: "rsa-shape",
                cause: "its holders cannot generate an RSA version",
                advice: "reshare it to 2t-1 or more nodes, with a threshold t of at most 4",
            },
            Self::MlDsaSetting => Explanation {
                alarm: "ml-dsa-setting",
                cause: "the setting `ml-dsa` is off",
                advice: "run `symbolon cluster settings --enable ml-dsa`",
            },
            Self::MlDsaShape => Explanation {
                alarm: "ml-dsa-shape",
                cause: "it is not shared 2 of 3 or 3 of 5",
                advice: "refill its seats, or run `symbolon key rotate KEY` once with --roster and --threshold",
            },
            Self::QuantumThreshold => Explanation {
                alarm: "quantum-threshold",
                cause: "its holders are too few for its quantum threshold",
                advice: "refill its seats, or run `symbolon key rotate KEY` once with --quantum-threshold",
            },
            Self::EmptySeat => Explanation {
                alarm: "empty-seat",
                cause: "a seat is empty",
                advice: "refill it with `symbolon key reshare KEY --roster NAMES`",
            },
        }
    }

    /// What has stopped the automatic rotation of a key whose current version is active. `None` also for a key without
    /// a rotation interval.
    ///
    /// # Errors
    /// [`StoreFault`] when the tables cannot be read.
    pub fn to_automatic_rotation(
        tables: &impl Tables,
        key: &KeyRecord,
        current: &VersionRecord,
    ) -> Result<Option<Self>, StoreFault> {
        match (key.policy.rotate_every_ms, current.rotate_ms) {
            (None, _) => Ok(None),
            (Some(_), None) => Ok(Some(Self::TooManyVersions)),
            (Some(_), Some(_)) => Self::to_generation(tables, key, current),
        }
    }

    fn to_generation(
        tables: &impl Tables,
        key: &KeyRecord,
        current: &VersionRecord,
    ) -> Result<Option<Self>, StoreFault> {
        let threshold = current.threshold;
        let nodes = current.roster.len() + current.awaited().count();
        let suite = key.id.suite();
        if suite == KeySuite::Rsa {
            return Ok(RsaSize::check_shape(threshold, nodes).is_err().then_some(Self::RsaShape));
        }
        if !suite.is_ml_dsa() {
            let plan = RosterPlan { roster: current.roster.clone(), spares: Vec::new(), threshold };
            match post_quantum::successor_seats(tables, key, &Placement { plan, awaited: current.awaited().collect() })
            {
                Ok(None) => return Ok(None),
                Ok(Some(_)) => {}
                Err(Stop::Refused(refusal)) if refusal.code == ErrorCode::RosterUnreachable => {}
                Err(Stop::Refused(_)) => return Ok(Some(Self::QuantumThreshold)),
                Err(Stop::Fault(fault)) => return Err(fault),
            }
        } else if !settings::is_enabled(tables, Setting::MlDsa)? {
            return Ok(Some(Self::MlDsaSetting));
        } else if ml_dsa::check_shape(threshold, nodes).is_err() {
            return Ok(Some(Self::MlDsaShape));
        }
        let members = records::members(tables)?;
        let is_whole = nodes == current.roster.len() && current.roster.iter().all(|node| members.contains_key(node));
        Ok((!is_whole).then_some(Self::EmptySeat))
    }
}

/// Refuses to plan a rotation that could not run. An empty seat is no reason, since replacing a node refills it.
pub(crate) fn check_can_rotate_later(tables: &impl Tables, key: &KeyRecord) -> Result<(), Stop> {
    generation::check_can_generate(Rules::in_force(tables)?, key)?;
    let Some(version) = current(tables, key)? else { return Ok(()) };
    match RotationObstacle::to_generation(tables, key, &version)? {
        None | Some(RotationObstacle::EmptySeat) => Ok(()),
        Some(obstacle) => {
            let Explanation { cause, advice, .. } = obstacle.explanation();
            let advice = advice.replace("KEY", key.name.as_str());
            refuse(
                ErrorCode::InvalidArgument,
                format!("key `{}` cannot be rotated by schedule: {cause}; {advice}", key.name),
            )
        }
    }
}
