//! The enabled cluster settings, and what changing one does to existing keys.

use std::collections::BTreeSet;

use crate::base::error::{Detail, ErrorCode, Refusal};
use crate::base::table::{StoreFault, Tables, Transaction, read};
use crate::base::wire::encode;
use crate::command::request::SettingsCommand;
use crate::format::schema::replicated as schema;
use crate::model::change::Change;
use crate::model::settings::Setting;
use crate::state::Stop;
use crate::state::backup::updates::Updater;
use crate::state::backup::{custody, inclusions};
use crate::state::handler::{Executed, Execution, Handler, Query};
use crate::state::keys::staging;

/// The enabled settings.
///
/// # Errors
/// [`StoreFault`] when the tables cannot be read.
pub fn enabled(tables: &impl Tables) -> Result<BTreeSet<Setting>, StoreFault> {
    Ok(read(tables, &schema::settings())?.unwrap_or_default())
}

pub(crate) fn is_enabled(tables: &impl Tables, setting: Setting) -> Result<bool, StoreFault> {
    Ok(enabled(tables)?.contains(&setting))
}

/// The detail of a refusal that names the setting which would allow the request.
pub const NEEDS_SETTING: &str = "needs_setting";

/// Refuses a request with `message` unless a setting is enabled.
pub(crate) fn require(tables: &impl Tables, setting: Setting, message: &str) -> Result<(), Stop> {
    if is_enabled(tables, setting)? {
        return Ok(());
    }
    Err(Refusal::new(ErrorCode::WrongState, message).with(NEEDS_SETTING, Detail::Text(setting.to_string())).into())
}

impl Handler for SettingsCommand {
    fn execute(&self, tables: &mut Transaction<'_>, cx: &Execution<'_>) -> Result<Change, Stop> {
        let (enable, disable) = match self {
            Self::Change { enable, disable } => (enable, disable),
            Self::Show => return cx.refuse_as_read(),
        };
        tables.put(schema::settings(), &(&(&enabled(tables)? | enable) - disable));
        if enable.contains(&Setting::BackupDataKeys) {
            if let Some(custody) = custody::at(tables, cx.cluster.time_ms)? {
                custody::check_settled(tables, cx.cluster.time_ms, Some(custody.current.digest()))?;
            }
            inclusions::include_data_keys(tables, cx)?;
        }
        if disable.contains(&Setting::BackupRequire) {
            staging::promote_all(tables, cx.cluster)?;
        }
        Ok(Change::Settings)
    }

    fn read(&self, tables: &impl Tables, cx: &Query<'_>) -> Result<Vec<u8>, Stop> {
        match self {
            Self::Show => Ok(encode(&enabled(tables)?.iter().map(Setting::to_string).collect::<BTreeSet<_>>())),
            Self::Change { .. } => cx.not_from_tables(),
        }
    }

    fn on_restore(&self, updater: &mut Updater<'_>, _: &Executed<'_>) {
        match self {
            // A restore carries over only the changes that tighten a setting.
            Self::Change { enable, disable } => {
                updater.change_supplement(|saved| {
                    saved.settings.extend(enable.iter().filter(|setting| setting.protects()));
                    saved.settings.retain(|setting| setting.protects() || !disable.contains(setting));
                });
                updater.report_once("settings were changed".to_owned());
                let laxer = enable.iter().filter(|setting| !setting.protects());
                for setting in laxer.chain(disable.iter().filter(|setting| setting.protects())) {
                    updater.report_lost(format!("the setting `{setting}` was changed, which is not restored"));
                }
            }
            Self::Show => {}
        }
    }
}
