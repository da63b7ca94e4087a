//! The step for each rule of an existing key that the file changes, and whether that change weakens the key.

use symbolon_client::deletion::DeletionRules;
use symbolon_client::{EarlierSigning, KeyPolicy};
use symbolon_protocol::backup::custodian::Custody;
use symbolon_protocol::internal::config::{Difference, KeyConfiguration, Mark};
use symbolon_protocol::request::{Action, BackupCommand, DeletionCommand, SigningCommand};

use super::strictness::{self, Direction};
use super::{Change, Restrictions, Step};
use crate::cli::common::parse::format_duration;
use crate::cli::config::cluster::policy_section;
use crate::cli::config::file::{self, facts};
use crate::cli::config::rules::interval;

/// A step that changes a rule. Its direction decides whether it goes before or after the change of access.
pub(super) struct RuleChange {
    pub(super) direction: Direction,
    pub(super) step: Step,
}

/// The step that gives a key new rules, unless it has them.
pub(super) fn rules(key: &KeyConfiguration, policy: KeyPolicy) -> Option<RuleChange> {
    if policy == key.policy {
        return None;
    }
    let direction = Direction::of(&key.policy, &policy, strictness::of_policy);
    let loosens = direction != Direction::Stricter || strictness::may_end_version(&key.policy, &policy);
    let [before, after] = [&key.policy, &policy].map(|policy| facts(&policy_section(policy, key.id.purpose())));
    let change = Change::new(difference(key, before, after), Restrictions::loosened_if(loosens));
    Some(RuleChange { direction, step: Step::commit(Action::SetKeyPolicy { policy }, Some(key.id), change) })
}

/// A new value for one of the two deletion rules.
#[derive(Clone, Copy)]
pub(super) enum DeletionEdit {
    Lock(bool),
    MinWaitMs(u64),
}

impl DeletionEdit {
    /// Whether a key's section of the file states this rule.
    pub(super) const fn is_stated_in(self, section: &file::Key) -> bool {
        match self {
            Self::Lock(_) => section.deletion_lock.is_some(),
            Self::MinWaitMs(_) => section.min_deletion_wait.is_some(),
        }
    }

    fn applied_to(self, key: &KeyConfiguration) -> DeletionRules {
        match self {
            Self::Lock(locked) => key.deletion.with_lock(locked),
            Self::MinWaitMs(ms) => key.deletion.with_min_wait_ms(ms),
        }
    }

    fn weakens(self, key: &KeyConfiguration) -> bool {
        !strictness::of_deletion(&key.deletion, &self.applied_to(key))
    }

    /// How the edit reads for a key; `None` if the key has that value already.
    fn change_of(self, key: &KeyConfiguration) -> Option<Change> {
        let rules = Some(self.applied_to(key)).filter(|rules| *rules != key.deletion)?;
        let mut difference = difference(key, deletion_facts(key.deletion), deletion_facts(rules));
        // The other rule may change in another step.
        difference.lines.retain(|line| line.mark != Mark::Kept);
        Some(Change::new(difference, Restrictions::loosened_if(self.weakens(key))))
    }
}

/// The step that changes a deletion rule of a key, if it differs. The key's companion gets the same value, unless the
/// companion alone would lose protection.
pub(super) fn deletion(
    key: &KeyConfiguration,
    companion: Option<&KeyConfiguration>,
    edit: DeletionEdit,
) -> Option<RuleChange> {
    let change = edit.change_of(key)?;
    let follower = companion.filter(|companion| edit.weakens(key) || !edit.weakens(companion));
    let companion = follower.map(|follower| follower.id);
    let command = match edit {
        DeletionEdit::Lock(locked) => DeletionCommand::SetRules { locked: Some(locked), min_wait_ms: None, companion },
        DeletionEdit::MinWaitMs(ms) => DeletionCommand::SetRules { locked: None, min_wait_ms: Some(ms), companion },
    };
    let mut step = Step::commit(command, Some(key.id), change);
    step.changes.extend(follower.and_then(|follower| edit.change_of(follower)));
    Some(RuleChange { direction: if edit.weakens(key) { Direction::Laxer } else { Direction::Stricter }, step })
}

/// The step that changes what a key's earlier versions may sign, if that differs.
pub(super) fn earlier_signing(key: &KeyConfiguration, rule: Option<EarlierSigning>) -> Option<RuleChange> {
    if rule == key.earlier {
        return None;
    }
    // Either direction takes `--loosen`: a laxer rule signs more, and a stricter one silences versions for good.
    let change = Change::new(difference(key, earlier_facts(key.earlier), earlier_facts(rule)), Restrictions::Loosened);
    let direction = Direction::of(&key.earlier, &rule, strictness::of_earlier);
    Some(RuleChange { direction, step: Step::commit(SigningCommand::SetEarlier(rule), Some(key.id), change) })
}

/// The step that includes a key in backups.
pub(super) fn include(key: &KeyConfiguration, custody: &Custody) -> Step {
    let mut change =
        Change::new(difference(key, backup_facts(key.backup), backup_facts(Some(true))), Restrictions::Kept);
    change.widens.push(format!("{custody} can restore it"));
    Step::commit(BackupCommand::Include { custody: custody.digest() }, Some(key.id), change)
}

/// The step that excludes a key from backups.
pub(super) fn exclude(key: &KeyConfiguration, restrictions: Restrictions) -> Step {
    let change = Change::new(difference(key, backup_facts(key.backup), backup_facts(Some(false))), restrictions);
    Step::commit(BackupCommand::Exclude, Some(key.id), change)
}

fn difference(key: &KeyConfiguration, before: Vec<String>, after: Vec<String>) -> Difference {
    Difference::of_facts("key", &key.name, Some(before), Some(after))
}

fn backup_facts(backup: Option<bool>) -> Vec<String> {
    Vec::from_iter(backup.map(|backup| format!("backup = {backup}")))
}

pub(super) fn deletion_facts(rules: DeletionRules) -> Vec<String> {
    vec![
        format!("deletion_lock = {}", rules.locked),
        format!("min_deletion_wait = {:?}", format_duration(rules.min_wait_ms)),
    ]
}

pub(super) fn earlier_facts(rule: Option<EarlierSigning>) -> Vec<String> {
    let duration = format!("earlier_versions_sign = {:?}", interval(rule.map(|rule| rule.duration_ms)));
    std::iter::once(duration).chain(rule.map(|rule| format!("only_crls = {}", rule.only_crls))).collect()
}
