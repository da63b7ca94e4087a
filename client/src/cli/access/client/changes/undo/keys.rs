//! Undoes changes of a key's rules.

use symbolon_protocol::internal::config::KeyConfiguration;
use symbolon_protocol::request::{Action, BackupCommand, Command, DeletionCommand, SigningCommand};

pub(super) fn undo_rules(command: &Command, key: &KeyConfiguration) -> Vec<String> {
    let name = &key.name;
    let policy = |is_in_effect: bool, options: &str| is_in_effect.then(|| format!("key policy {name} {options}"));
    let undo = match command {
        Command::Action(Action::SetKeyPolicy { policy: set }) => policy(*set == key.policy, "EARLIER_OPTIONS"),
        Command::Signing(SigningCommand::SetEarlier(set)) => {
            policy(*set == key.earlier, "--earlier-versions-sign EARLIER_TIME")
        }
        Command::Deletion(DeletionCommand::SetRules { locked, min_wait_ms, .. }) => {
            let lock = policy(*locked == Some(false) && !key.deletion.locked, "--deletion-lock on");
            let wait = policy(*min_wait_ms == Some(key.deletion.min_wait_ms), "--min-deletion-wait EARLIER_TIME");
            return lock.into_iter().chain(wait).collect();
        }
        Command::Backup(BackupCommand::Exclude) => {
            (key.backup == Some(false)).then(|| format!("backup include {name}"))
        }
        Command::Backup(BackupCommand::Include { .. }) => {
            (key.backup == Some(true)).then(|| format!("backup exclude {name}"))
        }
        _ => None,
    };
    Vec::from_iter(undo)
}
