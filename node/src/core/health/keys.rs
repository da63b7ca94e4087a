//! The health of the keys that one reader may see.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::id::{KeyVersion, Name};
use symbolon_protocol::internal::RotationObstacle;

use super::backup::BackupHealth;
use super::inventory::{Margin, Pace, Ranked};
use crate::core::conditions::{Condition, Problem};

/// An upcoming transition of a key, within its warning period.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Upcoming {
    pub(super) at_ms: u64,
    pub(super) key: Name,
    /// Follows the key's name.
    pub(super) text: String,
}

/// A key whose current version expired within the last day.
#[derive(Debug)]
pub(super) struct Expired {
    pub(super) at_ms: u64,
    pub(super) key: Name,
    pub(super) version: KeyVersion,
    pub(super) protects_data: bool,
}

#[derive(Debug, Default)]
pub(super) struct KeyHealth {
    /// The margins of the keys in use, in the order of `KeyInventory::by_margin`.
    pub(super) margins: Vec<Margin>,
    /// In the same order, the margins for encryption of the keys that need more holders for that than to decrypt.
    pub(super) write_margins: Vec<(Name, i64)>,
    /// How many keys expire within their warning period.
    pub(super) expiring: usize,
    /// Soonest first.
    pub(super) upcoming: Vec<Upcoming>,
    pub(super) expired: Vec<Expired>,
    pub(super) stopped_rotating: BTreeMap<RotationObstacle, BTreeSet<Name>>,
    pub(super) needs_rotation: BTreeSet<Name>,
    pub(super) lacks_ml_dsa_keys: BTreeSet<Name>,
    /// The keys with a post-quantum version whose PRF key a former member may know.
    pub(super) exposed_prf_keys: BTreeSet<Name>,
    /// The keys that have lost a seat, by the number of holders that an attacker without the curve still needs.
    pub(super) lost_seats: BTreeMap<usize, BTreeSet<Name>>,
    /// The same for ML-DSA keys.
    pub(super) lost_ml_dsa_seats: BTreeMap<usize, BTreeSet<Name>>,
    pub(super) backup: BackupHealth,
}

impl KeyHealth {
    pub(super) async fn of(keys: &[Ranked<'_>], backup: BackupHealth, now_ms: u64) -> Self {
        let mut health = Self { margins: Vec::with_capacity(keys.len()), backup, ..Self::default() };
        let mut pace = Pace::default();
        for ranked @ Ranked { key, .. } in keys {
            pace.spend(1).await;
            let name = || key.name.clone();
            if key.is_in_use(now_ms) {
                health.margins.push(ranked.to_margin());
                health.write_margins.extend(ranked.write.map(|write| (name(), write.margin())));
                if let Some(obstacle) = key.rotation_obstacle {
                    health.stopped_rotating.entry(obstacle).or_default().insert(name());
                }
                health.lacks_ml_dsa_keys.extend(key.lacks_ml_dsa_keys.then(name));
            }
            health.needs_rotation.extend(key.needs_rotation.then(name));
            health.exposed_prf_keys.extend(key.has_exposed_prf_key.then(name));
            if let Some(margin) = key.seat_margin {
                let lost =
                    if key.id.suite().is_ml_dsa() { &mut health.lost_ml_dsa_seats } else { &mut health.lost_seats };
                lost.entry(margin).or_default().insert(name());
            }
            health.expiring += usize::from(key.is_expiring(now_ms));
            let upcoming = key.warnings(now_ms).into_iter();
            health.upcoming.extend(upcoming.map(|(at_ms, text)| Upcoming { at_ms, key: name(), text }));
            if let Some(at_ms) = key.expires_ms.filter(|at_ms| (*at_ms..at_ms.saturating_add(DAY_MS)).contains(&now_ms))
            {
                let protects_data = key.id.purpose().protects_data();
                health.expired.push(Expired { at_ms, key: name(), version: key.version, protects_data });
            }
        }
        health.upcoming.sort_unstable();
        health
    }

    /// Keys share one problem where they share its cause, since losing one member may affect them all.
    pub(super) fn problems(&self, now_ms: u64) -> Vec<Problem> {
        let with =
            |wanted: fn(i64) -> bool| self.margins.iter().filter(move |m| wanted(m.margin)).map(|m| m.key.clone());
        let writing = |wanted: fn(i64) -> bool| {
            self.write_margins.iter().filter(move |(_, margin)| wanted(*margin)).map(|(key, _)| key.clone())
        };
        let stopped = self.stopped_rotating.iter().map(|(obstacle, keys)| {
            let told = obstacle.explanation();
            let problem =
                Problem::new(Condition::RotationStopped, format!("automatic rotation has stopped: {}", told.cause));
            Problem { subject: told.alarm.to_owned(), ..problem.advising(told.advice) }.of_keys(keys.iter().cloned())
        });
        let shared = [
            Problem::new(Condition::KeysBelowThreshold, "too few holders can serve: the key cannot be used")
                .failing_if(true)
                .of_keys(with(|margin| margin < 0)),
            Problem::new(Condition::KeysAtThreshold, "no holder to spare: with one less the key cannot be used")
                .of_keys(with(|margin| margin == 0)),
            Problem::new(Condition::KeysCannotWrite, "too few holders can serve: the key encrypts nothing new")
                .failing_if(true)
                .of_keys(writing(|margin| margin < 0)),
            Problem::new(
                Condition::KeysAtWriteMargin,
                "no holder to spare: with one less the key encrypts nothing new",
            )
            .of_keys(writing(|margin| margin == 0)),
            Problem::new(Condition::NeedsRotation, "no version serves new data")
                .of_keys(self.needs_rotation.iter().cloned()),
            Problem::new(Condition::MlDsaKeysLost, "it was restored without its ML-DSA keys, and cannot sign")
                .of_keys(self.lacks_ml_dsa_keys.iter().cloned()),
            Problem::new(Condition::PrfKeyExposed, "a lost node held a version, which is no longer post-quantum")
                .of_keys(self.exposed_prf_keys.iter().cloned()),
        ];
        let dated = |problem: Problem, key: &Name, at_ms: u64| {
            Problem { subject: format!("{key}/{}", at_ms / 1000), ..problem }.of_keys([key.clone()])
        };
        let expired = self.expired.iter().map(|Expired { at_ms, key, version, protects_data }| {
            let effect = if *protects_data { "serves existing data only" } else { "signs no more" };
            dated(
                Problem::new(Condition::KeyExpired, format!("version {version} is expired and {effect}")),
                key,
                *at_ms,
            )
        });
        let upcoming = self.upcoming.iter().map(|Upcoming { at_ms, key, text }| {
            // Reported again on the last day.
            let weight = u64::from(at_ms.saturating_sub(now_ms) <= DAY_MS);
            dated(Problem { weight, ..Problem::new(Condition::KeyDue, text.as_str()) }, key, *at_ms)
        });
        let lost_seats = self.lost_seats.iter().map(|(margin, keys)| {
            let holders = if *margin == 1 { "holder" } else { "holders" };
            let detail = format!(
                "a lost node had a seat: with its keys and a broken curve, an attacker needs {margin} more {holders}"
            );
            Problem { subject: margin.to_string(), ..Problem::new(Condition::SeatsLost, detail) }
                .of_keys(keys.iter().cloned())
        });
        let lost_ml_dsa_seats = self.lost_ml_dsa_seats.iter().map(|(margin, keys)| {
            let detail = match margin {
                0 => "lost nodes, or those from before a restore, had enough seats for the whole key".to_owned(),
                _ => format!(
                    "a lost node had a seat, which no refresh replaces: an attacker who has it needs {margin} more"
                ),
            };
            Problem { subject: margin.to_string(), ..Problem::new(Condition::MlDsaSeatsLost, detail) }
                .of_keys(keys.iter().cloned())
        });
        shared
            .into_iter()
            .chain(stopped)
            .chain(lost_seats)
            .chain(lost_ml_dsa_seats)
            .chain(self.backup.problems())
            .chain(expired)
            .chain(upcoming)
            .flatten()
            .collect()
    }
}
