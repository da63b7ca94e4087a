//! `cluster settings`, `cluster upgrade` and `cluster ca`.

use std::collections::BTreeSet;

use serde::Serialize;
use symbolon_client::{Upgrade, settings};

#[derive(Debug, Serialize)]
pub(crate) struct Settings {
    pub(crate) settings: Vec<Setting>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) enabled: bool,
    pub(crate) recommended: bool,
    pub(crate) effect: &'static str,
}

impl Settings {
    pub(crate) fn new(enabled: &BTreeSet<settings::Setting>) -> Self {
        let each = settings::Setting::ALL.iter().map(|setting| Setting {
            name: setting.name(),
            enabled: enabled.contains(setting),
            recommended: setting.is_recommended(),
            effect: setting.summary(),
        });
        Self { settings: each.collect() }
    }
}

/// `cluster ca`.
#[derive(Debug, Serialize)]
pub(crate) struct Authorities {
    /// One CA certificate per member.
    pub(crate) pem: String,
    /// The TLS server name to connect with.
    pub(crate) server_name: &'static str,
}

/// `cluster upgrade`.
#[derive(Debug, Serialize)]
pub(crate) struct Upgraded {
    state_version: u32,
    /// Whether it was another one before.
    changed: bool,
    request_id: String,
}

impl From<&Upgrade> for Upgraded {
    fn from(upgrade: &Upgrade) -> Self {
        let state_version = upgrade.state_version;
        let changed = upgrade.changed;
        Self { state_version, changed, request_id: upgrade.request_id.to_string() }
    }
}
