//! Cluster settings: safer defaults that are off until an administrator enables them.

use std::collections::BTreeSet;

pub use symbolon_protocol::request::Setting;
use symbolon_protocol::request::SettingsCommand;

use crate::base::error::Error;
use crate::transport::client::Client;

/// # Cluster settings
impl Client {
    /// The enabled settings that this release knows.
    ///
    /// # Errors
    /// `invalid_argument` below state version 3, and the [general errors](Client#the-error-table) of a read.
    pub async fn settings(&self) -> Result<BTreeSet<Setting>, Error> {
        let names: BTreeSet<String> = self.query_majority("settings", self.prepare(SettingsCommand::Show)?).await?;
        Ok(Setting::ALL.iter().copied().filter(|setting| names.contains(setting.name())).collect())
    }

    /// Enables and disables settings, in one request.
    ///
    /// # Errors
    /// `invalid_argument` below state version 3, and the [general errors](Client#the-error-table) of a change.
    pub async fn change_settings(&self, enable: BTreeSet<Setting>, disable: BTreeSet<Setting>) -> Result<(), Error> {
        self.commit_command(SettingsCommand::Change { enable, disable }).await.map(drop)
    }
}
