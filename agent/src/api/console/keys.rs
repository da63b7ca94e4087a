//! The list of keys, and the page of one key.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::deletion::{self, DeletionStatus};
use symbolon_client::describe::time::{format_duration, format_rounded};
use symbolon_client::{Client, Error, Health, KeyOrigin, Name, VerifiedKey, now_ms};
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::readiness::Impact;
use symbolon_protocol::state::view::VersionView;

use super::cell::{self, Cell, Tone, key_link, moment, nodes, optional, text};
use super::form::Field;
use super::page::{Page, Section};
use super::query::Query;
use super::time::utc;
use super::{key_access, public_key};

const KEYS_SHOWN: u32 = 50;
const VERSIONS_SHOWN: usize = 100;
const ALIAS_PAGES: usize = 8;

type Aliases = BTreeMap<Name, Vec<String>>;

pub(super) async fn list(client: &Client, query: &Query, health: impl Future<Output = Result<Health, Error>>) -> Page {
    let read = async {
        let tag = query.parsed("tag", "NAME=VALUE", |tag| {
            tag.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
        })?;
        let from = query.name("from")?.map(|name| just_before(name.as_str()));
        client
            .list_keys(
                query.get("after").or(from.as_deref()).unwrap_or_default(),
                KEYS_SHOWN,
                &BTreeMap::from_iter(tag),
            )
            .await
    };
    let (keys, health) = tokio::join!(read, health);
    let listed = keys.as_ref().map_or(&[][..], |page| &page.keys);
    let maintained = futures::future::join_all(listed.iter().map(|key| client.maintained_versions(key)));
    let (aliases, maintained) = tokio::join!(aliases(client, listed), maintained);
    let sections = vec![Section::of("Keys", keys, |heading, page| {
        let columns = &["Key", "Margin", "Kind", "State", "Version", "Class", "Expires", "Aliases", "Tags"];
        let rows = page
            .keys
            .iter()
            .zip(&maintained)
            .map(|(key, in_use)| row(key, in_use.as_deref().ok(), health.as_ref().ok(), &aliases));
        let empty = if page.next.is_some() { "None so far." } else { "No key matches." };
        Section::table(heading, columns, rows, empty)
            .with(page.next.map(|after| query.link("Next page", "/keys", ("after", &after))))
    })];
    let form = vec![Field::text(query, "from", "From name"), Field::text(query, "tag", "Tag (name=value)")];
    Page::new(client, "Keys", sections).with_form("Search", form)
}

/// The text after which a list begins with this name, or with the first after it.
fn just_before(name: &str) -> String {
    let mut letters = name.chars();
    let lower = letters.next_back().and_then(|last| char::from_u32(u32::from(last) - 1));
    letters.chain(lower).chain(std::iter::repeat('z')).take(symbolon_protocol::limits::NAME_BYTES).collect()
}

/// `in_use` is `None` if the versions in use could not be read. No margin is shown then.
fn row(key: &VerifiedKey, in_use: Option<&[KeyVersion]>, health: Option<&Health>, aliases: &Aliases) -> [Cell; 9] {
    let view = &key.view;
    let shown = view.current.and_then(|number| view.version(number)).or(view.latest());
    let in_use = in_use.into_iter().flatten().filter_map(|number| view.version(*number));
    let worst = health.and_then(|health| {
        in_use.min_by_key(|version| usable(version, health).checked_signed_diff(needed(key, version)))
    });
    [
        key_link(&view.name),
        worst.map_or_else(|| text("-"), |version| margin(key, version, health)),
        text(kind(key)),
        optional(shown.map(|version| version.state)),
        optional(shown.map(|version| version.number)),
        optional(view.policy.class),
        moment(shown.and_then(|version| version.expires_ms)),
        aliases_of(key, aliases),
        tags(key),
    ]
}

fn kind(key: &VerifiedKey) -> &'static str {
    if key.purpose().protects_data() { key.purpose().name() } else { key.suite().name() }
}

fn tags(key: &VerifiedKey) -> Cell {
    cell::list(key.view.tags.iter().map(|(name, value)| format!("{name}={value}")))
}

fn usable(version: &VersionView, Health { status, problems, .. }: &Health) -> usize {
    let holds = |node| {
        version.shares.as_ref().is_some_and(|shares| shares.holders.contains(&node) && !shares.stale.contains(&node))
    };
    let is_stopped =
        |node| problems.iter().any(|problem| (problem.node, problem.impact) == (Some(node), Impact::HolderStopped));
    status.nodes.iter().filter(|node| node.reachable && holds(node.id) && !is_stopped(node.id)).count()
}

/// The holders that a version needs to sign, or for its existing data.
fn needed(key: &VerifiedKey, version: &VersionView) -> usize {
    let seated = key.holders_needed(version.number).filter(|needed| needed.to_attack_without_curve > 1);
    seated.map_or(version.threshold.get(), |needed| needed.to_read)
}

fn margin(key: &VerifiedKey, version: &VersionView, health: Option<&Health>) -> Cell {
    let has_shares = version.shares.is_some() && !matches!(version.state, KeyState::Destroying | KeyState::Destroyed);
    health
        .filter(|_| has_shares)
        .map_or_else(|| text("-"), |health| cell::margin(usable(version, health), needed(key, version)))
}

pub(super) async fn one(client: &Client, query: &Query, health: impl Future<Output = Result<Health, Error>>) -> Page {
    let name = match query.subject("key") {
        Ok(name) => name,
        Err(error) => return Page::failed(client, "Key", &error),
    };
    let (key, health) = tokio::join!(client.peek_key(&name), health);
    let title = format!("Key {name}");
    let health = health.ok();
    let key = match key {
        Ok(key) => key,
        Err(error) => return Page::failed(client, &title, &error),
    };
    let has_counts = health.as_ref().is_none_or(|health| health.status.state_version >= 3);
    let (earlier, aliases, permitted, usage, backup, deletion) = tokio::join!(
        client.earlier_signers(&key),
        aliases(client, std::slice::from_ref(&key)),
        key_access::permitted(client, &key),
        key_access::usage(client, &key, has_counts),
        key_access::backup(client, &key),
        client.deletion_status(&key)
    );
    let still_signs = |(number, until_ms)| {
        text(format!("While the key is active, version {number} signs until {} UTC.", utc(until_ms)))
    };
    let earlier = match earlier {
        Ok(earlier) => earlier.into_iter().map(still_signs).collect(),
        Err(error) => vec![text(format!("Cannot read which earlier versions sign: {error}")).toned(Tone::Warning)],
    };
    let versions = versions(client, &key, health.as_ref()).with(earlier);
    let deletion = Section::of("Deletion", deletion, |heading, status| deletion_rules(heading, &key, &status));
    let mut sections = vec![rules(&key, &aliases)];
    sections.extend(public_key::section(&key));
    sections.extend([deletion, backup, usage].into_iter().chain(permitted).chain([versions]));
    Page::new(client, &title, sections)
}

fn rules(key: &VerifiedKey, aliases: &Aliases) -> Section {
    let view = &key.view;
    let every = |ms: Option<u64>| optional(ms.map(format_rounded));
    let policy = &view.policy;
    let name = view.name.as_str();
    let row = [
        text(kind(key)),
        optional((!key.purpose().protects_data()).then(|| policy.content.name())),
        optional(policy.class),
        every(policy.rotate_every_ms),
        every(policy.refresh_every_ms),
        text(&view.created_by),
        aliases_of(key, aliases),
        tags(key),
    ];
    let schedules = view
        .schedules
        .iter()
        .map(|one| text(format!("Scheduled: {} at {} UTC", one.planned.name(), utc(one.at_ms))).toned(Tone::Warning));
    Section::table(
        "Rules",
        &["Kind", "Signs", "Class", "Rotated every", "Refreshed every", "Created by", "Aliases", "Tags"],
        [row],
        "",
    )
    .with(origins(key))
    .with(schedules)
    .with([text("Audit records").linked("/audit", [("key", name)]), text("Events").linked("/events", [("key", name)])])
}

/// Which versions were imported, and at which threshold those of an RSA key were generated.
fn origins(key: &VerifiedKey) -> Vec<Cell> {
    let mut imported = Vec::new();
    let mut generated: BTreeMap<usize, Vec<KeyVersion>> = BTreeMap::new();
    for version in key.view.versions.iter().filter(|one| !matches!(one.state, KeyState::Pending | KeyState::Failed)) {
        if let Some(threshold) = version.certificate.as_ref().and_then(|one| one.core.rsa_generation_threshold()) {
            generated.entry(threshold.get()).or_default().push(version.number);
        } else if key.view.origin_of(version.number) == KeyOrigin::Imported {
            imported.push(version.number);
        }
    }
    let imported = (!imported.is_empty()).then(|| {
        let versions = cell::version_ranges(imported.iter().copied());
        text(format!("Imported: the private key of version {versions} was once whole.")).toned(Tone::Warning)
    });
    let generated = generated.into_iter().map(|(threshold, versions)| {
        let versions = cell::version_ranges(versions);
        text(format!("Generated at threshold {threshold}: the private key of version {versions} was never whole."))
    });
    imported.into_iter().chain(generated).collect()
}

fn deletion_rules(heading: &'static str, key: &VerifiedKey, status: &DeletionStatus) -> Section {
    let wait = match status.rules.min_wait_ms {
        0 if !status.rules.locked => text("none: a deletion can erase it at once").toned(Tone::Warning),
        0 => text("none"),
        ms => text(format_duration(ms)),
    };
    let lock = text(if status.rules.locked { "locked" } else { "not locked" });
    let earliest = status.earliest_ms.filter(|at_ms| *at_ms > now_ms());
    let earliest = earliest.map(|at_ms| {
        text(format!("The waiting time was longer, so no new deletion erases it before {} UTC.", utc(at_ms)))
    });
    let pending = Vec::from_iter(key.view.versions.iter().filter(|version| deletion::is_pending(version, now_ms())));
    let pending = pending.iter().filter_map(|version| version.destroy_ms).min().map(|at_ms| {
        let versions = cell::version_ranges(pending.iter().map(|version| version.number));
        text(format!("Pending deletion: version {versions}. Erasure begins at {} UTC.", utc(at_ms))).toned(Tone::Bad)
    });
    Section::facts(heading, [("Deletion lock", lock), ("Waiting time", wait)]).with(earliest).with(pending)
}

/// Consecutive versions that differ only in their dates share a row, which has the earliest dates.
fn versions(client: &Client, key: &VerifiedKey, health: Option<&Health>) -> Section {
    let stale = |version: &VersionView| version.shares.as_ref().map(|shares| shares.stale.clone()).unwrap_or_default();
    let is_like = |one: &VersionView, other: &VersionView| {
        (one.state, &one.reason, one.threshold, &one.roster)
            == (other.state, &other.reason, other.threshold, &other.roster)
            && stale(one) == stale(other)
            && health.is_none_or(|health| usable(one, health) == usable(other, health))
    };
    let row = |run: &[VersionView]| {
        let first = run.first()?;
        let reason = first.reason.as_ref().map(|reason| format!(": {reason}"));
        Some([
            text(cell::version_ranges(run.iter().map(|version| version.number))),
            text(format!("{}{}", first.state, reason.unwrap_or_default())),
            margin(key, first, health),
            text(needed(key, first)),
            nodes(client, &first.roster),
            nodes(client, &stale(first)),
            moment(first.created_ms),
            moment(run.iter().filter_map(|version| Some(version.shares.as_ref()?.committed_ms)).min()),
            moment(run.iter().filter_map(|version| version.expires_ms).min()),
        ])
    };
    let columns =
        &["Version", "State", "Margin", "Needed", "Holders", "Without a share", "Created", "Shares made", "Expires"];
    let runs = Vec::from_iter(key.view.versions.chunk_by(is_like).rev());
    let more = (runs.len() > VERSIONS_SHOWN).then(|| text("`symbolon key show` has the older versions."));
    Section::table("Versions", columns, runs.into_iter().take(VERSIONS_SHOWN).filter_map(row), "It has none.")
        .with(more)
}

/// The AWS aliases of those of these keys that were created through AWS's API, whose names say nothing.
async fn aliases(client: &Client, keys: &[VerifiedKey]) -> Aliases {
    let roots: BTreeSet<&str> =
        keys.iter().filter_map(|key| Some(key.view.name.as_str().rsplit_once("aws/")?.0)).collect();
    let mut aliases = Aliases::new();
    for root in roots {
        let prefix = format!("{root}aws/alias/");
        let mut after = String::new();
        for _ in 0..ALIAS_PAGES {
            let Ok(page) = client.list_catalog(&prefix, &after).await else { break };
            for entry in page.entries {
                let alias = entry.name.as_str().strip_prefix(&prefix).map(|own| format!("alias/{own}"));
                entry.target.into_iter().for_each(|key| aliases.entry(key).or_default().extend(alias.clone()));
            }
            let Some(next) = page.next else { break };
            after = next.to_string();
        }
    }
    aliases
}

fn aliases_of(key: &VerifiedKey, aliases: &Aliases) -> Cell {
    cell::list(aliases.get(&key.view.name).into_iter().flatten())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_from_a_name_includes_it() {
        let before = just_before("key10");
        assert!("key1" < before.as_str() && "key1/zz" < before.as_str() && before.as_str() < "key10", "{before}");
    }
}
