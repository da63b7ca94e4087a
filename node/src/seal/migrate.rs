//! `symbolond seal migrate`: puts a stopped node under a new seal key. Shares keep their own keys, so the store is not
//! touched.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use symbolon_files::input::{CONFIG_BYTES, read_text};
use symbolon_files::output::Output;
use toml_edit::DocumentMut;

use super::staging::{DirectoryLock, Staging, resolved, staged};
use super::{IdentityFile, Seal, SlotFile};
use crate::account::as_owner;
use crate::config::Config;
use crate::harden::harden_process;
use crate::load::{open_identity, read_membership};
use crate::store::rocks;

/// The settings that describe a seal.
const SETTINGS: [&str; 5] = ["seal", "seal_key", "passphrase_file", "pkcs11", "tpm"];

/// Seals the node of a configuration file with a new key and `target`'s method, and rewrites the file.
///
/// # Errors
/// A message for the operator, which says whether anything was changed.
pub fn migrate(config_path: &Path, target: &Seal) -> Result<String, String> {
    // Unlike a node, this command has no log in which to warn of incomplete hardening.
    drop(harden_process());
    let data = Config::load(config_path).map_err(|error| error.to_string())?.data;
    as_owner(&data, || migrate_as_owner(config_path, target))
}

fn migrate_as_owner(config_path: &Path, target: &Seal) -> Result<String, String> {
    let load = || Config::load(config_path).map_err(|error| error.to_string());
    let lock = DirectoryLock::exclusive(&load()?.data)?;
    Staging { config_path, config: &load()? }.settle(&lock)?;

    let config = load()?;
    let staging = Staging { config_path, config: &config };
    let old_file = resolved(&config.seal_file());
    let is_old_file_kept = !staging.owns(&old_file);
    // Both slot files stay locked to the end, which also keeps out a release that does not lock the directory.
    let staged = stage(&staging, target).map_err(|why| format!("{}. Nothing was changed", why.trim_end_matches('.')));
    let committed = staged.and_then(|(text, slots)| staging.commit(&text).map(|()| slots));
    staging.settle(&lock)?;
    committed?;

    let new_file = resolved(&config.data.join(target.method().file_name()));
    let mut report = format!("sealed with {}; keep a copy of {}", target.method().name(), new_file.display());
    if *target == Seal::KeyFile {
        report.push_str("\nit lies beside the store: move it to another device, and update seal_key");
    }
    if is_old_file_kept {
        report
            .push_str(&format!("\nthis node no longer needs {}: destroy it if nothing else does", old_file.display()));
    }
    Ok(report)
}

/// Writes the new files beside the old ones. Returns the new configuration, and the slot files.
fn stage(staging: &Staging<'_>, target: &Seal) -> Result<(String, Vec<SlotFile>), String> {
    let Staging { config_path, config } = *staging;
    let text = edit(config_path, config, target)?;
    let new_file = config.data.join(target.method().file_name());
    let is_replaceable =
        staging.owns(&new_file) && new_file.canonicalize().ok() == config.seal_file().canonicalize().ok();
    if new_file.exists() && !is_replaceable {
        return Err(format!("{} is in the way, and may be needed elsewhere: move it", new_file.display()));
    }
    let identity_file = config.identity.existing()?;
    let own_seal = Some(config.seal_file()).filter(|file| staging.owns(file));
    for path in [config.slots(), identity_file.to_owned()].into_iter().chain(own_seal) {
        if path.metadata().is_ok_and(|found| found.nlink() > 1) {
            return Err(format!(
                "{} has other hard links, which would be overwritten too: replace it by a copy",
                path.display()
            ));
        }
    }
    let old_key = config.open_seal()?;
    let identity = open_identity(config, IdentityFile::read(identity_file)?, &old_key)?;
    let mut slots = Vec::new();
    if config.slots().exists() {
        let (genesis, me, _) = read_membership(config, &identity.public(), None)?;
        let opened = SlotFile::open(&config.slots(), &old_key, *genesis.cluster_id().as_bytes(), me.get());
        slots.push(opened.map_err(|error| error.to_string())?);
    } else if rocks::directory(&config.data).exists() || !config.data.join(crate::setup::STORE_ID).exists() {
        return Err(format!("{} is missing. Is its file system mounted?", config.slots().display()));
    }

    let new_key = target.create(&staged(&new_file))?;
    if target.covers_identity() || matches!(IdentityFile::read(identity_file)?, IdentityFile::Sealed(_)) {
        IdentityFile::create(&staged(identity_file), &identity, target.covers_identity().then_some(&new_key))?;
        open_identity(config, IdentityFile::read(&staged(identity_file))?, &new_key)?;
    }
    let resealed = slots.first().map(|old| old.resealed(&staged(&config.slots()), &new_key));
    slots.extend(resealed.transpose().map_err(|error| error.to_string())?);
    Ok((text, slots))
}

/// The configuration with another seal. Other settings and comments stay.
fn edit(path: &Path, config: &Config, target: &Seal) -> Result<String, String> {
    let failed = |why: String| format!("cannot rewrite {}: {why}", path.display());
    Output::new(path).map_err(|error| failed(error.to_string()))?;
    let parse = |text: &str| text.parse::<DocumentMut>().map_err(|error| failed(error.message().to_owned()));
    let mut document = parse(&read_text(path, CONFIG_BYTES).map_err(|error| failed(error.to_string()))?)?;
    let data = document.get("data").and_then(|data| data.as_str()).unwrap_or_default();
    let mut changed = config.clone();
    changed.data = data.into();
    changed.set_seal(target);
    let settings = parse(&changed.to_toml())?;
    for key in SETTINGS {
        match settings.get(key).cloned() {
            Some(mut item) => {
                if let Some(table) = item.as_table_mut() {
                    table.set_position(Some(isize::MAX));
                }
                *document.entry(key).or_insert(toml_edit::Item::None) = item;
            }
            None => drop(document.remove(key)),
        }
    }
    let text = document.to_string();
    match toml::from_str::<Config>(&text) {
        Ok(read) if read.seal == target.method() => Ok(text),
        _ => Err(failed("a path is not valid UTF-8".to_owned())),
    }
}
