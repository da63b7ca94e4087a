//! `cluster settings`.

use std::collections::BTreeSet;

use serde::Serialize;
use symbolon_client::settings;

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
