//! One secret of KV version 2.
//!
//! Clients pin versions, so each keeps its number. One that cannot be copied is written as a placeholder, and destroyed.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use symbolon_protocol::limits::SECRET_VERSIONS;

use super::api::{Called, Fields, Server};
use super::mover::Mover;
use super::report::{Cause, Fault, Outcome, SECRET};
use super::settings::{Record, only};
use super::value::Secret;
use crate::cli::common::out::first_of;

pub(super) const RULES: &str = "max_versions cas_required delete_version_after";
const PLACEHOLDER: &str = r#"{"symbolon-move-in":"placeholder"}"#;
/// Each number takes a write.
const HIGHEST: u32 = 10_000;

#[derive(Deserialize)]
struct State {
    destroyed: bool,
    /// When the version is deleted, which may be in the future.
    deletion_time: String,
}

#[derive(Default, Deserialize)]
struct History {
    current_version: u32,
    versions: Option<BTreeMap<u32, State>>,
    #[serde(flatten)]
    settings: Fields,
    /// The newest versions that can be read, without the placeholders.
    #[serde(skip)]
    values: BTreeMap<u32, Secret>,
    /// The placeholder versions that are not destroyed yet.
    #[serde(skip)]
    placeholders: Vec<u32>,
}

/// The paths of a secret.
struct Place {
    name: String,
    data: String,
    metadata: String,
    destroy: String,
}

fn differs<T>(reason: String) -> Called<T> {
    Err(Fault::new(Cause::Differs, reason))
}

/// Lowers `max_versions` to what the agent keeps.
pub(super) fn limit_versions(mover: &Mover<'_>, kind: &'static str, name: &str, rules: &mut Fields) {
    let is_beyond = |kept: &&mut Value| {
        kept.as_u64().is_some_and(|kept| usize::try_from(kept).ok().is_none_or(|kept| kept > SECRET_VERSIONS))
    };
    if let Some(kept) = rules.get_mut("max_versions").filter(is_beyond) {
        mover.leave(kind, name, Cause::Partial, format!("`max_versions` is {SECRET_VERSIONS} in place of {kept}"));
        *kept = SECRET_VERSIONS.into();
    }
}

impl History {
    async fn read(server: &Server, place: &Place) -> Called<Option<Self>> {
        #[derive(Deserialize)]
        struct Version {
            data: Option<Secret>,
        }
        let Some(mut history) = server.query::<Self>(&place.metadata, "").await? else { return Ok(None) };
        let newest = history.states().rev().take(SECRET_VERSIONS);
        let numbers = Vec::from_iter(newest.filter(|(_, state)| !state.destroyed).map(|(number, _)| *number));
        for number in numbers {
            let version = server.query::<Version>(&place.data, &format!("?version={number}")).await?;
            match version.and_then(|version| version.data) {
                Some(value) if value.json() == PLACEHOLDER => history.placeholders.push(number),
                value => history.values.extend(value.map(|value| (number, value))),
            }
        }
        Ok(Some(history))
    }

    fn states(&self) -> impl DoubleEndedIterator<Item = (&u32, &State)> {
        self.versions.iter().flatten()
    }

    fn state(&self, number: u32) -> Option<&State> {
        self.versions.as_ref()?.get(&number)
    }

    /// Checks that `copy` is this history or a start of it, so that further versions hide no change of the target's.
    fn check_start(&self, copy: &Self, appends: bool) -> Called {
        let current = copy.current_version;
        if current > self.current_version || copy.states().any(|(number, _)| *number > current) {
            return differs("the target has later versions".to_owned());
        }
        let is_other = |(number, value): &(&u32, &Secret)| self.values.get(*number).is_some_and(|own| own != *value);
        if let Some((number, _)) = copy.values.iter().find(is_other) {
            return differs(format!("version {number} has another value in the target"));
        }
        match (self.values.contains_key(&current), copy.values.contains_key(&current)) {
            (true, false) => differs(format!("version {current} is deleted in the target")),
            (false, true) if current < self.current_version && !appends => differs(format!(
                "the target's version {current} is gone from the source, so it cannot be compared; --append-versions adds \
                 the later ones"
            )),
            _ => Ok(()),
        }
    }

    /// Reports the versions that `copy` lacks, has in excess, or deletes at another time.
    fn report(&self, mover: &Mover<'_>, name: &str, copy: &Self) {
        let leave = |cause, what: &str, is_one: &dyn Fn(&u32, &State) -> bool| {
            let numbers =
                Vec::from_iter(self.states().filter(|(number, state)| is_one(number, state)).map(|one| one.0));
            if !numbers.is_empty() {
                mover.leave(SECRET, name, cause, format!("{what}: {}", first_of(numbers.iter())));
            }
        };
        let is_copied = |number: &u32| copy.values.contains_key(number);
        leave(Cause::Partial, "versions that are deleted, too large or too old", &|number, state| {
            !state.destroyed && !is_copied(number) && !self.placeholders.contains(number)
        });
        leave(Cause::Differs, "versions that are deleted only in the source", &|number, _| {
            is_copied(number) && !self.values.contains_key(number)
        });
        let is_in_both = |number: &u32| is_copied(number) && self.values.contains_key(number);
        let copy_expires = |number: &u32| copy.state(*number).is_some_and(|state| !state.deletion_time.is_empty());
        leave(Cause::Partial, "versions whose `delete_version_after` counts from the copy", &|number, _| {
            is_in_both(number) && copy_expires(number)
        });
        leave(Cause::Differs, "versions that expire only in the source", &|number, state| {
            is_in_both(number) && !state.deletion_time.is_empty() && !copy_expires(number)
        });
    }
}

pub(super) async fn carry(mover: &Mover<'_>, mount: &str, path: &str, is_pretended: bool) -> Called<Outcome> {
    let below = |word: &str| format!("{mount}/{word}/{path}");
    let place = Place {
        name: format!("{mount}/{path}"),
        data: below("data"),
        metadata: below("metadata"),
        destroy: below("destroy"),
    };
    let source = History::read(&mover.source, &place).await?;
    let mut source = source.ok_or_else(|| Fault::new(Cause::Refused, "the source lists it, but has no metadata"))?;
    if source.current_version > HIGHEST {
        return Err(Fault::new(Cause::Refused, format!("its version is above {HIGHEST}: write it anew in the target")));
    }
    source.values.get(&source.current_version).map_or(Ok(()), Secret::check_size)?;
    source.values.retain(|_, value| value.check_size().is_ok());

    let present = if is_pretended { None } else { History::read(&mover.target, &place).await? };
    present.iter().try_for_each(|present| source.check_start(present, mover.args.append_versions))?;
    let mut outcome = carry_settings(mover, &place, &source, present.as_ref()).await?;
    let mut copy = present.unwrap_or_default();
    if copy.current_version < source.current_version || !copy.placeholders.is_empty() {
        outcome = Outcome::Copied;
        if mover.args.dry_run {
            source.report(mover, &place.name, &source);
            return Ok(outcome);
        }
        copy = append(mover, &place, &source, copy.current_version).await?;
    }
    source.report(mover, &place.name, &copy);
    Ok(outcome)
}

/// Comes before the versions, whose lifetime is fixed when they are written.
async fn carry_settings(
    mover: &Mover<'_>,
    place: &Place,
    source: &History,
    present: Option<&History>,
) -> Called<Outcome> {
    let mut wanted = only(&source.settings, &format!("{RULES} custom_metadata"));
    limit_versions(mover, SECRET, &place.name, &mut wanted);
    let record = Record { kind: SECRET, name: &place.name, path: &place.metadata, wanted: &wanted };
    if present.is_none() && source.current_version > 0 && record.is_unset_in(&wanted) {
        return Ok(Outcome::Unchanged);
    }
    let read = async || mover.target.read(&place.metadata).await;
    // The agent stores large metadata in several steps, between which a run may have ended.
    let is_vacant = present.is_some_and(|present| present.current_version == 0 && record.extends(&present.settings));
    record.converge(mover, present.map(|present| &present.settings), is_vacant, read).await
}

/// Writes the versions after `current`, and returns what the target then has.
async fn append(mover: &Mover<'_>, place: &Place, source: &History, current: u32) -> Called<History> {
    for before in current..source.current_version {
        let value = source.values.get(&(before + 1)).map_or(PLACEHOLDER, Secret::json);
        mover.target.write(&place.data, format!(r#"{{"options":{{"cas":{before}}},"data":{value}}}"#)).await?;
    }
    let copy = History::read(&mover.target, place).await?.unwrap_or_default();
    if !copy.placeholders.is_empty() {
        mover.target.write(&place.destroy, json!({"versions": copy.placeholders}).to_string()).await?;
    }
    source.check_start(&copy, false)?;
    match copy.current_version == source.current_version {
        true => Ok(copy),
        false => differs(format!("after the copy, the target has version {}", copy.current_version)),
    }
}
