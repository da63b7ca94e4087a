//! `symbolond check`, `repair` and `seal show`, which inspect a node's files.

use std::collections::BTreeSet;
use std::net::ToSocketAddrs as _;
use std::path::Path;

use symbolon_protocol::attestation::Quote;
use symbolon_protocol::state::{members, records};

use super::data::DataDirectory;
use super::{check_boot, day_ms, open_slots, open_slots_with};
use crate::core::audit::Auditing;
use crate::core::audit::examine::Examiner;
use crate::examine::examine;
use crate::load::{Loaded, load, load_config};
use crate::seal::{FileVault, SlotFile};
use crate::store::rocks::{self, RocksStore};
use crate::store::torn::TornTail;
use crate::store::{AnyTables, suspect};
use crate::webhook::config::open_all;

/// Reports what would keep a node from starting; `whole` also reads the whole store. Lesser problems go to `warn`.
///
/// # Errors
/// The first thing that would fail.
pub fn check(path: &Path, whole: bool, warn: impl Fn(&str)) -> Result<String, String> {
    let data = DataDirectory::inspect(path)?;
    let loaded = load(path, None)?;
    for (key, bind) in loaded.config.listeners() {
        std::net::TcpListener::bind(bind).map_err(|e| format!("{key} = \"{bind}\": {e}"))?;
    }
    open_all(&loaded.config.webhook)?;
    let member = loaded.members().get(&loaded.me).ok_or("this node is not a member")?;
    let own = [("peer", &member.peer_address), ("client", &member.client_address)];
    let own = own.map(|(what, address)| (format!("the advertised {what} address"), address));
    let overrides = loaded.config.peer_addresses.iter().map(|(name, to)| (format!("peer_addresses.{name}:"), to));
    // A node starts without DNS, which may be down while the host boots.
    for (what, address) in own.into_iter().chain(overrides) {
        if let Err(error) = address.to_socket_addrs() {
            warn(&format!("{what} {address} does not resolve: {error}"));
        }
    }
    if loaded.config.health_socket.as_os_str().len() > 100 {
        return Err(format!("health_socket {} is too long for a Unix socket", loaded.config.health_socket.display()));
    }
    tracing_subscriber::EnvFilter::try_new(&loaded.config.log_filter).map_err(|e| format!("log_filter: {e}"))?;
    let found = match (data.is_new, whole) {
        (true, _) => loaded.with_seal_key(|_| String::new())?,
        (false, false) => {
            let _locked = checked_slots(&loaded, &warn)?;
            suspect::verify_if_marked(&rocks::directory(&loaded.config.data)).map(|()| String::new())?
        }
        (false, true) => format!(". {}", check_store(&loaded, checked_slots(&loaded, &warn)?)?),
    };
    // This node may not yet have heard of a new member.
    for name in unknown_overrides(&loaded)? {
        warn(&format!("peer_addresses.{name}: this node knows no member of this name"));
    }
    Ok(format!(
        "node {} ({}) of cluster {} {}: configuration, identity, genesis, seal and addresses are in order{found}",
        loaded.me,
        member.name,
        loaded.genesis.name,
        loaded.genesis.cluster_id()
    ))
}

/// The names in `peer_addresses` that are those of no current or former member.
fn unknown_overrides(loaded: &Loaded) -> Result<BTreeSet<&str>, String> {
    let mut unknown: BTreeSet<&str> = loaded.config.peer_addresses.keys().map(String::as_str).collect();
    for member in loaded.genesis.members.values().chain(loaded.members().values()) {
        unknown.remove(member.name.as_str());
    }
    // Only the store knows the members that joined later.
    if !unknown.is_empty() && rocks::directory(&loaded.config.data).exists() {
        let tables = AnyTables::of(&read_store(loaded)?);
        let current = records::members(&tables).map_err(|e| e.to_string())?.into_values().map(|member| member.name);
        let former = members::departed(&tables).map_err(|e| e.to_string())?.into_values().map(|member| member.name);
        for name in current.chain(former) {
            unknown.remove(name.as_str());
        }
    }
    Ok(unknown)
}

fn read_store(loaded: &Loaded) -> Result<RocksStore, String> {
    let directory = rocks::directory(&loaded.config.data);
    RocksStore::open_read_only(&directory).map_err(|e| format!("{}: {e}", directory.display()))
}

/// Damage is left for the start to repair, which then reports it as a condition.
fn checked_slots(loaded: &Loaded, warn: impl Fn(&str)) -> Result<SlotFile, String> {
    let slots = open_slots_with(loaded, SlotFile::inspect)?;
    if slots.damaged_at_open() > 0 {
        warn(&format!(
            "{} has damaged copies, which the next start repairs: {}. The disk may be failing",
            loaded.config.slots().display(),
            slots.damaged_at_open()
        ));
    }
    Ok(slots)
}

fn check_store(loaded: &Loaded, slots: SlotFile) -> Result<String, String> {
    let store = read_store(loaded)?;
    store.verify_tables().map_err(|fault| format!("{}: {fault}", rocks::directory(&loaded.config.data).display()))?;
    check_boot(&slots, &store)?;
    let vault = FileVault::new(slots).map_err(|e| e.to_string())?;
    let auditing = Auditing::from(&loaded.config.audit);
    let removable_ms = auditing.removable_ms(day_ms());
    let usage_keep_bytes = auditing.usage_keep_bytes;
    let examiner = Examiner {
        store: &store,
        genesis: &loaded.genesis,
        vault: &vault,
        me: loaded.me,
        removable_ms,
        usage_keep_bytes,
    };
    examine(&examiner).map_err(|what| format!("{}: {what}", rocks::directory(&loaded.config.data).display()))
}

/// The sealing method, and the fingerprint by which verifiers of attestations know the node's TPM. The node may be running.
///
/// # Errors
/// When the configuration or the TPM cannot be read.
pub fn show_seal(path: &Path) -> Result<String, String> {
    let (config, _lock) = load_config(path)?;
    let file = config.seal_key.as_ref().map_or_else(|| config.seal_file().display().to_string(), ToString::to_string);
    let mut lines = vec![format!("method {}", config.seal.name()), format!("file {file}")];
    if let Some(tpm) = config.tpm() {
        lines.push(format!("tpm-key {}", Quote::fingerprint(&tpm.attestation_key()?)));
    }
    Ok(lines.join("\n"))
}

/// Cuts a torn write off the end of the store's write-ahead log, and keeps a copy of it.
///
/// # Errors
/// When the store has other damage, or acknowledged writes would be lost. The store is then unchanged.
pub fn repair(path: &Path) -> Result<String, String> {
    if DataDirectory::inspect(path)?.is_new {
        return Ok("nothing to repair: this node has no store yet".to_owned());
    }
    let loaded = load(path, None)?;
    // Its lock keeps the node from running meanwhile.
    let slots = open_slots(&loaded)?;
    let opens = || check_boot(&slots, &read_store(&loaded)?);
    let Err(fault) = opens() else {
        let verified = suspect::verify_if_marked(&rocks::directory(&loaded.config.data));
        return verified.map(|()| "nothing to repair: the store opens".to_owned());
    };
    let Ok(Some(tail)) = TornTail::find(&rocks::directory(&loaded.config.data)) else {
        return Err(format!("nothing was changed: {fault}"));
    };
    let kept = tail.cut(opens)?;
    let kept: Vec<String> = kept.iter().map(|path| path.display().to_string()).collect();
    Ok(format!("removed {tail}, and kept a copy in {}. Start the node", kept.join(", ")))
}
