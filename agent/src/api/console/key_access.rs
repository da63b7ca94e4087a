//! The sections of a key's page that say who may use it, who did, and whether it is backed up.

use symbolon_client::{Client, VerifiedKey, now_ms};
use symbolon_protocol::audit::event::Filter;
use symbolon_protocol::date::DAY_MS;
use symbolon_protocol::membership::majority;
use symbolon_protocol::policy::Decision;
use symbolon_protocol::request::{ClientUses, UsageSummary, UseCounts};
use symbolon_protocol::state::KeyUser;

use super::approvals;
use super::cell::{Cell, Tone, list, moment, text, version_ranges};
use super::chart::Chart;
use super::page::Section;
use super::time::utc;

const HOUR_MS: u64 = DAY_MS / 24;
const CLIENTS_SHOWN: usize = 50;
/// Pages of each node's usage log that a chart reads below state version 3.
const USAGE_PAGES: usize = 4;

pub(super) async fn permitted(client: &Client, key: &VerifiedKey) -> Section {
    Section::of("Who may use it", client.key_users(&key.view.name).await, |heading, found| {
        let row = |KeyUser { label, uses, .. }: &KeyUser| {
            let policies = std::collections::BTreeSet::from_iter(uses.values().flat_map(|decision| &decision.policies));
            [
                text(label),
                list(uses.iter().map(|(verb, decision)| format!("{verb}{}", conditions(decision)))),
                list(policies),
            ]
        };
        let is_cut = !found.is_complete || found.users.len() > CLIENTS_SHOWN;
        let more = is_cut
            .then(|| text("There are more: `symbolon policy check --action ACTION --key KEY` lists all clients."));
        let secrets = key.purpose().protects_data().then(|| text("Roles on secrets under this key are not listed."));
        Section::table(
            heading,
            &["Client or login role", "May", "Decided by"],
            found.users.iter().take(CLIENTS_SHOWN).map(row),
            "Nobody.",
        )
        .with(more)
        .with(secrets)
    })
}

/// What a permitted request still needs.
pub(super) fn conditions(decision: &Decision) -> String {
    let approvals = decision.approvals.iter().map(|approval| format!(" with approval by {approval}"));
    approvals.chain(decision.lacks_factor.then(|| " with a second factor".to_owned())).collect()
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
