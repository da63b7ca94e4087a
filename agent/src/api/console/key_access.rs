//! The sections of a key's page that say who may use it, who did, and whether it is backed up.

use std::collections::BTreeSet;

use symbolon_client::audit::rights::{Inquiry, Principal};
use symbolon_client::describe::rights;
use symbolon_client::{Client, KeyPurpose, VerifiedKey, now_ms};
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::membership::majority;
use symbolon_protocol::request::{ClientUses, UsageSummary, UseCounts};

use super::approvals;
use super::cell::{Cell, Tone, lines, list, moment, optional, owner_link, text, version_ranges};
use super::chart::Chart;
use super::page::{ROWS, Section, failure};
use super::time::utc;

const HOUR_MS: u64 = DAY_MS / 24;
const CLIENTS_SHOWN: usize = 50;
/// Pages of each node's usage log that a chart reads below state version 3.
const USAGE_PAGES: usize = 4;

/// Who may use a key, and who could grant that.
pub(super) async fn permitted(client: &Client, key: &VerifiedKey) -> Vec<Section> {
    const HEADING: &str = "Who may use it";
    let uses: &[&str] = match key.purpose() {
        KeyPurpose::Encrypt => &["encrypt", "decrypt"],
        KeyPurpose::Derive => &["derive", "mac"],
        KeyPurpose::Agree => &["decrypt"],
        _ => &["sign"],
    };
    let found = match client.who_may(&Inquiry::new(uses, Some(&key.view.name))).await {
        Ok(found) => found,
        Err(error) => return vec![Section::new(HEADING).with([failure(&error)])],
    };
    let command = "symbolon policy check --action ACTION --key KEY";
    let permitted = found.permitted.iter().take(ROWS).map(|one| {
        let policies = BTreeSet::from_iter(one.actions.values().flat_map(|decision| &decision.policies));
        [who(&one.principal), lines(rights::actions(one)), list(policies), others(&one.principal)]
    });
    let grantors = found.grantors.iter().take(ROWS).map(|one| [who(&one.principal), lines(rights::actions(one))]);
    let secrets = key.purpose().protects_data().then(|| text("Roles on secrets under this key are not listed."));
    vec![
        Section::table(HEADING, &["Client or login role", "May", "Decided by", "Also"], permitted, "Nobody.")
            .limited(found.permitted.len(), command)
            .with(found.gaps.iter().map(|gap| text(format!("Warning: {gap}")).toned(Tone::Warning)))
            .with(secrets),
        Section::table("Who else could grant that", &["Client", "By"], grantors, "Nobody.")
            .limited(found.grantors.len(), command)
            .with(found.approvers.iter().map(|group| text(rights::approvers(group)))),
    ]
}

fn who(principal: &Principal) -> Cell {
    let label = text(rights::label(principal));
    match principal {
        Principal::LoginRole { name, .. } => label.linked("/sessions", [("role", name.as_str())]),
        client => label.linked("/client", [("name", client.name().as_str())]),
    }
}

fn others(principal: &Principal) -> Cell {
    match (principal, rights::others(principal)) {
        (Principal::Client { name, .. }, Some(delegates)) => owner_link(delegates, name),
        (_, others) => optional(others),
    }
}

pub(super) async fn usage(client: &Client, key: &VerifiedKey, has_counts: bool) -> Section {
    if !has_counts {
        return recent_usage(client, key).await;
    }
    let threshold = key.view.latest().map_or(1, |version| version.threshold.get()) as u64;
    // A threshold of holders counts each granted request, and a client has a majority of the voters confirm a refusal.
    let majority = majority(client.members().voters().len()) as u64;
    let requests = |counts: &UseCounts| (counts.granted.div_ceil(threshold), counts.refused.div_ceil(majority));
    Section::of("Usage", client.usage_summary(key.view.id).await, |heading, (summary, unread)| {
        let cell = |counts| match requests(counts) {
            (granted, 0) => text(granted),
            (granted, refused) => text(format!("{granted}, and {refused} refused")).toned(Tone::Warning),
        };
        let mut clients: Vec<(&String, &ClientUses)> = summary.clients.iter().collect();
        clients.sort_by_key(|(_, uses)| std::cmp::Reverse(uses.last_ms));
        let rows = clients
            .iter()
            .take(CLIENTS_SHOWN)
            .map(|(name, uses)| [text(name), cell(&uses.day), cell(&uses.month), moment(uses.last_ms)]);
        let is_cut = summary.is_truncated || clients.len() > CLIENTS_SHOWN;
        let is_young = summary.since_ms > key.view.created_ms.max(now_ms().saturating_sub(UsageSummary::DAYS * DAY_MS));
        let mut section = Section::table(
            heading,
            &["Client", "Last day", "Last 30 days", "Last request"],
            rows,
            "No request in 30 days.",
        )
        .with(is_cut.then(|| text("More clients have used it.")))
        .with(is_young.then(|| text(format!("Counted since {}.", utc(summary.since_ms)))))
        .with(unread.iter().map(not_counted));
        let end_ms = (now_ms() / HOUR_MS + 1) * HOUR_MS;
        let hours = summary.hours.range((end_ms - DAY_MS) / HOUR_MS..).map(|(hour, counts)| {
            let (granted, refused) = requests(counts);
            (hour.saturating_mul(HOUR_MS), granted, refused)
        });
        section.chart = Some(Chart::new(end_ms - DAY_MS..end_ms, hours));
        section
    })
}

async fn recent_usage(client: &Client, key: &VerifiedKey) -> Section {
    let filter =
        Filter { key: Some(key.view.name.clone()), since_ms: now_ms().saturating_sub(DAY_MS), ..Filter::default() };
    Section::of("Usage", client.recent_uses(&filter, USAGE_PAGES).await, |heading, uses| {
        let truncated = uses.truncated_at_ms.map(|_| text("The usage logs are too long to show a whole day."));
        let mut section =
            Section::new(heading).with(truncated).with(uses.unread.iter().map(|(node, _)| not_counted(node)));
        let requests =
            uses.lines.iter().map(|line| (line.view.time_ms, line.view.granted.into(), (!line.view.granted).into()));
        section.chart = Some(Chart::new(uses.truncated_at_ms.unwrap_or(filter.since_ms)..now_ms(), requests));
        section
    })
}

fn not_counted(node: &impl std::fmt::Display) -> Cell {
    text(format!("{node} does not answer, so its records are not counted.")).toned(Tone::Warning)
}

pub(super) async fn backup(client: &Client, key: &VerifiedKey) -> Section {
    let name = &key.view.name;
    let awaited = client.awaited_approval(key.view.id).await;
    Section::of("Backup", client.backup_status_of(name).await, |heading, mut status| {
        let Some(exposure) = status.exposures.remove(name) else {
            return Section::new(heading).with([text("Not available to this identity.")]);
        };
        let written = version_ranges(exposure.written);
        let unwritten = version_ranges(exposure.unwritten.into_keys());
        let is_included = status.overview.keys.iter().any(|key| key.inclusion.from_ms.is_some());
        let proposal = awaited.as_ref().map(|awaited| approvals::link("Read the proposal", awaited.proposal));
        let missing = (!unwritten.is_empty()).then(|| match (exposure.is_excluded, is_included) {
            (true, _) => text("Excluded from backups: it would be lost with the cluster."),
            (_, true) => {
                let advice = awaited.map_or_else(
                    || "Run `symbolon backup run`; if it runs, see whether it waits for an approval.".to_owned(),
                    |awaited| format!("The backup waits for {awaited}."),
                );
                text(format!("Versions without a backup: {unwritten}. {advice}")).toned(Tone::Bad)
            }
            (_, false) => {
                text(format!("Not backed up: it would be lost with the cluster. Run `symbolon backup include {name}`."))
                    .toned(if exposure.needs_backup { Tone::Bad } else { Tone::Warning })
            }
        });
        let nothing = (written.is_empty() && unwritten.is_empty()).then(|| text("No version needs a backup."));
        Section::new(heading)
            .with((!written.is_empty()).then(|| text(format!("Versions with a backup: {written}.")).toned(Tone::Good)))
            .with(missing.or(nothing))
            .with(proposal)
            .with(
                exposure
                    .has_newer_secrets
                    .then(|| text("Secrets were written since its last backup.").toned(Tone::Warning)),
            )
    })
}
