//! Alarms: conditions that a node currently observes, and when they are reported as events.

use std::collections::{BTreeMap, BTreeSet};

use super::Event;
use crate::base::error::Detail;
use crate::base::id::Name;
use crate::base::limits;
use crate::format::v1::event_place::Place;
use crate::model::event_kind::Kind;

/// A condition that currently holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
    /// The kind of event that reports the alarm.
    pub kind: Kind,
    /// The alarm's subject, such as a member; empty if the kind has only one alarm. It must not change while the alarm
    /// lasts.
    pub about: String,
    /// The keys that the alarm concerns.
    pub keys: BTreeSet<Name>,
    /// The alarm's magnitude. An increase is reported again.
    pub weight: u64,
    /// A description, without the names of the keys.
    pub says: String,
}

impl Alarm {
    /// Creates an alarm that concerns no key.
    #[must_use]
    pub fn new(kind: Kind, about: impl Into<String>, says: impl Into<String>) -> Self {
        Self { kind, about: about.into(), keys: BTreeSet::new(), weight: 0, says: says.into() }
    }

    /// The name that all events about this alarm share.
    #[must_use]
    pub fn name(&self) -> String {
        if self.about.is_empty() { self.kind.to_string() } else { format!("{}/{}", self.kind, self.about) }
    }
}

/// The reporting state of one alarm.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AlarmState {
    kind: Kind,
    says: String,
    keys: BTreeSet<Name>,
    weight: u64,
    /// When the alarm was last reported, if ever.
    reported_ms: Option<u64>,
    /// Since when a report has been pending.
    since_ms: Option<u64>,
}
crate::wire_struct!(AlarmState { kind, says, keys, weight, reported_ms, since_ms });

/// The reporting state of a node's alarms, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Alarms {
    states: BTreeMap<String, AlarmState>,
}
crate::wire_struct!(Alarms { states });

impl Alarms {
    /// Adjusts the state after a restart: past reports are kept, and pending ones start over.
    #[must_use]
    pub fn restarted(mut self) -> Self {
        self.states.retain(|_, state| state.reported_ms.is_some());
        self.states.values_mut().for_each(|state| state.since_ms = None);
        self
    }

    /// Compares the current alarms with those reported, and returns the new events, numbered from `next`. If there are
    /// none, the state need not be stored.
    pub fn look(&mut self, now_ms: u64, next: Place, alarms: &[Alarm]) -> Vec<Event> {
        let mut news = Vec::new();
        for alarm in alarms {
            let state = self.states.entry(alarm.name()).or_insert_with(|| AlarmState::unreported(alarm));
            if let Some(keys) = state.due_report(now_ms, alarm) {
                news.push(finding(alarm.name(), state, keys, false));
            }
        }
        let now: BTreeSet<String> = alarms.iter().map(Alarm::name).collect();
        let below_threshold = alarms.iter().find(|alarm| alarm.kind == Kind::KeyBelowThreshold);
        self.states.retain(|name, state| {
            let mut over = !now.contains(name);
            // "No holder to spare" has not ended for the keys that got worse.
            if let Some(worse) = below_threshold.filter(|_| over && state.kind == Kind::KeyAtMargin)
                && !state.keys.is_disjoint(&worse.keys)
            {
                state.keys.retain(|key| worse.keys.contains(key));
                over = false;
            }
            if over && state.reported_ms.is_some() && state.kind.ends() {
                let keys = state.keys.iter().cloned().collect();
                news.push(finding(name.clone(), state, keys, true));
            }
            !over
        });
        for (event, number) in news.iter_mut().zip(next.number..) {
            event.place = Place { number, ..next };
            event.time_ms = now_ms;
        }
        news
    }
}

impl AlarmState {
    fn unreported(alarm: &Alarm) -> Self {
        let kind = alarm.kind;
        let says = alarm.says.clone();
        Self { kind, says, keys: BTreeSet::new(), weight: 0, reported_ms: None, since_ms: None }
    }

    /// If a report is due, marks the alarm as reported and returns the keys to name, new ones first.
    fn due_report(&mut self, now_ms: u64, alarm: &Alarm) -> Option<Vec<Name>> {
        self.keys.retain(|key| alarm.keys.contains(key));
        let more = !alarm.keys.is_subset(&self.keys);
        // Throttle the reports of an alarm that keeps getting worse.
        let is_throttled = self.reported_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < limits::ALARM_AGAIN_MS);
        let worse = alarm.weight > self.weight && !is_throttled;
        if self.reported_ms.is_some() && !more && !worse {
            self.since_ms = None;
            return None;
        }
        let since = *self.since_ms.get_or_insert(now_ms);
        let debounce_ms = if alarm.kind.flickers() { limits::ALARM_LASTS_MS } else { 0 };
        if now_ms.saturating_sub(since) < debounce_ms {
            return None;
        }
        let (old, mut keys): (Vec<Name>, Vec<Name>) =
            alarm.keys.iter().cloned().partition(|key| self.keys.contains(key));
        keys.extend(old);
        self.keys = alarm.keys.clone();
        self.weight = alarm.weight;
        self.says = alarm.says.clone();
        self.reported_ms = Some(now_ms);
        self.since_ms = None;
        Some(keys)
    }
}

fn finding(alarm: String, state: &AlarmState, mut keys: Vec<Name>, over: bool) -> Event {
    let mut details = BTreeMap::new();
    if keys.len() > 1 {
        details.insert(COUNT.to_owned(), Detail::Number(keys.len() as u64));
    }
    // The proposal determines who may see the event.
    if let (Kind::ApprovalExpired, Some((_, proposal))) = (state.kind, alarm.split_once('/')) {
        details.insert("proposal".to_owned(), Detail::Text(proposal.to_owned()));
    }
    keys.truncate(limits::EVENT_KEYS);
    let kind = state.kind;
    let says = state.says.clone();
    Event { place: Place::of_entry(0), time_ms: 0, kind, over, alarm, keys, says, details }
}

/// The detail that says how many keys there are.
pub(super) const COUNT: &str = "count";
