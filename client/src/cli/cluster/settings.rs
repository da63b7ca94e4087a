//! `symbolon cluster settings`.

use std::collections::BTreeSet;

use symbolon_client::backup::BackupStatus;
use symbolon_client::settings::Setting;
use symbolon_client::{Client, Name};

use super::json;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, first_of};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Settings to enable
    #[arg(long, value_name = "SETTING,...", value_delimiter = ',', value_parser = setting)]
    enable: Vec<Setting>,
    /// Settings to disable
    #[arg(long, value_name = "SETTING,...", value_delimiter = ',', value_parser = setting)]
    disable: Vec<Setting>,
    /// Enable every recommended setting that --disable does not name
    #[arg(long)]
    recommended: bool,
}

fn setting(text: &str) -> Result<Setting, String> {
    let names = || Setting::ALL.iter().map(|setting| setting.name()).collect::<Vec<_>>().join(", ");
    let found = Setting::ALL.iter().copied().find(|setting| setting.name() == text);
    found.ok_or_else(|| format!("the settings are {}", names()))
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let client = context.client(DEADLINE).await?;
    let disable = BTreeSet::from_iter(args.disable);
    let before = client.settings().await?;
    let is_wanted = |setting: &Setting| {
        args.recommended && setting.is_recommended() && !disable.contains(setting) && !before.contains(setting)
    };
    let enable: BTreeSet<_> = Setting::ALL.iter().copied().filter(is_wanted).chain(args.enable).collect();
    let enabled = &(&before | &enable) - &disable;
    let [requires_backups, is_strict, is_post_quantum] =
        [Setting::BackupRequire, Setting::StrictMounts, Setting::PostQuantum].map(|one| enable.contains(&one));
    let includes_keys =
        enabled.contains(&Setting::BackupDataKeys) && (args.recommended || enable.contains(&Setting::BackupDataKeys));
    if !enable.is_empty() || !disable.is_empty() {
        client.change_settings(enable, disable).await?;
    }
    if requires_backups && client.backup_status(0).await.is_ok_and(|status| status.backlog.is_none()) {
        context.out.warn("new versions of included keys now wait for `symbolon backup run`, which has not run yet");
    }
    if includes_keys {
        warn_of_keys_left_out(context, &client).await;
    }
    if is_strict {
        context.out.note("Vault clients now reach only `secret`, `transit` and mounts that `vault secrets list` shows");
    }
    if is_post_quantum {
        context.out.note("new versions of `encrypt` and `derive` keys are now post-quantum, which needs release 0.3.0 or later on every client, agent and custodian; `symbolon report algorithms` lists any older versions");
    }
    let document = json::Settings::new(&enabled);
    if context.out.is_json() {
        return context.out.json(&document);
    }
    let rows = document.settings.iter().map(|setting| {
        let state = match (setting.enabled, setting.recommended) {
            (true, _) => "on",
            (false, true) => "off (recommended: on)",
            (false, false) => "off",
        };
        [setting.name, state, setting.effect].map(str::to_owned).into()
    });
    context.out.table(&["SETTING", "STATE", "EFFECT"], rows.collect())
}

/// Says which keys `backup-data-keys` has not included. The change stands even if that cannot be read.
async fn warn_of_keys_left_out(context: &Context, client: &Client) {
    let warning = match client.backup_status(usize::MAX).await {
        Err(error) => format!("cannot tell which keys are included in backups: {error}"),
        Ok(status) if status.overview.custody.is_none() => {
            "no key is backed up, because the cluster has no custodians: appoint them with `symbolon custodian set`"
                .to_owned()
        }
        Ok(status) => match not_included(&status).as_slice() {
            [] => return,
            keys => format!(
                "not included in backups: {}. `backup-data-keys` skips signing keys, and keys that you may not include \
                 alone: run `symbolon backup include KEY` for each; `symbolon backup status` lists them",
                first_of(keys.iter())
            ),
        },
    };
    context.out.warn(&warning);
}

/// The keys that nobody has included in backups or excluded.
pub(super) fn not_included(status: &BackupStatus) -> Vec<&Name> {
    let is_excluded = |name: &Name| status.exposures.get(name).is_some_and(|exposure| exposure.is_excluded);
    let keys = status.overview.keys.iter().filter(|key| key.inclusion.from_ms.is_none() && !is_excluded(&key.name));
    keys.map(|key| &key.name).collect()
}
