//! Undoes changes of secrets.

use symbolon_client::now_ms;
use symbolon_files::escape::shell;
use symbolon_protocol::request::SecretCommand;
use symbolon_protocol::state::secrets::SecretRecord;

/// `now` is the secret as it is now, and `is_suspect` says whether the same client wrote one of its versions.
pub(super) fn undo(
    command: &SecretCommand,
    now: Option<&SecretRecord>,
    is_suspect: impl Fn(u32) -> bool,
) -> Option<String> {
    let path = shell(command.path()?.as_str());
    let write_again = || format!("secret put {path} --from EARLIER_VALUE");
    let Some(now) = now else {
        return matches!(command, SecretCommand::Delete { version: None, .. }).then(write_again);
    };
    match command {
        SecretCommand::Put { secret, .. } if (secret.generation, secret.version) == (now.generation, now.current) => {
            let mut earlier = now.versions.range(..now.current).rev().map(|(number, _)| *number);
            Some(match earlier.find(|number| !is_suspect(*number) && !now.closed.contains_key(number)) {
                Some(number) => format!("secret rollback {path} --version {number} --grace 0s"),
                None if (1..=now.current).all(is_suspect) => format!("secret delete {path}"),
                None => write_again(),
            })
        }
        SecretCommand::Rollback { version, .. } if *version == now.current => {
            Some(format!("secret rollback {path} --version EARLIER_VERSION --grace 0s"))
        }
        SecretCommand::SetAvailability { versions, .. } => {
            (versions.contains(&now.current) && now.closed.contains_key(&now.current)).then(write_again)
        }
        SecretCommand::Share { client, until_ms, .. } if *until_ms > now_ms() => {
            let is_shared = now.shares.values().any(|until| until == until_ms);
            is_shared.then(|| format!("secret share {path} --with {client} --revoke"))
        }
        _ => None,
    }
}
