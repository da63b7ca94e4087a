//! Backup coverage: what would be lost with the cluster, for `status`, `doctor`, metrics and alarms.
//!
//! The backup service reports what it has written (`docs/spec/backup-service.md`, "A step"), and its *backlog* is every change since.
//! Under `backup-require` a new version of an included key is *staged*: it serves nothing until it is written ("Staging").

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::date::rfc3339;
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::backup::{Backlog, approval_advice, awaited_approvals};
use symbolon_protocol::internal::enabled_settings;
use symbolon_protocol::request::Setting;
use symbolon_protocol::state::custody;
use symbolon_protocol::state::proposals::AwaitedApproval;
use symbolon_protocol::state::view::{Check, Level};
use symbolon_protocol::table::{StoreFault, Tables};

use super::inventory::KeySummary;
use crate::core::conditions::{Condition, Problem, listed};

/// How long the backup service may take before something counts as lacking a backup.
const GRACE_MS: u64 = 15_000;

/// The key versions and changes that should have a backup, and have none.
#[derive(Debug, Default)]
pub(crate) struct BackupHealth {
    /// Whether any key should have a backup.
    is_needed: bool,
    /// The keys with such versions, or with secrets that are newer than their backup.
    keys: BTreeSet<Name>,
    /// The key versions whose backup is overdue.
    pub(super) versions: usize,
    /// Changes to secrets, keys and rules. Without a service, each key with newer secrets counts as one.
    pub(super) changes: u64,
    /// The versions that wait for their backup, however briefly.
    pub(super) staged: usize,
    /// The keys whose staged version has waited for too long.
    pub(super) overdue_staged: BTreeSet<Name>,
    /// The keys among `keys` that the backup service cannot write until its proposal is approved.
    unapproved: BTreeMap<Name, AwaitedApproval>,
    /// When a pending change of the custodians takes effect.
    pub(super) custody_change_ms: Option<u64>,
    /// The recommended settings that are off.
    pub(super) settings_off: Vec<Setting>,
}

impl BackupHealth {
    /// `authorities` are the keys of PKI and SSH mounts, which need a backup although they protect no data.
    pub(super) fn of<'a>(
        tables: &impl Tables,
        keys: impl Iterator<Item = &'a KeySummary>,
        authorities: &BTreeSet<Name>,
        now_ms: u64,
    ) -> Result<Self, StoreFault> {
        let backlog = Backlog::of(tables)?;
        let enabled = enabled_settings(tables)?;
        // Without a service nothing is on its way, so there is no grace.
        let is_overdue = |since_ms: u64| backlog.is_none() || since_ms.saturating_add(GRACE_MS) <= now_ms;
        let is_off = |setting: &Setting| setting.is_recommended() && !enabled.contains(setting);
        let mut health = Self {
            changes: backlog.filter(|backlog| backlog.oldest_ms.is_some_and(is_overdue)).map_or(0, |late| late.changes),
            custody_change_ms: custody::at(tables, now_ms)?.and_then(|record| record.next).map(|(from_ms, _)| from_ms),
            settings_off: Setting::ALL.iter().copied().filter(is_off).collect(),
            ..Self::default()
        };
        let needs_backup = |key: &&KeySummary| key.exposure.is_needed(authorities.contains(&key.name));
        for KeySummary { name, exposure, .. } in keys.filter(needs_backup) {
            let versions = exposure.unwritten.values().filter(|created_ms| is_overdue(**created_ms)).count();
            health.is_needed = true;
            health.versions += versions;
            health.changes += u64::from(exposure.has_newer_secrets);
            health.staged += usize::from(exposure.staged.is_some());
            health.overdue_staged.extend(exposure.staged.filter(|_| versions > 0).map(|_| name.clone()));
            health.keys.extend((versions > 0 || exposure.has_newer_secrets).then(|| name.clone()));
        }
        if health.versions > 0 {
            health.unapproved = awaited_approvals(tables)?;
            health.unapproved.retain(|key, _| health.keys.contains(key));
        }
        Ok(health)
    }

    /// One for each proposal that holds up a backup, one for all that lacks a backup, one for the other staged versions, and
    /// one for a change of custodians.
    pub(super) fn problems(&self) -> impl Iterator<Item = Option<Problem>> {
        let counted = |count: u64, one: &str, many: &str| match count {
            0 => None,
            1 => Some(format!("1 {one}")),
            _ => Some(format!("{count} {many}")),
        };
        let lacking = [
            counted(self.versions as u64, "key version", "key versions"),
            counted(self.changes, "change to secrets, keys or rules", "changes to secrets, keys or rules"),
        ];
        let lacking: Vec<String> = lacking.into_iter().flatten().collect();
        let missing = Problem::new(Condition::NoBackup, format!("no backup of {}", lacking.join(" and ")));
        let staged = Problem::new(Condition::VersionStaged, "a new version cannot be used until it is backed up");
        let unapproved = self.unapproved.iter().map(|(key, awaited)| {
            let condition =
                if self.overdue_staged.contains(key) { Condition::VersionStaged } else { Condition::NoBackup };
            let problem = Problem {
                advice: approval_advice(awaited),
                subject: awaited.proposal.to_string(),
                ..Problem::new(condition, format!("its backup waits for {awaited}"))
            };
            problem.of_keys([key.clone()])
        });
        let custodians = self.custody_change_ms.map(|from_ms| {
            let detail = format!("from {}, other custodians can restore the keys in new backups", rfc3339(from_ms));
            Problem::new(Condition::CustodiansChanging, detail)
        });
        unapproved.chain([
            custodians,
            (!lacking.is_empty()).then(|| Problem { keys: self.keys.clone(), ..missing }),
            staged.of_keys(self.overdue_staged.iter().filter(|key| !self.unapproved.contains_key(*key)).cloned()),
        ])
    }

    /// The rows `backup` and `settings` of `doctor`. Problems are appended to the first, which then says nothing itself.
    pub(super) fn checks(&self) -> [Check; 2] {
        let detail = match self.is_needed {
            _ if self.versions > 0 || self.changes > 0 => "",
            true => "every key that needs a backup has one",
            false => "no key needs a backup",
        };
        [Check::ok("backup", detail), self.settings_check()]
    }

    /// Every recommended setting is about backups, so it only warns once a key needs one.
    fn settings_check(&self) -> Check {
        if self.settings_off.is_empty() {
            return Check::ok("settings", "every recommended setting is on");
        }
        let detail = format!("recommended, and off: {}", listed(self.settings_off.iter()));
        match self.is_needed {
            true => Check::new("settings", Level::Warning, detail, "see `symbolon cluster settings`"),
            false => Check::ok("settings", detail),
        }
    }
}
