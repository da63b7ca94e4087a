//! Replays changes to secrets made after a backup. New values are applied, since their ciphertexts are in the history.
//! Shares are only ever shortened or ended.

use std::collections::BTreeSet;

use crate::base::id::Name;
use crate::command::request::{Availability, SecretCommand};
use crate::format::v2::ciphertext::Header;
use crate::model::secret::{SecretId, SecretPath, SecretRules};
use crate::state::backup::snapshot::is_kept;
use crate::state::backup::updates::Updater;
use crate::state::handler::Executed;

impl Updater<'_> {
    pub(super) fn apply_to_secret(&mut self, command: &SecretCommand, cx: &Executed<'_>) {
        if let Some((path, change)) = command.path().zip(self.change_secret(command, cx)) {
            self.report_once(format!("secret `{path}` {change}"));
        }
    }

    /// Applies a command to the secrets of the snapshot. Returns a description of the change, or `None` if the snapshot
    /// is not affected.
    fn change_secret(&mut self, command: &SecretCommand, cx: &Executed<'_>) -> Option<&'static str> {
        let time_ms = cx.time_ms;
        match command {
            SecretCommand::Put { secret, ciphertext, grace_ms, .. } => {
                let is_key_saved = self.key(&ciphertext.header.key).is_some();
                let secrets = &mut self.snapshot.secrets;
                if let Some(saved) = secrets.entry(secret, is_key_saved) {
                    saved.put(secret.version, ciphertext, cx, *grace_ms);
                    self.prune(&secret.path);
                    self.start_lifetime(&secret.path, &[secret.version].into(), time_ms);
                    return Some("was written");
                }
                secrets.retire(&secret.path, secret.generation);
                Some("is lost: it began under a key that is not in the backup")
            }
            SecretCommand::Rewrap { secret, header, .. } => self.rewrap(secret, *header),
            SecretCommand::Rollback { path, version, grace_ms } => {
                let record = &mut self.snapshot.secrets.by_path.get_mut(path)?.record;
                record.versions.contains_key(version).then(|| record.switch(*version, time_ms, *grace_ms))?;
                Some("was rolled back")
            }
            SecretCommand::Delete { path, version: None } => {
                self.change_supplement(|saved| saved.secret_metadata.remove(path));
                self.snapshot.secrets.remove(path).map(|()| "was deleted")
            }
            SecretCommand::ChangeMetadata { path, rules, .. } | SecretCommand::ChangeMetadataIf { path, rules, .. } => {
                // Later writes are replayed under the new rules.
                if let Some(rules) = rules.map(|rules| self.restorable(rules)) {
                    self.change_supplement(|saved| {
                        saved.secret_metadata.entry(path.clone()).or_default().rules = rules
                    });
                }
                Some("had its rules or labels changed; the labels are not restored")
            }
            SecretCommand::Delete { path, version: Some(version) } => {
                self.snapshot.secrets.by_path.get_mut(path)?.remove(*version);
                Some("had a version deleted")
            }
            SecretCommand::SetAvailability { path, versions, to } => {
                self.snapshot.secrets.by_path.get_mut(path)?.record.set_availability(versions, *to, time_ms);
                if *to == Availability::Enabled {
                    self.start_lifetime(path, versions, time_ms);
                }
                Some("had versions disabled, enabled or destroyed")
            }
            SecretCommand::Share { path, client, until_ms } => self.end_share(path, client, *until_ms, time_ms),
            SecretCommand::Unshare { path, client } => self.end_share(path, client, time_ms, time_ms),
            SecretCommand::Show(_)
            | SecretCommand::ShowDetails(_)
            | SecretCommand::FetchWithDetails(_)
            | SecretCommand::List { .. }
            | SecretCommand::ListFolder { .. }
            | SecretCommand::Fetch { .. }
            | SecretCommand::Prepare { .. } => None,
        }
    }

    /// The saved rules of a secret, together with those of its mount.
    fn rules_for(&mut self, path: &SecretPath) -> Option<SecretRules> {
        self.change_supplement(|saved| {
            let own = saved.secret_metadata.get(path).map(|metadata| metadata.rules).unwrap_or_default();
            let mount = saved.tenancy.mounts.values().find(|mount| mount.holds(path));
            own.with(mount.map(|mount| mount.rules).unwrap_or_default())
        })
    }

    /// Removes the versions that the rules do not keep.
    fn prune(&mut self, path: &SecretPath) -> Option<()> {
        let kept = self.rules_for(path)?.max_versions?;
        let secret = self.snapshot.secrets.by_path.get_mut(path)?;
        while secret.values.len() > kept as usize {
            secret.remove(*secret.values.keys().next()?);
        }
        Some(())
    }

    /// Starts the lifetime of versions that were written or enabled.
    fn start_lifetime(&mut self, path: &SecretPath, versions: &BTreeSet<u32>, time_ms: u64) -> Option<()> {
        let end_ms = self.rules_for(path)?.lifetime_ms.map(|lifetime_ms| time_ms.saturating_add(lifetime_ms));
        let record = self.snapshot.secrets.by_path.get(path)?.record.clone();
        self.change_supplement(|saved| {
            if end_ms.is_some() || saved.secret_metadata.contains_key(path) {
                saved.secret_metadata.entry(path.clone()).or_default().set_expiries(&record, versions, end_ms);
            }
        })
    }

    /// Replays a rewrap. A rewrap to a lost version of the same key is skipped, so that the value stays readable. A
    /// rewrap to another key is always applied, because that key's policies may be stricter.
    fn rewrap(&mut self, secret: &SecretId, header: Header) -> Option<&'static str> {
        let is_restorable = self.version(&header.key, header.version).is_some_and(|saved| is_kept(saved.state));
        let Some(saved) = self.snapshot.secrets.by_path.get_mut(&secret.path) else {
            return Some("is lost: it was rewrapped from a key that is not in the backup");
        };
        if !is_restorable && saved.values.get(&secret.version)?.header.key == header.key {
            return None;
        }
        saved.rewrap(secret.version, header).map(|()| "was rewrapped")
    }

    fn end_share(&mut self, path: &SecretPath, client: &Name, end_ms: u64, time_ms: u64) -> Option<&'static str> {
        let client = self.snapshot.clients.iter().find(|saved| saved.record.name == *client)?.record.key;
        let shares = &mut self.snapshot.secrets.by_path.get_mut(path)?.record.shares;
        if end_ms <= time_ms {
            return shares.remove(&client).map(|_| "had a share ended");
        }
        *shares.get_mut(&client).filter(|until_ms| end_ms < **until_ms)? = end_ms;
        Some("had a share shortened")
    }
}
