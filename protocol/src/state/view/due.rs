//! Upcoming events of a key, such as expiry and rotation. This is the only source of their warnings, for `status`, logs
//! and events.

use super::{KeyView, VersionView};
use crate::base::date::{DAY_MS, HOUR_MS, MINUTE_MS};
use crate::base::id::{KeyId, Name};
use crate::base::table::{StoreFault, Tables, read};
use crate::command::request::{KeyPolicy, Planned};
use crate::format::schema::replicated as schema;
use crate::model::lifecycle::KeyState;
use crate::state::keys::{serials, staging};
use crate::state::records::{KeyRecord, VersionRecord};

/// The kind of an upcoming event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coming {
    /// The version stops signing or encrypting for good.
    Expires,
    /// An automatic rotation begins.
    Rotates,
    /// A scheduled action, by its name on the command line.
    Scheduled(&'static str),
    /// The version is close to its use limit, with this many signatures or encryptions left.
    FewLeft(u64),
}

impl Coming {
    /// The name of the event, without the number of uses left.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Expires => "expires",
            Self::Rotates => "rotates",
            Self::Scheduled(name) => name,
            Self::FewLeft(_) => "few_left",
        }
    }
}

/// An upcoming event of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Warning {
    /// When the event happens, milliseconds since 1970; 0 if it has no date.
    pub at_ms: u64,
    /// The event.
    pub what: Coming,
}

impl Warning {
    /// A phrase to follow the key's name, such as `rotates in 5 days`.
    #[must_use]
    pub fn told(&self, now_ms: u64) -> String {
        let time = time_to(self.at_ms.saturating_sub(now_ms));
        match self.what {
            Coming::Expires => format!("expires {time}"),
            Coming::Rotates => format!("rotates {time}"),
            Coming::Scheduled(name) => format!("has a scheduled action, {name}, {time}"),
            Coming::FewLeft(left) => format!("has {left} uses left with this version"),
        }
    }
}

/// All upcoming events of a key, however distant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Due {
    coming: Vec<Warning>,
    warn_ms: u64,
    /// Whether the rotation interval is at most twice the warning period. Such frequent rotations cause no warning.
    rotates_often: bool,
}

/// When a version expires, and when its automatic rotation is due.
#[derive(Clone, Copy)]
struct Dates {
    expires_ms: Option<u64>,
    rotate_ms: Option<u64>,
}

impl Due {
    /// The events that the records of a key and its current version name. Unlike [`warnings`], this includes the retry
    /// of a rotation that is still under way.
    #[must_use]
    pub fn of(key: &KeyRecord, version: &VersionRecord) -> Self {
        let dates = Dates { expires_ms: version.expiry_ms(), rotate_ms: version.rotate_ms };
        let mut due = Self::new(&key.policy, version.state, dates);
        due.schedule(key.schedules.list.iter().map(|scheduled| (scheduled.due_ms, &scheduled.planned)));
        // The deletion of a key that was in use is announced like a scheduled destruction.
        let deletion = version.destruction.as_ref().filter(|_| version.state == KeyState::Destroying);
        let destroy = Planned::Destroy { confirm: key.name.clone() };
        due.schedule(
            deletion.iter().filter(|deletion| is_live(deletion.before)).map(|deletion| (deletion.at_ms, &destroy)),
        );
        if serials::few_uses_left(key, version) && is_live(version.state) {
            let left = key.policy.uses.unwrap_or(0).saturating_sub(version.uses);
            due.coming.insert(0, Warning { at_ms: 0, what: Coming::FewLeft(left) });
        }
        due
    }

    /// The expiry and rotation of a version, from the views that clients get.
    #[must_use]
    pub fn of_view(key: &KeyView, version: &VersionView) -> Self {
        let dates = Dates { expires_ms: version.expires_ms, rotate_ms: key.next_rotation_ms(version) };
        Self::new(&key.policy, version.state, dates)
    }

    fn new(policy: &KeyPolicy, state: KeyState, dates: Dates) -> Self {
        let Dates { expires_ms, rotate_ms } = dates;
        // Expiry matters only for a version that is active or suspended.
        let expires = expires_ms.filter(|_| is_live(state)).map(|at_ms| Warning { at_ms, what: Coming::Expires });
        let rotates = rotate_ms.map(|at_ms| Warning { at_ms, what: Coming::Rotates });
        let coming = expires.into_iter().chain(rotates).collect();
        let warn_ms = policy.warn_ms;
        let rotates_often = policy.rotate_every_ms.is_some_and(|every| every / 2 <= warn_ms);
        let mut due = Self { coming, warn_ms, rotates_often };
        due.coming.sort_unstable();
        due
    }

    fn schedule<'a>(&mut self, list: impl Iterator<Item = (u64, &'a Planned)>) {
        let scheduled = list.map(|(at_ms, planned)| Warning { at_ms, what: Coming::Scheduled(planned.name()) });
        self.coming.extend(scheduled);
        self.coming.sort_unstable();
    }

    /// The events within `span_ms` from now, earliest first. Overdue events are included, except an expiry, which the
    /// version's state shows.
    #[must_use]
    pub fn within(&self, now_ms: u64, span_ms: u64) -> Vec<Warning> {
        let is_near = |warning: &&Warning| match warning.what {
            Coming::Expires if warning.at_ms <= now_ms => false,
            _ => warning.at_ms.saturating_sub(now_ms) <= span_ms,
        };
        self.coming.iter().filter(is_near).copied().collect()
    }

    /// The events to warn about now, according to the key's policy.
    #[must_use]
    pub fn warnings(&self, now_ms: u64) -> Vec<Warning> {
        let mut warnings = self.within(now_ms, self.warn_ms);
        warnings.retain(|warning| !self.rotates_often || warning.what != Coming::Rotates);
        warnings
    }
}

/// Whether a version is active, or would be if it were not suspended.
const fn is_live(state: KeyState) -> bool {
    matches!(state, KeyState::Active | KeyState::Suspended)
}

/// The events of a key, given its current version. A rotation is not among them while the next version is pending, as
/// in [`KeyView::next_rotation_ms`].
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn upcoming_events(tables: &impl Tables, key: &KeyRecord, version: &VersionRecord) -> Result<Due, StoreFault> {
    let mut due = Due::of(key, version);
    if version.rotate_ms.is_some() && has_pending_version(tables, key)? {
        due.coming.retain(|warning| warning.what != Coming::Rotates);
    }
    Ok(due)
}

/// Whether views show a key's newest version as pending: it is being generated or imported, or is staged.
fn has_pending_version(tables: &impl Tables, key: &KeyRecord) -> Result<bool, StoreFault> {
    let latest = read::<VersionRecord>(tables, &schema::version(&key.id, key.latest))?;
    Ok(latest.is_some_and(|latest| latest.state == KeyState::Pending) || staging::version(tables, &key.id)?.is_some())
}

/// The current warnings of at most `keys` keys, in order of name, starting after the name `after`.
///
/// # Errors
/// [`StoreFault`] when the store cannot be read.
pub fn warnings(
    tables: &impl Tables,
    after: Option<&Name>,
    keys: usize,
    now_ms: u64,
) -> Result<Vec<(Name, Warning)>, StoreFault> {
    let after = after.map(schema::key_name).unwrap_or_default();
    let mut all = Vec::new();
    for (_, id) in tables.scan(schema::KEY_NAMES, &after, keys)? {
        let id: KeyId = crate::base::wire::decode(&id)?;
        let Some(key) = read::<KeyRecord>(tables, &schema::key_record(&id))? else { continue };
        let number = key.current.unwrap_or(key.latest);
        let Some(version) = read::<VersionRecord>(tables, &schema::version(&id, number))? else { continue };
        let warnings = upcoming_events(tables, &key, &version)?.warnings(now_ms);
        all.extend(warnings.into_iter().map(|warning| (key.name.clone(), warning)));
    }
    Ok(all)
}

/// Formats a remaining time in whole units, rounded down so that it is never overstated.
fn time_to(ms: u64) -> String {
    let units = [(DAY_MS, "day"), (HOUR_MS, "hour"), (MINUTE_MS, "minute")];
    match units.into_iter().find(|(unit, _)| ms >= *unit) {
        Some((unit, name)) if ms / unit == 1 => format!("in 1 {name}"),
        Some((unit, name)) => format!("in {} {name}s", ms / unit),
        None => "now".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::limits;

    fn told(due: &Due, now_ms: u64, span_ms: u64) -> Vec<String> {
        due.within(now_ms, span_ms).into_iter().map(|warning| warning.told(now_ms)).collect()
    }

    #[test]
    fn the_next_comes_first() {
        let expires = Some(10 + 5 * DAY_MS);
        let rotates = Some(10 + 3 * DAY_MS);
        let mut due =
            Due::new(&KeyPolicy::default(), KeyState::Active, Dates { expires_ms: expires, rotate_ms: rotates });
        assert_eq!(told(&due, 10, limits::WARN_MS), ["rotates in 3 days", "expires in 5 days"]);
        assert_eq!(told(&due, 10, 4 * DAY_MS), ["rotates in 3 days"]);
        assert_eq!(told(&due, 10 + 4 * DAY_MS, limits::WARN_MS), ["rotates now", "expires in 1 day"]);
        assert_eq!(told(&due, 10 + 5 * DAY_MS, limits::WARN_MS), ["rotates now"], "it has expired");
        due.schedule([(10 + 4 * DAY_MS, &Planned::Suspend)].into_iter());
        assert_eq!(
            told(&due, 10, limits::WARN_MS).get(1).map(String::as_str),
            Some("has a scheduled action, suspend, in 4 days")
        );
        assert!(Due::default().within(0, u64::MAX).is_empty());
        let gone = Due::new(&KeyPolicy::default(), KeyState::Rotated, Dates { expires_ms: expires, rotate_ms: None });
        assert!(gone.within(10, u64::MAX).is_empty(), "nobody signs with it");
    }

    #[test]
    fn a_key_says_how_early_it_is_warned_of() {
        let warned = |policy: KeyPolicy| {
            let due = Due::new(
                &policy,
                KeyState::Active,
                Dates { expires_ms: Some(30 * DAY_MS), rotate_ms: Some(30 * DAY_MS) },
            );
            (0..30).filter(|day| !due.warnings(day * DAY_MS).is_empty()).count()
        };
        assert_eq!(warned(KeyPolicy::default()), 7);
        assert_eq!(warned(KeyPolicy { warn_ms: 20 * DAY_MS, ..KeyPolicy::default() }), 20);
        let weekly = KeyPolicy { rotate_every_ms: Some(8 * DAY_MS), ..KeyPolicy::default() };
        let rotates = Due::new(&weekly, KeyState::Active, Dates { expires_ms: None, rotate_ms: Some(DAY_MS) });
        assert!(rotates.warnings(0).is_empty(), "what happens every few days is no news");
    }

    #[test]
    fn time_is_never_rounded_up() {
        let said = [59_999, 60_000, HOUR_MS - 1, 2 * HOUR_MS, 2 * DAY_MS - 1, 2 * DAY_MS].map(time_to);
        assert_eq!(said, ["now", "in 1 minute", "in 59 minutes", "in 2 hours", "in 1 day", "in 2 days"]);
    }
}
