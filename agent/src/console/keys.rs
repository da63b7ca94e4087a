//! The list of keys, and the page of one key.

use std::collections::BTreeMap;

use symbolon_client::{Client, Error, Name, VerifiedKey, now_ms};
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::date::{DAY_MS, rfc3339};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::readiness::span;
use symbolon_protocol::state::view::{StatusView, VersionView};

use super::chart::Chart;
use super::page::{self, Cell, Page, Query, Section, Tone, code, date, key_link, nodes, optional, text};

const KEYS_SHOWN: u32 = 50;
const VERSIONS_SHOWN: usize = 100;
/// Pages of each node's usage log that a chart reads.
const USAGE_PAGES: usize = 4;

pub(super) async fn list(
    client: &Client,
    query: &Query,
    status: impl Future<Output = Result<StatusView, Error>>,
) -> Page {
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
    let (keys, status) = tokio::join!(read, status);
    let sections = vec![Section::of("Keys", keys, |heading, page| {
        let columns = &["Key", "Margin", "Kind", "State", "Version", "Class", "Expires", "Tags"];
        let rows = page.keys.iter().map(|key| row(key, status.as_ref().ok()));
        let empty = if page.next.is_some() { "None so far." } else { "No key matches." };
        Section::table(heading, columns, rows, empty)
            .with(page.next.map(|after| query.link("Next page", "/keys", ("after", &after))))
    })];
    Page::new(client, "Keys", sections).with_form(query, &[("from", "From name"), ("tag", "Tag (name=value)")])
}

/// The text after which a list begins with this name, or with the first after it.
fn just_before(name: &str) -> String {
    let mut letters = name.chars();
    let lower = letters.next_back().and_then(|last| char::from_u32(u32::from(last) - 1));
    letters.chain(lower).chain(std::iter::repeat('z')).take(symbolon_protocol::limits::NAME_BYTES).collect()
}

fn row(key: &VerifiedKey, status: Option<&StatusView>) -> [Cell; 8] {
    let view = &key.view;
    let shown = view.current.and_then(|number| view.version(number)).or(view.latest());
    let in_use = view.versions.iter().filter(|version| key.purpose().maintains(version.state));
    let worst = status.and_then(|status| {
        in_use.min_by_key(|version| usable(version, status).checked_signed_diff(version.threshold.get()))
    });
    [
        key_link(&view.name),
        worst.map_or_else(|| text("-"), |version| margin(version, status)),
        text(kind(key)),
        optional(shown.map(|version| version.state)),
        optional(shown.map(|version| version.number)),
        optional(view.policy.class),
        date(shown.and_then(|version| version.expires_ms)),
        tags(key),
    ]
}

fn kind(key: &VerifiedKey) -> &'static str {
    if key.purpose().protects_data() { key.purpose().name() } else { key.suite().name() }
}

fn tags(key: &VerifiedKey) -> Cell {
    page::list(key.view.tags.iter().map(|(name, value)| format!("{name}={value}")))
}

fn usable(version: &VersionView, status: &StatusView) -> usize {
    let holds = |node| {
        version.shares.as_ref().is_some_and(|shares| shares.holders.contains(&node) && !shares.stale.contains(&node))
    };
    status.nodes.iter().filter(|node| node.reachable && holds(node.id)).count()
}

fn margin(version: &VersionView, status: Option<&StatusView>) -> Cell {
    let has_shares = version.shares.is_some() && !matches!(version.state, KeyState::Destroying | KeyState::Destroyed);
    status
        .filter(|_| has_shares)
        .map_or_else(|| text("-"), |status| page::margin(usable(version, status), version.threshold.get()))
}

pub(super) async fn one(
    client: &Client,
    query: &Query,
    status: impl Future<Output = Result<StatusView, Error>>,
) -> Page {
    let name = match query
        .name("name")
        .and_then(|name| name.ok_or_else(|| Error::new(ErrorCode::InvalidArgument, "no key is named")))
    {
        Ok(name) => name,
        Err(error) => return Page::new(client, "Key", vec![Section::of("Key", Err(error), |_, section| section)]),
    };
    let (key, status, usage) = tokio::join!(client.peek_key(&name), status, usage(client, &name));
    let versions = key.as_ref().ok().map(|key| versions(client, key, status.as_ref().ok()));
    let sections = [Section::of("Rules", key, |heading, key| rules(heading, &key)), usage].into_iter().chain(versions);
    Page::new(client, &format!("Key {name}"), sections.collect())
}

fn rules(heading: &'static str, key: &VerifiedKey) -> Section {
    let (view, every) = (&key.view, |ms: Option<u64>| optional(ms.map(span)));
    let (policy, name) = (&view.policy, view.name.as_str());
    let row = [
        text(kind(key)),
        optional((!key.purpose().protects_data()).then(|| policy.content.name())),
        optional(policy.class),
        every(policy.rotate_every_ms),
        every(policy.refresh_every_ms),
        text(&view.created_by),
        tags(key),
    ];
    let schedules = view
        .schedules
        .iter()
        .map(|one| text(format!("Scheduled: {} at {}", one.planned.name(), rfc3339(one.at_ms))).toned(Tone::Warning));
    let public_key =
        view.current.and_then(|version| key.verifying_key(version)).filter(|_| !key.purpose().protects_data());
    Section::table(
        heading,
        &["Kind", "Signs", "Class", "Rotated every", "Refreshed every", "Created by", "Tags"],
        [row],
        "",
    )
    .with(schedules)
    .with(public_key.into_iter().flat_map(|public_key| [text("Public key:"), code(public_key)]))
    .with([text("Audit records").linked("/audit", [("key", name)]), text("Events").linked("/events", [("key", name)])])
}

fn versions(client: &Client, key: &VerifiedKey, status: Option<&StatusView>) -> Section {
    let row = |version: &VersionView| {
        let (shares, reason) = (version.shares.as_ref(), version.reason.as_ref().map(|reason| format!(": {reason}")));
        [
            text(version.number),
            text(format!("{}{}", version.state, reason.unwrap_or_default())),
            margin(version, status),
            text(version.threshold.get()),
            nodes(client, &version.roster),
            nodes(client, shares.map_or(&[], |shares| &shares.stale)),
            date(version.created_ms),
            date(shares.map(|shares| shares.committed_ms)),
            date(version.expires_ms),
        ]
    };
    let columns =
        &["Version", "State", "Margin", "Needed", "Holders", "Without a share", "Created", "Shares made", "Expires"];
    let more = (key.view.versions.len() > VERSIONS_SHOWN).then(|| text("`symbolon key show` has the older versions."));
    Section::table("Versions", columns, key.view.versions.iter().rev().take(VERSIONS_SHOWN).map(row), "It has none.")
        .with(more)
}

async fn usage(client: &Client, name: &Name) -> Section {
    let filter = Filter { key: Some(name.clone()), since_ms: now_ms().saturating_sub(DAY_MS), ..Filter::default() };
    Section::of("Usage", client.recent_uses(&filter, USAGE_PAGES).await, |heading, uses| {
        let truncated = uses.truncated_at_ms.map(|_| text("The usage logs are too long to show a whole day."));
        let unread = uses.unread.iter().map(|(node, _)| {
            text(format!("{node} does not answer, so its records are not counted.")).toned(Tone::Warning)
        });
        let mut section = Section::new(heading).with(truncated).with(unread);
        let requests = uses.lines.iter().map(|line| (line.view.time_ms, line.view.granted));
        section.chart = Some(Chart::new(uses.truncated_at_ms.unwrap_or(filter.since_ms)..now_ms(), requests));
        section
    })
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
